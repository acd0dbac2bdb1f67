"""Speed of three nodes beside three of RabbitMQ with a quorum queue, on this machine.

    load_cluster.py [repeats]

Runs isthmus-bench in turns against a cluster of the release build, of RabbitMQ (RABBITMQ_PREFIX, or
Debian's if it is installed) and of release dfe51ce2. Prints rows for the table of load_peers.py, with
the CPU and memory of all three nodes.
"""

import contextlib
import functools
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from cluster import Cluster
from host import least_disturbed
from load_peers import DURABLE, RATE, RELEASE, RELEASE_RATIO_MAX, bench_binary, cell, cpu_ratio
from releases import release_binary
from speed_targets import report_missed
from with_rabbitmq import PREFIX, RabbitMqCluster

# New nodes make their log segments, which is slower than reusing them as they do from then on.
WARM_UP_S = 12

SCENARIOS = {
    "three nodes, durable 1 KiB": ["--size", "1k", *DURABLE],
    "three nodes, durable 1 KiB, 2,000/s": ["--size", "1k", *RATE, *DURABLE],
}


def cpu_seconds(pids):
    """Processor time of these processes since they started."""
    ticks = 0
    for pid in pids:
        # The name may contain spaces; user and system time are the 12th and 13th field after it.
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        ticks += int(fields[11]) + int(fields[12])
    return ticks / os.sysconf("SC_CLK_TCK")


def peak_bytes(pids):
    """The sum of these processes' peak resident memory."""
    statuses = (Path(f"/proc/{pid}/status").read_text() for pid in pids)
    return sum(int(re.search(r"VmHWM:\s*(\d+)", status)[1]) * 1024 for status in statuses)


def run(port, pids, *flags):
    """The result of every scenario against one node of a cluster, whose nodes are `pids`."""
    def load(scenario, seconds):
        command = [bench_binary(), "run", f"amqp://guest:guest@127.0.0.1:{port}", *scenario, *flags,
                   "--duration", f"{seconds}s", "--quiet", "--json", "-"]
        return json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)

    def measure(scenario):
        for pid in pids:
            # Resets the peak.
            Path(f"/proc/{pid}/clear_refs").write_text("5")
        before = cpu_seconds(pids)
        result = load(scenario, 5)
        cpu = (cpu_seconds(pids) - before) / result["check"]["received"] * 1e6
        process = {"cpu_seconds_per_million": cpu, "peak_rss_bytes": peak_bytes(pids)}
        return result | {"broker_process": process}

    load(["--size", "1k", *DURABLE], WARM_UP_S)
    return {name: least_disturbed(functools.partial(measure, scenario), attempts=2)[0]
            for name, scenario in SCENARIOS.items()}


def isthmus(directory, program=None):
    """Runs the scenarios against the leader of three nodes."""
    with Cluster(directory, program=program) as cluster:
        return run(cluster.leader().amqp_port, [node.process.pid for node in cluster.nodes.values()])


def rabbitmq(directory):
    """The same with a quorum queue, whose leader is the node that declares it."""
    with contextlib.closing(RabbitMqCluster(directory, 3)) as cluster:
        return run(cluster.nodes[0].amqp_port, [node.pid() for node in cluster.nodes],
                   "--queue-arg", "x-queue-type=quorum")


def main():
    clusters = {"isthmus": isthmus, "rabbitmq": rabbitmq,
                RELEASE: lambda directory: isthmus(directory, release_binary(RELEASE))}
    if not (PREFIX or shutil.which("rabbitmq-server")):
        print("rabbitmq-server is not installed: left out")
        del clusters["rabbitmq"]
    rows = {name: {broker: [] for broker in clusters} for name in SCENARIOS}
    for repeat in range(int(sys.argv[1]) if len(sys.argv) > 1 else 5):
        for broker in reversed(clusters) if repeat % 2 else clusters:
            with tempfile.TemporaryDirectory(prefix="isthmus-load-") as directory:
                for name, result in clusters[broker](Path(directory)).items():
                    rows[name][broker].append(result)
    others = list(clusters)[1:]
    titles = ["", *clusters, *(f"CPU ratio to {broker}" for broker in others)]
    print("| " + " | ".join(titles) + " |\n" + "|---" * len(titles) + "|")
    for name, results in rows.items():
        ratios = [f"{cpu_ratio(results, broker):.3g}" for broker in others]
        print("| " + " | ".join([name, *map(cell, results.values()), *ratios]) + " |")
    report_missed([f"{name}: more than {RELEASE_RATIO_MAX} times the CPU of {RELEASE}"
                   for name, results in rows.items() if cpu_ratio(results, RELEASE) > RELEASE_RATIO_MAX])


if __name__ == "__main__":
    main()
