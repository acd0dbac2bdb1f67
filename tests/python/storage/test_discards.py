"""Every way in which a message is discarded shows in the metric, under its documented reason."""

import re
from pathlib import Path

import pika
import pytest

import rawamqp10
import rawmqtt
from helpers import eventually, get_all
from rawmqtt import Mqtt
from test_mqtt import api

PERSISTENT = pika.BasicProperties(delivery_mode=2)
MAXIMUM_PACKET_SIZE = (0x27, ">I")


def discarded(broker):
    pattern = r'isthmus_messages_discarded_total\{reason="(\w+)"\} (\d+)'
    found = re.findall(pattern, broker.get("/metrics")[1])
    return {reason: int(count) for reason, count in found}


def expect(broker, **counts):
    def counted():
        return {reason: count for reason, count in discarded(broker).items() if count}

    try:
        eventually(lambda: counted() == counts)
    finally:
        assert counted() == counts


@pytest.fixture
def publisher(own_isthmus):
    with pika.BlockingConnection(pika.ConnectionParameters(*own_isthmus.amqp)) as connection:
        yield connection.channel()


def test_the_documented_reasons_are_those_of_the_metric(isthmus):
    page = (Path(__file__).parents[3] / "docs/reliability.md").read_text()
    section = page.partition("## Discarded messages")[2].partition("### SNS and bridges")[0]
    assert set(re.findall(r"^\| `(\w+)` \|", section, re.MULTILINE)) == set(discarded(isthmus))


def test_queues_and_exchanges(own_isthmus, publisher):
    queues = {
        "expired": {"x-message-ttl": 0},
        "maxlen": {"x-max-length": 0},
        "refused": {"x-max-length": 0, "x-overflow": "reject-publish"},
        "dead_letter_unroutable": {"x-message-ttl": 0, "x-dead-letter-exchange": "missing"},
        "dead_letter_cycle": {"x-message-ttl": 0, "x-dead-letter-exchange": ""},
        "delivery_limit": {"x-queue-type": "quorum", "x-delivery-limit": 0},
        "rejected": {},
        "purged": {},
        "queue_deleted": {},
        "queue_expired": {},
    }
    discard = {"pattern": "^dead_letter", "definition": {"undeliverable": "discard"}}
    api(own_isthmus, "PUT", "policies/%2F/discard", discard)
    for queue, arguments in queues.items():
        publisher.queue_declare(queue, durable=True, arguments=arguments)
        publisher.basic_publish("", queue, b"m", PERSISTENT)
    publisher.basic_publish("", "nowhere", b"m")
    publisher.queue_declare("unique", arguments={"x-message-deduplication": True})
    for _ in range(2):
        same = pika.BasicProperties(headers={"x-deduplication-header": "same"})
        publisher.basic_publish("", "unique", b"m", same)
    for queue, requeue in [("rejected", False), ("delivery_limit", True)]:
        publisher.basic_reject(publisher.basic_get(queue)[0].delivery_tag, requeue)
    publisher.queue_purge("purged")
    publisher.queue_delete("queue_deleted")
    policy = {"pattern": "queue_expired", "definition": {"expires": 1}}
    api(own_isthmus, "PUT", "policies/%2F/expire", policy)
    expect(own_isthmus, **dict.fromkeys([*queues, "unroutable", "duplicate"], 1))
    assert re.search("dead letter discarded.*dead_letter_unroutable", own_isthmus.log())


@pytest.mark.parametrize("qos", [0, 1])
def test_what_an_mqtt_subscriber_cannot_take(own_isthmus, publisher, qos):
    login = b"".join(rawmqtt.text(each) for each in ("small", "guest", "guest"))
    head = rawmqtt.text("MQTT") + b"\5\xc2\0\0" + rawmqtt.properties({MAXIMUM_PACKET_SIZE: 200})
    with Mqtt(own_isthmus.ports["mqtt"], connect=False) as client:
        client.write(rawmqtt.packet(rawmqtt.CONNECT, 0, head + login))
        client.read(rawmqtt.CONNACK)
        client.subscribe("#", qos)
        for key, body in [("a", bytes(200))] * 5 + [("a.*", b"")] * 2 + [("a", b"last")]:
            publisher.basic_publish("amq.topic", key, body, PERSISTENT)
        assert client.receive().payload == b"last"
        expect(own_isthmus, too_large=5, invalid_topic=2)


def test_mqtt_sessions_and_reserved_topics(own_isthmus):
    port = own_isthmus.ports["mqtt"]
    with Mqtt(port, client_id="away", lasts_s=600) as away:
        away.subscribe("a")
        away.disconnect()
    with Mqtt(port, version=4) as sender:
        for topic in ("a", "a", "$SYS/a"):
            sender.publish(topic, b"m")
    with Mqtt(port, client_id="away"):
        expect(own_isthmus, session_ended=2, refused=1)


def test_a_presettled_message_that_its_link_cannot_take(own_isthmus):
    with rawamqp10.connect(own_isthmus.ports["amqp"]) as client:
        client.put("q", "x" * 200)
        client.receiver("q", 1, {"max_message_size": 100, "snd_settle_mode": 1})
        expect(own_isthmus, consumer_closed=1)


def test_at_least_once_waits_for_the_dead_letter_queue(own_isthmus, publisher):
    definition = {
        "dead-letter-strategy": "at-least-once",
        "overflow": "reject-publish",
        "dead-letter-exchange": "",
        "dead-letter-routing-key": "dead",
        "message-ttl": 0,
    }
    api(own_isthmus, "PUT", "policies/%2F/keep", {"pattern": "^q$", "definition": definition})
    publisher.confirm_delivery()
    publisher.queue_declare("q", durable=True, arguments={"x-queue-type": "quorum"})
    publisher.basic_publish("", "q", b"kept", PERSISTENT)
    assert get_all(publisher, "q") == []
    publisher.queue_declare("dead", durable=True)
    eventually(lambda: get_all(publisher, "dead") == [b"kept"])
    expect(own_isthmus)


def test_a_full_at_least_once_queue_keeps_a_due_message(own_isthmus, publisher):
    arguments = {
        "x-queue-type": "quorum",
        "x-dead-letter-strategy": "at-least-once",
        "x-overflow": "reject-publish",
        "x-dead-letter-exchange": "missing",
        "x-max-length": 1,
    }
    publisher.queue_declare("q", durable=True, arguments=arguments)
    publisher.exchange_declare("later", "x-delayed-message", arguments={"x-delayed-type": "direct"})
    publisher.queue_bind("q", "later", "q")
    for _ in range(3):
        publisher.basic_publish("later", "q", b"due", pika.BasicProperties(headers={"x-delay": 1}))
    eventually(lambda: publisher.queue_declare("q", passive=True).method.message_count == 3)
    expect(own_isthmus)


def test_the_jms_dead_letter_queue_must_be_durable(publisher):
    with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="declare it as durable"):
        publisher.queue_declare("ActiveMQ.DLQ")
