"""What ActiveMQ needs of a bridge. Debian's has no AMQP connector, so Proton plays its part."""

import threading
from contextlib import contextmanager

from proton import Message, symbol
from proton.handlers import MessagingHandler
from proton.reactor import Container

from sites import DUPLICATE, PORTS, until
from suite_amqp10 import end


class ActiveMq(MessagingHandler):
    """Delivers `waiting` on each new link without a delivery count, and crashes once."""

    def __init__(self, waiting):
        super().__init__()
        self.address = f"127.0.0.1:{PORTS.take(1)[0]}"
        self.waiting, self.received, self.links, self.is_over = waiting, [], [], False

    def on_start(self, event):
        self.container = event.container
        self.container.listen(self.address)
        self.container.schedule(0.1, self)

    def on_timer_task(self, _):
        if self.is_over:
            self.container.stop()
        else:
            self.container.schedule(0.1, self)

    def on_connection_opening(self, event):
        event.connection.properties = {symbol("product"): "ActiveMQ"}

    def on_link_opening(self, event):
        event.link.source.copy(event.link.remote_source)
        event.link.target.copy(event.link.remote_target)

    def on_message(self, event):
        self.received.append(event.message)

    def on_sendable(self, event):
        if event.sender not in self.links:
            self.links.append(event.sender)
            self.last = [event.sender.send(message) for message in self.waiting][-1]

    def on_accepted(self, event):
        if len(self.links) == 1 and event.delivery == self.last:
            event.transport.close_tail()
            event.transport.close_head()


@contextmanager
def activemq(*waiting):
    server = ActiveMq(waiting)
    thread = threading.Thread(target=Container(server).run, daemon=True)
    thread.start()
    try:
        yield server
    finally:
        server.is_over = True
        thread.join()


def test_deaths_and_reply_topics_are_sent_in_activemqs_form(near, name):
    near.declare(name)
    arguments = {"x_dead_letter_exchange": "", "x_dead_letter_routing_key": name}
    near.declare(f"{name}.wait", x_message_ttl=0, **arguments)
    near.publish(f"{name}.wait", [b"retried"], reply_to="/topic/answers")
    with activemq() as server:
        near.bridge(name, src_queue=name, **end("dest", f"amqp://{server.address}", name))
        [got] = until(lambda: server.received)
    assert type(got.annotations["x-death"][0]["time"]) is int
    assert got.reply_to == "topic://answers"


def test_unflagged_redeliveries_are_dropped_or_marked(near, name):
    sent = [Message(str(n), id=f"ID:{n}" if n % 2 else None, durable=True) for n in range(10)]
    with activemq(*sent) as server:
        near.bridge(name, dest_queue=name, **end("src", f"amqp://{server.address}", name))
        counts = until(
            lambda: near.status(name)["counts"],
            lambda counts: counts["forwarded"] + counts["deduplicated"] == 20,
        )
    assert counts["deduplicated"] > 0
    got = near.take(name, 15)
    assert [int(each.body) for each in got if DUPLICATE not in each.headers] == list(range(10))
