"""Measures the CPU that a bridge needs to remove fields, and whether a slow key delays the others.

    load_bridges.py [pairs] [percent of the messages]
"""

import itertools
import json
import sys
import tempfile
import threading
import time
from collections.abc import Iterable
from functools import partial
from pathlib import Path

import rawamqp
from figures import Figures, alternate, medians, print_header, print_row, ratio_range
from host import cpu_s
from proxies import Handler, Server
from rawamqp import Connection
from sites import KEY, Json, Site, aws_client, until
from test_backlog import Confirmed

LARGE_BYTES = 256 * 1024
FRAME_BYTES = 64 * 1024
CUSTOMER = ["customer.email", "customer.phone"]
LINE_ITEMS = ["customer.email", "items[*].note"]
REQUESTS = 2000
ANSWER_S = 0.01
SLOW_ANSWER_S = 1.0
SLOW_CUSTOMER = 0
NAMES = (f"run{number}" for number in itertools.count())


def order(items: int, customer: int = 4711) -> bytes:
    lines = [
        {"sku": f"SKU-{n * 7919 % 100_000:05}", "name": f"Stainless steel bolt M{3 + n % 10}",
         "quantity": 1 + n % 12, "price": (199 + n * 37 % 5000) / 100, "in_stock": n % 7 > 0,
         "note": "Pack separately"}
        for n in range(items)
    ]
    buyer = {"id": customer, "email": "buyer@example.com", "phone": "555-0100", "country": "DE"}
    document = {"id": "order-000123", "created_at": "2026-01-31T12:00:00Z", "currency": "EUR",
                "customer": buyer, "items": lines, "total": 1234.5}
    return json.dumps(document, separators=(",", ":")).encode()


def large_order() -> bytes:
    items = 1000 * LARGE_BYTES // len(order(1000))
    while len(order(items)) > LARGE_BYTES:
        items -= 1
    return order(items)


def publish_frames(queue: str, body: bytes) -> bytes:
    # The flag and the value of `delivery-mode`.
    header = rawamqp.content_header(1, len(body), b"\x10\x00\x02")
    parts = (body[at:at + FRAME_BYTES] for at in range(0, len(body), FRAME_BYTES))
    content = b"".join(rawamqp.frame(rawamqp.BODY, 1, part) for part in parts)
    return rawamqp.publish_method(1, "", queue) + header + content


def fill(site: Site, queue: str, bodies: Iterable[bytes]) -> None:
    site.declare(queue)
    with Connection(site.amqp, 120).login().open_channel() as connection:
        connection.call(1, rawamqp.CONFIRM_SELECT, rawamqp.CONFIRM_SELECT_OK, b"\0")
        confirmed, sent = Confirmed(connection), 0
        for body, same in itertools.groupby(bodies):
            frames, count = publish_frames(queue, body), len(list(same))
            step = max(1, (1 << 20) // len(frames))
            for start in range(0, count, step):
                confirmed.wait_for(sent - 8 * step)
                connection.socket.sendall(frames * min(step, count - start))
                sent += min(step, count - start)
        confirmed.wait_for(sent)


def delete(site: Site, kind: str, name: str) -> None:
    site.api("DELETE", f"{kind}/%2F/{name}?permanent=true")


def measure_cpu(near: Site, far: Site, body: bytes, count: int, paths: list[str]) -> Figures:
    """The destination is SQS at `far`, or a local queue if that is `near`."""
    name = next(NAMES)
    far.declare(f"{name}-out")
    keys: Json = {"dest_queue": f"{name}-out"}
    if far is not near:
        url = aws_client("sqs", far.aws_url).get_queue_url(QueueName=f"{name}-out")["QueueUrl"]
        keys = {"dest_protocol": "sqs", "dest_uri": url, "aws_endpoint": far.aws_url} | KEY
    fill(near, name, itertools.repeat(body, count))
    before = cpu_s(near.process.pid)
    near.bridge(name, src_queue=name, remove_fields=paths, **keys)
    near.wait(name, forwarded=count, edited=count if paths else 0)
    used = cpu_s(near.process.pid) - before
    delete(near, "parameters/shovel", name)
    delete(near, "queues", name)
    delete(far, "queues", f"{name}-out")
    return {"CPU": used / count * 1e6}


class Partner(Server):
    def __init__(self, is_slow: bool) -> None:
        self.is_slow = is_slow
        self.has_ended = threading.Event()
        self.first_at: float | None = None
        # Without the slow customer's.
        self.answered_at: list[float] = []
        super().__init__(PartnerHandler)


class PartnerHandler(Handler):
    server: Partner

    def do_POST(self) -> None:
        partner = self.server
        partner.first_at = partner.first_at or time.monotonic()
        is_other = json.loads(self.body())["customer"]["id"] != SLOW_CUSTOMER
        partner.has_ended.wait(SLOW_ANSWER_S if partner.is_slow and not is_other else ANSWER_S)
        self.answer(200, "")
        if is_other:
            partner.answered_at.append(time.monotonic())


def measure_delay(site: Site, customers: int, rounds: int, is_slow: bool) -> Figures:
    name = next(NAMES)
    fill(site, name, [order(3, customer) for customer in range(customers)] * rounds)
    with Partner(is_slow) as partner:
        keys = {"dest_protocol": "http", "dest_uri": f"{partner.url}/orders"}
        site.bridge(name, src_queue=name, dest_group="${body.customer.id}", **keys)
        until(lambda: len(partner.answered_at) >= (customers - 1) * rounds)
        partner.has_ended.set()
        delete(site, "parameters/shovel", name)
    delete(site, "queues", name)
    return {"Time": max(partner.answered_at) - partner.first_at}


def print_pair(title: str, runs: dict[str, list[Figures]]) -> None:
    first, second = runs.values()
    [(row, value)] = medians(first).items()
    print_row(title, value, medians(second)[row], ratio_range(first, second, row))


def main(pairs: int = 5, percent: int = 100) -> None:
    small, large = order(3), large_order()
    with (
        tempfile.TemporaryDirectory() as directory,
        Site(Path(directory) / "near") as near,
        Site(Path(directory) / "far") as far,
    ):
        print_header("CPU per message, µs", "Removing two fields", "Unchanged", "Ratio")
        for title, to, body, count, paths in [
            (f"{len(small)} bytes to SQS", far, small, 20_000, CUSTOMER),
            ("256 KiB to SQS", far, large, 200, CUSTOMER),
            ("The same, with a field of each line item", far, large, 200, LINE_ITEMS),
            (f"{len(small)} bytes to a local queue", near, small, 100_000, CUSTOMER),
            ("256 KiB to a local queue", near, large, 400, CUSTOMER),
        ]:
            measure = partial(measure_cpu, near, to, body, count * percent // 100)
            cases = {"Removing": partial(measure, paths), "Unchanged": partial(measure, [])}
            print_pair(title, alternate(cases, pairs))
        print_header("Time for the other customers, s", "One is slow", "None is slow", "Ratio")
        for customers in 10, 100:
            rounds = max(1, REQUESTS * percent // 100 // customers)
            measure = partial(measure_delay, near, customers, rounds)
            cases = {"Slow": partial(measure, True), "Healthy": partial(measure, False)}
            print_pair(f"{customers} customers", alternate(cases, pairs))


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
