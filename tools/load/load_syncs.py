"""How much longer a durable message takes than the disk.

    load_syncs.py [rounds] [seconds]

Each round has bare writes and syncs of 1 KiB, 2,000 a second, and then durable messages of that size
and rate on the same disk. Beside the messages a witness syncs a hundred times a second. Reports a miss
if the median p99 of messages is above three times that of bare syncs, or if a message takes more
than 10 ms in a second in which the witness has seen no slow sync.

All rounds are reported, but only quiet ones are judged: those in which the host of a virtual machine
has not held the processors. A pause of 10 ms delays one bare sync, but twenty messages. So a second
ratio, which has no goal, counts bare syncs as messages are counted: from the time they were due.

A host with a CPU quota may hold the processors only during the messages, since they keep more than
one busy. If too few rounds are quiet, run this under `taskset -c 0`.
"""

import json
import math
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from broker import Broker
from host import stolen_s
from load_peers import DURABLE, RATE, bench_binary
from speed_targets import report_missed

RECORD = bytes(1024)
FILE_BYTES = 16 << 20
BARE_RATE = 2_000
RATIO_MAX = 3
SLOW_MESSAGE_MS = 10
# A message waits for the sync that is under way, and then for its own.
SLOW_SYNC_MS = SLOW_MESSAGE_MS / 2
# The generator's seconds begin a little after it was started.
MARGIN_S = 0.5
# One tick of the kernel's count, and room for rounding.
QUIET_STOLEN_S = 0.015
QUIET_ROUNDS_MIN = 5


class Sync(NamedTuple):
    """When a sync began, and how long it took with its write."""

    at_s: float
    ms: float


class Round(NamedTuple):
    """What a round has found."""

    # The p99 of messages over that of bare syncs.
    ratio: float
    # The same, with bare syncs counted from the time they were due.
    ratio_from_due: float
    # See `unexplained`.
    slow_ms: list[float]
    is_quiet: bool


def syncs(path: Path, rate: int, goes_on: Callable[[float], bool]) -> list[Sync]:
    """Overwrites and syncs a file piece by piece, as the log does with a segment."""
    done: list[Sync] = []
    with path.open("r+b", buffering=0) as file:
        started = time.monotonic()
        while goes_on(at_s := time.monotonic() - started):
            os.pwrite(file.fileno(), RECORD, len(done) * len(RECORD) % FILE_BYTES)
            os.fdatasync(file.fileno())
            ended_s = time.monotonic() - started
            done.append(Sync(at_s, (ended_s - at_s) * 1e3))
            time.sleep(max(0, due_by(at_s, rate) / rate - ended_s))
    return done


def due_by(at_s: float, rate: int) -> int:
    """How many records were due by that time; the first is due at 0."""
    return math.floor(at_s * rate) + 1


def from_due_ms(done: list[Sync], rate: int) -> list[float]:
    """How long each record waited, if a sync covers all that were due when it began."""
    waits: list[float] = []
    for sync in done:
        numbers = range(len(waits), due_by(sync.at_s, rate))
        waits += [(sync.at_s - number / rate) * 1e3 + sync.ms for number in numbers]
    return waits


def messages(broker: Broker, seconds: float, path: Path) -> tuple[dict[str, Any], list[Sync]]:
    """The generator's result, and the syncs of the witness."""
    host, port = broker.amqp
    command = [bench_binary(), "run", f"amqp://guest:guest@{host}:{port}", *RATE, *DURABLE,
               "--size", "1k", "--warm-up", "0.2s", "--duration", f"{seconds}s",
               "--quiet", "--json", "-"]
    with tempfile.TemporaryFile() as output, subprocess.Popen(command, stdout=output) as load:
        witnessed = syncs(path, 100, lambda _: load.poll() is None)
        assert load.returncode == 0, "the load has failed"
        output.seek(0)
        return json.load(output), witnessed


def unexplained(result: dict[str, Any], witnessed: list[Sync]) -> list[float]:
    """The longest latencies, in milliseconds, of seconds with a slow message and no slow sync."""
    def has_slow_sync(sample: dict[str, Any]) -> bool:
        from_s, to_s = sample["at_seconds"] - sample["seconds"], sample["at_seconds"]
        return any(sync.ms > SLOW_SYNC_MS and from_s - MARGIN_S <= sync.at_s <= to_s + MARGIN_S
                   for sync in witnessed)

    samples = [sample for sample in result["samples"]
               if not sample["warm_up"] and sample["latency_us"] and not has_slow_sync(sample)]
    longest = (sample["latency_us"]["max"] / 1e3 for sample in samples)
    return [ms for ms in longest if ms > SLOW_MESSAGE_MS]


def one_round(broker: Broker, seconds: float, path: Path) -> Round:
    stolen_before_s = stolen_s()
    bare = syncs(path, BARE_RATE, lambda at_s: at_s < seconds)
    due_ms = statistics.quantiles(from_due_ms(bare, BARE_RATE), n=100)[-1]
    bare_ms = statistics.quantiles((sync.ms for sync in bare), n=100)[-1]
    result, witnessed = messages(broker, seconds, path)
    held_s = stolen_s() - stolen_before_s
    p50, p99, longest = (result["latency_us"][name] / 1e3 for name in ("p50", "p99", "max"))
    print(f"bare syncs: p99 {bare_ms:.2f} ms, {due_ms:.2f} ms from their due times; "
          f"messages: p50 {p50:.2f} ms, "
          f"p99 {p99:.2f} ms, longest {longest:.1f} ms; the longest sync beside them: "
          f"{max(sync.ms for sync in witnessed):.1f} ms; "
          f"the host held the processors for {held_s:.2f} s", flush=True)
    slow_ms = unexplained(result, witnessed)
    return Round(p99 / bare_ms, p99 / due_ms, slow_ms, held_s <= QUIET_STOLEN_S)


def report(name: str, rounds: list[Round]) -> bool:
    """Prints what these rounds have found; returns whether that meets the goal."""
    ratio = statistics.median(one.ratio for one in rounds)
    from_due = statistics.median(one.ratio_from_due for one in rounds)
    slow = [ms for one in rounds for ms in one.slow_ms]
    print(f"{len(rounds)} {name}: p99 of messages {ratio:.1f} times that of bare syncs, "
          f"{from_due:.1f} times from their due times; "
          f"slow messages without a slow sync: {slow or 'none'}")
    return ratio <= RATIO_MAX and not slow


def main() -> None:
    count = int(sys.argv[1]) if len(sys.argv) > 1 else 20
    seconds = float(sys.argv[2]) if len(sys.argv) > 2 else 2
    with (tempfile.TemporaryDirectory(prefix="isthmus-syncs-") as directory,
          Broker(Path(directory) / "data") as broker):
        path = Path(directory) / "bare"
        with path.open("wb", buffering=0) as file:
            for _ in range(FILE_BYTES // len(RECORD)):
                file.write(RECORD)
            os.fsync(file.fileno())
        rounds = [one_round(broker, seconds, path) for _ in range(count)]
    report("rounds", rounds)
    quiet = [one for one in rounds if one.is_quiet]
    if len(quiet) < QUIET_ROUNDS_MIN:
        print(f"only {len(quiet)} rounds were quiet: run more, or when the host is less busy")
    else:
        report_missed([] if report("quiet rounds", quiet) else ["the durable p99 latency"])


if __name__ == "__main__":
    main()
