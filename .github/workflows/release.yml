# Builds and tests the packages, and keeps them as artifacts of the run. It publishes nothing.
name: Release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:
permissions:
  contents: read
jobs:
  packages:
    # The packages need this image's C library, or a later version.
    runs-on: ubuntu-22.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        target: [dist, dist-arm64]
    env:
      DEB_MAINTAINER: ${{ vars.DEB_MAINTAINER }}
    steps:
      - uses: actions/checkout@v5
      - uses: dtolnay/rust-toolchain@1.100.1
        with:
          components: llvm-tools
          targets: aarch64-unknown-linux-gnu
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: make ${{ matrix.target }}
      - run: make test-dist
        if: matrix.target == 'dist'
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.target }}
          path: target/${{ matrix.target }}
          if-no-files-found: error
