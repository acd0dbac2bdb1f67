"""The frameworks of shop.py, each with the broker that it moves from."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from cutovers import OldRabbitMq, source_of
from java import QUICK_START, SOURCES, Java
from old_activemq import OldActiveMq


class CeleryOnRabbitMq:
    listener = "amqp"

    def __init__(self, old: OldRabbitMq, queue_type: str) -> None:
        self.broker, self.port = old.server, old.ports["amqp"]
        self.source, self.configuration = source_of(old), old.management
        self.environment = {"SHOP_CELERY": queue_type}

    def url(self, ports: list[int]) -> str:
        return ";".join(f"amqp://guest:guest@127.0.0.1:{port}//" for port in ports)

    def command(self, service: str, instance: str) -> list[str]:
        if service == "web":
            return [sys.executable, "-m", "migrate.shop_celery"]
        return [
            *(sys.executable, "-m", "celery", "--app=migrate.shop_celery", "worker"),
            *(f"--queues={service}", f"--hostname={instance}@shop", "--concurrency=2"),
        ]


class SpringOnActiveMq:
    listener = "any"

    def __init__(self, broker: OldActiveMq, classes: Path) -> None:
        self.broker, self.port = broker, broker.port
        self.source, self.configuration = source_of(broker), broker.conf
        self.environment = {}
        self.path = Java(classes).path
        options = [*(f"-J{option}" for option in QUICK_START), "-proc:none", "-cp", self.path]
        source = SOURCES / "migration" / "Shop.java"
        subprocess.run(["javac", *options, "-d", classes, source], check=True)

    def url(self, ports: list[int]) -> str:
        brokers = ",".join(f"tcp://127.0.0.1:{port}" for port in ports)
        return f"failover:({brokers})?randomize=false"

    def command(self, service: str, _instance: str) -> list[str]:
        return ["java", *QUICK_START, "-cp", self.path, "Shop", service]


Peer = CeleryOnRabbitMq | SpringOnActiveMq


@contextmanager
def celery(directory: Path, queue_type: str) -> Iterator[Peer]:
    with OldRabbitMq(directory) as old:
        yield CeleryOnRabbitMq(old, queue_type)


@contextmanager
def spring(directory: Path) -> Iterator[Peer]:
    with OldActiveMq(directory) as broker:
        yield SpringOnActiveMq(broker, directory / "shop")
