"""Measures clients of standbys, on three encrypted nodes with TLS between them and default timing.

storm     Devices connect at once through all nodes, and again through the survivors as soon as the
          leader is killed. Each has a P-256 certificate and a persistent session, gives up after
          30 s, and retries after 1 to 3 s. The small storm has a tenth of the devices. The run fails
          if a device stays offline, or if there is an election besides the failover.
memory    The leader's anonymous memory and sockets per idle device, forwarded and direct.
messages  The CPU time of all nodes per message, with publisher and consumer at a standby and at
          the leader.
"""

import argparse
import contextlib
import json
import os
import resource
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from cluster import Cluster, Node
from devices_scale import SPARE_FILES, Fleet, add_template
from figures import Figures, alternate, print_comparison, print_table, ratio
from fleet_pki import Pki
from host import cpu_s
from load_peers import DURABLE, MQTT, RATE, bench_binary
from production import production_settings
from storm import Device, Storm, devices_of
from test_idle import FIRST, settled_kib

PARTS = ("storm", "memory", "messages")
PHASES = ("First login", "After the kill")
# The memory of idle devices must not include the peak of a storm.
CONCURRENT = 32
LOADS = {
    "AMQP, transient, 1 KiB": ("amqp", ["--size", "1k"]),
    "AMQP, persistent, 1 KiB": ("amqp", ["--size", "1k", *DURABLE]),
    "AMQP, persistent, 1 KiB, 2,000/s": ("amqp", ["--size", "1k", *DURABLE, *RATE]),
    "MQTT, QoS 1, 16 B": ("mqtt", ["--size", "16", "--qos", "1", *MQTT]),
}


@contextlib.contextmanager
def new_cluster(settings: dict[str, object]) -> Iterator[Cluster]:
    with (
        tempfile.TemporaryDirectory(prefix="isthmus-standbys-") as directory,
        Cluster(Path(directory), production_settings() | settings) as cluster,
    ):
        add_template(cluster.leader())
        yield cluster


def cluster_cpu_s(cluster: Cluster) -> float:
    return cpu_s(*(node.pid for node in cluster.running))


def term(cluster: Cluster) -> int:
    return max(node.api("/api/cluster", timeout_s=60)["term"] for node in cluster.running)


def storms(fleet: Fleet, devices: list[Device], within_s: float) -> Figures:
    figures: Figures = {}
    with new_cluster(fleet.settings) as cluster, contextlib.ExitStack() as connections:
        for kills, phase in enumerate(PHASES):
            expected_term = term(cluster) + kills
            if kills:
                cluster.leader(within_s).kill()
            started, before_s = time.monotonic(), cluster_cpu_s(cluster)
            connections.close()
            ports = [node.ports["mqtts"] for node in cluster.running]
            storm = connections.enter_context(Storm(devices, ports))
            storm.run(within_s)
            used_us = (cluster_cpu_s(cluster) - before_s) * 1e6
            measured = {
                "CPU per login, µs": ratio(used_us, len(storm.online)),
                "duration, s": time.monotonic() - started,
                "failed attempts": storm.failures,
                "devices offline": len(devices) - len(storm.online),
                "further elections": term(cluster) - expected_term,
            }
            progress = "; ".join(f"{row}: {value:.0f}" for row, value in measured.items())
            print(f"  {len(devices):,} devices, {phase.lower()}: {progress}", file=sys.stderr)
            figures |= {f"{phase}: {row}": value for row, value in measured.items()}
    return figures


