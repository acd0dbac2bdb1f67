"""OpenWire frames that Debian's Java client does not send: of other clients, and broken ones."""

import contextlib
import socket
import zlib
from collections.abc import Iterator
from pathlib import Path

import pika
import pytest

import rawopenwire as wire
from broker import Broker
from rawmqtt import Mqtt
from rawopenwire import NULL, Message, OpenWire, Refused, command, i32, sized, text, utf
from rawstomp import Stomp
from test_mqtt import api, permit

HUGE = i32(2**31 - 1)
SPRING = "org.springframework.context.support.ClassPathXmlApplicationContext"


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    settings = {
        "limits.message_bytes_max": "2 MiB",
        "openwire.prioritized_messages": "true",
        "openwire.populate_user_id": "true",
    }
    with Broker(tmp_path_factory.mktemp("openwire") / "data", settings) as broker:
        yield broker
        assert "panicked" not in broker.log()
        assert broker.stop() == 0, broker.log()


@pytest.fixture
def client(broker: Broker) -> Iterator[OpenWire]:
    with OpenWire(broker.ports["any"]).login() as client:
        yield client


@pytest.mark.parametrize(
    "version, tight, cache",
    [(10, False, False), (11, True, False), (12, True, True)],
    ids=["NMS", "C++", "Java 6"],
)
def test_other_clients_agree_on_the_loose_encoding(
    broker: Broker, name: str, version: int, tight: bool, cache: bool
) -> None:
    options = {"TightEncodingEnabled": tight, "CacheEnabled": cache, "StackTraceEnabled": tight}
    with OpenWire(broker.ports["any"], version, **options).login() as client:
        assert [client.offered[option] for option in options] == [False] * 3
        sent = Message(sized(b"text"), wire.TEXT, {"n": 1}, "group", "id", reply_to="topic://t")
        client.send(name, sent)
        client.consume(name, prefetch=0)
        got = client.pull()
        assert got == sent
        client.ack(got)
        assert client.pull() is None


def test_priorities_and_the_senders_login(client: OpenWire, name: str) -> None:
    for priority in (4, 0, 9):
        client.send(name, Message(priority=priority, user="admin"))
    client.consume(name)
    got = [client.receive() for _ in range(3)]
    assert [(each.priority, each.user) for each in got] == [(p, "guest") for p in (9, 4, 0)]


def test_a_message_may_be_larger_than_the_input_buffer(isthmus: Broker, name: str) -> None:
    with OpenWire(isthmus.ports["any"]).login() as client:
        sent = Message(bytes(range(256)) * 80_000, user="admin")
        client.send(name, sent)
        client.consume(name)
        got = client.receive()
        assert (got == sent, got.user) == (True, None)
        client.ack(got)


@pytest.mark.parametrize("size", [0, 5, 1500, 2**21])
def test_the_padding_of_compressed_bytes_is_removed(client: OpenWire, name: str, size: int) -> None:
    body = b"x" * size
    sent = Message(i32(size) + zlib.compress(body + NULL * 1000), compressed=True)
    client.send(name, sent)
    client.consume(name)
    # Only this one is much smaller compressed, and within the limit in both forms together.
    assert client.receive() == (sent if size == 1500 else Message(body))


def test_a_repeated_send_is_stored_once(tmp_path: Path) -> None:
    with Broker(tmp_path / "data") as broker:
        for bodies in ([b"one"], [b"one", b"two"]):
            with OpenWire(broker.ports["any"], id="ID:same").login(failover=True) as client:
                for body in bodies:
                    client.send("queue", Message(body))
                broker.kill()
            broker.start()
        with OpenWire(broker.ports["any"]).login() as client:
            client.consume("queue", browses=True)
            assert [each.content for each in iter(client.receive, None)] == [b"one", b"two"]


