"""Measures a rotation of the data key, which re-encrypts all stored data, at two backlogs.

Meanwhile a client publishes one message at a time, and measures how long its confirms take. Reports
a miss if the user CPU per GB grows by more than 1.3 times. Needs about 1.5 times the larger backlog
in TMPDIR, and a quiet machine.
"""

import argparse
import json
import os
import secrets
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import pika

from backlog_scale import Publisher
from broker import Broker, binary
from figures import Figures, print_table
from scaling_bounds import report_missed

RATIO_MAX = 1.3
CPU = "user CPU per GB, s"
PAUSE_S, QUIET_S = 0.005, 3


def command(broker: Broker, *words: str) -> list[str]:
    url = f"http://127.0.0.1:{broker.ports['http']}"
    return [str(binary()), "encryption", *words, "--json", "--url", url]


def cpu_s(broker: Broker) -> list[float]:
    """User and system time."""
    fields = Path(f"/proc/{broker.pid}/stat").read_text().rpartition(")")[2].split()
    return [int(ticks) / os.sysconf("SC_CLK_TCK") for ticks in fields[11:13]]


def confirm_times_ms(broker: Broker, is_done: Callable[[], bool]) -> list[float]:
    times = []
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        channel = connection.channel()
        channel.queue_declare("probe", durable=True)
        channel.confirm_delivery()
        while not is_done():
            started = time.monotonic()
            channel.basic_publish("", "probe", b"probe", pika.BasicProperties(delivery_mode=2))
            times.append((time.monotonic() - started) * 1e3)
            time.sleep(PAUSE_S)
    return times


def measure(broker: Broker) -> Figures:
    os.sync()
    quiet_until = time.monotonic() + QUIET_S
    quiet = confirm_times_ms(broker, lambda: time.monotonic() > quiet_until)
    [node] = json.loads(subprocess.check_output(command(broker, "status")))["nodes"]
    gigabytes = node["encrypted_bytes"] / 1e9
    started, cpu_before = time.monotonic(), cpu_s(broker)
    words = command(broker, "rotate-data-key", "--wait")
    with subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as rotation:
        busy = confirm_times_ms(broker, lambda: rotation.poll() is not None)
    if rotation.returncode != 0:
        sys.exit(f"the rotation failed:\n{broker.log()}")
    user, system = (now - then for now, then in zip(cpu_s(broker), cpu_before, strict=True))
    return {
        "files, GB": gigabytes,
        "duration, s": time.monotonic() - started,
        CPU: user / gigabytes,
        # It depends on how much of the files is in the page cache.
        "system CPU per GB, s": system / gigabytes,
        "confirm p99 before, ms": statistics.quantiles(quiet, n=100)[-1],
        "confirm p99 meanwhile, ms": statistics.quantiles(busy, n=100)[-1],
        "slowest confirm meanwhile, ms": max(busy),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("small", type=float, nargs="?", default=0.5, help="GB of bodies")
    parser.add_argument("large", type=float, nargs="?", default=5, help="GB of bodies")
    sizes = parser.parse_args()
    results = []
    with tempfile.TemporaryDirectory(prefix="isthmus-rotation-") as directory:
        key_file = Path(directory) / "master.key"
        key_file.touch(0o600)
        key_file.write_text(secrets.token_hex(32))
        with Broker(Path(directory) / "data", {"encryption.key_file": key_file}) as broker:
            publisher = Publisher(broker)
            for size in sizes.small, sizes.large:
                publisher.fill_to(size)
                results.append(measure(broker))
    small, large = results
    print_table("backlog, GB", {f"{sizes.small:g}": small, f"{sizes.large:g}": large})
    is_missed = large[CPU] > RATIO_MAX * small[CPU]
    report_missed([f"the user CPU per GB grew by more than {RATIO_MAX} times"] if is_missed else [])


if __name__ == "__main__":
    main()
