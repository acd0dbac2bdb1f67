"""Whether a message costs more when the broker has more to look after.

    load_growth.py [runs] [seconds]

Measures the processor time of a transient message with real headers, in turns with one publisher
and one consumer at an otherwise empty broker, and in each of the cases below. Reports a miss if the
median of a case with a goal is a fifth higher or more.

A shared host can change its speed by half from one second to the next. So the two loads of a run
take turns of 0.2 s, while the other and its broker are stopped by a signal.
"""

import contextlib
import itertools
import json
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from broker import Broker
from load_console import need_descriptors
from load_import import QUEUES, definitions, import_definitions
from load_peers import bench_binary
from rawmqtt import Mqtt
from scaling_bounds import report_missed
from viewers import OPEN_LISTS, Browser, open_pages

SIZES = ("16", "1k")
DEVICES = 10_000
PAIRS = 500
# The default of `--ahead` at these sizes.
AHEAD = 20_000
RATIO_MAX = 1.2
TURN_S = 0.2
WARM_UP_S = 1

# Prepares a broker for as long as the context lasts, and yields more flags for the load.
Case = Callable[[Broker], contextlib.AbstractContextManager[list[str]]]


@contextlib.contextmanager
def saturated_connections(_broker: Broker) -> Iterator[list[str]]:
    """For each publisher, as many messages may be under way as for the single one."""
    yield ["--producers", str(PAIRS), "--addresses", str(PAIRS), "--ahead", str(PAIRS * AHEAD)]


@contextlib.contextmanager
def connections_in_bursts(_broker: Broker) -> Iterator[list[str]]:
    """Together they have as many under way as one. So most are idle, and reads are short."""
    yield ["--producers", str(PAIRS), "--addresses", str(PAIRS), "--ahead", str(AHEAD)]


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
    f"{2 * PAIRS:,} saturated connections": saturated_connections,
    f"{2 * PAIRS:,} connections in bursts": connections_in_bursts,
    f"{QUEUES:,} other queues": many_queues,
    f"{len(OPEN_LISTS)} open consoles": console,
    f"{DEVICES:,} idle MQTT devices": idle_devices,
}
# Shorter reads and writes cost more per message, however few the connections.
WITHOUT_GOAL = {connections_in_bursts}


def load(broker: Broker, flags: list[str]) -> subprocess.Popen[bytes]:
    host, port = broker.amqp
    command = [bench_binary(), "run", f"amqp://guest:guest@{host}:{port}", "--real", *flags,
               "--quiet", "--json", "-", "--broker-pid", str(broker.pid)]
    return subprocess.Popen(command, stdout=subprocess.PIPE)


def costs(sides: list[tuple[Broker, list[str]]], seconds: float) -> list[float]:
    """Each broker's CPU-seconds per million messages under a load with these flags."""
    warm_up, duration = WARM_UP_S * len(sides), seconds * len(sides)
    times = ["--warm-up", f"{warm_up}s", "--duration", f"{duration}s"]
    loads = [load(broker, flags + times) for broker, flags in sides]
    pids = [(broker.pid, each.pid) for (broker, _), each in zip(sides, loads, strict=True)]

    def send(number: int, sides: list[tuple[int, int]]) -> None:
        for pid in itertools.chain(*sides):
            os.kill(pid, number)

    try:
        for turn in range(round((warm_up + duration) / TURN_S)):
            send(signal.SIGSTOP, pids)
            send(signal.SIGCONT, [pids[turn % len(pids)]])
            time.sleep(TURN_S)
    finally:
        send(signal.SIGCONT, pids)
    outputs = [each.communicate()[0] for each in loads]
    assert all(each.returncode == 0 for each in loads), "a load has failed"
    return [json.loads(output)["broker_process"]["cpu_seconds_per_million"] for output in outputs]


def ratios(case: Case, runs: int, seconds: float) -> Iterator[tuple[str, list[float]]]:
    """For each size, the cost in this case over the cost alone, run by run."""
    with (tempfile.TemporaryDirectory(prefix="isthmus-growth-") as directory,
          Broker(Path(directory) / "empty") as empty, Broker(Path(directory) / "full") as full,
          case(full) as more):
        for size in SIZES:
            sides = [(full, ["--size", size, *more]), (empty, ["--size", size])]
            each = [costs(sides, seconds) for _ in range(runs)]
            yield size, [in_case / alone for in_case, alone in each]


def main() -> None:
    runs = int(sys.argv[1]) if len(sys.argv) > 1 else 5
    seconds = float(sys.argv[2]) if len(sys.argv) > 2 else 2
    need_descriptors()
    missed = []
    for name, case in CASES.items():
        for size, each in ratios(case, runs, seconds):
            ratio, spread = statistics.median(each), f"{min(each):.2f} to {max(each):.2f}"
            print(f"{name}, size {size}: {ratio:.2f} times the CPU ({spread})", flush=True)
            if ratio >= RATIO_MAX and case not in WITHOUT_GOAL:
                missed.append(f"{name}, size {size}")
    report_missed(missed)


if __name__ == "__main__":
    main()