def test_a_full_queue_refuses_and_poison_follows_its_exchange(
    broker: Broker, client: OpenWire, name: str
) -> None:
    arguments = {
        "x-max-length": 1,
        "x-overflow": "reject-publish",
        "x-dead-letter-exchange": "",
        "x-dead-letter-routing-key": f"{name}.dead",
    }
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        channel = connection.channel()
        channel.queue_declare(name, durable=True, arguments=arguments)
        channel.queue_declare(f"{name}.dead")
        client.send(name)
        with OpenWire(broker.ports["any"]).login(failover=True) as failing_over:
            for sender in (client, failing_over):
                with pytest.raises(Refused, match="ResourceAllocationException.*is full"):
                    sender.send(name)
        client.consume(name)
        client.ack(client.receive(), wire.POISON, cause=b"\1" + text(SPRING) + text("why"))
        headers = channel.basic_get(f"{name}.dead")[1].headers
        assert headers["dlqDeliveryFailureCause"] == f"{SPRING}: why"


@pytest.mark.parametrize("steps", [[wire.COMMIT], [wire.END, wire.PREPARE]], ids=["local", "XA"])
def test_a_send_to_a_queue_that_cannot_be_created_again_fails_its_transaction(
    broker: Broker, name: str, steps: list[int]
) -> None:
    permit(broker, name, configure="^$")
    for queue in (name, f"{name}.out"):
        api(broker, "PUT", f"queues/%2F/{queue}", {"durable": True})
    client = OpenWire(broker.ports["any"]).login(name)
    client.send(f"{name},{name}.out")
    api(broker, "DELETE", f"queues/%2F/{name}.out")
    client.consume(name)
    transaction = wire.xid(name) if wire.END in steps else client.local()
    client.transact(transaction, wire.BEGIN)
    client.ack(client.receive(), transaction=transaction)
    client.send(f"{name}.out", transaction=transaction)
    with pytest.raises(Refused, match="RolledBack|xaErrorCode:100"):
        for step in steps:
            client.transact(transaction, step)
    client.close()
    with OpenWire(broker.ports["any"]).login() as other:
        other.consume(name)
        assert other.receive().redeliveries == 1


def test_messages_of_other_protocols_get_new_ids_after_a_restart(own_isthmus: Broker) -> None:
    """A failover client would treat one with an old id as poison."""
    ids = []
    for _ in range(2):
        ports = own_isthmus.restart().ports
        with Stomp(ports["stomp"]) as stomp, OpenWire(ports["any"]).login() as client:
            stomp.request("SEND", destination="/queue/transient", JMSXUserID="admin")
            client.consume("transient")
            got = client.receive()
            assert got.properties == {}
            ids.append(got.id[:-8])
    assert ids[0] != ids[1]


def test_a_retroactive_subscriber_gets_retained_messages(
    broker: Broker, client: OpenWire, name: str
) -> None:
    with Mqtt(broker.ports["mqtt"]) as device:
        assert device.publish(name.replace(".", "/"), b"kept", retain=True) == 0
    client.consume(f"topic://{name}", retroactive=True)
    assert client.receive().content == b"kept"


def test_stomp_shares_virtual_topics_and_groups(
    broker: Broker, client: OpenWire, name: str
) -> None:
    queue = f"Consumer.A.VirtualTopic.{name}"
    with Stomp(broker.ports["stomp"]) as stomp:
        stomp.subscribe(f"/queue/{queue}")
        client.send(f"topic://VirtualTopic.{name}", Message(b"1", group="g"))
        assert stomp.read("MESSAGE").headers["JMSXGroupID"] == "g"
        client.consume(queue)
        for body in (b"2", b"3", b"4"):
            stomp.request("SEND", body, destination=f"/topic/VirtualTopic.{name}", JMSXGroupID="g")
            assert stomp.read("MESSAGE").body == body


# Inputs of the kinds that ActiveMQ has had CVEs for. These end the connection.
FATAL = {
    "CVE-2023-46604, an exception response that names a class": command(
        wire.EXCEPTION, i32(0) + b"\1" + text(SPRING) + text("beans.xml")
    ),
    "CVE-2023-46604, a connection error that names a class": command(
        wire.ERROR, b"\1" + text(SPRING) + text("beans.xml") + NULL
    ),
    "CVE-2014-3576, a shutdown command": command(14, text("shutdown")),
    "CVE-2025-27533, a huge frame": HUGE + bytes([wire.CONSUMER]) + NULL * 5,
    "CVE-2025-27533, a huge field": command(wire.TRANSACTION, b"\0\1\x70" + i32(1) + b"\1" + HUGE),
    "a negative length": i32(-1) + NULL * 6,
    "an empty frame": i32(0),
    "a network connector": command(wire.BROKER, NULL * 20),
    "objects within objects": command(wire.REMOVE, (b"\1\x0c" + NULL * 5) * 2000),
}


