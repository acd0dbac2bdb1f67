"""Runs commands on a node's machine, as its operator does."""

import os
import subprocess

from broker import Broker, binary


def on_node(broker: Broker, *words: object, program: str = "isthmus", **variables: str) -> tuple[int, str]:
    """The exit code and output. The command knows the data directory and the HTTP port, but no login."""
    http = broker.settings.get("listeners.http")
    environment = {"ISTHMUS__DATA_DIR": str(broker.data_dir), "HOME": str(broker.data_dir.parent)}
    environment |= {"ISTHMUS__LISTENERS__HTTP": http} if http else {}
    done = subprocess.run([program, *map(str, words)], executable=binary(), text=True, timeout=60,
                          env={"PATH": os.environ["PATH"]} | environment | variables, check=False,
                          stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    return done.returncode, done.stdout


def must(broker: Broker, *words: object, **options: str) -> str:
    code, output = on_node(broker, *words, **options)
    assert code == 0, (words, output)
    return output
