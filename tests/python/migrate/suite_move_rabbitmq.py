"""Moves from Debian's RabbitMQ and back. RABBITMQ_PREFIX selects another release."""

import contextlib
import os
import socket
import threading
import time
from pathlib import Path

import pika
import pytest

from moving import BACKLOG, MARKER, Commands, NewBroker, Seen, check, checksum, taken
from with_rabbitmq import RabbitMq

pytestmark = [pytest.mark.soak_only, pytest.mark.rabbitmq4, pytest.mark.timeout(3600)]


@pytest.fixture
def old(tmp_path):
    (tmp_path / "old").mkdir()
    config = "management.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {0}\ncollect_statistics_interval = 500\n"
    server = RabbitMq(tmp_path / "old", config=config, plugins=("rabbitmq_management",), more_ports=1)
    server.management = f"http://guest@127.0.0.1:{server.more_ports[0]}"
    with contextlib.ExitStack() as kept:
        # While it is down, a client could otherwise get one of its ports to connect from.
        for port in (server.amqp_port, server.node_port, *server.more_ports):
            holder = kept.enter_context(socket.socket())
            holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            holder.bind(("127.0.0.1", port))
        yield server.start()
        server.stop()


@pytest.fixture
def new(tmp_path):
    with NewBroker(tmp_path / "new") as broker:
        yield broker


def connect(broker, name="test"):
    parameters = pika.ConnectionParameters(*broker.amqp, heartbeat=0,
                                           client_properties={"connection_name": name})
    return pika.BlockingConnection(parameters)


def declare(broker, kind):
    with connect(broker) as connection:
        channel = connection.channel()
        channel.exchange_declare("shop", "topic", durable=True)
        channel.queue_declare("orders", durable=True, arguments={"x-queue-type": kind})
        channel.queue_bind("orders", "shop", "order.#")


def content(key, properties, body):
    headers = dict(properties.headers)
    # Quorum queues and streams add these.
    for name in (MARKER, "x-delivery-count", "x-stream-offset"):
        headers.pop(name, None)
    return key, vars(properties) | {"headers": headers}, body


def publish(channel, label, number, has_id):
    body = f"{label} {number} ".encode() + b"\xff" * (70_000 if number % 997 == 0 else number % 300)
    properties = pika.BasicProperties(
        delivery_mode=2, headers={"label": label, "n": number, "nested": {"a": [1, "b"]}},
        message_id=f"{label}-{number}" if has_id else None, timestamp=number + 1,
        content_type="application/x", correlation_id=str(number), priority=1, app_id="shop")
    exchange, key = ("shop", f"order.{number % 5}") if number % 3 else ("", "orders")
    channel.basic_publish(exchange, key, body, properties)
    return Seen(label, number, content(key, properties, body))


def fill(broker, count, has_id):
    with connect(broker) as connection:
        channel = connection.channel()
        sent = [publish(channel, "backlog", number, has_id) for number in range(count - 1)]
        channel.confirm_delivery()
        sent.append(publish(channel, "backlog", count - 1, has_id))
    return sent


@contextlib.contextmanager
def live(broker, has_id):
    """A producer that runs during the block. The list gets what was confirmed."""
    confirmed, stop = [], threading.Event()

    def produce():
        number = 0
        while not stop.wait(0.2):
            # A broker that is starting has no ports.
            lost = contextlib.suppress(pika.exceptions.AMQPError, OSError, KeyError)
            with lost, connect(broker, "shop-1") as connection:
                channel = connection.channel()
                channel.confirm_delivery()
                while not stop.wait(0.02):
                    number += 1
                    confirmed.append(publish(channel, "live", number, has_id))

    thread = threading.Thread(target=produce)
    thread.start()
    try:
        yield confirmed
    finally:
        stop.set()
        thread.join()


def receive(broker, arguments=None):
    received = []
    with connect(broker) as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=1000)
        for method, properties, body in channel.consume("orders", inactivity_timeout=5,
                                                        arguments=arguments):
            if method is None:
                return received
            headers = properties.headers
            received.append(Seen(headers["label"], headers["n"],
                                 content(method.routing_key, properties, body), MARKER in headers))
            if method.delivery_tag % 200 == 0:
                channel.basic_ack(method.delivery_tag, multiple=True)


def start(new, old, *words, **options):
    source = f"amqp://guest@127.0.0.1:{old.amqp_port}"
    return new.migrate("move", "--from", source, "--management", old.management, *words, **options)


def crash(old):
    old.kill()
    old.start()


def test_all_leaves_out_the_queues_of_federation_links(old, new):
    link = "federation: shop -> downstream"
    for broker in (old, new):
        declare(broker, "classic")
    with connect(old) as connection:
        connection.channel().queue_declare(link, durable=True, arguments={"x-internal-purpose": "federation"})
    output = start(new, old, "--all")
    assert "orders" in output and link not in output


# A quorum queue that was killed delivers what was in flight last.
KINDS = [("classic", True, 1), ("classic", False, 1), ("quorum", True, 4)]