@pytest.mark.parametrize("logs_in", [False, True])
@pytest.mark.parametrize("case", FATAL)
def test_a_bad_command_ends_its_connection(broker: Broker, case: str, logs_in: bool) -> None:
    with OpenWire(broker.ports["any"]) as client:
        if logs_in:
            client.login()
        before_kib = broker.anonymous_kib()
        client.socket.sendall(FATAL[case])
        with pytest.raises(Refused, match="malformed|over the limit|not supported|needs a login"):
            client.receive()
        assert broker.anonymous_kib() - before_kib < 8 * 1024
        client.socket.sendall(command(wire.FLUSH, b""))
        client.socket.shutdown(socket.SHUT_WR)
        with pytest.raises((EOFError, ConnectionError)):
            client.frame()


BAD_MAPS = {
    "a huge count": HUGE,
    "huge bytes": i32(1) + utf("a") + b"\x0a" + HUGE,
    "a huge list": i32(1) + utf("a") + b"\x0c" + HUGE,
    "deep lists": i32(1) + utf("a") + (b"\x0c" + i32(1)) * 3000,
}
BAD_MESSAGES = {
    **{f"properties with {case}": Message(properties=data) for case, data in BAD_MAPS.items()},
    **{f"a map with {case}": Message(data, wire.MAP) for case, data in BAD_MAPS.items()},
    "a million nulls": Message(NULL * 1_000_000, wire.STREAM),
    "JSON beyond the limit": Message(b"\x0d" + sized(b"\1" * 400_000), wire.STREAM),
    "a huge text": Message(HUGE, wire.TEXT),
    "inflates beyond the limit": Message(zlib.compress(NULL * 2**22), wire.TEXT, compressed=True),
    "longer than the limit": Message(i32(2**22) + zlib.compress(NULL * 2**22), compressed=True),
    "shorter than announced": Message(i32(6) + zlib.compress(b"short"), compressed=True),
    "not zlib": Message(i32(4) + b"junk", compressed=True),
    "just over the limit": Message(NULL * (2 * 2**20 + 1)),
    "far over the limit": Message(NULL * 4_000_000),
    "a blob": Message(None, wire.BLOB),
}


@pytest.mark.parametrize("case", BAD_MAPS)
def test_bad_options_end_the_handshake(broker: Broker, case: str) -> None:
    with socket.create_connection(("127.0.0.1", broker.ports["any"]), timeout=5) as stream:
        stream.sendall(wire.wire_format(options=BAD_MAPS[case]))
        with contextlib.suppress(ConnectionResetError):
            assert stream.recv(1) == b""


@pytest.mark.parametrize("case", BAD_MESSAGES)
def test_a_bad_message_is_refused_alone(client: OpenWire, name: str, case: str) -> None:
    with pytest.raises(Refused, match="MessageFormatException|limits.message_bytes_max"):
        client.send(name, BAD_MESSAGES[case])
    client.send(name, Message(b"next"))
    client.consume(name)
    assert client.receive().content == b"next"


def test_objects_are_bytes_and_selectors_never_read_bodies(client: OpenWire, name: str) -> None:
    """CVE-2015-5254 and CVE-2014-3600."""
    sent = Message(b"\xac\xed\0\5sr" + utf(SPRING), wire.OBJECT)
    client.send(name, sent)
    for selector in ("XPATH '//a'", "(" * 5000):
        with pytest.raises(Refused, match="InvalidSelectorException"):
            client.consume(name, selector=selector)
    client.consume(name)
    assert client.receive() == sent


