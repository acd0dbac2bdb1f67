# What takes too long for every change, or can fail without one.
name: Scheduled
on:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  audit:
    runs-on: ubuntu-22.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: dtolnay/rust-toolchain@1.100.1
      - run: make audit
  soak:
    runs-on: ubuntu-22.04
    container:
      # The other brokers are Debian's packages. Tests create namespaces and mount small disks.
      image: debian:12
      options: --privileged --init
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        # The parts of `make soak`, which would not fit into one job, and the timing targets.
        targets:
          - soak-scale
          - peers-rabbitmq-all peers-reference
          - soak-production
          - soak-clients soak-cuts
          - soak-deploy
          - soak-differential soak-flink
          - soak-aws soak-kinesis soak-senders
          - soak-firehose soak-vault
          - soak-bridges soak-federation
          - soak-migrate
          - soak-upgrade soak-restarts
          - soak-whole
          - bench-timing
    env:
      ISTHMUS_SOAK: ${{ matrix.targets != 'bench-timing' && '1' || '' }}
    steps:
      - run: |
          apt-get update -qq
          apt-get install -y -qq build-essential bzip2 ca-certificates curl git iproute2 python3-venv rsync
      # Upgrade tests build the previous release.
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: dtolnay/rust-toolchain@1.100.1
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
      - run: make --keep-going ${{ matrix.targets }}
