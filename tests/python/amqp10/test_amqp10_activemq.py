"""Details in which AMQP 1.0 clients of ActiveMQ find what they expect."""

import time
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest
from proton import Described, Message, byte, symbol, ulong

import rawopenwire
from broker import Broker
from rawamqp10 import Client, connect, encode, make, section, selector
from test_amqp10 import client, port, refused
from test_mqtt import api

__all__ = ["client", "port"]

NO_LOCAL = {"no-local": Described(ulong(0x468C00000003), "NoLocalFilter{}")}
QPID_JMS = {"product": "QpidJMS"}


def send_openwire(broker: Broker, queue: str, *messages: rawopenwire.Message) -> None:
    with rawopenwire.OpenWire(broker.ports["any"]).login() as producer:
        for message in messages:
            producer.send(f"queue://{queue}", message)


def native(encoded: bytes) -> rawopenwire.Message:
    """What ActiveMQ's default transformer makes of an AMQP 1.0 message."""
    return rawopenwire.Message(encoded, properties={"JMS_AMQP_NATIVE": True})


def test_a_subscription_is_looked_up_with_its_filters(client: Client, name: str) -> None:
    filters = selector("n = 1") | NO_LOCAL
    link = client.receiver(f"topic://{name}", link={"name": name}, durable=2, filter=filters)
    client.detach(link, closed=False)
    client.attach(role=True, name=name)
    found = client.attached.source.filter
    assert found.keys() == {"apache.org:selector-filter:string", "apache.org:no-local-filter:list"}
    assert found["apache.org:selector-filter:string"].value == "n = 1"


def test_no_local_on_a_queue_is_returned_and_drops_nothing(client: Client, name: str) -> None:
    link = client.receiver(name, filter=NO_LOCAL)
    assert list(client.attached.source.filter) == ["no-local"]
    client.put(name, "own")
    assert client.bodies(link) == ["own"]


def test_delays_are_offered_on_links_and_stay_visible(client: Client, name: str) -> None:
    link = client.attach(
        role=False, target=make("target", address=name), desired=["DELAYED_DELIVERY", "other"]
    )
    assert client.attached.offered == ["DELAYED_DELIVERY"]
    client.send(link, Message("late", annotations={"x-opt-delivery-delay": 20}))
    got = client.receive(client.receiver(name, 1))
    assert got.message.annotations["x-opt-delivery-delay"] == 20


def test_no_sender_attaches_to_a_missing_temporary_topic(client: Client, name: str) -> None:
    owner = client.sender(dynamic=True, capabilities=["temporary-topic"])
    deleted = client.attached.target.address
    client.sender(deleted)
    client.detach(owner)
    for address in (deleted, f"temp-topic://{name}"):
        with refused("detach amqp:not-found"):
            client.sender(address)


def test_openwire_consumers_get_plain_jms_messages(
    isthmus: Broker, client: Client, name: str
) -> None:
    jms = {"x-opt-jms-dest": byte(0), "x-opt-jms-msg-type": byte(5)}
    fields = {"id": "ID:1", "address": name, "expiry_time": time.time() + 60}
    described = Described(symbol("example:point"), [1, 2])
    client.put(
        name,
        Message("text", annotations=jms, properties={"colour": "red"}, **fields),
        Message(described),
    )
    with rawopenwire.OpenWire(isthmus.ports["any"]).login() as consumer:
        consumer.consume(f"queue://{name}")
        assert consumer.receive().properties == {"colour": "red"}
        got = consumer.receive()
        assert (got.kind, got.properties) == (rawopenwire.BYTES, {})
        assert got.content == encode(described)


def test_a_rollback_does_not_hide_messages(isthmus: Broker, client: Client, name: str) -> None:
    client.put(name, *(Message(number, durable=True) for number in range(5)))
    link = client.receiver(name)
    for _ in range(20):
        client.flow(link, 2)
        txn = client.declare()
        for _ in range(2):
            client.settle(client.receive(link), txn=txn)
        client.discharge(txn, fail=True)
        assert api(isthmus, "GET", f"queues/%2F/{name}")[1]["messages"] == 5


