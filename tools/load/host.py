"""Tells measurements that the host of a virtual machine has disturbed.

A busy host keeps the processors waiting ("steal time"). Then rates can fall to a third, and the
tails of latencies grow tenfold and more.
"""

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
