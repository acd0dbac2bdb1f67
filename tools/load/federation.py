"""Measures the CPU cost of federation and of the mesh.

    federation.py [forwarding] [members] [options]

forwarding  CPU of both brokers per persistent 1 KiB message, beside RabbitMQ 4 (RABBITMQ_PREFIX).
            A backlog is filled while the link is cut, and only its transfer is measured. A queue
            link needs a consumer, so the cost of consuming a local backlog is subtracted
members     CPU per message and member in a mesh of 1 and of 8, and of 8 brokers without a mesh.
            Each has a producer and a consumer of the same persistent queue, and of its own MQTT
            topic, at a fixed rate

Without a part it runs both; `forwarding` only if RABBITMQ_PREFIX is set. Runs alternate, and ratios
are medians of the pairs. Reports missed targets. Needs Linux and a quiet machine.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

from helpers import message_count
from load_peers import DURABLE, bench_binary
from load_streams import Figures, medians, print_table, ratio
from members import Client, Member, Mesh, until
from relay import Relay
from sides import Rabbit
from speed_targets import report_missed
from with_rabbitmq import PREFIX

FORWARDING_RATIO_MAX = 0.2
MEMBERS_RATIO_MAX = 1.2
MEMBERS = 8
# Isthmus gets a larger backlog, so that its runs are long enough to include its checkpoints.
ISTHMUS_BACKLOG_FACTOR = 5
# Of one core. Below this, brokers have finished their deferred work.
QUIET_SHARE = 0.05
WARM_UP_S = 2

EXCHANGE, QUEUE = "exchange link, µs", "queue link, µs"
WITH_CONSUMER, CONSUMER = "  with its consumer", "  a consumer of a local backlog"
PER_MESSAGE = "CPU per message, µs"


def cpu_s(pids: Sequence[int]) -> float:
    """From each process's CPU clock, which is more precise than the ticks in /proc."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def wait_quiet(pids: Sequence[int]) -> float:
    """The CPU time, once it has almost stopped growing."""
    before = cpu_s(pids)
    for _ in range(20):
        time.sleep(0.25)
        before, previous = cpu_s(pids), before
        if before - previous < 0.25 * QUIET_SHARE:
            break
    return before


def bench(*arguments: object) -> list[str]:
    return [str(bench_binary()), "run", *map(str, arguments), "--size", "1k", "--threads", "1",
            "--quiet", "--json", "-", "--drain", "60s"]


class Linked(NamedTuple):
    """Two brokers. `down` has links for the exchange `fed.x` and the queue `fed.q`."""

    up: Client
    down: Client
    relay: Relay
    backlog: int

    def prepare(self) -> "Linked":
        with self.down.channel() as channel:
            channel.exchange_declare("fed.x", "topic", durable=True)
        self.down.declare("inbox")
        self.down.bind("inbox", "fed.x", "#")
        self.down.declare("fed.q")
        self.down.wait_links(2)
        self.up.wait_bound("fed.x", "#")
        return self

    def run(self, at: Client, name: str, *flags: object) -> None:
        """A consumer fails unless the whole backlog arrives intact and in order."""
        shared = ("--no-declare", "--keep", "--run-id", "0000feed", "--messages", self.backlog)
        command = bench(at.uri(), "--name", name, *DURABLE, *shared, *flags)
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def fill(self, name: str, *flags: object) -> None:
        self.down.wait_links(2)
        self.relay.cut()
        self.run(self.up, name, "--consumers", 0, *flags)

    def cost_us(self, work: Callable[[], None]) -> float:
        """Restores the link for `work`."""
        pids = [self.up.pid, self.down.pid]
        before = wait_quiet(pids)
        self.relay.heal()
        work()
        return (wait_quiet(pids) - before) / self.backlog * 1e6

    def wait_copied(self) -> None:
        with self.down.channel() as channel:
            until(lambda: message_count(channel, "inbox") == self.backlog, within_s=300)

    def measure(self) -> Figures:
        os.sync()
        # With a fan-out, the load generator publishes to an exchange.
        self.fill("fed.x", "--fan-out", 2)
        exchange = self.cost_us(self.wait_copied)
        consumer = self.cost_us(lambda: self.run(self.down, "inbox", "--producers", 0))
        self.fill("fed.q")
        queue = self.cost_us(lambda: self.run(self.down, "fed.q", "--producers", 0))
        return {EXCHANGE: exchange, QUEUE: queue - consumer, WITH_CONSUMER: queue,
                CONSUMER: consumer}


@contextmanager
def by_policy(up: Client, down: Client, backlog: int) -> Iterator[Linked]:
    with up, down, Relay(up.ports["amqp"]) as relay:
        down.api("PUT", "cluster-name", {"name": "down"})
        down.add_upstream("up", up.uri(relay.port), reconnect_delay=1)
        down.add_policy("fed", r"^fed\.", federation_upstream="up")
        yield Linked(up, down, relay, backlog).prepare()


@contextmanager
def by_mesh(directory: Path, backlog: int) -> Iterator[Linked]:
    shared = dict.fromkeys(("queues", "exchanges"), r"^fed\.")
    with Mesh(directory, ["up", "down"], is_relayed=True, **shared) as mesh:
        yield Linked(mesh["up"], mesh["down"], mesh.relays["down", "up"], backlog).prepare()


def alternate(measures: dict[str, Callable[[], Figures]], pairs: int) -> dict[str, list[Figures]]:
    runs: dict[str, list[Figures]] = {name: [] for name in measures}
    for pair in range(pairs):
        for name in reversed(measures) if pair % 2 else measures:
            runs[name].append(measures[name]())
    return runs


