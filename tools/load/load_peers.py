"""Compares one node of Isthmus with one of RabbitMQ (RABBITMQ_PREFIX), using isthmus-bench.

Both brokers stay up, and each scenario runs on them in alternating pairs.
"""

import argparse
import contextlib
import functools
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from broker import binary
from figures import alternate, medians, print_header, print_row, ratio_range, rounded
from host import least_disturbed
from peers import Isthmus, Rabbit

MQTT = ["--mqtt", "3.1.1", "--tolerate", "loss"]
DURABLE = ["--persistent", "--window", "1000", "--ack-every", "100", "--prefetch", "1000"]
RECEIPTS = ["--persistent", "--window", "1000", "--ack-every", "100"]
RATE = ["--rate", "2000"]
REAL_16, REAL_1K = (["--size", size, "--real"] for size in ("16", "1k"))
# As most applications work: nothing can be batched within a connection.
CLIENTS = ["--producers", "200", "--addresses", "20", "--random-keys", "--real", "--persistent",
           "--size", "200:60,1k:30,4k:9,32k:1", "--window", "1", "--ack-every", "1",
           "--prefetch", "100", "--connect-timeout", "60s"]
MQTT_5 = ["--mqtt", "5", "--tolerate", "loss"]

# Protocol, name, flags of `isthmus-bench run`.
COMPARED = [
    ("amqp", "AMQP, 200 waiting publishers", CLIENTS),
    ("amqp", "AMQP, transient, 16 B, headers", REAL_16),
    ("amqps", "AMQP, transient, 1 KiB, TLS", ["--size", "1k"]),
    ("amqp", "AMQP, persistent, 1 KiB, headers", [*REAL_1K, *DURABLE]),
    ("mqtt", "MQTT, QoS 1, 16 B", ["--size", "16", "--qos", "1", *MQTT]),
    ("stomp", "STOMP, persistent, 1 KiB, headers", [*REAL_1K, *RECEIPTS]),
    ("amqp", "AMQP, transient, 1 KiB, 2,000/s", ["--size", "1k", *RATE]),
    ("amqp", "AMQP, persistent, 1 KiB, 2,000/s", ["--size", "1k", *RATE, *DURABLE]),
    # Last, because its deferred disk writes would affect the latencies.
    ("amqp", "AMQP, persistent, 64 KiB", ["--size", "64k", *DURABLE]),
]
# The optimised build trains on all of these.
SCENARIOS = [
    *COMPARED,
    ("amqp", "AMQP, transient, 1 KiB, headers", REAL_1K),
    ("amqp", "AMQP, transient, 64 KiB", ["--size", "64k"]),
    ("mqtt", "MQTT, QoS 0, 16 B", ["--size", "16", *MQTT]),
    ("mqtt", "MQTT, QoS 1, 16 B, 1 to 100",
     ["--size", "16", "--qos", "1", "--fan-out", "100", *MQTT]),
    ("mqtt5", "MQTT 5, QoS 0, 1 KiB, headers", [*REAL_1K, *MQTT_5]),
    ("stomp", "STOMP, transient, 16 B, headers", REAL_16),
]

CPU = "CPU per message, µs"


def bench_binary():
    """ISTHMUS_BENCH_BIN, or what was built beside the broker."""
    path = Path(os.environ.get("ISTHMUS_BENCH_BIN") or binary().with_name("isthmus-bench"))
    if not path.exists():
        sys.exit(f"{path} is not there: cargo build --release --package isthmus-bench")
    return path


def measure(peer, protocol, flags, seconds):
    """The result of one run. Raises `CalledProcessError` if it fails."""
    scheme = protocol.removesuffix("5")
    url = f"{scheme}://guest:guest@127.0.0.1:{peer.ports[scheme]}"
    if scheme == "amqps":
        flags = [*flags, "--ca", peer.certificates() / "ca.pem"]
    command = [str(bench_binary()), "run", url, *flags, "--duration", f"{seconds}s",
               "--warm-up", "0.5s", "--drain", "10s", "--quiet", "--json", "-",
               "--broker-pid", str(peer.pid())]
    limit_s = seconds + 120
    done = subprocess.run(command, capture_output=True, text=True, timeout=limit_s, check=True)
    return json.loads(done.stdout)


def figures(result):
    """Latencies for a run at a fixed rate, and otherwise throughput."""
    process = result["broker_process"]
    cpu = {CPU: process["cpu_seconds_per_million"]}
    if result["plan"]["rate"]:
        marks = {"p50": "p50", "p99": "p99", "p99.9": "p99_9"}
        return {f"{name}, ms": result["latency_us"][mark] / 1e3 for name, mark in marks.items()} | cpu
    return {"Messages/s": result["measured"]["received_per_second"], **cpu,
            "Peak memory, MB": process["peak_rss_bytes"] / 1e6}


def print_tables(rows):
    """`rows` has both brokers' figures for each scenario. Those with equal columns share a table."""
    tables = {}
    for name, runs in rows.items():
        tables.setdefault(tuple(runs["Isthmus"][0]), {})[name] = runs.values()
    for columns, table in tables.items():
        print_header("Isthmus / RabbitMQ", *columns, "CPU ratio")
        for name, sides in table.items():
            cells = (" / ".join(rounded(medians(side)[column]) for side in sides) for column in columns)
            print_row(name, *cells, ratio_range(*sides, CPU))


def run_scenario(peers, protocol, flags, options):
    def run(peer):
        once = functools.partial(measure, peer, protocol, flags, options.seconds)
        return figures(least_disturbed(once, options.attempts)[0])

    os.sync()
    return alternate({name: functools.partial(run, peer) for name, peer in peers.items()}, options.pairs)


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    parser.add_argument("--only", default="", metavar="REGEX", help="scenarios by their name")
    parser.add_argument("--pairs", type=int, default=5)
    parser.add_argument("--attempts", type=int, default=1, help="of a run that the host disturbs")
    parser.add_argument("--seconds", type=float, default=2)
    options = parser.parse_args()
    # So that whatever runs is stopped then, too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended"))
    peers, rows, failed = {}, {}, []
    with contextlib.ExitStack() as stack:
        for name, kind in (("Isthmus", Isthmus), ("RabbitMQ", Rabbit)):
            directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="isthmus-load-"))
            peers[name] = kind(directory).start()
            stack.callback(peers[name].stop)
            # New brokers create their log files, or load their code.
            measure(peers[name], "amqp", [*REAL_1K, *DURABLE], 2 * options.seconds)
        for protocol, name, flags in SCENARIOS if options.only else COMPARED:
            if re.search(options.only, name):
                print(name, file=sys.stderr)
                try:
                    rows[name] = run_scenario(peers, protocol, flags, options)
                except (subprocess.CalledProcessError, subprocess.TimeoutExpired) as error:
                    print(error, error.stderr, (error.stdout or "")[:500], file=sys.stderr)
                    failed.append(name)
        print_tables(rows)
    if failed:
        sys.exit("failed: " + "; ".join(failed))


if __name__ == "__main__":
    main()
