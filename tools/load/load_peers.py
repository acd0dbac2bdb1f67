"""Compares Isthmus with RabbitMQ and with release dfe51ce2, using isthmus-bench.

    load_peers.py [--install] [--only REGEX] [--brokers a,b] [--repeats N] [--seconds S]

Each scenario gets new brokers, which take turns under the load. A run that the host of a virtual
machine has disturbed is repeated. The table has medians; its ratios are medians of each round's ratio.
"""

import argparse
import contextlib
import functools
import json
import os
import re
import signal
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

import namespace
from broker import binary
from host import least_disturbed
from peers import PEERS
from releases import release_binary
from speed_targets import report_missed
from with_rabbitmq import PREFIX

ROOT = Path(__file__).resolve().parents[2]
RELEASE = "dfe51ce2"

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

# Isthmus's CPU per message, at most: of RabbitMQ's with 200 clients, and always of the release's.
CLIENTS_NAME, CLIENTS_RATIO_MAX = "AMQP, durable, 200 waiting clients", 0.2
RELEASE_RATIO_MAX = 1.25

# Protocol, name, flags of `isthmus-bench run`.
SCENARIOS = [
    ("amqp", CLIENTS_NAME, CLIENTS),
    ("amqp", "AMQP, transient 16 B, real", REAL_16),
    ("amqp", "AMQP, transient 1 KiB, real", REAL_1K),
    ("amqps", "AMQP, transient 1 KiB, TLS", ["--size", "1k"]),
    ("amqp", "AMQP, transient 64 KiB", ["--size", "64k"]),
    ("amqp", "AMQP, durable 1 KiB, real", [*REAL_1K, *DURABLE]),
    ("amqp", "AMQP, durable 64 KiB", ["--size", "64k", *DURABLE]),
    ("amqp", "AMQP, transient 1 KiB, 2,000/s", ["--size", "1k", *RATE]),
    ("amqp", "AMQP, durable 1 KiB, 2,000/s", ["--size", "1k", *RATE, *DURABLE]),
    ("mqtt", "MQTT, QoS 0, 16 B", ["--size", "16", *MQTT]),
    ("mqtt", "MQTT, QoS 1, 16 B", ["--size", "16", "--qos", "1", *MQTT]),
    ("mqtt", "MQTT, QoS 1, 16 B, 1 to 100",
     ["--size", "16", "--qos", "1", "--fan-out", "100", *MQTT]),
    ("mqtt5", "MQTT 5, QoS 0, 1 KiB, real", [*REAL_1K, *MQTT_5]),
    ("stomp", "STOMP, transient 16 B, real", REAL_16),
    ("stomp", "STOMP, durable 1 KiB, real", [*REAL_1K, *RECEIPTS]),
]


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
               "--warm-up", "1s", "--drain", "10s", "--quiet", "--json", "-",
               "--broker-pid", str(peer.pid())]
    limit_s = seconds + 120
    done = subprocess.run(command, capture_output=True, text=True, timeout=limit_s, check=True)
    return json.loads(done.stdout)


def run_scenario(protocol, flags, options):
    """The results of each broker that speaks the protocol, by round."""
    with contextlib.ExitStack() as stack:
        peers = {}
        for broker in options.brokers:
            if PEERS[broker].is_installed() and protocol in SPEAKS[broker]:
                directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="isthmus-load-"))
                peers[broker] = PEERS[broker](directory).start()
                stack.callback(peers[broker].stop)
                # New brokers create their log files, or compile their code.
                measure(peers[broker], protocol, flags, options.warm_up)
        results = {broker: [] for broker in peers}
        for repeat in range(options.repeats):
            for broker in reversed(peers) if repeat % 2 else peers:
                run = functools.partial(measure, peers[broker], protocol, flags, options.seconds)
                results[broker].append(least_disturbed(run, options.attempts)[0])
    return results


SPEAKS = {"isthmus": ("amqp", "amqps", "mqtt", "mqtt5", "stomp"),
          "rabbitmq": ("amqp", "amqps", "mqtt", "stomp", *(["mqtt5"] if PREFIX else [])),
          "mosquitto": ("mqtt", "mqtt5"), "nats": ("mqtt",), "activemq": ("stomp",)}
SPEAKS[RELEASE] = SPEAKS["isthmus"]


def short(value):
    """Three digits and a unit of thousands."""
    for factor, unit in ((1e6, "M"), (1e3, "k")):
        if value >= factor:
            return f"{value / factor:.3g} {unit}"
    return f"{value:.3g}"