def compare_storms(fleet: Fleet, devices: list[Device], options: argparse.Namespace) -> bool:
    """Returns whether all devices got in without a further election."""
    runs = alternate({
        f"{count:,} devices": partial(storms, fleet, devices[:count], options.within)
        for count in (options.devices, options.devices // 10)
    }, options.pairs)

    def rows(*names: str) -> list[str]:
        return [f"{phase}: {name}" for phase in PHASES for name in names]

    print_comparison("Storm", {
        size: [{row: run[row] for row in rows("CPU per login, µs", "duration, s")} for run in each]
        for size, each in runs.items()
    }, digits=3)
    faults = ("devices offline", "further elections")
    totals = {
        size: {row: sum(run[row] for run in each) for row in rows("failed attempts", *faults)}
        for size, each in runs.items()
    }
    print_table("Total of all runs", totals)
    return not any(total[row] for total in totals.values() for row in rows(*faults))


def sockets(node: Node) -> int:
    count = 0
    for descriptor in Path(f"/proc/{node.pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            count += os.readlink(descriptor).startswith("socket:")
    return count


def idle_cost(fleet: Fleet, devices: list[Device], *, is_forwarded: bool) -> Figures:
    with new_cluster(fleet.settings) as cluster, contextlib.ExitStack() as connections:
        leader, first_term = cluster.leader(), term(cluster)
        port = (cluster.standby() if is_forwarded else leader).ports["mqtts"]

        def connect(group: list[Device]) -> tuple[int, int]:
            storm = connections.enter_context(Storm(group, [port]))
            storm.run(120, CONCURRENT)
            kib = settled_kib(leader)
            if len(storm.online) < len(group) or term(cluster) != first_term:
                sys.exit("memory was not measured: a device is offline, or the leader has changed")
            return kib, sockets(leader)

        # The first group excludes what the leader allocates only once.
        before, after = connect(devices[:FIRST]), connect(devices[FIRST:])
    count = len(devices) - FIRST
    return {
        "Memory, KB": (after[0] - before[0]) * 1.024 / count,
        "Sockets": (after[1] - before[1]) / count,
    }


def message_cost(cluster: Cluster, seconds: float, *, is_forwarded: bool) -> Figures:
    node = cluster.standby() if is_forwarded else cluster.leader()
    figures = {}
    for name, (protocol, flags) in LOADS.items():
        url = f"{protocol}://guest:guest@127.0.0.1:{node.ports[protocol]}"
        command = [bench_binary(), "run", url, *flags, "--duration", f"{seconds}s",
                   "--warm-up", "0s", "--quiet", "--json", "-"]
        before_s = cluster_cpu_s(cluster)
        received = json.loads(subprocess.check_output(command))["check"]["received"]
        figures[name] = (cluster_cpu_s(cluster) - before_s) / received * 1e6
    return figures


def compare_routes(title: str, measure: partial[Figures], pairs: int) -> None:
    runs = alternate({
        "Through a standby": partial(measure, is_forwarded=True),
        "Direct": partial(measure, is_forwarded=False),
    }, pairs)
    print_comparison(title, runs, digits=3)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--pairs", type=int, default=5, help="pairs of runs (5)")
    parser.add_argument("--devices", type=int, default=15_000, help="the large storm (15,000)")
    parser.add_argument("--within", type=float, default=90, help="seconds a storm may take (90)")
    parser.add_argument("--idle", type=int, default=2000, help="devices for `memory` (2,000)")
    parser.add_argument("--seconds", type=float, default=1.5, help="length of a message load (1.5)")
    options = parser.parse_args()
    if min(options.pairs, options.devices // 10, options.idle) < 1:
        parser.error("needs at least 1 pair, 10 devices and 1 idle device")
    return options


def main() -> None:
    options = parse_options()
    needed = {"storm": options.devices, "memory": FIRST + options.idle, "messages": 0}
    count = max(needed[part] for part in options.parts)
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    if files_max < count + SPARE_FILES:
        sys.exit(f"needs an open file limit of {count + SPARE_FILES:,}, or fewer devices")
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with tempfile.TemporaryDirectory(prefix="isthmus-devices-") as directory:
        fleet = Fleet(Pki(Path(directory)), range(count))
        devices = devices_of(fleet)
        has_passed = "storm" not in options.parts or compare_storms(fleet, devices, options)
        if "memory" in options.parts:
            measure = partial(idle_cost, fleet, devices[: needed["memory"]])
            compare_routes("Leader's cost per idle device", measure, options.pairs)
    if "messages" in options.parts:
        with new_cluster({}) as cluster:
            measure = partial(message_cost, cluster, options.seconds)
            # New nodes create their log segments, which is slower than reusing them.
            measure(is_forwarded=True)
            compare_routes("Cluster's CPU per message, µs", measure, options.pairs)
    if not has_passed:
        sys.exit("a storm left devices offline, or caused an election")


if __name__ == "__main__":
    main()
