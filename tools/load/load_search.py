"""Measures how a search through a deep backlog affects the latency of other clients.

load_search.py [thousands of messages]
"""

import subprocess
import sys
import time
from functools import partial

from broker import Broker, binary
from figures import Figures, alternate, print_comparison, rounded
from load_streams import isthmus
from steady import Steady
from test_backlog import fill

SIZE = 1024
PAIRS = 5
RUN_S = 4


def search(broker: Broker, messages: int) -> float:
    """Searches for a text that no message has, and returns the duration in seconds."""
    started = time.monotonic()
    url = f"http://127.0.0.1:{broker.ports['http']}"
    command = [str(binary()), "find", "order-4711", "--queue", "backlog", "--url", url]
    summary = subprocess.run(command, capture_output=True, text=True, check=True).stderr
    assert f"searched {messages} messages" in summary.replace(",", ""), summary
    return time.monotonic() - started


def main() -> None:
    messages = 1000 * (int(sys.argv[1]) if sys.argv[1:] else 1000)
    durations: list[float] = []

    def measure(broker: Broker, is_searching: bool) -> Figures:
        with Steady(broker) as steady:
            end = time.monotonic() + RUN_S
            while is_searching and time.monotonic() < end:
                durations.append(search(broker, messages))
            time.sleep(max(0.0, end - time.monotonic()))
        return {"p50, ms": steady.latency.p50, "p99, ms": steady.latency.p99}

    with isthmus() as broker:
        fill(broker, messages, SIZE)
        measures = {
            "During a search": partial(measure, broker, True),
            "Without": partial(measure, broker, False),
        }
        print_comparison(f"{messages:,} messages of 1 KiB", alternate(measures, PAIRS))
    print(f"\nA search takes {rounded(sorted(durations)[len(durations) // 2])} s.")


if __name__ == "__main__":
    main()
