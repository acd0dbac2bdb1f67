"""Compares the production topology with three RabbitMQ nodes (RABBITMQ_PREFIX) and quorum queues.

Isthmus has encryption at rest and TLS between its nodes. Both brokers have TLS for clients, and a
third of the publishers, consumers and queues at each node. CPU time is the sum of all nodes, and
latencies are those of the node with the highest.
"""

import argparse
import contextlib
import json
import re
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from broker import binary
from cluster import Cluster
from figures import Figures, alternate, medians, print_comparison, print_table
from host import cpu_s, sync_latencies_ms, wake_ups
from load_peers import CPU, DURABLE, bench_binary
from production import production_settings
from with_rabbitmq import RabbitMqCluster

# Each node's third of the load.
LOADS = {
    "2,000 messages/s": ["--size", "1k", "--rate", "667", *DURABLE],
    "200 waiting publishers": [
        "--producers", "67", "--addresses", "7", "--random-keys", "--real", "--persistent",
        "--size", "200:60,1k:30,4k:9,32k:1", "--window", "1", "--ack-every", "1", "--prefetch", "100",
    ],
}
WARM_UP_S = 1.5


@dataclass
class Target:
    ports: list[int]
    pids: list[int]
    ca: Path
    # Only Isthmus reports its commits and syncs.
    cluster: Cluster | None = None

    def counters(self) -> Figures:
        counters = {"time": time.monotonic(), "cpu": cpu_s(*self.pids), "wake-ups": wake_ups(*self.pids)}
        if self.cluster:
            pages = [node.get("/metrics")[1] for node in self.cluster.running]
            counters["commits"] = max(metric(page, "cluster_committed_entry") for page in pages)
            counters["syncs"] = sum(metric(page, "log_syncs_total") for page in pages)
        return counters


def metric(page: str, name: str) -> float:
    return float(re.findall(rf"\nisthmus_{name} (\S+)", page)[0])


@contextlib.contextmanager
def isthmus(
    directory: Path, certificates: Path, more: dict[str, str], program: str | None = None,
) -> Iterator[Target]:
    settings = production_settings() | more | {
        "listeners.amqps": "127.0.0.1:0",
        "listeners.https": "off",
        "tls.certificate": certificates / "server.pem",
        "tls.key": certificates / "server.key",
    }
    with Cluster(directory, settings, program=program) as cluster:
        nodes = cluster.running
        ports, pids = [node.ports["amqps"] for node in nodes], [node.pid for node in nodes]
        yield Target(ports, pids, certificates / "ca.pem", cluster)


@contextlib.contextmanager
def rabbitmq(directory: Path, certificates: Path) -> Iterator[Target]:
    config = (
        "listeners.ssl.default = 127.0.0.1:{0}\n"
        f"ssl_options.certfile = {certificates / 'server.pem'}\n"
        f"ssl_options.keyfile = {certificates / 'server.key'}\n"
    )
    with contextlib.closing(RabbitMqCluster(directory, 3, config, more_ports=1)) as cluster:
        ports, pids = [node.more_ports[0] for node in cluster.nodes], [node.pid() for node in cluster.nodes]
        yield Target(ports, pids, certificates / "ca.pem")


def run_clients(target: Target, flags: list[str], seconds: float) -> tuple[list[Any], Figures]:
    """The result of each node's clients, and the brokers' counters per second while all ran."""
    with contextlib.ExitStack() as stack:
        clients = [
            stack.enter_context(subprocess.Popen(
                [bench_binary(), "run", f"amqps://guest:guest@127.0.0.1:{port}", *flags,
                 "--ca", target.ca, "--name", f"node{number}-{{n}}", "--queue-arg", "x-queue-type=quorum",
                 "--threads", "1", "--connect-timeout", "60s", "--warm-up", f"{WARM_UP_S}s",
                 "--duration", f"{seconds}s", "--quiet", "--json", "-"], stdout=subprocess.PIPE))
            for number, port in enumerate(target.ports)
        ]
        # The clients start to publish once they have connected and declared their queues.
        time.sleep(WARM_UP_S + seconds / 3)
        before = target.counters()
        time.sleep(seconds * 2 / 3)
        after = target.counters()
        results = [json.loads(client.communicate()[0]) for client in clients]
    if failures := [failure for result in results for failure in result["failures"]]:
        raise RuntimeError(f"the load failed: {failures}")
    elapsed_s = after["time"] - before["time"]
    return results, {name: (after[name] - before[name]) / elapsed_s for name in after}


def measure(target: Target, flags: list[str], seconds: float) -> Figures:
    results, per_second = run_clients(target, flags, seconds)
    rate = sum(result["measured"]["received_per_second"] for result in results)
    figures = {
        "Messages/s": rate,
        CPU: per_second["cpu"] / rate * 1e6,
        "Wake-ups per message": per_second["wake-ups"] / rate,
    }
    for mark in ("p50", "p99"):
        figures[f"{mark}, ms"] = max(result["latency_us"][mark] for result in results) / 1e3
    if target.cluster:
        commits = per_second["commits"]
        figures |= {
            "Messages per commit": rate / commits,
            "Syncs per commit": per_second["syncs"] / commits,
            "Wake-ups per commit": per_second["wake-ups"] / commits,
        }
    return figures


def report(title: str, runs: dict[str, list[Figures]]) -> None:
    shared = list(runs.values())[1][0].keys()
    print_comparison(title, {
        name: [{row: run[row] for row in shared} for run in each] for name, each in runs.items()
    })
    if own := {row: value for row, value in medians(runs["Isthmus"]).items() if row not in shared}:
        print_table(title, {"Isthmus": own})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default="", metavar="REGEX", help="loads by their name")
    parser.add_argument("--pairs", type=int, default=5, help="pairs of runs (5)")
    parser.add_argument("--seconds", type=float, default=3, help="length of a run (3)")
    parser.add_argument("--against", metavar="BINARY", help="another Isthmus, instead of RabbitMQ")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="for Isthmus")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        def directory() -> Path:
            return Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="isthmus-production-")))

        certificates = directory() / "certificates"
        subprocess.run([binary(), "certs", "dev", "--out", certificates], check=True,
                       stdout=subprocess.DEVNULL)
        settings = dict(setting.split("=", 1) for setting in options.set)
        targets = {"Isthmus": stack.enter_context(isthmus(directory(), certificates, settings))}
        if options.against:
            other = isthmus(directory(), certificates, {}, options.against)
            targets["Other build"] = stack.enter_context(other)
        else:
            targets["RabbitMQ"] = stack.enter_context(rabbitmq(directory(), certificates))
        # New nodes create their log segments, or load their code.
        for target in targets.values():
            run_clients(target, ["--size", "1k", *DURABLE], 2)
        for title, flags in LOADS.items():
            if re.search(options.only, title):
                measures = {name: partial(measure, target, flags, options.seconds)
                            for name, target in targets.items()}
                report(title, alternate(measures, options.pairs))
        syncs = sync_latencies_ms(directory(), 2000, 2)
        print_table("2,000 syncs/s of 4 KiB", {
            "The disk alone": {"p50, ms": syncs[len(syncs) // 2], "p99, ms": syncs[len(syncs) * 99 // 100]},
        })


if __name__ == "__main__":
    main()
