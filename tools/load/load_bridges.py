"""Measures bridges between two brokers: each moves a backlog of persistent messages of 1 KiB.

    load_bridges.py [MESSAGES]

Processor time is that of both brokers, the bridge included. It runs in a network namespace that has
only loopback.
"""

import os
import sys
import tempfile
import time
from pathlib import Path

from sites import KEY, Json, Site, aws_client
from namespace import enter

PIECE = 10_000


def processor_s(*sites: Site) -> float:
    stats = [Path(f"/proc/{site.pid}/stat").read_text().rsplit(")", 1)[1].split() for site in sites]
    return sum(int(stat[11]) + int(stat[12]) for stat in stats) / os.sysconf("SC_CLK_TCK")


def measure(label: str, near: Site, far: Site, count: int, keys: Json) -> None:
    began, used_s = time.monotonic(), processor_s(near, far)
    near.bridge("load", **keys)
    requests = near.wait("load", forwarded=count)["counts"]["requests"]
    took_s, used_s = time.monotonic() - began, processor_s(near, far) - used_s
    near.api("DELETE", "parameters/shovel/%2F/load")
    print(
        f"{label:14}{count / took_s:12,.0f}{used_s / count * 1e6:24.1f}{requests:10,}", flush=True
    )


def main(count: int) -> None:
    with (
        tempfile.TemporaryDirectory() as folder,
        Site(Path(folder, "near")) as near,
        Site(Path(folder, "far")) as far,
    ):
        url = aws_client("sqs", far.aws_url).create_queue(QueueName="sqs")["QueueUrl"]
        for first in range(0, count, PIECE):
            near.fill("a", [b"x" * 1024] * min(PIECE, count - first))
        print(f"{'':14}{'messages/s':>12}{'processor-s a million':>24}{'requests':>10}")
        # The same messages cross each bridge in turn.
        for label, keys in {
            "within": {"src_queue": "a", "dest_queue": "b"},
            "to AMQP": {"src_queue": "b", "dest_uri": far.uri(), "dest_queue": "c"},
            "from AMQP": {"src_uri": far.uri(), "src_queue": "c", "dest_queue": "d"},
            "to SQS": {"src_queue": "d", "dest_protocol": "sqs", "dest_uri": url, **KEY},
            "from SQS": {"src_protocol": "sqs", "src_uri": url, "dest_queue": "e", **KEY},
        }.items():
            measure(label, near, far, count, keys)
        assert near.count("e") == count


if __name__ == "__main__":
    enter()
    main(int(sys.argv[1]) if sys.argv[1:] else 200_000)
