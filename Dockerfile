# syntax=docker/dockerfile:1
# docker build -t isthmus .
# See docs/guides/containers.md.
FROM rust:1-slim-trixie AS build
# The compiler and cmake are for the libraries of cryptography and allocation.
RUN apt-get update \
 && apt-get install --yes --no-install-recommends build-essential ca-certificates cmake \
 && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
RUN cargo build --release --locked --package isthmus
RUN cargo build --release --locked --manifest-path src/services/queries/worker/Cargo.toml --target-dir target

FROM debian:trixie-slim
LABEL org.opencontainers.image.title="Isthmus" \
      org.opencontainers.image.licenses="Apache-2.0 OR MIT"
COPY --from=build /src/target/release/isthmus /usr/bin/isthmus
COPY --from=build /src/target/release/isthmus-sql /usr/bin/isthmus-sql
RUN ln -s isthmus /usr/bin/rabbitmqctl
RUN ln -s isthmus /usr/bin/rabbitmq-diagnostics
# Also as defaults, which still apply when another configuration file is mounted.
COPY --from=build /src/config/container.toml /usr/share/isthmus/defaults.toml
COPY --from=build /src/config/container.toml /etc/isthmus/isthmus.toml
COPY --from=build /src/LICENSE-APACHE /src/LICENSE-MIT /src/packaging/LICENSE-LUCIDE /usr/share/doc/isthmus/
# The CAs for outgoing connections, which slim images lack.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
# Created here, so that a new volume gets this owner and mode. Not copied: builders differ in the mode
# that they give the target directory of a copy.
RUN install --directory --owner=10001 --group=10001 --mode=0700 /var/lib/isthmus
RUN install --directory --owner=10001 --group=10001 --mode=0700 /var/backups/isthmus
USER 10001:10001
# The health check and `docker exec` commands read the same configuration as the broker. The listeners
# are set here, so that published ports also work with a mounted configuration file.
ENV ISTHMUS_CONFIG=/etc/isthmus/isthmus.toml \
    ISTHMUS_CONFIG_DEFAULTS=/usr/share/isthmus/defaults.toml \
    ISTHMUS__LISTENERS__AMQP=0.0.0.0:5672 \
    ISTHMUS__LISTENERS__MQTT=0.0.0.0:1883 \
    ISTHMUS__LISTENERS__STOMP=0.0.0.0:61613 \
    ISTHMUS__LISTENERS__ANY=0.0.0.0:61616 \
    ISTHMUS__LISTENERS__AWS=0.0.0.0:4566 \
    ISTHMUS__LISTENERS__HTTP=0.0.0.0:15672
EXPOSE 5672 5671 1883 8883 61613 61614 61616 61617 4566 4567 15672 15671
VOLUME /var/lib/isthmus
STOPSIGNAL SIGTERM
# The start period leaves time to recover a large log.
HEALTHCHECK --interval=5s --timeout=5s --start-period=5m --retries=3 CMD ["/usr/bin/isthmus", "health"]
ENTRYPOINT ["/usr/bin/isthmus"]
CMD ["serve"]
