"""Compares a queue that is ordered by key with a plain one, with and without a blocked key.

    load_keys.py [thousands of messages]

There is one key for every ten messages. Each run fills a new broker, and then drains it with one
acknowledgement per message. It fails if a key is out of order, or if a blocked key holds up another.
"""

import re
import struct
import sys
import time
from collections.abc import Iterator
from functools import partial
from itertools import chain, islice, repeat

import rawamqp
from broker import Broker
from figures import Figures, alternate, print_comparison, print_table
from fleet import api
from host import cpu_s
from load_streams import isthmus
from rawamqp import Connection
from test_backlog import BATCH, Confirmed

PAIRS = 5
SIZE = 100
PREFETCH = 1000
BODY = re.compile(rb"<(\d{8}) (\d{8})>")
BLOCKED_KEY = 0


def fill(broker: Broker, keys: Iterator[int]) -> int:
    """Publishes a persistent message for each key, and returns their number."""
    # The flags of `headers` and `delivery-mode`.
    properties = b"\x30\x00" + rawamqp.table({"customer": "KKKKKKKK"}) + b"\x02"
    one = rawamqp.publish(1, "", "jobs", b"<KKKKKKKK NNNNNNNN>".ljust(SIZE, b"."), properties)
    template = one.replace(b"%", b"%%").replace(b"KKKKKKKK", b"%08d").replace(b"NNNNNNNN", b"%08d")
    with Connection(broker.amqp).login().open_channel() as connection:
        connection.send(rawamqp.queue_declare(1, "jobs", durable=True))
        connection.expect(rawamqp.QUEUE_DECLARE_OK)
        connection.call(1, rawamqp.CONFIRM_SELECT, rawamqp.CONFIRM_SELECT_OK, b"\0")
        confirmed, sent = Confirmed(connection), 0
        messages = (template % (key, key, number) for number, key in enumerate(keys))
        while batch := list(islice(messages, BATCH)):
            confirmed.wait_for(sent - 20 * BATCH)
            connection.socket.sendall(b"".join(batch))
            sent += len(batch)
        confirmed.wait_for(sent)
    return sent


def consumer(broker: Broker, prefetch: int) -> Connection:
    connection = Connection(broker.amqp, 120).login().open_channel()
    connection.call(1, rawamqp.BASIC_QOS, rawamqp.BASIC_QOS_OK, struct.pack(">IHB", 0, prefetch, 0))
    connection.send(rawamqp.consume(1, "jobs"))
    connection.expect(rawamqp.BASIC_CONSUME_OK)
    return connection


def drain(broker: Broker, messages: int, is_blocked: bool) -> tuple[float, float]:
    """Returns the seconds to the first delivery and to the last."""
    began, times, tag = time.monotonic(), [], 0
    latest: dict[int, int] = {}
    with consumer(broker, PREFETCH) as connection:
        buffer = bytes(connection.buffer)
        while tag < messages:
            first, end = tag + 1, 0
            for found in BODY.finditer(buffer):
                key, number = int(found[1]), int(found[2])
                assert number > latest.get(key, -1), f"message {number} is out of order"
                assert not is_blocked or key != BLOCKED_KEY, f"message {number} was not blocked"
                latest[key], tag, end = number, tag + 1, found.end()
            if end:
                times.append(time.monotonic() - began)
                acks = (rawamqp.settle(1, rawamqp.BASIC_ACK, it) for it in range(first, tag + 1))
                connection.send(b"".join(acks))
            if tag < messages:
                received = connection.socket.recv(1 << 20)
                assert received, f"disconnected after {tag} of {messages} messages"
                buffer = buffer[end:] + received
    return times[0], times[-1]


def measure(messages: int, *, is_ordered: bool, blocked: int | None = None) -> Figures:
    """With `blocked`, a worker holds the first message, and so many more of its key follow it."""
    keys, is_blocked = messages // 10, blocked is not None
    with isthmus() as broker:
        if is_ordered:
            policy = {"pattern": "^jobs$", "definition": {"order-by-header": "customer"}}
            api(broker, "policies/%2F/jobs", policy, "PUT")
        started_s = cpu_s(broker.process.pid)
        ahead = repeat(BLOCKED_KEY, blocked or 0)
        sent = fill(broker, chain(ahead, (number % keys for number in range(messages))))
        filled_s = cpu_s(broker.process.pid)
        if is_blocked:
            with consumer(broker, 1) as holder:
                holder.expect(rawamqp.BASIC_DELIVER)
                first_s, last_s = drain(broker, messages - messages // keys, is_blocked)
        else:
            first_s, last_s = drain(broker, messages, is_blocked)
        drained_s = cpu_s(broker.process.pid)
        return {
            "CPU per message, µs": (drained_s - started_s) / sent * 1e6,
            "CPU per message while draining, µs": (drained_s - filled_s) / sent * 1e6,
            "Time to the first delivery, ms": first_s * 1e3,
            "Time to the last delivery, s": last_s,
            "Memory, MB": broker.rss_kib() * 1024 / 1e6,
        }


def main() -> None:
    messages = 1000 * (int(sys.argv[1]) if sys.argv[1:] else 1000)
    measures = {
        "One key blocked": partial(measure, messages, is_ordered=True, blocked=0),
        "Ordered by key": partial(measure, messages, is_ordered=True),
        "Plain": partial(measure, messages, is_ordered=False),
    }
    runs = alternate(measures, PAIRS)
    title = f"{messages:,} messages, {messages // 10:,} keys"
    for names in (["One key blocked", "Plain"], ["One key blocked", "Ordered by key"]):
        print_comparison(title, {name: runs[name] for name in names})
    behind = measure(messages, is_ordered=True, blocked=messages)
    print_table(title, {f"Behind {messages:,} messages of a blocked key": behind})


if __name__ == "__main__":
    main()
