"""Load from clients that reconnect, and a ledger of what they sent and received."""

import itertools
import random
import threading
import time
from collections import Counter
from contextlib import contextmanager
from typing import NamedTuple

from sites import until

SEND_INTERVAL_S = 0.02


def text_of(label):
    """The body that belongs to a label; most are small, and some span several frames."""
    chance = random.Random(label)
    return chance.randbytes(100_000 if chance.random() < 0.005 else chance.randint(1, 600)).hex()


class Received(NamedTuple):
    # From a header, so that it is checked independently of the body.
    label: str
    text: str
    is_redelivered: bool


class Ledger:
    """One publisher and one consumer of a client. A label is never sent twice."""

    def __init__(self, client):
        self.client = client
        self.attempted, self.received = [], []
        self.confirmed_at = {}
        self.errors, self.last_error = Counter(), None

    def publish(self, node, stop):
        with self.client.sender(node) as send:
            while not stop.wait(SEND_INTERVAL_S):
                labels = [
                    f"{self.client.name}-{len(self.attempted) + n}"
                    for n in range(self.client.batch)
                ]
                self.attempted += labels
                for label in labels:
                    send(label, text_of(label))
                self.confirmed_at |= dict.fromkeys(labels, time.monotonic())

    def consume(self, node, stop):
        self.client.consume(node, self.received.append, stop)

    def run(self, work, nodes, stop):
        for node in itertools.cycle(random.sample(nodes, len(nodes))):
            try:
                work(node, stop)
            except Exception as error:  # noqa: BLE001 - each library has its own errors
                self.errors[type(error).__name__] += 1
                self.last_error = error
            if stop.wait(0.1):
                return

    def missing(self):
        return set(self.confirmed_at) - {each.label for each in self.received}

    def faults(self):
        first, unmarked = {}, []
        for each in self.received:
            if each.label in first and not each.is_redelivered:
                unmarked.append(each.label)
            first[each.label] = None
        confirmed = [label for label in first if label in self.confirmed_at]
        expected = [label for label in self.confirmed_at if label in first]
        pairs = zip(confirmed, expected, strict=True) if self.client.keeps_order else ()
        faults = {
            "lost": sorted(self.missing()),
            "never sent": sorted(set(first) - set(self.attempted)),
            "changed": [each.label for each in self.received if each.text != text_of(each.label)],
            "repeated without a mark": unmarked,
            "out of order": [got for got, sent in pairs if got != sent],
        }
        return {kind: labels[:10] for kind, labels in faults.items() if labels}

    def summary(self):
        pause = max(
            (b - a for a, b in itertools.pairwise(list(self.confirmed_at.values()))), default=0
        )
        repeated = len(self.received) - len({each.label for each in self.received})
        return (
            f"{self.client.name}: {len(self.confirmed_at)} confirmed, {repeated} redelivered, "
            f"longest pause {pause:.1f} s, errors {dict(self.errors)}, last {self.last_error!r:.200}"
        )


class Traffic:
    def __init__(self, clients, nodes):
        self.ledgers = [Ledger(client) for client in clients]
        self.nodes = nodes

    @contextmanager
    def running(self, work):
        """Runs `Ledger.publish` or `Ledger.consume` for every client."""
        stop = threading.Event()
        threads = [
            threading.Thread(
                target=each.run, args=(getattr(each, work), self.nodes, stop), daemon=True
            )
            for each in self.ledgers
        ]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stop.set()
            for thread in threads:
                thread.join(10)

    def wait_for_progress(self, count=50):
        """Waits until every client has published and consumed `count` more messages."""

        def done(ledger):
            return min(len(ledger.confirmed_at), len(ledger.received))

        goals = {each: done(each) + count for each in self.ledgers}
        until(
            lambda: [each.summary() for each in goals if done(each) < goals[each]],
            lambda stalled: not stalled,
        )
