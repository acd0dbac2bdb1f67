# Adds encryption at rest. See docs/guides/encryption.md.
#
#   (umask 077; openssl rand -hex 32 > master.key)
#   sudo chown 10001 master.key
#   docker compose -f compose.yaml -f compose.encryption.yaml up --detach --wait
services:
  isthmus:
    environment:
      ISTHMUS__ENCRYPTION__KEY_FILE: /run/secrets/master-key
    secrets:
      - master-key

secrets:
  master-key:
    file: master.key
