"""Fills one durable queue, restarts the broker and drains the queue.

    load_backlog.py [thousands of messages]

Needs about 7 GB in TMPDIR.
"""

import sys
import time

from figures import print_table
from load_streams import isthmus
from test_backlog import Drain, fill
from test_pressure import PeakRss

SIZE = 1024
MB_PER_KIB = 1024 / 1e6


def main() -> None:
    messages = 1000 * (int(sys.argv[1]) if sys.argv[1:] else 5000)
    with isthmus() as broker:
        started = time.monotonic()
        with PeakRss(broker) as filling:
            fill(broker, messages, SIZE)
        filled_s = time.monotonic() - started
        restarted_kib = broker.restart().rss_kib()
        with PeakRss(broker) as draining:
            first_s, drained_s = Drain(broker, SIZE).run(messages)
    print_table(f"{messages:,} messages of 1 KiB", {"Isthmus": {
        "Fill rate, messages/s": messages / filled_s,
        "Peak memory while filling, MB": filling.peak_kib * MB_PER_KIB,
        "Start-up time, ms": broker.ready_after_s * 1e3,
        "Memory after the restart, MB": restarted_kib * MB_PER_KIB,
        "Time to the first delivery, ms": first_s * 1e3,
        "Drain rate, messages/s": messages / drained_s,
        "Peak memory while draining, MB": draining.peak_kib * MB_PER_KIB,
    }})


if __name__ == "__main__":
    main()
