"""Whether a message costs more when the broker has more to look after.

    load_growth.py [runs] [seconds]

Measures the processor time of a transient message with real headers, in turns with one publisher
and one consumer at an otherwise empty broker, and in each of the cases below. Exits with 1 if the
median of a case is a fifth higher or more. Figures mean something on a quiet machine only.
"""

import contextlib
import json
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

from broker import Broker
from host import least_disturbed
from load_console import need_descriptors
from load_import import QUEUES, definitions, import_definitions
from load_peers import bench_binary
from rawmqtt import Mqtt
from viewers import OPEN_LISTS, Browser, open_pages

SIZES = ("16", "1k")
DEVICES = 10_000
PAIRS = 500
RATIO_MAX = 1.2
ATTEMPTS = 3

# Prepares a broker for as long as the context lasts, and yields more flags for the load.
Case = Callable[[Broker], contextlib.AbstractContextManager[list[str]]]


@contextlib.contextmanager
def many_connections(_broker: Broker) -> Iterator[list[str]]:
    """All send as fast as they may. Together they have as many messages under way as one."""
    yield ["--producers", str(PAIRS), "--addresses", str(PAIRS)]


@contextlib.contextmanager
def many_queues(broker: Broker) -> Iterator[list[str]]:
    import_definitions(broker, definitions(QUEUES))
    yield []


@contextlib.contextmanager
def console(broker: Broker) -> Iterator[list[str]]:
    with open_pages([Browser(broker.ports["http"]) for _ in OPEN_LISTS], OPEN_LISTS):
        yield []


@contextlib.contextmanager
def idle_devices(broker: Broker) -> Iterator[list[str]]:
    with contextlib.ExitStack() as stack:
        for number in range(DEVICES):
            device = stack.enter_context(Mqtt(broker.ports["mqtt"], client_id=f"device-{number}"))
            device.subscribe(f"devices/{number}/commands")
        yield []


CASES: dict[str, Case] = {
    f"{2 * PAIRS:,} busy connections": many_connections,
    f"{QUEUES:,} other queues": many_queues,
    f"{len(OPEN_LISTS)} open consoles": console,
    f"{DEVICES:,} idle MQTT devices": idle_devices,
}


def cost(broker: Broker, flags: list[str]) -> float:
    """The broker's CPU-seconds per million messages in one run."""
    host, port = broker.amqp
    command = [bench_binary(), "run", f"amqp://guest:guest@{host}:{port}", "--real", *flags,
               "--quiet", "--json", "-", "--broker-pid", str(broker.pid)]
    output, _ = least_disturbed(lambda: subprocess.check_output(command), ATTEMPTS)
    return float(json.loads(output)["broker_process"]["cpu_seconds_per_million"])


def ratios(case: Case, runs: int, seconds: float) -> Iterator[tuple[str, float]]:
    """For each size, the cost in this case over the cost alone."""
    with (tempfile.TemporaryDirectory(prefix="isthmus-growth-") as directory,
          Broker(Path(directory) / "empty") as empty, Broker(Path(directory) / "full") as full,
          case(full) as more):
        for size in SIZES:
            flags = ["--size", size, "--warm-up", "0.5s", "--duration", f"{seconds}s"]
            # The machine's speed drifts, so each run is compared with its neighbour.
            each = [cost(full, flags + more) / cost(empty, flags) for _ in range(runs)]
            yield size, statistics.median(each)


def main() -> None:
    runs = int(sys.argv[1]) if len(sys.argv) > 1 else 5
    seconds = float(sys.argv[2]) if len(sys.argv) > 2 else 2
    need_descriptors()
    missed = []
    for name, case in CASES.items():
        for size, ratio in ratios(case, runs, seconds):
            print(f"{name}, size {size}: {ratio:.2f} times the CPU", flush=True)
            if ratio >= RATIO_MAX:
                missed.append(f"{name}, size {size}")
    sys.exit(f"missed: {'; '.join(missed)}" if missed else 0)


if __name__ == "__main__":
    main()