@pytest.mark.parametrize("body", ["hello", b"\1\2", {"a": [1, {"b": UUID(int=1)}]}, 5, None])
def test_a_message_in_activemqs_native_form_is_restored(
    isthmus: Broker, client: Client, name: str, body: Any
) -> None:
    fields = {"id": 7, "correlation_id": UUID(int=5), "reply_to": "r", "properties": {"k": "v"}}
    fields["annotations"] = {"x-opt-jms-msg-type": byte(5)}
    encoded = bytes(Message(body, **fields).encode())
    send_openwire(isthmus, name, native(encoded), native(encoded))
    got = client.receive(client.receiver(name, 1))
    assert got.body == body
    assert {field: getattr(got.message, field) for field in fields} == fields
    with rawopenwire.OpenWire(isthmus.ports["any"]).login() as consumer:
        consumer.consume(f"queue://{name}")
        assert consumer.receive().content == encoded


def test_the_native_form_is_not_trusted(isthmus: Broker, client: Client, name: str) -> None:
    claims = [Message(user_id=b"admin"), Message(properties={"JMSXUserID": "admin"})]
    invalid = [b"not AMQP", section(0x77, "cut short")[:-1], section(0x77, 1) + section(0x77, 2)]
    send_openwire(isthmus, name, *map(native, [bytes(it.encode()) for it in claims] + invalid))
    got = client.drain(client.receiver(name))
    for each in got[:2]:
        assert (each.message.user_id, each.message.properties) == (b"", {"isthmus-user-id": "admin"})
    assert [each.body for each in got[2:]] == invalid


@pytest.mark.parametrize(
    ("encoding", "body", "text", "id"),
    [
        (2, section(0x75, b"x"), "AMQP_ULONG:7", 7),
        (6, section(0x77, b"x"), f"AMQP_UUID:{UUID(int=5)}", UUID(int=5)),
        (6, section(0x77, b"x"), "AMQP_BINARY:01FF", b"\x01\xff"),
        (4, section(0x77, None), "AMQP_STRING:AMQP_ULONG:7", "AMQP_ULONG:7"),
    ],
)
def test_a_message_of_activemqs_jms_transformer_is_restored(
    isthmus: Broker, client: Client, name: str, encoding: int, body: bytes, text: str, id: Any
) -> None:
    added = {"ORIGINAL_ENCODING": encoding, "HEADER": True, "MA_x-opt-a": 1, "ReplyToGroupID": "g"}
    properties = {f"JMS_AMQP_{key}": value for key, value in added.items()} | {"k": "v"}
    content = None if encoding == 4 else b"x"
    sent = rawopenwire.Message(content, properties=properties, correlation_id=text)
    send_openwire(isthmus, name, sent)
    got = client.receive(client.receiver(name, 1))
    assert got.payload.endswith(body)
    assert (got.message.correlation_id, got.message.reply_to_group_id) == (id, "g")
    assert (got.message.annotations, got.message.properties) == ({"x-opt-a": 1}, {"k": "v"})


@pytest.mark.parametrize("properties", [{}, QPID_JMS])
def test_a_jms_expiration_does_not_restart(
    isthmus: Broker, port: int, name: str, properties: dict[str, str]
) -> None:
    now = int(time.time()) * 1000
    send_openwire(isthmus, name, rawopenwire.Message(timestamp=now, expiration=now + 60_000))
    time.sleep(0.3)
    with connect(port, properties=properties) as client:
        got = client.receive(client.receiver(name, 1)).message
    assert got.expiry_time == now / 1000 + 60
    assert 0 < got.ttl < 59.9


