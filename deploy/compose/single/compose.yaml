# One Isthmus node. See docs/guides/containers.md.
#
#   echo "ISTHMUS_DEFAULT_PASS=$(openssl rand -hex 16)" > .env
#   docker compose up --detach --wait
name: isthmus

services:
  isthmus:
    image: isthmus
    build: ../../..
    restart: unless-stopped
    # More than shutdown.drain_s.
    stop_grace_period: 40s
    environment:
      ISTHMUS_DEFAULT_USER: ${ISTHMUS_DEFAULT_USER:-admin}
      ISTHMUS_DEFAULT_PASS: ${ISTHMUS_DEFAULT_PASS:?set a password in .env}
      # Optional: credentials for AWS clients.
      ISTHMUS_DEFAULT_ACCESS_KEY_ID: ${ISTHMUS_DEFAULT_ACCESS_KEY_ID:-}
      ISTHMUS_DEFAULT_SECRET_ACCESS_KEY: ${ISTHMUS_DEFAULT_SECRET_ACCESS_KEY:-}
      ISTHMUS__LISTENERS__STREAM: 0.0.0.0:5552
      # Stream clients reconnect to this host; by default the container's address. For clients on a
      # host that cannot reach it (Docker Desktop, rootless engines), set 127.0.0.1 in .env.
      ISTHMUS__STREAM__ADVERTISED_HOST: ${ISTHMUS_STREAM_HOST:-}
    # These ports use plain text, so they are published to this machine only.
    ports:
      - 127.0.0.1:5672:5672 # AMQP 0-9-1 and 1.0
      - 127.0.0.1:1883:1883 # MQTT
      - 127.0.0.1:61613:61613 # STOMP
      - 127.0.0.1:5552:5552 # RabbitMQ's stream protocol
      - 127.0.0.1:61616:61616 # OpenWire, WebSockets
      - 127.0.0.1:4566:4566 # SQS, SNS, Kinesis and Firehose
      - 127.0.0.1:15672:15672 # console, management API, metrics
    volumes:
      - data:/var/lib/isthmus
      # Optional: a configuration file with the keys that you change.
      # - ./isthmus.toml:/etc/isthmus/isthmus.toml:ro

volumes:
  data:
