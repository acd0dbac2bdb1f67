"""Speed of three nodes beside three of RabbitMQ with a quorum queue, on this machine.

    load_cluster.py [repeats]

Runs isthmus-bench against a cluster of the release build and against one of RabbitMQ
(RABBITMQ_PREFIX, or Debian's if it is installed) in turns, and prints one line for each run. Figures mean
something on a quiet machine only.
"""

import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from cluster import Cluster
from host import stolen_s
from load_peers import DURABLE, RATE, bench_binary
from with_rabbitmq import PREFIX, RabbitMqCluster

# New nodes make their log segments, which is slower than reusing them as they do from then on.
WARM_UP_S = 12

SCENARIOS = {
    "1 KiB, 1,000 unconfirmed": ["--size", "1k", *DURABLE],
    "1 KiB, 2,000/s": ["--size", "1k", *RATE, *DURABLE],
}


def cpu_seconds(pids):
    """Processor time of these processes since they started."""
    ticks = 0
    for pid in pids:
        # The name may contain spaces; user and system time are the 12th and 13th field after it.
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
        ticks += int(fields[11]) + int(fields[12])
    return ticks / os.sysconf("SC_CLK_TCK")


def run(broker, port, pids, *flags):
    """Every scenario against one node of a cluster, whose nodes are `pids`."""
    def load(scenario, seconds):
        command = [bench_binary(), "run", f"amqp://guest:guest@127.0.0.1:{port}", *scenario, *flags,
                   "--duration", f"{seconds}s", "--quiet", "--json", "-"]
        return json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)

    load(["--size", "1k", *DURABLE], WARM_UP_S)
    for name, scenario in SCENARIOS.items():
        before, stolen_before_s = cpu_seconds(pids), stolen_s()
        result = load(scenario, 5)
        cpu = (cpu_seconds(pids) - before) / result["check"]["received"] * 1e6
        latency = result["latency_us"]
        print(f"{broker}, {name}: {result['measured']['received_per_second']:,.0f}/s, {cpu:.1f} "
              f"CPU-seconds per million, p50 {latency['p50'] / 1000:.1f} ms, "
              f"p99 {latency['p99'] / 1000:.1f} ms; "
              f"the host held the processors for {stolen_s() - stolen_before_s:.2f} s", flush=True)


def isthmus(directory):
    """Runs the scenarios against the leader of three nodes."""
    with Cluster(directory) as cluster:
        run("isthmus", cluster.leader().amqp_port,
            [node.process.pid for node in cluster.nodes.values()])


def rabbitmq(directory):
    """The same with a quorum queue, whose leader is the node that declares it."""
    with contextlib.closing(RabbitMqCluster(directory, 3)) as cluster:
        run("rabbitmq", cluster.nodes[0].amqp_port, [node.pid() for node in cluster.nodes],
            "--queue-arg", "x-queue-type=quorum")


def main():
    for _ in range(int(sys.argv[1]) if len(sys.argv) > 1 else 3):
        for cluster in (isthmus, rabbitmq):
            if cluster is rabbitmq and not (PREFIX or shutil.which("rabbitmq-server")):
                print("rabbitmq-server is not installed: left out")
                continue
            with tempfile.TemporaryDirectory(prefix="isthmus-load-") as directory:
                cluster(Path(directory))


if __name__ == "__main__":
    main()
