"""Measures a small application's confirm latency while a neighbour works.

The application publishes 200 small messages/s to a quorum queue. RABBITMQ_PREFIX names the peer.
"""

import argparse
import math
import os
import statistics
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pika

from broker import Broker
from cluster import Cluster
from figures import Figures, alternate, medians, print_rows
from host import disk_written_bytes
from peers import Rabbit
from rawmqtt import Mqtt, packet, text

RATE = 200
PUBLISH, PUBACK = 3, 4
BACKLOG_BYTES, BACKLOG_RATE = 200_000, 100
BROADCAST_BYTES, BROADCAST_PERIOD_S = 2000, 3

Ports = dict[str, int]
# What the neighbour does, and how many times per second.
Neighbour = tuple[Callable[[], object], float]


def publisher(ports: Ports, queue: str, size: int) -> Callable[[], object]:
    parameters = pika.ConnectionParameters("127.0.0.1", ports["amqp"], heartbeat=0)
    channel = pika.BlockingConnection(parameters).channel()
    channel.queue_declare(queue, durable=True, arguments={"x-queue-type": "quorum"})
    channel.confirm_delivery()
    body, persistent = os.urandom(size), pika.BasicProperties(delivery_mode=2)
    return lambda: channel.basic_publish("", queue, body, persistent)


def announcer(ports: Ports, devices: int, size: int) -> Callable[[], object]:
    def enrol(number: int) -> None:
        with Mqtt(ports["mqtt"], client_id=f"device-{number}", lasts_s=86_400) as device:
            device.subscribe("fleet/all")

    def announce() -> None:
        with Mqtt(ports["mqtt"], version=4, client_id="backend") as backend:
            backend.write(packet(PUBLISH, 2, text("fleet/all") + b"\0\1" + os.urandom(size)))
            backend.read(PUBACK, timeout=300)

    with ThreadPoolExecutor(32) as pool:
        list(pool.map(enrol, range(devices)))
    return announce


def application(ports: Ports, seconds: float) -> list[float]:
    """Latencies in ms, from when each message was due. A late publish stands for all that are due."""
    publish, waits = publisher(ports, "application", 300), list[float]()
    began = time.monotonic()
    while len(waits) < seconds * RATE:
        time.sleep(max(0, began + len(waits) / RATE - time.monotonic()))
        due = math.ceil((time.monotonic() - began) * RATE)
        publish()
        elapsed = time.monotonic() - began
        waits += [(elapsed - number / RATE) * 1e3 for number in range(len(waits), due)]
    return sorted(waits)


def measure(ports: Ports, neighbour: Neighbour, seconds: float) -> Figures:
    step, rate = neighbour
    folder = Path(tempfile.gettempdir())
    before = disk_written_bytes(folder)
    with ProcessPoolExecutor(1) as pool:
        result = pool.submit(application, ports, seconds)
        began = time.monotonic() + 0.3
        for number in range(round(seconds * rate)):
            time.sleep(max(0, began + number / rate - time.monotonic()))
            step()
        waits = result.result()
    # Brokers defer work, which must not count for the next run.
    written = 0
    while (now := disk_written_bytes(folder) - before) > written + 1e6:
        written = now
        os.sync()
        time.sleep(0.7)
    return {"p50, ms": statistics.median(waits), "p99, ms": waits[len(waits) * 99 // 100],
            "Maximum, ms": waits[-1]}


def start(name: str, nodes: int, stack: ExitStack) -> Ports:
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="isthmus-neighbours-")))
    if name == "RabbitMQ":
        peer = Rabbit(folder).start()
        stack.callback(peer.stop)
        return peer.ports
    if nodes > 1:
        return stack.enter_context(Cluster(folder, size=nodes)).leader().ports
    return stack.enter_context(Broker(folder / "data")).ports


def rows(options: argparse.Namespace) -> Iterator[tuple[str, Figures]]:
    with ExitStack() as stack:
        measures = {}
        for name in ("Isthmus", "RabbitMQ"):
            ports = start(name, 1, stack)
            neighbour: Neighbour = publisher(ports, "backlog", BACKLOG_BYTES), BACKLOG_RATE
            measures[name] = partial(measure, ports, neighbour, options.seconds)
        os.sync()
        for name, runs in alternate(measures, options.pairs).items():
            yield f"Backlog, {name}", medians(runs)
    # RabbitMQ takes minutes for one broadcast of this size.
    for name, nodes in (("Isthmus", 1), ("Isthmus on three nodes", 3)):
        with ExitStack() as stack:
            ports = start(name, nodes, stack)
            neighbour = announcer(ports, options.devices, BROADCAST_BYTES), 1 / BROADCAST_PERIOD_S
            os.sync()
            runs = [measure(ports, neighbour, BROADCAST_PERIOD_S) for _ in range(options.pairs)]
            yield f"Broadcast, {name}", medians(runs)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for flag, default in (("--pairs", 5), ("--seconds", 6), ("--devices", 50_000)):
        parser.add_argument(flag, type=int, default=default, help="default: %(default)s")
    print_rows("Neighbour", rows(parser.parse_args()))


if __name__ == "__main__":
    main()
