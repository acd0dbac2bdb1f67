"""What scheduled messages cost while none is due, and how long it takes to remove them.

    scheduler_scale.py [JOBS ...]

A third each of the jobs are plain delays, repeats and cron schedules. Reports a miss if they add more
than 0.2 % of a core to the idle broker.
"""

import os
import sys
import tempfile
import time
from pathlib import Path

from broker import Broker
from helpers import eventually
from rawstomp import Stomp
from scaling_bounds import report_missed

COUNTS = [10_000, 100_000]
IDLE_S = 10
# Paging and checkpoints follow the last send.
SETTLE_S = 3
ADDED_PERCENT_MAX = 0.2
MATCHES_NOTHING = "ACTION_END_TIME:1\n"
SCHEDULES = [
    "AMQ_SCHEDULED_DELAY:86400000",
    "AMQ_SCHEDULED_PERIOD:86400000\nAMQ_SCHEDULED_REPEAT:-1",
    "AMQ_SCHEDULED_CRON:0 0 29 2 *",
]


def cpu_s(broker: Broker) -> float:
    threads = Path(f"/proc/{broker.pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9


def idle_percent(broker: Broker) -> float:
    time.sleep(SETTLE_S)
    before = cpu_s(broker)
    time.sleep(IDLE_S)
    return (cpu_s(broker) - before) / IDLE_S * 100


def schedule(broker: Broker, count: int) -> None:
    with Stomp(broker.ports["any"]) as client:
        for number in range(count):
            headers = f"destination:/queue/jobs\npersistent:true\n{SCHEDULES[number % 3]}"
            client.write(f"SEND\n{headers}\n\n{number:200}\0".encode())
        client.request("SEND", destination="/queue/jobs", persistent="true")


def remove_all(broker: Broker, headers: str = "") -> str:
    """Returns what it took. The broker answers only once it knows when every job is due."""
    with Stomp(broker.ports["any"]) as client:
        started, cpu_before = time.monotonic(), cpu_s(broker)
        client.write(
            f"SEND\ndestination:/topic/ActiveMQ.Scheduler.Management\n{headers}"
            "AMQ_SCHEDULER_ACTION:REMOVEALL\nreceipt:removed\n\n\0".encode()
        )
        client.read("RECEIPT", timeout=600)
        return f"{time.monotonic() - started:.2f} s ({cpu_s(broker) - cpu_before:.2f} s of CPU)"


def expect_jobs(broker: Broker, count: int) -> None:
    eventually(lambda: f"\nisthmus_scheduled_messages {count}\n" in broker.get("/metrics")[1])


def measure(count: int) -> float:
    """Prints one row, and returns the CPU that the jobs add, in percent of a core."""
    with tempfile.TemporaryDirectory() as directory, Broker(Path(directory) / "data") as broker:
        empty = idle_percent(broker)
        schedule(broker, count)
        remove_all(broker, MATCHES_NOTHING)
        idle = idle_percent(broker)
        broker.kill()
        broker.start()
        loading = remove_all(broker, MATCHES_NOTHING)
        restarted = idle_percent(broker)
        expect_jobs(broker, count)
        memory_mib = broker.rss_kib() / 1024
        removal = remove_all(broker)
        expect_jobs(broker, 0)
    print(
        f"{count:,} jobs: idle CPU {idle:.2f} %, {restarted:.2f} % after a restart, "
        f"{empty:.2f} % without jobs; {memory_mib:.0f} MiB; "
        f"loading after the restart {loading}; REMOVEALL {removal}"
    )
    return max(idle, restarted) - empty


def main() -> None:
    print(f"load average {os.getloadavg()[0]:.1f} before")
    added = max(measure(count) for count in [int(word) for word in sys.argv[1:]] or COUNTS)
    report_missed([f"the jobs add {added:.2f} % of a core"] if added > ADDED_PERCENT_MAX else [])


if __name__ == "__main__":
    main()
