"""Compares a planned leader change with a crash, and fills a queue with transient messages.

    load_handover.py [pauses | backlog]

Fails if a message is lost, or if the backlog sets an alarm. Needs about 16 GB in TMPDIR.
"""

import json
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from itertools import pairwise
from pathlib import Path

import pika

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/python/cluster"))

from broker import Broker
from cluster import Cluster, Node
from clusterload import Load
from figures import Figures, alternate, print_comparison, print_table
from load_peers import bench_binary
from load_streams import isthmus
from test_pressure import PeakRss

PAIRS = 5
# At 128 MiB, three nodes set brief alarms (docs/internals/benchmarks.md).
MEMORY_MIB = 256
SIZE = 4096
MESSAGES = 10 * MEMORY_MIB * 2**20 // SIZE


@contextmanager
def three_nodes(settings: dict[str, str]) -> Iterator[Cluster]:
    with (tempfile.TemporaryDirectory(prefix="isthmus-handover-") as directory,
          Cluster(Path(directory), {"shutdown.drain_s": None, **settings}) as cluster):
        yield cluster


@contextmanager
def busy_consumer(node: Node) -> Iterator[None]:
    """Gives a handover an acknowledgement to wait for, and 8 MiB of transient messages to store."""
    connection = node.connect()
    channel = connection.channel()
    channel.queue_delete("slow")
    channel.queue_declare("slow", durable=True)
    for _ in range(8 * 2**20 // SIZE):
        channel.basic_publish("", "slow", bytes(SIZE))
    channel.basic_qos(prefetch_count=1)
    next(channel.consume("slow"))
    yield
    with suppress(pika.exceptions.AMQPError):
        connection.close()


def pause_ms(cluster: Cluster, stop: signal.Signals, is_busy: bool) -> float:
    """The longest time between two confirms, for a publisher that starts at the leader."""
    leader = cluster.heal()
    nodes = sorted(cluster.running, key=lambda node: node is not leader)
    with (busy_consumer(leader) if is_busy else nullcontext(),
          Load(nodes, "pauses", window=1, stall_s=10) as load):
        time.sleep(0.3)
        signalled = time.monotonic()
        leader.process.send_signal(stop)
        cluster.leader(among=nodes[1:])
        load.wait_confirm(time.monotonic() + 0.3)
        # The idle consumer notices the end only at this timeout.
        load.stall_s = 1
        load.wait_confirm(time.monotonic() + 0.1)
    leader.end_stop()
    violations = load.settle_account(cluster)
    assert not violations, violations
    times = [confirmed for _, confirmed in load.confirms]
    return 1e3 * max(end - start for start, end in pairwise(times) if end > signalled)


def pauses(cluster: Cluster, stop: signal.Signals) -> Figures:
    return {
        "Consumers acknowledge at once": pause_ms(cluster, stop, is_busy=False),
        "A busy consumer, 8 MiB of transient messages": pause_ms(cluster, stop, is_busy=True),
    }


def backlog(leader: Broker, nodes: list[Broker]) -> Figures:
    def run(counted: str, *flags: str) -> float:
        command = [bench_binary(), "run", f"amqp://guest:guest@127.0.0.1:{leader.ports['amqp']}",
                   "--durable", "--keep", "--run-id", "00000001", "--size", str(SIZE),
                   "--messages", str(MESSAGES), "--threads", "1", "--quiet", "--json", "-", *flags]
        started = time.monotonic()
        check = json.loads(subprocess.check_output(command, timeout=300))["check"]
        assert check[counted] == MESSAGES, check
        return MESSAGES / (time.monotonic() - started)

    with PeakRss(leader) as memory:
        filled = run("sent", "--consumers", "0", "--ahead", "0", "--window", "1000")
        drained = run("received", "--producers", "0", "--ack-every", "100")
    return {
        "Fill rate, messages/s": filled,
        "Drain rate, messages/s": drained,
        "Leader's peak memory, MiB": memory.peak_kib / 1024,
        "Alarms": sum(node.log().count("alarm set") for node in nodes),
    }


def main() -> None:
    parts = sys.argv[1:] or ["pauses", "backlog"]
    if "pauses" in parts:
        with three_nodes({}) as cluster:
            stops = (signal.SIGTERM, signal.SIGKILL)
            runs = alternate({stop.name: partial(pauses, cluster, stop) for stop in stops}, PAIRS)
        print_comparison("Longest pause in confirms, ms", runs)
    if "backlog" in parts:
        settings = {"alarms.memory": f"{MEMORY_MIB} MiB"}
        with isthmus(settings) as broker:
            columns = {"One node": backlog(broker, [broker])}
        with three_nodes(settings) as cluster:
            columns["Three nodes"] = backlog(cluster.leader(), cluster.running)
        print_table(f"{MESSAGES:,} transient messages of {SIZE} bytes", columns)
        if any(figures["Alarms"] for figures in columns.values()):
            sys.exit("the backlog set an alarm")


if __name__ == "__main__":
    main()
