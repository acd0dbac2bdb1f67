"""Records RabbitMQ's responses and events. With RABBITMQ_PREFIX set, in tests/python:

PYTHONPATH=support:operations python support/namespace.py python -m rabbitmq_api
"""

import json
import tempfile
import time
from collections import defaultdict

from with_rabbitmq import RabbitMq

from . import RECORDING
from .events import observe_events
from .survey import KINDS, Ports, api, observe, populated
from .writes import observe_writes

PLUGINS = [
    "prometheus",
    "event_exchange",
    "stream_management",
    "shovel_management",
    "federation_management",
]
CONFIG = """
management.tcp.ip = 127.0.0.1
management.tcp.port = {0}
prometheus.tcp.ip = 127.0.0.1
prometheus.tcp.port = {1}
stream.listeners.tcp.1 = 127.0.0.1:{2}
"""
# RabbitMQ collects statistics every 5 s, and caches them.
STATISTICS_DELAY_S = 20


def record(ports: Ports) -> dict[str, object]:
    events = observe_events(ports)
    routes = defaultdict(list)
    with populated(ports) as names:
        time.sleep(STATISTICS_DELAY_S)
        for route in KINDS:
            routes[" ".join(sorted(observe(ports, names, route)))].append(route)
    return {
        "version": api(ports, "GET", "version"),
        "fields": {" ".join(alike): fields for fields, alike in routes.items()},
        "events": events,
        "writes": observe_writes(ports),
    }


with tempfile.TemporaryDirectory() as directory:
    plugins = [f"rabbitmq_{name}" for name in PLUGINS]
    server = RabbitMq(directory, config=CONFIG, plugins=plugins, more_ports=3).start()
    try:
        more = dict(zip(["http", "metrics", "stream"], server.more_ports, strict=True))
        RECORDING.write_text(
            json.dumps(record({"amqp": server.amqp_port, **more}), indent=1) + "\n"
        )
    finally:
        server.stop()
