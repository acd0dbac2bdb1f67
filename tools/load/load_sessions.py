"""Measures what offline MQTT sessions cost three encrypted nodes: when idle, and in a failover.

Each session is persistent, and has one subscription. The cluster grows to each size in turn.
"""

import argparse
import statistics
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import Cluster, Node
from figures import Figures, print_table
from host import cpu_s
from production import production_settings
from rawmqtt import Mqtt

CONCURRENT = 32
# Checkpoints and statistics catch up with new sessions, or with a new leader.
SETTLE_S = 10
PATIENCE_S = 120


def connect(node: Node, number: int) -> Mqtt:
    return Mqtt(node.ports["mqtt"], client_id=f"device-{number}", lasts_s=86_400)


def add_sessions(node: Node, numbers: range) -> None:
    def add(first: int) -> None:
        for number in numbers[first::CONCURRENT]:
            with connect(node, number) as device:
                device.subscribe(f"devices/{number}/commands")

    with ThreadPoolExecutor(CONCURRENT) as pool:
        list(pool.map(add, range(CONCURRENT)))


def idle(cluster: Cluster, seconds: float) -> Figures:
    time.sleep(SETTLE_S)
    leader, standby = cluster.leader(), cluster.standby()
    before = cpu_s(leader.pid), cpu_s(standby.pid)
    time.sleep(seconds)
    return {
        "Leader's idle CPU, ms/s": (cpu_s(leader.pid) - before[0]) / seconds * 1e3,
        "Standby's idle CPU, ms/s": (cpu_s(standby.pid) - before[1]) / seconds * 1e3,
        "Leader's memory, MB": leader.anonymous_kib() * 1024 / 1e6,
        "Standby's memory, MB": standby.anonymous_kib() * 1024 / 1e6,
    }


def failover(cluster: Cluster) -> Figures:
    old = cluster.leader()
    before = {node.number: cpu_s(node.pid) for node in cluster.running}
    killed_at = time.monotonic()
    cluster.kill(old.number)
    # A survivor holds the connection until there is a leader.
    with connect(cluster.running[0], 0) as device:
        served_at = time.monotonic()
        used = {node.number: cpu_s(node.pid) - before[node.number] for node in cluster.running}
        if not device.connack[0]:
            raise RuntimeError("a session was lost")
    figures = {
        "New leader's CPU until it serves, ms": used[cluster.leader(PATIENCE_S).number] * 1e3,
        "From the kill until it serves, s": served_at - killed_at,
    }
    started_at = time.monotonic()
    cluster.heal()
    figures["Restart of the killed node, s"] = time.monotonic() - started_at
    time.sleep(SETTLE_S / 2)
    return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sessions", type=int, nargs="+", default=[10_000, 100_000])
    parser.add_argument("--seconds", type=float, default=10, help="of idle time (10)")
    parser.add_argument("--failovers", type=int, default=3, help="at the last size (3)")
    options = parser.parse_args()
    columns: dict[str, Figures] = {}
    with (
        tempfile.TemporaryDirectory(prefix="isthmus-sessions-") as directory,
        Cluster(Path(directory), production_settings()) as cluster,
    ):
        for present, wanted in zip([0, *options.sessions], options.sessions, strict=False):
            add_sessions(cluster.leader(), range(present, wanted))
            columns[f"{wanted:,}"] = figures = idle(cluster, options.seconds)
        runs = [failover(cluster) for _ in range(options.failovers)]
        figures |= {row: statistics.median(run[row] for run in runs) for run in runs for row in run}
    print_table("Offline sessions", columns)


if __name__ == "__main__":
    main()
