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
        print(f"  the host held the processors for {share:.0%} of a run", file=sys.stderr)
    return min(runs, key=lambda run: run[1])
