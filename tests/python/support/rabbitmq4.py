"""For tests that need their own configuration, and that RabbitMQ 4 passes too. They run against it
if RABBITMQ_PREFIX names a conda environment with rabbitmq-server."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from broker import Broker
from with_rabbitmq import PREFIX, RabbitMq

LISTENERS = """
management.tcp.ip = 127.0.0.1
management.tcp.port = {0}
mqtt.listeners.tcp.default = 127.0.0.1:{1}
"""


@contextmanager
def isthmus_or_rabbitmq(
    directory: Path, settings: dict[str, Any], plugin: str, config: str
) -> Iterator[dict[str, int]]:
    """The ports of Isthmus with `settings`, or of RabbitMQ with `plugin` and `config`."""
    if not PREFIX:
        with Broker(directory / "data", settings) as broker:
            yield broker.ports
        return
    plugins = (plugin, "rabbitmq_management", "rabbitmq_mqtt")
    server = RabbitMq(directory, config=LISTENERS + config, plugins=plugins, more_ports=2).start()
    try:
        yield {"amqp": server.amqp_port, "http": server.more_ports[0], "mqtt": server.more_ports[1]}
    finally:
        server.stop()
