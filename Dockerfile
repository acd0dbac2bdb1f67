# syntax=docker/dockerfile:1
# docker build --build-arg ISTHMUS_COMMIT=$(git rev-parse --short=8 HEAD) -t isthmus .
# See docs/guides/containers.md.
FROM rust:1-slim-trixie AS build
# The compiler and cmake build the cryptography and allocator libraries. Python collects the licences.
RUN apt-get update \
 && apt-get install --yes --no-install-recommends build-essential ca-certificates cmake python3 \
 && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# For `isthmus --version`: the build context has no .git.
ARG ISTHMUS_COMMIT
# The cache keeps the dependencies between builds. Cargo compares modification times, so without
# `touch` an older checkout would get the cached binaries of a newer one.
ENV CARGO_HOME=/cache/cargo CARGO_TARGET_DIR=/cache/target
RUN --mount=type=cache,id=isthmus,target=/cache,sharing=locked \
    find . -type f -exec touch {} + \
 && cargo build --release --locked --package isthmus \
 && cargo build --release --locked --manifest-path src/services/queries/worker/Cargo.toml \
 && install -D --target-directory=/out /cache/target/release/isthmus /cache/target/release/isthmus-sql \
 && python3 tools/build/notices.py /out/THIRD-PARTY-NOTICES

FROM debian:trixie-slim
LABEL org.opencontainers.image.title="Isthmus" \
      org.opencontainers.image.licenses="Apache-2.0 OR MIT"
COPY --from=build /out/isthmus /usr/bin/isthmus
COPY --from=build /out/isthmus-sql /usr/bin/isthmus-sql
RUN ln -s isthmus /usr/bin/rabbitmqctl
RUN ln -s isthmus /usr/bin/rabbitmq-diagnostics
RUN ln -s isthmus /usr/bin/rabbitmq-plugins
# What services expect of RabbitMQ's and Mosquitto's images. See docs/guides/replacing-a-broker.md.
COPY --from=build /src/packaging/container/docker-entrypoint.sh /src/packaging/container/rabbitmq-server /usr/bin/
COPY --from=build /src/packaging/container/mosquitto /usr/sbin/
COPY --from=build /src/packaging/container/mosquitto-no-auth.conf /
RUN install --directory --owner=10001 --group=10001 /etc/rabbitmq /etc/rabbitmq/conf.d /mosquitto/config
COPY --from=build --chown=10001:10001 /src/packaging/container/enabled_plugins /etc/rabbitmq/
COPY --from=build --chown=10001:10001 /src/packaging/container/10-defaults.conf /etc/rabbitmq/conf.d/
COPY --from=build /src/packaging/container/listeners.toml /usr/share/isthmus/
# Also as defaults, which still apply when another configuration file is mounted.
COPY --from=build /src/config/container.toml /usr/share/isthmus/defaults.toml
COPY --from=build /src/config/container.toml /etc/isthmus/isthmus.toml
COPY --from=build /src/LICENSE-APACHE /src/LICENSE-MIT /src/packaging/LICENSE-LUCIDE /usr/share/doc/isthmus/
COPY --from=build /out/THIRD-PARTY-NOTICES /usr/share/doc/isthmus/
# The CAs for outgoing connections, which slim images lack.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
# A new volume gets this owner and mode, so that any `--user` can write to it. The broker's files are
# private. Not copied: builders differ in the mode that they give the target directory of a copy.
RUN install --directory --owner=10001 --group=10001 --mode=1777 /var/lib/isthmus
RUN install --directory --owner=10001 --group=10001 --mode=1777 /var/backups/isthmus
RUN install --directory --owner=10001 --group=10001 --mode=1777 /var/lib/rabbitmq /var/lib/rabbitmq/mnesia /mosquitto/data
USER 10001:10001
# The health check and `docker exec` commands read the same configuration as the broker.
ENV ISTHMUS_CONFIG=/etc/isthmus/isthmus.toml \
    ISTHMUS_CONFIG_DEFAULTS=/usr/share/isthmus/defaults.toml \
    ISTHMUS_IMAGE_ROOT=/
EXPOSE 5672 5671 1883 8883 61613 61614 61616 61617 4566 4567 15672 15671 15692
VOLUME /var/lib/isthmus
STOPSIGNAL SIGTERM
# The start period leaves time to recover a large log.
HEALTHCHECK --interval=5s --timeout=5s --start-period=5m --retries=3 CMD ["/usr/bin/isthmus", "health"]
ENTRYPOINT ["/usr/bin/docker-entrypoint.sh"]
CMD ["serve"]
