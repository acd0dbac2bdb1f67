"""Wildcard consumers of virtual topics that policies configure. Policies.java compares with ActiveMQ."""

import pika
import pytest

import rawamqp10
import rawopenwire as wire
from helpers import eventually, get_all
from rawstomp import Stomp
from test_management import ask
from test_mqtt import api, permit

TOPICS = ["eu.paid", "eu.paid.late", "eu.secret", "us.paid", "alerts"]


@pytest.fixture
def broker(own_isthmus):
    for name, topics in (("paid", r"[^.]+\.paid"), ("alerts", "alerts")):
        policy = {"pattern": rf"^Sub\.[^.]+\.{topics}$", "apply-to": "queues"}
        definition = {"virtual-topic-prefix": "Sub.*."}
        api(own_isthmus, "PUT", f"policies/%2F/{name}", policy | {"definition": definition})
    return own_isthmus


def subscribe(broker, queue, user="guest"):
    with wire.OpenWire(broker.ports["any"]).login(user) as client:
        client.consume(queue)


def publish(broker):
    with wire.OpenWire(broker.ports["any"]).login() as client:
        for topic in TOPICS:
            client.send(f"topic://{topic}", wire.Message(topic.encode()))


def collected(broker, queue):
    publish(broker)
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        return [body.decode() for body in get_all(connection.channel(), queue)]


def test_a_wildcard_collects_only_the_topics_of_current_policies(broker):
    subscribe(broker, "Sub.a.>")
    broker.restart()
    assert collected(broker, "Sub.a.>") == ["eu.paid", "us.paid", "alerts"]
    api(broker, "POST", "definitions", api(broker, "GET", "definitions")[1])
    api(broker, "DELETE", "policies/%2F/paid")
    assert collected(broker, "Sub.a.>") == ["alerts"]


def test_every_jms_protocol_gets_the_messages(broker):
    amqp = rawamqp10.connect(broker.ports["amqp"])
    with Stomp(broker.ports["any"]) as stomp, wire.OpenWire(broker.ports["any"]).login() as jms:
        link = amqp.receiver("queue://Sub.amqp.us.*", 10)
        stomp.subscribe("/queue/Sub.stomp.*.paid")
        jms.consume("Sub.jms.eu.>")
        publish(broker)
        publish(broker)
        assert amqp.receive(link).payload.endswith(b"us.paid")
        assert [stomp.read("MESSAGE").body for _ in range(2)] == [b"eu.paid", b"us.paid"]
        assert [jms.receive().content for _ in range(2)] == [b"eu.paid"] * 2
    amqp.hang_up()


def test_no_queue_is_created_without_a_policy_or_a_permission(broker):
    subscribe(broker, "Other.a.>")
    permit(broker, "dora", read=r"^Sub\.dora\.")
    with pytest.raises(wire.Refused, match=r"Sub\.a\.>"):
        subscribe(broker, "Sub.a.>", "dora")
    assert api(broker, "GET", "queues/%2F")[1] == []


def test_a_permission_for_one_word_does_not_cover_longer_topics(broker):
    permit(broker, "dora", read=r"^Sub\.dora\.[^.]+$")
    subscribe(broker, "Sub.dora.*", "dora")
    for queue in ("Sub.dora.>", "Sub.dora.#"):
        with pytest.raises(wire.Refused, match="all queues that its wildcard matches"):
            subscribe(broker, queue, "dora")
    permit(broker, "dora", read=r"^Sub\.dora\.")
    subscribe(broker, "Sub.dora.>", "dora")


def test_a_wildcard_does_not_get_around_an_excluded_name(broker):
    permit(broker, "dora", read=r"^Sub\.dora\.(?!eu\.paid|alerts$)")
    for topics in (">", "eu.>", "*.paid", "eu.*", "#.paid", "alerts.>"):
        with pytest.raises(wire.Refused, match="all queues that its wildcard matches"):
            subscribe(broker, f"Sub.dora.{topics}", "dora")
    subscribe(broker, "Sub.dora.us.>", "dora")
    assert collected(broker, "Sub.dora.us.>") == ["us.paid"]


def test_a_new_policy_ends_consumers_without_the_permission(broker):
    permit(broker, "dora", read=r"^Late\.dora\.(?!eu)")
    login = pika.PlainCredentials("dora", "secret")
    channel = pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp, "/", login)).channel()
    channel.queue_declare("Late.dora.>", durable=True)
    channel.basic_consume("Late.dora.>", print)
    policy = {"pattern": r"^Late\.", "apply-to": "queues", "definition": {"virtual-topic-prefix": "Late.*."}}
    api(broker, "PUT", "policies/%2F/late", policy)
    eventually(lambda: api(broker, "GET", "consumers")[1] == [])


def test_a_policy_with_a_higher_priority_excludes_its_topics(broker):
    subscribe(broker, "Sub.a.>")
    policy = {"pattern": r"\.eu\.", "priority": 1, "definition": {"max-length": 9}}
    api(broker, "PUT", "policies/%2F/eu", policy)
    assert collected(broker, "Sub.a.>") == ["us.paid", "alerts"]
    api(broker, "DELETE", "policies/%2F/eu")
    assert collected(broker, "Sub.a.>") == ["eu.paid", "us.paid", "alerts"]


def test_a_policymaker_cannot_get_around_the_permission(broker):
    permit(broker, "dora", read=r"^(Sub|Late)\.dora\.(?!eu)")
    api(broker, "PUT", "users/dora/tags", {"tags": ["policymaker"]})
    harmless = {"pattern": "^none$", "definition": {"expires": 1000}}
    tap = {"pattern": r"^Late\.dora\.>$", "apply-to": "queues", "definition": {"forward-to": [{"queue": "tap"}]}}
    for method, name, body, status in [
        ("DELETE", "paid", None, 403), ("PUT", "paid", harmless, 403), ("PUT", "tap", tap, 403),
        ("PUT", "tap", tap | {"pattern": r"^Late\.dora\.us\.>$"}, 201), ("DELETE", "tap", None, 204),
    ]:
        assert ask(broker, method, f"policies/%2F/{name}", body, "dora:secret").status == status, (name, body)