def test_a_reply_to_a_jms_request_creates_its_queue(
    isthmus: Broker, client: Client, name: str
) -> None:
    request = rawopenwire.Message(reply_to=f"queue://{name}.replies")
    send_openwire(isthmus, name, request, request)
    reply_to = client.receive(client.receiver(name, 1)).message.reply_to
    client.put(None, Message("reply", address=reply_to))
    assert client.bodies(client.receiver(f"{name}.replies")) == ["reply"]
    got = client.receive(client.receiver(f"/queues/{name}", 1))
    assert got.message.reply_to == f"/queues/{name}.replies"


@pytest.mark.parametrize("in_transaction", [False, True])
def test_a_late_reply_does_not_affect_the_next(
    client: Client, name: str, in_transaction: bool
) -> None:
    requester = client.receiver(None, dynamic=True)
    deleted = client.attached.source.address
    client.detach(requester)
    txn = client.declare() if in_transaction else None
    link = client.sender()
    for to in (deleted, name):
        client.transfer(link, Message("reply", address=to), txn=txn, settled=not txn)
    if txn:
        client.discharge(txn)
    assert client.bodies(client.receiver(name)) == ["reply"]


def test_only_clients_that_react_to_it_get_a_forced_close(own_isthmus: Broker) -> None:
    port = own_isthmus.ports["amqp"]
    with (
        connect(port) as proton,
        connect(port, properties={"product": "billing"}) as named,
        connect(port) as rabbitmq,
        connect(port, properties=QPID_JMS) as jms,
    ):
        proton.receiver("q")
        rabbitmq.receiver("/queues/q")
        own_isthmus.stop()
        for other in (proton, named):
            with pytest.raises(ConnectionResetError):
                other.read("close")
        for other in (rabbitmq, jms):
            with refused("close amqp:connection:forced"):
                other.read("close")


@pytest.mark.parametrize("splits, queue", [("true", "replies"), ("false", "shop::replies")])
def test_a_reply_address_is_read_like_the_address_of_a_link(
    tmp_path: Path, splits: str, queue: str
) -> None:
    settings = {
        "amqp.split_at_double_colon": splits,
        "amqp.anycast_prefixes": '["jms.queue."]',
        "amqp.multicast_prefixes": '["jms.topic."]',
    }
    expected = {
        "shop::replies": f"queue://{queue}",
        "jms.queue.answers": "queue://answers",
        "jms.topic.news": "topic://news",
    }
    with (
        Broker(tmp_path / "data", settings) as broker,
        connect(broker.ports["amqp"]) as requester,
        rawopenwire.OpenWire(broker.ports["any"]).login() as responder,
    ):
        responder.consume("queue://requests")
        for address, destination in expected.items():
            replies = requester.receiver(address, 1)
            requester.put("requests", Message("request", reply_to=address))
            assert responder.receive().reply_to == destination
            responder.send(destination, rawopenwire.Message(b"reply"))
            assert requester.receive(replies).body == b"reply"


def test_a_jms_client_sees_a_virtual_topics_queue_as_the_destination(
    own_isthmus: Broker, name: str
) -> None:
    topic, port = f"VirtualTopic.{name}", own_isthmus.ports["amqp"]
    with (
        connect(port, properties=QPID_JMS) as jms,
        rawopenwire.OpenWire(own_isthmus.ports["any"]).login() as openwire,
    ):
        queue, subscriber = jms.receiver(f"Consumer.A.{topic}", 2), jms.receiver(f"topic://{topic}", 2)
        openwire.send(f"topic://{topic}")
        for link, expected in [(queue, (f"Consumer.A.{topic}", 0)), (subscriber, (topic, 1))]:
            got = jms.receive(link).message
            assert (got.address, got.annotations["x-opt-jms-dest"]) == expected
        # ActiveMQ does not change the `to` of an AMQP 1.0 sender either.
        jms.put(f"topic://{topic}", Message("a", address=topic))
        assert jms.receive(queue).message.address == topic
