"""Compares three nodes of Isthmus with three of RabbitMQ (RABBITMQ_PREFIX) and a quorum queue.

    load_cluster.py [pairs] [seconds]

Both clusters stay up. CPU and memory are the sums of all three nodes.
"""

import contextlib
import functools
import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from cluster import Cluster
from figures import alternate
from host import cpu_s, least_disturbed
from load_peers import DURABLE, RATE, bench_binary, figures, print_tables
from with_rabbitmq import RabbitMqCluster

FULL_LOAD = ["--size", "1k", *DURABLE]
SCENARIOS = {
    "AMQP, persistent, 1 KiB": FULL_LOAD,
    "AMQP, persistent, 1 KiB, 2,000/s": [*FULL_LOAD, *RATE],
}


def peak_bytes(pids):
    """The sum of these processes' peak resident memory."""
    statuses = (Path(f"/proc/{pid}/status").read_text() for pid in pids)
    return sum(int(re.search(r"VmHWM:\s*(\d+)", status)[1]) * 1024 for status in statuses)


def run(port, pids, seconds, *flags):
    """The result of every scenario against one node of a cluster, whose nodes are `pids`."""
    def load(scenario):
        command = [bench_binary(), "run", f"amqp://guest:guest@127.0.0.1:{port}", *scenario, *flags,
                   "--duration", f"{seconds}s", "--quiet", "--json", "-"]
        return json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)

    def measure(scenario):
        for pid in pids:
            # Resets the peak.
            Path(f"/proc/{pid}/clear_refs").write_text("5")
        before = cpu_s(*pids)
        result = load(scenario)
        cpu = (cpu_s(*pids) - before) / result["check"]["received"] * 1e6
        process = {"cpu_seconds_per_million": cpu, "peak_rss_bytes": peak_bytes(pids)}
        return figures(result | {"broker_process": process})

    return {name: least_disturbed(functools.partial(measure, scenario), attempts=1)[0]
            for name, scenario in SCENARIOS.items()}


def main():
    pairs = int(sys.argv[1]) if sys.argv[1:] else 5
    seconds = float(sys.argv[2]) if sys.argv[2:] else 4
    with (tempfile.TemporaryDirectory(prefix="isthmus-load-") as directory,
          contextlib.closing(RabbitMqCluster(directory, 3)) as theirs,
          Cluster(Path(directory)) as ours):
        clusters = {
            "Isthmus": lambda: run(ours.leader().amqp_port,
                                   [node.pid for node in ours.nodes.values()], seconds),
            # A quorum queue's leader is the node that declares it.
            "RabbitMQ": lambda: run(theirs.nodes[0].amqp_port, [node.pid() for node in theirs.nodes],
                                    seconds, "--queue-arg", "x-queue-type=quorum"),
        }
        # New nodes create their log segments, which is slower than reusing them.
        alternate(clusters, 1)
        runs = alternate(clusters, pairs)
        print_tables({name: {broker: [each[name] for each in runs[broker]] for broker in runs}
                      for name in SCENARIOS})


if __name__ == "__main__":
    main()
