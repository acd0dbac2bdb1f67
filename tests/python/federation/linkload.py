"""A publisher at one end of a link and a consumer at the other. Both survive failures of brokers."""

import itertools
import threading
import time
from collections import Counter
from contextlib import suppress

import pika

from members import DUPLICATE, until

BATCH = 10
# The publisher stays at most this far ahead, so that a test ends soon after its last fault.
AHEAD_MAX = 300
RECOVERED_WITHIN_S = 90
PERSISTENT = pika.BasicProperties(delivery_mode=2)


def is_marked(method, properties):
    """RabbitMQ's links mark a possible duplicate only in `x-received-from`."""
    headers = properties.headers or {}
    crossed_again = any(hop["redelivered"] for hop in headers.get("x-received-from", []))
    return method.redelivered or headers.get(DUPLICATE) or crossed_again


class Load:
    """Publishes numbers at the nodes `sources`, and consumes `queue` at the nodes `targets`."""

    def __init__(self, sources, exchange, key, targets, queue):
        self.confirmed = set()
        self.copies = Counter()
        self.unmarked = Counter()
        self._numbers = itertools.count()
        self._publishing = self._consuming = True
        self._threads = [
            threading.Thread(target=self._publish, args=(sources, exchange, key), daemon=True),
            threading.Thread(target=self._consume, args=(targets, queue), daemon=True),
        ]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self._publishing = self._consuming = False
        for thread in self._threads:
            thread.join(RECOVERED_WITHIN_S)

    def _publish(self, nodes, exchange, key):
        for node in itertools.takewhile(lambda _: self._publishing, itertools.cycle(nodes)):
            with suppress(pika.exceptions.AMQPError, OSError), node.channel() as channel:
                channel.tx_select()
                while self._publishing:
                    if len(self.confirmed) - len(self.copies) < AHEAD_MAX:
                        # A batch that fails is not sent again, so all duplicates are the link's.
                        batch = list(itertools.islice(self._numbers, BATCH))
                        for number in batch:
                            channel.basic_publish(exchange, key, b"%d" % number, PERSISTENT)
                        channel.tx_commit()
                        self.confirmed.update(batch)
                    time.sleep(0.01)
            time.sleep(0.1)

    def _consume(self, nodes, queue):
        for node in itertools.takewhile(lambda _: self._consuming, itertools.cycle(nodes)):
            with suppress(pika.exceptions.AMQPError, OSError), node.channel() as channel:
                channel.basic_qos(prefetch_count=100)
                for method, properties, body in channel.consume(queue, inactivity_timeout=0.1):
                    if not self._consuming:
                        return
                    if method:
                        self.copies[int(body)] += 1
                        self.unmarked[int(body)] += not is_marked(method, properties)
                        channel.basic_ack(method.delivery_tag)
            time.sleep(0.1)

    def wait_flowing(self):
        """Waits for a message that is published after this call."""
        newest = max(self.confirmed.copy(), default=0) + BATCH
        until(lambda: max(list(self.copies), default=0) > newest, within_s=RECOVERED_WITHIN_S)

    def check(self):
        """Stops publishing. Each confirmed message must arrive, at most once without a mark."""
        self._publishing = False
        self._threads[0].join(RECOVERED_WITHIN_S)
        until(
            lambda: sorted(self.confirmed.difference(list(self.copies)))[:20],
            lambda missing: not missing,
            RECOVERED_WITHIN_S,
        )
        assert [number for number, count in list(self.unmarked.items()) if count > 1] == []
        duplicates = sum(list(self.copies.values())) - len(self.copies)
        print(f"{len(self.confirmed)} confirmed, none lost, {duplicates} marked duplicates")
