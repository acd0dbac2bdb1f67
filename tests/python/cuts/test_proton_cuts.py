"""Qpid Proton over AMQP 1.0. The application reconnects, and repeats what was not settled."""

import os
from collections.abc import Callable
from contextlib import closing, suppress

import pytest
from proton import ConnectionException, Message
from proton.handlers import TransactionHandler
from proton.utils import BlockingConnection

from broker import Broker
from cuts import frames
from cuts.ledger import Rule
from cuts.runner import TIMEOUT_S, Application, Scenario, check
from helpers import PATIENCE_S

pytestmark = [pytest.mark.cuts, pytest.mark.timeout(TIMEOUT_S)]


@pytest.fixture(autouse=True)
def no_ca_bundle(monkeypatch: pytest.MonkeyPatch) -> None:
    """Proton parses it for each connection, which would take most of the CPU time."""
    monkeypatch.setenv("SSL_CERT_FILE", os.devnull)


class Connection(BlockingConnection):
    def on_transport_closed(self, event) -> None:
        """Proton would ignore a disconnect during a close, and wait for its timeout."""
        self.disconnected = event.transport.condition or "closed"


def connect(port: int) -> closing[Connection]:
    url = f"amqp://guest:guest@127.0.0.1:{port}"
    return closing(Connection(url, PATIENCE_S, allowed_mechs="PLAIN"))


class Progress(TransactionHandler):
    is_declared = is_committed = False

    def on_transaction_declared(self, _event) -> None:
        self.is_declared = True

    def on_transaction_committed(self, _event) -> None:
        self.is_committed = True


class Proton(Application):
    reader = staticmethod(frames.amqp10)

    def __init__(self, broker_port: int, role: str) -> None:
        super().__init__(broker_port)
        self.role = getattr(self, role)
        self.source, self.target = f"{self.name}.source", f"{self.name}.target"
        self.last = 0
        self.unconfirmed = [1, 2, 3]

    def fill_source(self) -> None:
        with connect(self.broker_port) as connection:
            sender = connection.create_sender(self.source)
            for _ in range(2):
                self.last += 1
                self.ledger.record("expected", self.last)
                sender.send(Message(self.last, durable=True))

    def record(self, event: str, message: Message) -> None:
        self.ledger.record(event, message.body)
        if message.delivery_count:
            self.ledger.record("redelivered", message.body)

    def sender(self, connection: BlockingConnection) -> None:
        sender = connection.create_sender(self.target)
        for number in self.unconfirmed.copy():
            self.ledger.record("expected", number)
            try:
                sender.send(Message(number, durable=True))
            except ConnectionException:
                self.ledger.record("in-doubt", number)
                raise
            self.unconfirmed.remove(number)

    def receiver(self, connection: BlockingConnection) -> None:
        self.fill_source()
        receiver = connection.create_receiver(self.source, credit=2)
        while self.last not in self.ledger.count("result"):
            self.record("result", receiver.receive())
            receiver.accept()

    def transacted(self, connection: BlockingConnection) -> None:
        self.fill_source()
        receiver = connection.create_receiver(self.source, credit=2)
        sender = connection.create_sender(self.target)

        def move() -> None:
            progress = Progress()
            transaction = connection.container.declare_transaction(connection.conn, progress)
            connection.wait(lambda: progress.is_declared)
            number = receiver.receive().body
            transaction.send(sender.link, Message(number, durable=True))
            transaction.accept(receiver.fetcher.unsettled.popleft())
            transaction.commit()
            connection.wait(lambda: progress.is_committed)
            self.ledger.record("committed", number)

        while self.last not in self.ledger.count("committed"):
            move()

    def work(self, port: int) -> None:
        with suppress(ConnectionException), connect(port) as connection:
            return self.role(connection)
        with connect(port) as connection:
            self.role(connection)

    def audit(self) -> None:
        with connect(self.broker_port) as connection:
            for queue, event in (self.target, "result"), (self.source, "left"):
                connection.create_sender(queue, name=event).send(Message("end", durable=True))
                receiver = connection.create_receiver(queue, credit=10)
                while (message := receiver.receive()).body != "end":
                    self.record(event, message)


def scenario(rule: Rule, *sample: str) -> Scenario:
    return Scenario(rule, [*sample], safe_after="client:disposition", threads=1, has_takeover=False)


SCENARIOS = {
    "sender": scenario(Rule.RETRY, "before client:transfer#2", "before broker:disposition#2"),
    "receiver": scenario(
        Rule.REDELIVERY, "before broker:transfer#2", "before client:disposition#1"
    ),
    "transacted": scenario(
        Rule.EXACTLY_ONCE, "before client:transfer#3", "after client:transfer#3"
    ),
}


@pytest.mark.parametrize("role", SCENARIOS)
def test_cuts(broker: Broker, role: str, record_cuts: Callable) -> None:
    record_cuts(check(SCENARIOS[role], lambda: Proton(broker.ports["amqp"], role)))
