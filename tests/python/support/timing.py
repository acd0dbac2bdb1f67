"""Upper bounds on elapsed time, which a busy machine would exceed by chance.

`make bench-timing` and `make soak` run one test at a time and enforce them.
"""

import os

from helpers import PATIENCE_S

IS_BENCHMARK = os.environ.get("ISTHMUS_TIMING") == "1"


def time_limit(seconds: float) -> float:
    """The given bound in a benchmark. Otherwise, one that only detects a hang."""
    return seconds if IS_BENCHMARK else max(seconds, PATIENCE_S)
