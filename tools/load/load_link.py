"""Measures bridges to and from SQS and SNS over a slow link, with default settings.

    load_link.py [--direction sqs|sns|from-sqs] [--bridges N] [--sizes BYTES,…] KBIT_PER_S[,…]

The other side is a second broker. The kernel shapes the traffic in one direction (`tc`: HTB, an MTU
of 1,500, a queue of 100 packets), in a network namespace that has only loopback. The backlog is what
the link carries in `--seconds`. With several rates, the link takes each for an equal part of that
time. The ratio is the bytes of the message bodies to the bytes that the link could have carried.
"""

import argparse
import itertools
import subprocess
import tempfile
import time
from pathlib import Path

from namespace import enter
from sites import KEY, REGION, Json, Site, aws_client

SIZES = {
    "sqs": [200, 1_000, 1_000, 1_000, 10_000] * 10 + [100_000] * 5 + [1_000_000],
    "sns": [200, 1_000, 1_000, 1_000, 10_000] * 10 + [100_000] * 5 + [250_000],
}


def run(command: str) -> None:
    subprocess.run(command.split(), check=True)


def set_rate(verb: str, kbit: int) -> None:
    run(f"tc class {verb} dev lo parent 1: classid 1:1 htb rate {kbit}kbit quantum 1500")


def shape(side: str, port: int, kbit: int) -> None:
    """Shapes the packets that go to (`dport`) or come from (`sport`) the port."""
    run("ip link set lo mtu 1500 gso_max_segs 1 txqueuelen 100")
    run("tc qdisc add dev lo root handle 1: htb direct_qlen 10000")
    set_rate("add", kbit)
    run(f"tc filter add dev lo parent 1: protocol ip u32 match ip {side} {port} 0xffff flowid 1:1")


def backlog(sizes: list[int], total: float) -> list[bytes]:
    bodies = []
    for size in itertools.cycle(sizes):
        if total <= 0:
            break
        bodies.append(b"x" * size)
        total -= size
    return bodies


def prepare(direction: str, near: Site, far: Site, name: str, bodies: list[bytes]) -> Json:
    """Fills the source, and returns the bridge's keys."""
    url = aws_client("sqs", far.aws_url).create_queue(QueueName=name)["QueueUrl"]
    near.declare(name)
    source = far if direction == "from-sqs" else near
    for first in range(0, len(bodies), 500):
        source.publish(name, bodies[first : first + 500])
    if direction == "from-sqs":
        return {"src_protocol": "sqs", "src_uri": url, "dest_queue": name}
    if direction == "sns":
        sns = aws_client("sns", far.aws_url)
        url = sns.create_topic(Name=name)["TopicArn"]
        queue = f"arn:aws:sqs:{REGION}:000000000000:{name}"
        raw = {"RawMessageDelivery": "true"}
        sns.subscribe(TopicArn=url, Protocol="sqs", Endpoint=queue, Attributes=raw)
    keys = {"dest_protocol": direction, "dest_uri": url, "aws_endpoint": far.aws_url}
    return {"src_queue": name, **keys}


def drain(near: Site, count: int, rates: list[int], seconds: int) -> tuple[float, float]:
    """Waits for `count` messages. Returns the time, and the bytes that the link could carry in it."""
    began = last = time.monotonic()
    rate, capacity = rates[0], 0.0
    while sum(bridge["counts"]["forwarded"] for bridge in near.api("GET", "bridges")) < count:
        time.sleep(0.5)
        now = time.monotonic()
        assert now < began + 5 * seconds, near.api("GET", "bridges")
        capacity, last = capacity + (now - last) * rate * 125, now
        if rate != (due := rates[min(int((now - began) / seconds * len(rates)), len(rates) - 1)]):
            set_rate("change", rate := due)
    return last - began, capacity


def main(options: argparse.Namespace) -> None:
    direction, rates = options.direction, options.rates
    total = sum(rates) / len(rates) * 125 * options.seconds
    bodies = backlog(options.sizes or SIZES[direction[-3:]], total / options.bridges)
    names = [f"q{n}" for n in range(options.bridges)]
    with (
        tempfile.TemporaryDirectory() as folder,
        Site(Path(folder, "near")) as near,
        Site(Path(folder, "far")) as far,
    ):
        bridges = {name: prepare(direction, near, far, name, bodies) for name in names}
        shape("sport" if direction == "from-sqs" else "dport", far.ports["aws"], rates[0])
        for name, keys in bridges.items():
            near.bridge(name, **keys, **KEY)
        took_s, capacity = drain(near, len(bodies) * len(names), rates, options.seconds)
        statuses = near.api("GET", "bridges")
        arrived = sum(map((near if direction == "from-sqs" else far).count, names))
    ratio = sum(map(len, bodies)) * len(names) / capacity
    print(
        f"{direction} at {rates} kbit/s: {ratio:.0%} of the link in {took_s:.0f} s;",
        f"{len(bodies) * len(names)} messages, {arrived - len(bodies) * len(names)} duplicates,",
        f"{sum(each['counts']['requests_failed'] for each in statuses)} failed requests,",
        f"windows {[each.get('window_bytes') for each in statuses]}",
    )


def numbers(text: str) -> list[int]:
    return [int(part) for part in text.split(",")]


if __name__ == "__main__":
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("rates", type=numbers)
    parser.add_argument("--direction", choices=["sqs", "sns", "from-sqs"], default="sqs")
    parser.add_argument("--bridges", type=int, default=1)
    parser.add_argument("--sizes", type=numbers)
    parser.add_argument("--seconds", type=int, default=60)
    arguments = parser.parse_args()
    enter()
    main(arguments)
