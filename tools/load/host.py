"""Tells measurements that the host of a virtual machine has disturbed.

A busy host keeps the processors waiting ("steal time"). Then rates can fall to a third, and the
tails of latencies grow tenfold and more.
"""

import contextlib
import math
import os
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")

# Of the time of all processors.
STOLEN_SHARE_MAX = 0.02


def stolen_s() -> float:
    """For how long the host has kept this virtual machine's processors waiting, all summed."""
    return int(Path("/proc/stat").read_text().split()[8]) / os.sysconf("SC_CLK_TCK")


def cpu_s(*pids: int) -> float:
    """From each process's CPU clock, which is more precise than the ticks in /proc."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def wake_ups(*pids: int) -> int:
    """How often the current threads of these processes have slept and been woken."""
    count = 0
    for status in (status for pid in pids for status in Path(f"/proc/{pid}/task").glob("*/status")):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            count += int(status.read_text().partition("\nvoluntary_ctxt_switches:")[2].split()[0])
    return count


def sync_latencies_ms(directory: Path, rate: float, seconds: float) -> list[float]:
    """Sorted latencies of small writes, from when each was due. One sync covers all that are due."""
    waits: list[float] = []
    with (directory / "probe").open("wb", buffering=0) as file:
        began = time.monotonic()
        while len(waits) < rate * seconds:
            time.sleep(max(0, began + len(waits) / rate - time.monotonic()))
            due = math.floor((time.monotonic() - began) * rate) + 1
            os.pwrite(file.fileno(), bytes(4096), 0)
            os.fdatasync(file.fileno())
            elapsed = time.monotonic() - began
            waits += [(elapsed - number / rate) * 1e3 for number in range(len(waits), due)]
    return sorted(waits)


def disk_written_bytes(path: Path) -> int:
    """Bytes that the disk of `path` has received from any process; 0 if it has no disk."""
    # A process's own `write_bytes` counts a whole folio of the page cache for each small write.
    device = path.stat().st_dev
    disk = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    return 512 * int(disk.read_text().split()[6]) if disk.exists() else 0


def least_disturbed(measure: Callable[[], T], attempts: int) -> tuple[T, float]:
    """Measures until the host leaves a run alone, at most `attempts` times. Returns the result of the
    least disturbed run, whatever it is, and the share of its time that was stolen."""
    runs: list[tuple[T, float]] = []
    for _ in range(attempts):
        started, before_s = time.monotonic(), stolen_s()
        result = measure()
        share = (stolen_s() - before_s) / (time.monotonic() - started) / (os.cpu_count() or 1)
        runs.append((result, share))
        if share <= STOLEN_SHARE_MAX:
            break
        print(f"  a run had {share:.0%} steal time", file=sys.stderr)
    return min(runs, key=lambda run: run[1])
