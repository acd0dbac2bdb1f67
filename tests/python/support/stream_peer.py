"""The broker for tests of streams: Isthmus, or RabbitMQ 4 if RABBITMQ_PREFIX names it."""

import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pika

from broker import Broker
from with_rabbitmq import PREFIX, READY_WITHIN_S, RabbitMq

# Small, so that tests of a few megabytes read from segments as well as from memory.
SETTINGS = {
    "storage.segment_bytes": "1 MiB",
    "storage.checkpoint_after_bytes": "1 MiB",
    "storage.body_cache_bytes": "8 MiB",
    "listeners.stream": "127.0.0.1:0",
}
PLUGINS = (
    "rabbitmq_management",
    "rabbitmq_mqtt",
    "rabbitmq_stomp",
    "rabbitmq_stream",
    "rabbitmq_stream_management",
)
RABBITMQ_CONFIG = """
management.tcp.ip = 127.0.0.1
management.tcp.port = {0}
mqtt.listeners.tcp.default = 127.0.0.1:{1}
stomp.listeners.tcp.default = 127.0.0.1:{2}
stream.listeners.tcp.default = 127.0.0.1:{3}
stream.advertised_host = 127.0.0.1
"""


@dataclass(frozen=True)
class Peer:
    """A running broker. `isthmus` is None if it is RabbitMQ."""

    ports: dict[str, int]
    isthmus: Broker | None

    def connect(self) -> pika.BlockingConnection:
        """An AMQP 0-9-1 connection as guest."""
        parameters = pika.ConnectionParameters("127.0.0.1", self.ports["amqp"], heartbeat=0)
        return pika.BlockingConnection(parameters)

    def declare(self, name: str, **arguments: object) -> str:
        """Declares a stream. `max_age="1h"` stands for the argument `x-max-age`."""
        named = {"x-" + key.replace("_", "-"): value for key, value in arguments.items()}
        with self.connect() as connection:
            connection.channel().queue_declare(
                name, durable=True, arguments={"x-queue-type": "stream"} | named
            )
        return name


def wait_for_port(port: int) -> None:
    """Waits for a plugin of RabbitMQ, which may listen later than the server."""
    deadline = time.monotonic() + READY_WITHIN_S
    while True:
        try:
            socket.create_connection(("127.0.0.1", port), timeout=1).close()
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)
        else:
            return


@contextmanager
def running_peer(directory: Path) -> Iterator[Peer]:
    """Starts the broker in an empty directory."""
    if not PREFIX:
        with Broker(directory / "data", SETTINGS) as broker:
            yield Peer(broker.ports, broker)
            assert broker.stop() == 0, broker.log()
        return
    server = RabbitMq(directory, config=RABBITMQ_CONFIG, plugins=PLUGINS, more_ports=4).start()
    try:
        ports = dict(zip(("http", "mqtt", "stomp", "stream"), server.more_ports, strict=True))
        for port in ports.values():
            wait_for_port(port)
        yield Peer(ports | {"amqp": server.amqp_port}, None)
    finally:
        server.stop()
