"""Helpers for tests of encryption at rest."""

import os
import secrets
import subprocess
from pathlib import Path

import pika
import pytest

from broker import Broker, DidNotStart, binary


def new_key():
    """A master key, in hex."""
    return secrets.token_hex(32)


def key_file(path, *keys):
    """Atomically writes a key file with `keys`, or with a new key; returns its path."""
    path = Path(path)
    temporary = path.with_name(path.name + ".new")
    temporary.write_text("".join(f"{key}\n" for key in keys or [new_key()]))
    temporary.chmod(0o600)
    temporary.replace(path)
    return path


def encrypted_broker(directory, settings=None):
    """A broker that is not started yet, with `data` and a new `master.key` in `directory`."""
    directory.mkdir(parents=True, exist_ok=True)
    key = {"encryption.key_file": key_file(directory / "master.key")}
    return Broker(directory / "data", key | (settings or {}))


def files_of(directory):
    """The content of every file by its relative path. Files that disappear are left out."""
    files = {}
    for path in sorted(Path(directory).rglob("*")):
        try:
            files[str(path.relative_to(directory))] = path.read_bytes()
        except (FileNotFoundError, IsADirectoryError):
            pass
    return files


def files_with(directory, marker):
    """The names of the files that contain the bytes `marker`."""
    return [name for name, content in files_of(directory).items() if marker in content]


def refused_start(broker):
    """Starts a broker that must exit without changing its data; returns its last line."""
    before = files_of(broker.data_dir)
    with pytest.raises(DidNotStart) as refusal, broker:
        pass
    broker.end_stop()
    assert refusal.value.exit_code == 1, broker.log()
    assert files_of(broker.data_dir) == before
    return broker.output[-1]


def run(*words):
    """Runs an `isthmus` command; returns its exit code and everything that it printed."""
    done = subprocess.run([binary(), *map(str, words)], stdout=subprocess.PIPE, text=True,
                          stderr=subprocess.STDOUT, timeout=100, check=False,
                          env=os.environ | {"NO_COLOR": "1"})
    return done.returncode, done.stdout


def connect(broker):
    """A pika connection as guest."""
    return pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp, heartbeat=0))


def publish(broker, queue, *bodies):
    """Declares a durable queue, and publishes persistent messages to it with confirms."""
    with connect(broker) as connection:
        channel = connection.channel()
        channel.queue_declare(queue, durable=True)
        channel.confirm_delivery()
        for body in bodies:
            channel.basic_publish("", queue, body, pika.BasicProperties(delivery_mode=2))


def peek(broker, queue):
    """The bodies in a queue. They stay in it."""
    with connect(broker) as connection:
        channel = connection.channel()
        return list(iter(lambda: channel.basic_get(queue)[2], None))
