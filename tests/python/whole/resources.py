"""Memory and descriptors of the processes that live through the whole run."""

import os
import time
from statistics import median

# Caches, deduplication windows and statistics fill during the first third of a run, which must
# therefore be longer than SQS's five minutes of deduplication.
SHORTEST_RUN_S = 20 * 60
# The permitted growth of the median from the second third of a run to the last.
LIMITS = {"MiB": 4, "descriptors": 4, "threads": 2}


class Resources:
    def __init__(self, brokers):
        self.brokers = brokers
        self.pids = {name: broker.pid for name, broker in brokers.items()}
        self.started = time.monotonic()
        self.samples = {(name, unit): [] for name in brokers for unit in LIMITS}

    def sample(self):
        """Call it in the same situation each time: the same leader, and all clients connected."""
        for name, broker in self.brokers.items():
            assert broker.pid == self.pids[name], f"{name} was restarted"
            values = {"MiB": broker.anonymous_kib() / 1024,
                      "descriptors": len(os.listdir(f"/proc/{broker.pid}/fd")),
                      "threads": len(os.listdir(f"/proc/{broker.pid}/task"))}
            for unit, value in values.items():
                self.samples[name, unit].append((time.monotonic() - self.started, value))

    def latest(self):
        return "; ".join(
            f"{name} " + ", ".join(f"{self.samples[name, unit][-1][1]:.0f} {unit}" for unit in LIMITS)
            for name in self.brokers)

    def problems(self):
        found, duration_s = [], time.monotonic() - self.started
        if duration_s < SHORTEST_RUN_S:
            print(f"growth is not checked in a run of less than {SHORTEST_RUN_S} s")
            return found
        for (name, unit), samples in self.samples.items():
            thirds = medians_of_thirds(samples, duration_s)
            line = f"{name}: " + ", ".join(f"{value:.1f}" for value in thirds) + f" {unit}"
            print(f"{line} (the median of each third)")
            if thirds[2] - thirds[1] > LIMITS[unit]:
                found.append(f"growth in {line}")
        return found


def medians_of_thirds(samples, duration_s):
    return [median(value for at_s, value in samples if int(3 * at_s / duration_s) == third)
            for third in range(3)]
