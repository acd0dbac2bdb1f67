# A cluster of three Isthmus nodes on one machine, to try failover. See
# docs/guides/containers.md.
#
#   echo "ISTHMUS_DEFAULT_PASS=$(openssl rand -hex 16)" > .env
#   docker compose build
#   docker compose up --detach
name: isthmus-cluster

x-node: &node
  image: isthmus
  pull_policy: never
  restart: unless-stopped
  # More than shutdown.drain_s.
  stop_grace_period: 40s
  depends_on:
    secrets:
      condition: service_completed_successfully

x-environment: &environment
  ISTHMUS_DEFAULT_USER: ${ISTHMUS_DEFAULT_USER:-admin}
  ISTHMUS_DEFAULT_PASS: ${ISTHMUS_DEFAULT_PASS:?set a password in .env}
  # Optional: credentials for AWS clients.
  ISTHMUS_DEFAULT_ACCESS_KEY_ID: ${ISTHMUS_DEFAULT_ACCESS_KEY_ID:-}
  ISTHMUS_DEFAULT_SECRET_ACCESS_KEY: ${ISTHMUS_DEFAULT_SECRET_ACCESS_KEY:-}
  ISTHMUS__CLUSTER__NODES: 1@isthmus-1:7001,2@isthmus-2:7001,3@isthmus-3:7001
  ISTHMUS__CLUSTER__LISTEN: 0.0.0.0:7001
  ISTHMUS__CLUSTER__TOKEN_FILE: /run/cluster/token
  ISTHMUS__CLUSTER__CA: /run/cluster/ca.pem
  # The nodes share the machine's memory.
  ISTHMUS__ALARMS__MEMORY: "0.2"

services:
  # Creates the cluster's certificates and token at the first start, and exits.
  secrets:
    image: isthmus
    build: ../../..
    entrypoint: [sh, -ec]
    command:
      - |
        cd /var/lib/isthmus
        test -e token && exit
        test -e ca.pem || isthmus certs authority --dir . --name "Isthmus cluster"
        isthmus certs node --dir . --force isthmus-1 isthmus-2 isthmus-3
        head -c 32 /dev/urandom | base64 > token
    healthcheck:
      disable: true
    volumes:
      # Mounted where the image has a directory of its user, so that the volume gets that owner.
      - secrets:/var/lib/isthmus

  isthmus-1:
    <<: *node
    hostname: isthmus-1
    environment:
      <<: *environment
      ISTHMUS__CLUSTER__NODE: "1"
      ISTHMUS__CLUSTER__CERTIFICATE: /run/cluster/nodes/isthmus-1.pem
      ISTHMUS__CLUSTER__KEY: /run/cluster/nodes/isthmus-1.key
    ports:
      - 127.0.0.1:5672:5672 # AMQP 0-9-1 and 1.0
      - 127.0.0.1:1883:1883 # MQTT
      - 127.0.0.1:61616:61616 # OpenWire, STOMP, WebSockets
      - 127.0.0.1:4566:4566 # SQS, SNS, Kinesis and Firehose
      - 127.0.0.1:15672:15672 # console, management API, metrics
    volumes:
      - data-1:/var/lib/isthmus
      - secrets:/run/cluster:ro

  isthmus-2:
    <<: *node
    hostname: isthmus-2
    environment:
      <<: *environment
      ISTHMUS__CLUSTER__NODE: "2"
      ISTHMUS__CLUSTER__CERTIFICATE: /run/cluster/nodes/isthmus-2.pem
      ISTHMUS__CLUSTER__KEY: /run/cluster/nodes/isthmus-2.key
    ports:
      - 127.0.0.1:5673:5672
      - 127.0.0.1:1884:1883
      - 127.0.0.1:61626:61616
      - 127.0.0.1:4576:4566
      - 127.0.0.1:15673:15672
    volumes:
      - data-2:/var/lib/isthmus
      - secrets:/run/cluster:ro

  isthmus-3:
    <<: *node
    hostname: isthmus-3
    environment:
      <<: *environment
      ISTHMUS__CLUSTER__NODE: "3"
      ISTHMUS__CLUSTER__CERTIFICATE: /run/cluster/nodes/isthmus-3.pem
      ISTHMUS__CLUSTER__KEY: /run/cluster/nodes/isthmus-3.key
    ports:
      - 127.0.0.1:5674:5672
      - 127.0.0.1:1885:1883
      - 127.0.0.1:61636:61616
      - 127.0.0.1:4586:4566
      - 127.0.0.1:15674:15672
    volumes:
      - data-3:/var/lib/isthmus
      - secrets:/run/cluster:ro

volumes:
  secrets:
  data-1:
  data-2:
  data-3:
