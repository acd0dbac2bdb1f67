"""The frameworks of shop.py, each with the broker that it moves from."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from java import QUICK_START, SOURCES, Java
from old_activemq import OldActiveMq
from with_rabbitmq import RabbitMq


class CeleryOnRabbitMq:
    listener, password = "amqp", "guest"

    def __init__(self, broker: RabbitMq, options: tuple[str, ...]) -> None:
        self.broker, self.port = broker, broker.amqp_port
        self.management = self.configuration = f"http://guest@127.0.0.1:{broker.more_ports[0]}"
        self.source = f"amqp://guest@127.0.0.1:{self.port}"
        self.environment = {"SHOP_CELERY": " ".join(options), "SHOP_OLD_URL": self.url([self.port])}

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
    listener, password = "any", "admin"

    def __init__(self, broker: OldActiveMq, classes: Path) -> None:
        self.broker, self.port = broker, broker.port
        self.management = broker.jolokia.replace("//", "//admin@")
        self.source, self.configuration = broker.url, broker.conf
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
def celery(directory: Path, *options: str) -> Iterator[Peer]:
    directory.mkdir()
    config = "management.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {0}\n"
    broker = RabbitMq(directory, config=config, plugins=("rabbitmq_management",), more_ports=1)
    with ExitStack() as stack:
        stack.callback(broker.start().stop)
        yield CeleryOnRabbitMq(broker, options)


@contextmanager
def spring(directory: Path) -> Iterator[Peer]:
    with OldActiveMq(directory) as broker:
        yield SpringOnActiveMq(broker, directory / "shop")
