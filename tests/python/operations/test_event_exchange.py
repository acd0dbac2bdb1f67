"""`amq.rabbitmq.event`, compared with a recording of RabbitMQ's plugin."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from broker import Broker
from helpers import channel_closes, message_count
from rabbitmq_api.events import EXCHANGE, connect, observe_events, receive
from rabbitmq_api.survey import api
from test_rabbitmq_api import RECORDED, is_listed

ALL = {"configure": ".*", "write": ".*", "read": ".*"}


@pytest.fixture
def enabled(tmp_path: Path) -> Iterator[Broker]:
    with Broker(tmp_path / "data", {"amqp.event_exchange_vhost": "/"}) as broker:
        yield broker


def subscribe(broker: Broker, key: str) -> None:
    binding = {"source": EXCHANGE, "destination": "events", "destination_type": "queue"}
    definitions = {
        "queues": [{"name": "events", "durable": True}],
        "bindings": [binding | {"routing_key": key}],
    }
    assert api(broker.ports, "POST", "definitions/%2F", definitions) is None


def test_events_are_those_of_rabbitmq(enabled: Broker) -> None:
    for event, recorded in zip(observe_events(enabled.ports), RECORDED["events"], strict=True):
        expected = {name: it for name, it in recorded.items() if not is_listed("event", name)}
        assert {name: event.get(name) for name in expected} == expected


def test_consumers_end_with_their_queue_or_connection(enabled: Broker) -> None:
    subscribe(enabled, "*.deleted")
    with connect(enabled.ports) as connection:
        watcher = connection.channel()
        with connect(enabled.ports) as client:
            channel = client.channel()
            channel.basic_consume("amq.rabbitmq.reply-to", print, auto_ack=True)
            for queue in "first", "second":
                channel.queue_declare(queue, exclusive=True)
                channel.basic_consume(queue, print)
            channel.queue_delete("first")
        events = receive(watcher, "queue.deleted") + receive(watcher, "queue.deleted")
    assert [
        (it.get("name"), it.get("queue"), it["user_who_performed_action"]) for it in events
    ] == [
        ("first", None, "guest"),
        (None, "first", "guest"),
        (None, "second", "guest"),
        ("second", None, "rmq-internal"),
    ]


def test_a_subscription_survives_a_restart_unless_the_exchange_is_disabled(enabled: Broker) -> None:
    subscribe(enabled, "user.created")
    assert api(enabled.ports, "GET", "definitions")["bindings"][0]["source"] == EXCHANGE
    enabled.restart()
    api(enabled.ports, "PUT", "users/reported", {"password": "secret", "tags": ""})
    enabled.settings["amqp.event_exchange_vhost"] = None
    # The event is committed before a later change.
    api(enabled.ports, "PUT", "vhosts/barrier", {})
    enabled.restart()
    api(enabled.ports, "PUT", "users/unreported", {"password": "secret", "tags": ""})
    api(enabled.ports, "DELETE", "vhosts/barrier")
    with connect(enabled.ports) as connection:
        assert message_count(connection.channel(), "events") == 1
        assert receive(connection.channel(), "user.created")[0]["name"] == "reported"
        with channel_closes(404, "amqp.event_exchange_vhost"):
            connection.channel().queue_bind("events", EXCHANGE, "#")


def test_only_permitted_users_subscribe_and_nobody_publishes(enabled: Broker) -> None:
    ports = enabled.ports
    subscribe(enabled, "forged")
    policy = {"pattern": "event", "definition": {"alternate-exchange": "amq.fanout"}}
    api(ports, "PUT", "policies/%2F/unrouted", policy | {"apply-to": "exchanges"})
    api(ports, "POST", "bindings/%2F/e/amq.fanout/q/events", {})
    api(ports, "PUT", "vhosts/shop", {})
    for user, vhost, read in (
        ("app", "%2F", "^own"),
        ("device", "%2F", ".*"),
        ("shop", "shop", ".*"),
    ):
        api(ports, "PUT", f"users/{user}", {"password": user, "tags": ""})
        api(ports, "PUT", f"permissions/{vhost}/{user}", ALL | {"read": read})
    topics = {"exchange": "amq.topic", "write": "^own", "read": "^own"}
    api(ports, "PUT", "topic-permissions/%2F/device", topics)
    for user, vhost, code in ("app", "/", 403), ("device", "/", 403), ("shop", "shop", 404):
        with connect(ports, user, vhost) as connection:
            channel = connection.channel()
            channel.queue_declare("own")
            with channel_closes(code):
                channel.queue_bind("own", EXCHANGE, "#")
    with connect(ports) as connection:
        with channel_closes(403):
            connection.channel().exchange_bind(EXCHANGE, "amq.direct", "forged")
        channel = connection.channel()
        channel.confirm_delivery()
        channel.exchange_declare("detour", arguments={"alternate-exchange": EXCHANGE})
        channel.basic_publish("detour", "forged", b"")
        channel.queue_declare("forged", arguments={"x-dead-letter-exchange": EXCHANGE})
        channel.basic_publish("", "forged", b"")
        channel.basic_reject(channel.basic_get("forged")[0].delivery_tag, requeue=False)
        with channel_closes(403):
            channel.basic_publish(EXCHANGE, "forged", b"")
        assert message_count(connection.channel(), "events") == 0