def two_digits(value):
    """Without an exponent, however large it is."""
    return f"{float(f'{value:.2g}'):g}"


def in_time(microseconds):
    return f"{microseconds / 1000:.3g} ms" if microseconds >= 1000 else f"{microseconds:.0f} µs"


def cell(results):
    """Median rate or latency, CPU-seconds per million, and resident memory."""
    def median(pick):
        return statistics.median(map(pick, results))
    cpu = median(lambda result: result["broker_process"]["cpu_seconds_per_million"])
    mb = median(lambda result: result["broker_process"]["peak_rss_bytes"]) / 1e6
    if results[0]["plan"]["rate"]:
        p50, p99 = (median(lambda result, mark=mark: result["latency_us"][mark])
                    for mark in ("p50", "p99"))
        first = f"p50 {in_time(p50)}, p99 {in_time(p99)}"
    else:
        first = short(median(lambda result: result["measured"]["received_per_second"])) + "/s"
    return f"{first} · {two_digits(cpu)} · {mb:.0f} MB"


def cpu_ratio(results, other):
    """Isthmus's CPU per message divided by that of the broker `other`; None if one did not run."""
    if not {"isthmus", other} <= results.keys():
        return None
    ours, theirs = ([run["broker_process"]["cpu_seconds_per_million"] for run in results[broker]]
                    for broker in ("isthmus", other))
    return statistics.median(one / base for one, base in zip(ours, theirs, strict=True))


def print_table(options):
    """Prints each row as it is measured. Returns the missed targets, and the scenarios that failed."""
    shown = [broker for broker in options.brokers if broker != RELEASE]
    others = [broker for broker in options.brokers if broker != "isthmus"]
    print(f"Medians of {options.repeats} runs of {options.seconds:g} s: deliveries per second (or "
          "latency) · the broker's CPU per message in µs · its peak resident memory.\n")
    titles = ["", *shown, *(f"CPU ratio to {broker}" for broker in others)]
    print("| " + " | ".join(titles) + " |\n" + "|---" * len(titles) + "|")
    missed, failed = [], []
    for protocol, name, flags in SCENARIOS:
        if not re.search(options.only, name):
            continue
        try:
            results = run_scenario(protocol, flags, options)
        except subprocess.CalledProcessError as error:
            print(f"{name}: {error.stderr.strip()} {error.stdout[:500]}", file=sys.stderr)
            failed.append(name)
            continue
        ratios = {broker: cpu_ratio(results, broker) for broker in others}
        cells = [cell(results[broker]) if broker in results else "" for broker in shown]
        cells += [f"{ratio:.3g}" if ratio else "" for ratio in ratios.values()]
        print("| " + " | ".join([name, *cells]) + " |", flush=True)
        targets = {RELEASE: RELEASE_RATIO_MAX}
        if name == CLIENTS_NAME:
            targets["rabbitmq"] = CLIENTS_RATIO_MAX
        missed += [f"{name}: more than {most} times the CPU of {broker}"
                   for broker, most in targets.items() if (ratios.get(broker) or 0) > most]
    return missed, failed


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    parser.add_argument("--install", action="store_true", help="install peers that are missing")
    parser.add_argument("--only", default="", metavar="REGEX", help="scenarios by their name")
    parser.add_argument("--brokers", default=f"isthmus,rabbitmq,{RELEASE}",
                        type=lambda text: text.split(","), help=f"of {', '.join(PEERS)}")
    parser.add_argument("--repeats", type=int, default=5)
    parser.add_argument("--attempts", type=int, default=2, help="of a run that the host disturbs")
    parser.add_argument("--seconds", type=float, default=2)
    parser.add_argument("--warm-up", type=float, default=3)
    options = parser.parse_args()
    # So that whatever runs is stopped then, too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended"))
    if unknown := set(options.brokers) - set(PEERS):
        parser.error(f"{', '.join(unknown)}: the brokers are {', '.join(PEERS)}")
    if options.install and not namespace.is_entered():
        packages = [PEERS[broker].package for broker in options.brokers if PEERS[broker].package]
        subprocess.run([ROOT / "tools" / "build" / "apt-install", *packages], check=True)
    if RELEASE in options.brokers:
        release_binary(RELEASE)
    namespace.enter()
    for broker in options.brokers:
        if not PEERS[broker].is_installed():
            print(f"{broker} is not installed: left out (--install)", file=sys.stderr)
    missed, failed = print_table(options)
    report_missed(missed)
    if failed:
        sys.exit("failed: " + "; ".join(failed))


if __name__ == "__main__":
    main()
