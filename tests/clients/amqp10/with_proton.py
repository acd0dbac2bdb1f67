"""Qpid Proton for Python: with_proton.py URL QUEUE. It fails if the broker does."""

import base64
import os
import sys
import urllib.request
from typing import Any

from proton import Event, Message, SSLDomain
from proton.handlers import MessagingHandler, TransactionHandler
from proton.reactor import Container, Copy, DurableSubscription, Selector
from proton.utils import BlockingConnection

URL, QUEUE = sys.argv[1:]
OPTIONS: dict[str, Any] = {"user": "guest", "password": "guest", "allow_insecure_mechs": True}
if URL.startswith("amqps"):
    OPTIONS["ssl_domain"] = domain = SSLDomain(SSLDomain.MODE_CLIENT)
    domain.set_trusted_ca_db(os.environ["ISTHMUS_CERTIFICATES"] + "/ca.pem")
    domain.set_peer_authentication(SSLDomain.VERIFY_PEER_NAME)


def outcomes_and_filters() -> None:
    connection = BlockingConnection(URL, timeout=20, **OPTIONS)
    sender, large = connection.create_sender(QUEUE), "é" * 500_000
    for number, body in enumerate([{"a": [1]}, large]):
        sender.send(Message(body, durable=True, properties={"n": number}))
    browser = connection.create_receiver(QUEUE, name="browser", options=Copy())
    assert browser.receive().body == {"a": [1]}
    chosen = connection.create_receiver(QUEUE, name="chosen", options=Selector("n = 1"))
    assert chosen.receive().body == large
    chosen.accept()
    receiver = connection.create_receiver(QUEUE)
    for settle in (lambda: receiver.release(delivered=False), receiver.release, receiver.reject):
        assert receiver.receive().body == {"a": [1]}
        settle()
    receiver.link.drain(10)
    connection.wait(lambda: not receiver.link.draining())
    assert not receiver.fetcher.has_message

    subscriber = connection.create_receiver(f"topic://{QUEUE}", options=DurableSubscription())
    replies = connection.create_receiver(None, dynamic=True)
    anonymous = connection.create_sender(None, name="anonymous")
    anonymous.send(Message("?", address=f"topic://{QUEUE}", reply_to=replies.remote_source.address))
    anonymous.send(Message("!", address=subscriber.receive().reply_to))
    assert replies.receive().body == "!"
    subscriber.close()
    connection.close()


class Transactions(MessagingHandler, TransactionHandler):
    """Is disconnected once. Then it sends and receives, each first aborted and then committed."""

    def __init__(self) -> None:
        super().__init__(prefetch=0, auto_accept=False)
        self.opened = self.step = 0
        self.received: list[tuple[int, int]] = []

    def on_start(self, event: Event) -> None:
        self.container = event.container
        self.connection = event.container.connect(URL, **OPTIONS)

    def on_connection_opened(self, event: Event) -> None:
        self.opened += 1
        if self.opened == 1:
            port, login = os.environ["ISTHMUS_PORT_HTTP"], base64.b64encode(b"guest:guest").decode()
            urllib.request.urlopen(
                urllib.request.Request(
                    f"http://127.0.0.1:{port}/api/connections/username/guest",
                    method="DELETE",
                    headers={"authorization": f"Basic {login}"},
                )
            ).close()
            return
        self.sender = self.container.create_sender(self.connection, QUEUE)
        self.receiver = self.container.create_receiver(self.connection, QUEUE)
        self.container.declare_transaction(self.connection, handler=self)

    def on_transaction_declared(self, event: Event) -> None:
        self.transaction = event.transaction
        if self.step < 2:
            self.transaction.send(self.sender, Message(self.step, durable=True))
            self.discharge()
        else:
            self.receiver.flow(1)

    def on_message(self, event: Event) -> None:
        self.received.append((event.message.body, event.message.delivery_count))
        self.transaction.accept(event.delivery)
        self.discharge()

    def discharge(self) -> None:
        (self.transaction.commit if self.step % 2 else self.transaction.abort)()

    def on_transaction_committed(self, event: Event) -> None:
        self.step += 1
        if self.step < 4:
            self.container.declare_transaction(self.connection, handler=self)
        else:
            self.connection.close()

    on_transaction_aborted = on_transaction_committed


outcomes_and_filters()
transactions = Transactions()
Container(transactions).run()
assert transactions.received == [(1, 0), (1, 1)], transactions.received
with_nothing_left = BlockingConnection(URL, timeout=20, **OPTIONS)
with_nothing_left.create_sender(QUEUE).send(Message("last"))
assert with_nothing_left.create_receiver(QUEUE).receive().body == "last"
with_nothing_left.close()
