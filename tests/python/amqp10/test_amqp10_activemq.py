"""Details in which AMQP 1.0 clients of ActiveMQ find what they expect."""

import time

from proton import Described, Message, byte, symbol, ulong

import rawopenwire
from broker import Broker
from rawamqp10 import Client, encode, make, selector
from test_amqp10 import client, port, refused
from test_mqtt import api

__all__ = ["client", "port"]

NO_LOCAL = {"no-local": Described(ulong(0x468C00000003), "NoLocalFilter{}")}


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
