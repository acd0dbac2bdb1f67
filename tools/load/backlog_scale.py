"""Whether a message costs the same in a shallow and in a deep backlog.

    backlog_scale.py [shallow GB] [deep GB]

Fills one durable queue with bodies of 80 to 120 bytes, and measures around each depth. A round is
the whole work of checkpointing: writing pages, the checkpoint file, and cleaning up. Reports a miss
if the bytes written or the time of rounds, per message, grow by more than 1.3 times. Needs about
1.3 times the deep backlog in TMPDIR, and a quiet machine.
"""

import argparse
import re
import statistics
import sys
import tempfile
from pathlib import Path

import rawamqp
from broker import Broker
from scaling_bounds import report_missed
from test_backlog import Confirmed

RATIO_MAX = 1.3
SIZES = list(range(80, 121)) * 100
UNCONFIRMED_MAX = 5 * len(SIZES)
WRITTEN, ROUND_TIME = "bytes written per message", "checkpointing per message, ns"


class Publisher:
    """Fills the queue with confirms."""

    def __init__(self, broker: Broker) -> None:
        self.connection = rawamqp.Connection(broker.amqp).login().open_channel()
        self.connection.send(rawamqp.queue_declare(1, "q", durable=True))
        self.connection.expect(rawamqp.QUEUE_DECLARE_OK)
        self.connection.call(1, rawamqp.CONFIRM_SELECT, rawamqp.CONFIRM_SELECT_OK, b"\0")
        self.confirmed = Confirmed(self.connection)
        self.sent = 0

    def fill_to(self, gigabytes: float) -> None:
        batch = b"".join(rawamqp.publish(1, "", "q", bytes(n), rawamqp.PERSISTENT) for n in SIZES)
        messages = gigabytes * 1e9 / statistics.fmean(SIZES)
        while self.sent < messages:
            self.confirmed.wait_for(self.sent - UNCONFIRMED_MAX)
            self.connection.send(batch)
            self.sent += len(SIZES)
        self.confirmed.wait_for(self.sent)


def numbers(pattern: str, text: str) -> list[int]:
    return [int(found) for found in re.findall(pattern + r"(\d+)", text)]


def written(broker: Broker) -> int:
    """Bytes passed to write calls. Confirms are a negligible part of them."""
    return numbers("wchar: ", Path(f"/proc/{broker.pid}/io").read_text())[0]


def measure(broker: Broker, publisher: Publisher, depth: float, window: float) -> dict[str, float]:
    publisher.fill_to(depth - window / 2)
    sent, lines, before = publisher.sent, len(broker.output), written(broker)
    publisher.fill_to(depth + window / 2)
    messages, log = publisher.sent - sent, "".join(broker.output[lines:])
    sizes = numbers("kept_from.* bytes=", log)
    if not sizes:
        sys.exit("no checkpoint was written while measuring: choose a deeper shallow backlog")
    total_us, paging_us = numbers("total_us=", log), numbers("paging_us=", log)
    return {
        WRITTEN: (written(broker) - before) / messages,
        ROUND_TIME: sum(total_us) * 1000 / messages,
        "median round, ms": statistics.median(total_us) / 1000,
        "mean checkpoint without pages, ms": (sum(total_us) - sum(paging_us)) / len(sizes) / 1e3,
        "checkpoint file, KB": statistics.fmean(sizes) / 1000,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("shallow", type=float, nargs="?", default=0.5, help="GB of bodies")
    parser.add_argument("deep", type=float, nargs="?", default=5, help="GB of bodies")
    depths = parser.parse_args()
    if not 0 < 2 * depths.shallow <= depths.deep:
        parser.error("the deep backlog must be at least twice the shallow one")
    with (
        tempfile.TemporaryDirectory(prefix="isthmus-backlog-") as directory,
        Broker(Path(directory) / "data", {"log.level": "debug"}) as broker,
    ):
        publisher = Publisher(broker)
        shallow = measure(broker, publisher, depths.shallow, depths.shallow)
        deep = measure(broker, publisher, depths.deep, depths.shallow)
    print(f"{'backlog, GB':40}{depths.shallow:10}{depths.deep:10}     ratio")
    for name, value in shallow.items():
        print(f"{name:40}{value:10.1f}{deep[name]:10.1f}{deep[name] / value:10.2f}")
    missed = [name for name in (WRITTEN, ROUND_TIME) if deep[name] > RATIO_MAX * shallow[name]]
    report_missed([f"{name} grew by more than {RATIO_MAX} times" for name in missed])


if __name__ == "__main__":
    main()
