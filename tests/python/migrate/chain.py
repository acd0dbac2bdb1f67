"""A producer, three chained services and a consumer, with a ledger that no broker takes part in.

Each application has one connection, so a service consumes and publishes at the same broker.
"""

import contextlib
import hashlib
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator

from chain_clients import LOST, Client, Message
from helpers import eventually

QUEUES = ("orders", "payments", "shipments", "receipts")
PATIENCE_S = 300


def message(queue: str, number: int) -> Message:
    digest = hashlib.sha256(f"{queue} {number}".encode())
    size = 2000 if number % 97 == 0 else number % 20 + 1
    return Message(number, digest.digest() * size, digest.hexdigest()[:12], f"order-{number}")


class Ledger:
    """What was confirmed to publishers, and what consumers have received."""

    def __init__(self, backlog_max: float) -> None:
        # Keeps the producer from outrunning the services on a slow machine.
        self.backlog_max = backlog_max
        self.confirmed: dict[str, set[int]] = defaultdict(set)
        self.received: dict[str, set[int]] = defaultdict(set)
        self.is_recovering = False
        self.duplicates = 0
        self.faults: list[str] = []

    def receive(self, queue: str, got: Message) -> None:
        if got != message(queue, got.number):
            self.faults.append(f"changed in {queue}: {got!r:.300}")
        if got.number in self.received[queue]:
            self.duplicates += 1
            if not self.is_recovering:
                self.faults.append(f"duplicate without a kill in {queue}: {got.number}")
        self.received[queue].add(got.number)


class Application:
    """Consumes `source` and publishes to `target`. Without a source, it produces `rate` per second."""

    def __init__(self, ledger: Ledger, source: str | None, target: str | None, rate: float) -> None:
        self.ledger, self.source, self.target, self.rate = ledger, source, target, rate
        self.stopping, self.connected = threading.Event(), threading.Event()
        self.thread: threading.Thread | None = None

    def start(self, connect: Callable[[str | None], Client]) -> None:
        self.connect = connect
        self.stopping.clear()
        self.connected.clear()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()
        assert self.connected.wait(PATIENCE_S)

    def stop(self) -> None:
        self.stopping.set()
        if self.thread:
            self.thread.join(PATIENCE_S)

    def run(self) -> None:
        while not self.stopping.is_set():
            try:
                with contextlib.closing(self.connect(self.source)) as client:
                    self.connected.set()
                    while not self.stopping.is_set():
                        self.step(client)
            except LOST as error:
                if not self.ledger.is_recovering:
                    self.ledger.faults.append(f"{self.source}: {error!r} without a kill")
                self.stopping.wait(1)

    def step(self, client: Client) -> None:
        if self.source is None:
            number = len(self.ledger.confirmed[QUEUES[0]])
            if number - len(self.ledger.received[QUEUES[-1]]) < self.ledger.backlog_max:
                self.publish(client, number)
            time.sleep(1 / self.rate)
        elif delivery := client.receive():
            got, acknowledge = delivery
            self.ledger.receive(self.source, got)
            self.publish(client, got.number)
            acknowledge()

    def publish(self, client: Client, number: int) -> None:
        if self.target and number not in self.ledger.confirmed[self.target]:
            client.publish(self.target, message(self.target, number))
            self.ledger.confirmed[self.target].add(number)


class Chain:
    def __init__(self, rate: float) -> None:
        self.ledger, self.rate = Ledger(5 * rate), rate
        self.producer = Application(self.ledger, None, QUEUES[0], rate)
        self.consumers = {
            source: Application(self.ledger, source, target, rate)
            for source, target in zip(QUEUES, [*QUEUES[1:], None], strict=True)
        }

    @property
    def produced(self) -> int:
        return len(self.ledger.confirmed[QUEUES[0]])

    def produce(self, seconds: float) -> None:
        """Waits for so many seconds' worth of new messages."""
        goal = self.produced + seconds * self.rate
        self.ledger.backlog_max += seconds * self.rate
        eventually(lambda: self.produced >= goal, PATIENCE_S)
        self.ledger.backlog_max -= seconds * self.rate

    def settle(self) -> None:
        """Waits until everything that has been produced has passed through the whole chain."""
        expected, deadline = set(range(self.produced)), time.monotonic() + PATIENCE_S
        for queue in QUEUES:
            while lost := expected - self.ledger.received[queue]:
                assert time.monotonic() < deadline, (
                    f"missing in {queue}: {sorted(lost)[:20]}; faults: {self.ledger.faults[:3]}"
                )
                time.sleep(0.2)
        assert not self.ledger.faults, self.ledger.faults[:10]

    def flow(self) -> None:
        self.settle()
        self.produce(2)
        self.settle()

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        """No message is in flight during the block."""
        self.producer.stop()
        self.settle()
        yield
        self.producer.start(self.producer.connect)

    @contextlib.contextmanager
    def outage(self) -> Iterator[None]:
        """Allows duplicates until new messages pass through the chain again."""
        self.ledger.is_recovering = True
        yield
        self.flow()
        self.ledger.is_recovering = False

    def close(self) -> None:
        for each in (self.producer, *self.consumers.values()):
            each.stop()
