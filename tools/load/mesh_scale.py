"""Checks that a mesh adds little CPU to messages that stay at one member.

It compares a mesh of 8 with 8 unlinked brokers, in alternating pairs. Each broker has a producer and
a consumer of the same durable queue, and of its own MQTT topic, at a fixed rate.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from figures import Figures, alternate, medians, print_table
from host import cpu_s
from load_peers import DURABLE, bench_binary
from members import Member, Mesh
from scaling_bounds import report_missed

MEMBERS_RATIO_MAX = 1.2
MEMBERS = 8
# Of one core. Below this, brokers have finished their deferred work.
QUIET_SHARE = 0.05
WARM_UP_S = 2
PER_MESSAGE = "CPU per message, µs"


def wait_quiet(pids: Sequence[int]) -> float:
    """The CPU time, once it has almost stopped growing."""
    before = cpu_s(*pids)
    for _ in range(20):
        time.sleep(0.25)
        before, previous = cpu_s(*pids), before
        if before - previous < 0.25 * QUIET_SHARE:
            break
    return before


def bench(*arguments: object) -> list[str]:
    return [str(bench_binary()), "run", *map(str, arguments), "--size", "1k", "--threads", "1",
            "--quiet", "--json", "-", "--drain", "60s"]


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
        before, started = cpu_s(*pids), time.monotonic()
        time.sleep(options.seconds)
        cores = (cpu_s(*pids) - before) / (time.monotonic() - started)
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


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--pairs", type=int, default=5, help="pairs of runs (5)")
    parser.add_argument("--rate", type=int, default=250,
                        help="messages per second of each producer (250)")
    parser.add_argument("--seconds", type=int, default=5, help="length of a run (5)")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="isthmus-mesh-") as directory:
        runs = alternate({
            "mesh": lambda: measure_members(Path(directory), MEMBERS, True, options),
            "unlinked": lambda: measure_members(Path(directory), MEMBERS, False, options),
        }, options.pairs)
    columns = {name: medians(each) for name, each in runs.items()}
    print_table(f"{MEMBERS} brokers", columns)
    growth = columns["mesh"][PER_MESSAGE] / columns["unlinked"][PER_MESSAGE]
    report_missed([f"a mesh takes {growth:.2f} times the CPU"] if growth > MEMBERS_RATIO_MAX else [])


if __name__ == "__main__":
    main()
