"""Selectors on bindings, and groups in queues that clients make by using them."""

from collections.abc import Iterator

import pika
import pytest
from pika.adapters.blocking_connection import BlockingChannel

from broker import Broker
from helpers import channel_closes, eventually, get_all, message_count
from rawmqtt import Mqtt
from rawstomp import Stomp
from test_mqtt import api


@pytest.fixture
def bound(isthmus: Broker, name: str) -> Iterator[BlockingChannel]:
    """A channel. The queue `name` gets what is published to the topic `name` with an `n` above 1."""
    with pika.BlockingConnection(pika.ConnectionParameters(*isthmus.amqp)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(name, exclusive=True)
        channel.queue_bind(name, "amq.topic", name, {"x-jms-selector": "n > 1"})
        yield channel


def test_publishers_of_every_kind_are_filtered(
    isthmus: Broker, bound: BlockingChannel, name: str
) -> None:
    with Stomp(isthmus.ports["stomp"]) as stomp:
        for n in (1, 2):
            properties = pika.BasicProperties(headers={"n": n})
            bound.basic_publish("amq.topic", name, b"amqp %d" % n, properties)
            stomp.request("SEND", b"stomp %d" % n, destination=f"/topic/{name}", n=n)
            sent = {"routing_key": name, "payload": f"http {n}", "properties": {"headers": {"n": n}}}
            for action in ("route", "publish"):
                _, answer = api(isthmus, "POST", f"exchanges/%2F/amq.topic/{action}", sent)
                assert answer["routed"] == (n == 2), action
    assert get_all(bound, name) == [b"amqp 2", b"stomp 2", b"http 2"]


def test_wills_are_filtered(isthmus: Broker, bound: BlockingChannel, name: str) -> None:
    other = bound.queue_declare("", exclusive=True).method.queue
    bound.queue_bind(other, "amq.topic", name, {"x-jms-selector": "n IS NULL"})
    Mqtt(isthmus.ports["mqtt"], will=(name.replace(".", "/"), b"gone", False)).socket.close()
    eventually(lambda: message_count(bound, other) == 1)
    assert get_all(bound, name) == []


@pytest.mark.parametrize(
    ("argument", "code", "text"),
    [("x-jms-selector", 406, "at character 4"), ("x-isthmus-mark", 403, "belong to SNS")],
)
def test_bad_selectors_and_forged_marks_are_refused(
    bound: BlockingChannel, name: str, argument: str, code: int, text: str
) -> None:
    with channel_closes(code, text):
        bound.queue_bind(name, "amq.topic", name, {argument: "n >"})


def test_a_group_stays_with_one_consumer(isthmus: Broker, bound: BlockingChannel, name: str) -> None:
    queue = f"{name}-groups"
    with Stomp(isthmus.ports["stomp"]) as first, Stomp(isthmus.ports["stomp"]) as second:
        first.subscribe(f"/queue/{queue}")
        first.request("SEND", b"opens", destination=f"/queue/{queue}", JMSXGroupID="g")
        assert first.read("MESSAGE").body == b"opens"
        second.subscribe(f"/queue/{queue}")
        for header in ["JMSXGroupID"] * 2 + ["isthmus-group-id"] * 2:
            bound.basic_publish("", queue, b"follows", pika.BasicProperties(headers={header: "g"}))
            assert first.read("MESSAGE").body == b"follows"
    bound.queue_delete(queue)