@pytest.mark.parametrize(("kind", "has_id", "runs"), KINDS)
def test_a_queue_moves_through_kills(old, new, kind, has_id, runs):
    declare(old, kind)
    sent = fill(old, BACKLOG, has_id)
    assert "migrate apply" in start(new, old, "orders", status=1)
    declare(new, kind)
    with live(old, has_id) as later:
        start(new, old, "--all", "--detach")
        for share, kill in ((0.15, new.crash), (0.35, lambda: crash(old)), (0.6, new.crash)):
            assert new.wait_taken("orders", "forward", share * BACKLOG)["state"] == "moving"
            kill()
        new.migrate("move", "orders")
        new.wait("orders", lambda move: [it["name"] for it in move["publishers"]] == ["shop-1"])
    totals = new.wait_idle("orders", 900)["forward"]
    received = receive(new)
    duplicates = check(sent + later, received, runs)
    assert totals["taken"] == totals["stored"]
    assert len(received) - duplicates <= totals["stored"]["count"] <= len(received)
    if totals["stored"]["count"] == len(received):
        assert totals["stored"]["checksum"] == checksum(each.content[2] for each in received)
    with connect(old, "worker-1") as connection:
        connection.channel().basic_consume("orders", print)
        new.wait("orders", lambda move: move["client_count"] == 1)
        assert "worker-1" in new.migrate("finish", "orders", status=1)
    new.wait("orders", lambda move: move["client_count"] == 0)
    new.migrate("finish", "orders")
    print(f"{len(sent + later)} confirmed, {duplicates} duplicates, {totals['marked']} marked")


def test_a_queue_goes_back_through_kills(old, new):
    for broker in (old, new):
        declare(broker, "classic")
    sent = fill(old, BACKLOG, has_id=False)
    start(new, old, "orders")
    with live(new, has_id=False) as later:
        new.migrate("rollback", "orders", "--detach")
        for share, kill in ((0.2, lambda: crash(old)), (0.5, new.crash)):
            assert new.wait_taken("orders", "back", share * BACKLOG)["state"] == "rolling back"
            kill()
        new.migrate("rollback", "orders")
    totals = new.wait_idle("orders", 900)["back"]
    received = receive(old)
    duplicates = check(sent + later, received)
    bodies = {each[:2]: each.content[2] for each in received}
    assert totals["stored"] == {"count": len(bodies), "checksum": checksum(bodies.values())}
    new.migrate("finish", "orders")
    print(f"{len(sent + later)} confirmed, {duplicates} duplicates, {totals['marked']} marked")


def test_messages_that_went_back_are_stored_when_they_come_again(old, new):
    for broker in (old, new):
        declare(broker, "classic")
    sent = fill(old, 30_000, has_id=True)
    start(new, old, "orders", "--detach")
    new.wait_taken("orders", "forward", 1000)
    new.migrate("rollback", "orders")
    new.wait_idle("orders")
    # It flags all messages as redelivered.
    old.kill()
    new.wait("orders", lambda move: move["state"] == "failing")
    assert "both brokers" in new.migrate("move", "orders", status=1)
    old.start()
    new.wait_idle("orders")
    new.migrate("move", "orders")
    new.wait_idle("orders")
    assert check(sent, receive(new), runs=2) == 0


def test_apply_refuses_the_old_broker(old, tmp_path):
    (tmp_path / "definitions.json").write_text('{"vhosts": [{"name": "shop"}]}')
    rabbitmq = Commands({"http": old.more_ports[0]})
    assert "not Isthmus" in rabbitmq.migrate("apply", tmp_path / "definitions.json", status=1)


def test_a_stream_is_copied_from_its_start(old, new):
    for broker in (old, new):
        declare(broker, "stream")
    sent = fill(old, 3000, has_id=True)
    start(new, old, "orders")
    new.crash()
    assert taken(new.wait_idle("orders")) == 3000
    copied = receive(new, {"x-stream-offset": "first"})
    assert [each.content[2] for each in copied] == [each.content[2] for each in sent]


def cpu_s(broker):
    fields = Path(f"/proc/{broker.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def cost(directory, old, count):
    """The peak memory in MiB and the CPU per message in µs of a move of so many messages."""
    with connect(old) as connection:
        channel, properties = connection.channel(), pika.BasicProperties(delivery_mode=2)
        for number in range(count):
            channel.basic_publish("", "orders", b"x" * (200 + number % 1700), properties)
    with NewBroker(directory) as new:
        declare(new, "classic")
        before_s = cpu_s(new)
        start(new, old, "orders", "--detach")
        peak = 0
        while taken(new.move("orders")) < count:
            for _ in range(10):
                peak = max(peak, new.anonymous_kib())
                time.sleep(0.1)
        return peak / 1024, (cpu_s(new) - before_s) / count * 1e6


def test_memory_and_cpu_do_not_grow_with_the_backlog(tmp_path, old):
    declare(old, "classic")
    small, large = (cost(tmp_path / str(n), old, n) for n in (BACKLOG, 10 * BACKLOG))
    for unit, one, ten in zip(("MiB", "µs per message"), small, large, strict=True):
        print(f"{one:.0f} {unit} for {BACKLOG} messages, {ten:.0f} for ten times as many")
    assert all(ten <= 1.3 * one for one, ten in zip(small, large, strict=True))