def test_a_rolled_back_message_is_not_dead_lettered_as_a_duplicate(
    broker: Broker, client: OpenWire, name: str
) -> None:
    client.send(name, Message(b"order"))
    client.consume(name)
    stale = client.receive()
    with OpenWire(broker.ports["any"]).login(failover=True) as again:
        again.consume(name)
        again.transact(again.local(), wire.BEGIN)
        again.ack(stale, transaction=again.local())
        with pytest.raises(Refused, match="RolledBack"):
            again.transact(again.local(), wire.COMMIT)
        client.close()
        cause = b"\1" + text("java.lang.Throwable") + text("Suppressing duplicate delivery")
        again.ack(again.receive(), wire.POISON, cause=cause)
        assert again.receive().content == b"order"


def test_a_replayed_xa_worker_does_not_prepare_without_its_acknowledgement(
    broker: Broker, name: str
) -> None:
    with OpenWire(broker.ports["any"]).login(failover=True) as worker:
        worker.consume(name)
        worker.transact(wire.xid(name), wire.BEGIN)
        worker.send(f"{name}.results", transaction=wire.xid(name))
        worker.transact(wire.xid(name), wire.END)
        with pytest.raises(Refused, match="xaErrorCode:100"):
            worker.transact(wire.xid(name), wire.PREPARE)
        worker.transact(wire.xid(name), wire.ROLLBACK)


@pytest.mark.parametrize(
    "first, last, count", [(0, 3, 2), (3, 1, 3), (1, 3, 4)], ids=["gap", "reversed", "too many"]
)
def test_a_batch_that_the_client_has_reordered_stays_unacknowledged(
    broker: Broker, client: OpenWire, name: str, first: int, last: int, count: int
) -> None:
    queue = f"queue://{name}"
    for number in range(5):
        client.send(queue, Message(b"%d" % number))
    client.consume(queue)
    got = [client.receive() for _ in range(5)]
    with pytest.raises(Refused, match="JMSException: Unmatched acknowledge"):
        client.ack_batch(got[first], got[last], count)
    client.ack_batch(got[0], got[1], 2)
    client.request(wire.REMOVE, client.object(122, 2) + wire.i64(-1))
    with OpenWire(broker.ports["any"]).login() as other:
        other.consume(queue)
        again = {each.content: each.redeliveries for each in (other.receive() for _ in range(3))}
    assert again == {b"2": 1, b"3": 1, b"4": 0}


@pytest.mark.parametrize("expiration, left", [(0, [b"0", b"1", b"2", b"3"]), (2**42, [b"3"])])
def test_a_transaction_may_skip_only_messages_that_expire(
    broker: Broker, client: OpenWire, name: str, expiration: int, left: list[bytes]
) -> None:
    queue, transaction = f"queue://{name}", client.local()
    for number in range(4):
        client.send(queue, Message(b"%d" % number, expiration=expiration * (number == 1)))
    client.consume(queue)
    got = [client.receive() for _ in range(4)]
    client.transact(transaction, wire.BEGIN)
    if expiration:
        client.ack_batch(got[0], got[2], 2, transaction)
        client.transact(transaction, wire.COMMIT)
    else:
        with pytest.raises(Refused, match="JMSException: Unmatched acknowledge"):
            client.ack_batch(got[0], got[2], 2, transaction)
        with pytest.raises(Refused, match="rolled back: Unmatched acknowledge"):
            client.transact(transaction, wire.COMMIT)
    client.request(wire.REMOVE, client.object(122, 2) + wire.i64(-1))
    with OpenWire(broker.ports["any"]).login() as other:
        other.consume(queue)
        assert [other.receive().content for _ in left] == left


@pytest.mark.parametrize("first, last", [(0, 2), (2, 0)])
def test_a_non_durable_subscriber_may_reorder_a_batch(
    client: OpenWire, name: str, first: int, last: int
) -> None:
    client.consume(f"topic://{name}", prefetch=3)
    for number in range(4):
        client.send(f"topic://{name}", Message(b"%d" % number))
    got = [client.receive() for _ in range(3)]
    client.ack_batch(got[first], got[last], 2)
    assert client.receive().content == b"3"