def compare(title: str, runs: list[Figures], base: list[Figures], rows: Sequence[str]) -> Figures:
    """Prints the ratios of the pairs, and returns their medians."""
    ratios = [{row: ratio(run[row], other[row]) for row in rows}
              for run, other in zip(runs, base, strict=True)]
    print_table(title, {
        "median": medians(ratios),
        "lowest": {row: min(each[row] for each in ratios) for row in rows},
        "highest": {row: max(each[row] for each in ratios) for row in rows},
    })
    return medians(ratios)


def forwarding(directory: Path, options: argparse.Namespace) -> list[str]:
    """Returns the missed targets."""
    if not PREFIX:
        sys.exit("set RABBITMQ_PREFIX to a conda environment with rabbitmq-server")
    larger = options.messages * ISTHMUS_BACKLOG_FACTOR
    brokers = [Member(directory / f"policy-{end}") for end in ("up", "down")]
    rabbits = [Rabbit(directory / f"rabbitmq-{end}", PREFIX) for end in ("up", "down")]
    with (by_policy(brokers[0], brokers[1], larger) as policy,
          by_mesh(directory / "mesh", larger) as mesh,
          by_policy(rabbits[0], rabbits[1], options.messages) as rabbitmq):
        measures = {"policy": policy.measure, "RabbitMQ": rabbitmq.measure, "mesh": mesh.measure}
        runs = alternate(measures, options.pairs)
    print_table("CPU of both brokers per message", {name: medians(runs[name]) for name in runs})
    missed = []
    for name in ("policy", "mesh"):
        rows = (EXCHANGE, QUEUE, WITH_CONSUMER)
        ratios = compare(f"{name} / RabbitMQ", runs[name], runs["RabbitMQ"], rows)
        missed += [f"{name}, {row}" for row in rows[:2] if not ratios[row] <= FORWARDING_RATIO_MAX]
    return missed


def local_load(members: list[Member], options: argparse.Namespace) -> Figures:
    count = len(members)
    shared = ("--rate-each", options.rate, "--warm-up", f"{WARM_UP_S}s",
              "--duration", f"{options.seconds + 1}s")
    # One generator checks the whole queue. It spreads its connections evenly over the members.
    commands = [bench(*(member.uri() for member in members), *shared, *DURABLE, "--name", "orders",
                      "--producers", count, "--consumers", count, "--no-declare", "--keep")]
    commands += [bench(f"mqtt://guest:guest@127.0.0.1:{member.ports['mqtt']}", *shared)
                 for member in members]
    pids = [member.pid for member in members]
    wait_quiet(pids)
    with ExitStack() as stack:
        running = [stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
                   for command in commands]
        time.sleep(WARM_UP_S + 0.5)
        before, started = cpu_s(pids), time.monotonic()
        time.sleep(options.seconds)
        cores = (cpu_s(pids) - before) / (time.monotonic() - started)
        results = [json.loads(each.communicate()[0]) for each in running]
    if any(each.returncode for each in running):
        sys.exit(f"the load generator failed: {results}")
    rate = sum(result["measured"]["received_per_second"] for result in results)
    return {
        PER_MESSAGE: cores / rate * 1e6,
        "messages/s per member": rate / count,
        "messages that crossed a link": sum(
            link["forwarded"] for member in members for link in member.links()),
    }


def measure_members(directory: Path, count: int, is_mesh: bool,
                    options: argparse.Namespace) -> Figures:
    os.sync()
    names = [f"m{number}" for number in range(count)]
    with ExitStack() as stack:
        own = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=directory)))
        if is_mesh:
            mesh = Mesh(own, names, queues="^orders$", exchanges=r"^amq\.topic$")
            members = list(stack.enter_context(mesh))
        else:
            members = [stack.enter_context(Member(own / name)) for name in names]
        for member in members:
            member.declare("orders")
        for member in members:
            member.wait_links(2 * (count - 1) if is_mesh else 0)
        return local_load(members, options)


def scaling(directory: Path, options: argparse.Namespace) -> list[str]:
    """Returns the missed targets."""
    one, many, unlinked = "1 member", f"{MEMBERS} members", f"{MEMBERS} unlinked"
    runs = alternate({
        one: lambda: measure_members(directory, 1, True, options),
        many: lambda: measure_members(directory, MEMBERS, True, options),
        unlinked: lambda: measure_members(directory, MEMBERS, False, options),
    }, options.pairs)
    print_table("local producers and consumers", {name: medians(runs[name]) for name in runs})
    growth = compare(f"{many} / {one}", runs[many], runs[one], [PER_MESSAGE])
    # Brokers that share a few cores affect each other even without links.
    compare(f"{many} / {unlinked}", runs[many], runs[unlinked], [PER_MESSAGE])
    return [] if growth[PER_MESSAGE] <= MEMBERS_RATIO_MAX else [f"{many} / {one}"]


PARTS = {"forwarding": forwarding, "members": scaling}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", help="forwarding, members")
    parser.add_argument("--pairs", type=int, default=5, help="pairs of runs (5)")
    parser.add_argument("--messages", type=int, default=20_000,
                        help=f"RabbitMQ's backlog (20000); Isthmus gets {ISTHMUS_BACKLOG_FACTOR}"
                        " times as many")
    parser.add_argument("--rate", type=int, default=250,
                        help="messages per second of each producer (250)")
    parser.add_argument("--seconds", type=int, default=5, help="length of a run of members (5)")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"unknown part: {', '.join(sorted(unknown))}")
    missed = []
    for part in options.parts or (PARTS if PREFIX else ["members"]):
        with tempfile.TemporaryDirectory(prefix="isthmus-federation-") as directory:
            missed += PARTS[part](Path(directory), options)
    report_missed(missed)


if __name__ == "__main__":
    main()
