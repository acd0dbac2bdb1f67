"""Measures the CPU cost of encryption at rest: one binary, with and without a key file.

It runs alternating pairs of new brokers, and compares the broker's CPU time per message for durable
1 KiB messages, and for the replay of a stream of 1 KiB messages from its segments on disk.
Needs a quiet machine.
"""

import argparse
import json
import os
import secrets
import subprocess
import tempfile
from pathlib import Path

from broker import Broker
from figures import Figures, alternate, print_comparison
from helpers import eventually
from load_peers import DURABLE, REAL_1K, bench_binary
from load_streams import LINGER, Server, count, cpu_us, isthmus, size_of

# Little of the stream stays in memory or in the log.
ON_DISK = {"storage.checkpoint_after_bytes": "64 MiB", "storage.body_cache_bytes": "8 MiB"}
ON_DISK_SHARE_MIN = 0.8


def durable(settings: dict[str, str], seconds: float) -> Figures:
    with isthmus(settings) as broker:
        host, port = broker.amqp
        command = [bench_binary(), "run", f"amqp://guest:guest@{host}:{port}", *REAL_1K, *DURABLE,
                   "--duration", f"{seconds}s", "--warm-up", f"{min(seconds, 3)}s",
                   "--drain", "30s", "--quiet", "--json", "-", "--broker-pid", str(broker.pid)]
        result = json.loads(subprocess.check_output(command))
    return {"Durable queue": cpu_us(result)}


def page_bytes(broker: Broker) -> int:
    return sum(map(size_of, broker.data_dir.glob("pages-*.pag")))


def replay(settings: dict[str, str], total_bytes: int) -> Figures:
    with isthmus(settings | ON_DISK) as broker:
        written = Server.of(broker).bench("write", "--size", "1k", "--bytes", total_bytes, *LINGER)
        eventually(lambda: page_bytes(broker) > ON_DISK_SHARE_MIN * total_bytes)
        # A restart empties the broker's caches.
        replayed = Server.of(broker.restart()).replay(count(written), "--no-check")
    return {"Stream write": cpu_us(written), "Stream replay": cpu_us(replayed)}


def measure(settings: dict[str, str], options: argparse.Namespace) -> Figures:
    # A run must not pay for freeing the files of the previous one.
    os.sync()
    figures = durable(settings, options.seconds)
    os.sync()
    return figures | replay(settings, int(options.stream_mb * 1e6))


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--pairs", type=int, default=5, help="pairs of runs (5)")
    parser.add_argument("--seconds", type=float, default=2, help="length of a durable run (2)")
    parser.add_argument("--stream-mb", type=float, default=700, help="size of the stream (700)")
    return parser.parse_args()


def main() -> None:
    options = parse_options()
    with tempfile.TemporaryDirectory(prefix="isthmus-key-") as directory:
        key_file = Path(directory) / "master.key"
        key_file.touch(0o600)
        key_file.write_text(secrets.token_hex(32))
        runs = alternate({
            "Encrypted": lambda: measure({"encryption.key_file": str(key_file)}, options),
            "Unencrypted": lambda: measure({}, options),
        }, options.pairs)
    print_comparison("CPU per message, µs", runs, digits=3)


if __name__ == "__main__":
    main()
