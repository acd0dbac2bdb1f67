"""Presence events."""

import json
from contextlib import closing
from pathlib import Path
from typing import Any

import boto3
import pika

from broker import Broker
from helpers import channel_closes, get_all
from rawmqtt import CONNECT, Mqtt, packet, text
from test_mqtt import api, permit


def event(watcher: Mqtt, *fields: str) -> list[Any]:
    body = json.loads(watcher.receive().payload)
    return [body.get(field) for field in fields]


def test_events_have_the_client_and_the_reason(own_isthmus: Broker) -> None:
    port = own_isthmus.ports["mqtt"]
    with Mqtt(port) as watcher:
        assert watcher.subscribe("$presence/+/a.b%2F%23") == 1

        def expect(reason: str) -> None:
            fields = event(watcher, "event", "client_id", "user", "address", "protocol")
            assert fields == ["connected", "a.b/#", "guest", "127.0.0.1", "MQTT 3.1.1"]
            assert event(watcher, "event", "reason") == ["disconnected", reason]

        with Mqtt(port, 4, "a.b/#"):
            Mqtt(port, 4, "a.b/#").disconnect()
        expect("taken_over")
        expect("normal")
        Mqtt(port, 4, "a.b/#").socket.close()
        expect("connection_lost")
        with Mqtt(port, 4, "a.b/#") as client:
            client.write(packet(CONNECT, 0, b""))
            expect("error")
        with Mqtt(port, 4, connect=False) as silent:
            header = text("MQTT") + bytes([4, 0xC2, 0, 1])
            silent.write(packet(CONNECT, 0, header + text("a.b/#") + text("guest") * 2))
            expect("timeout")

        watcher.subscribe("$presence/+")
        pika.BlockingConnection(pika.ConnectionParameters(*own_isthmus.amqp)).close()
        assert event(watcher, "event", "protocol") == ["connected", "AMQP 0-9-1"]
        assert event(watcher, "reason", "client_id") == ["normal", None]


def test_events_need_a_permission(own_isthmus: Broker) -> None:
    def subscribe() -> int:
        with Mqtt(own_isthmus.ports["mqtt"], user="app", password="secret") as client:
            return int(client.subscribe("$presence/#"))

    permit(own_isthmus, "app", read=r"^amq\.(topic|mqtt\.system)$")
    assert subscribe() == 0x87
    permit(own_isthmus, "app")
    assert subscribe() == 1
    for exchange, granted in ("amq.topic", 0x87), ("amq.presence", 1):
        body = {"exchange": exchange, "write": "", "read": ".*"}
        api(own_isthmus, "PUT", "topic-permissions/%2F/app", body)
        assert subscribe() == granted


def test_a_policy_does_not_divert_events(own_isthmus: Broker) -> None:
    port = own_isthmus.ports["mqtt"]
    api(own_isthmus, "PUT", "queues/%2F/rest", {"durable": True})
    api(own_isthmus, "POST", "bindings/%2F/e/amq.fanout/q/rest", {})
    with Mqtt(port) as watcher:
        watcher.subscribe("$presence/reset")
        policy = {"pattern": ".*", "definition": {"alternate-exchange": "amq.fanout"}}
        api(own_isthmus, "PUT", "policies/%2F/all", policy | {"apply-to": "exchanges"})
        with Mqtt(port) as client:
            client.publish("unrouted", b"ordinary")
        with pika.BlockingConnection(pika.ConnectionParameters(*own_isthmus.amqp)) as amqp:
            assert get_all(amqp.channel(), "rest") == [b"ordinary"]


def test_clients_cannot_forge_events(own_isthmus: Broker) -> None:
    port, key = own_isthmus.ports["mqtt"], "$presence.connected.x"
    with Mqtt(port) as watcher:
        watcher.subscribe("$presence/reset")
    # The exchange must be protected after it is read from the log, too.
    own_isthmus.restart()
    port = own_isthmus.ports["mqtt"]
    with (
        pika.BlockingConnection(pika.ConnectionParameters(*own_isthmus.amqp)) as amqp,
        Mqtt(port) as watcher,
    ):
        watcher.subscribe("$presence/#")
        watcher.subscribe("#")
        assert watcher.publish("$presence/connected/x", b"forged") == 0x87
        with channel_closes(403):
            amqp.channel().exchange_bind("amq.presence", "amq.topic", "#")
        channel = amqp.channel()
        channel.confirm_delivery()
        channel.exchange_declare("detour", arguments={"alternate-exchange": "amq.presence"})
        channel.basic_publish("detour", key, b"forged")
        dead = {"x-dead-letter-exchange": "amq.presence", "x-dead-letter-routing-key": key}
        channel.queue_declare("dying", arguments=dead | {"x-max-length": 0})
        channel.basic_publish("", "dying", b"forged")
        channel.basic_publish("amq.topic", key, b"forged")
        with channel_closes(403):
            channel.basic_publish("amq.presence", key, b"forged")
        watcher.publish("end", b"")
        assert watcher.receive().topic == "end"


def test_events_reach_sqs_after_an_import_and_a_restart(
    own_isthmus: Broker, tmp_path: Path
) -> None:
    def sqs_of(broker: Broker) -> Any:
        keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
        endpoint = f"http://127.0.0.1:{broker.ports['aws']}"
        return closing(boto3.client("sqs", "us-east-1", endpoint_url=endpoint, **keys))

    with sqs_of(own_isthmus) as sqs:
        sqs.create_queue(QueueName="presence")
    api(own_isthmus, "POST", "bindings/%2F/e/amq.presence/q/presence", {"routing_key": "#"})
    exported = api(own_isthmus, "GET", "definitions")[1]
    with Broker(tmp_path / "imported") as broker:
        sections = {name: exported[name] for name in ("exchanges", "queues", "bindings")}
        api(broker, "POST", "definitions", sections)
        with Mqtt(broker.ports["mqtt"], 5, "d1"):
            broker.restart()
        with sqs_of(broker) as sqs:
            url = sqs.get_queue_url(QueueName="presence")["QueueUrl"]
            replies = [sqs.receive_message(QueueUrl=url, WaitTimeSeconds=20) for _ in range(3)]
    events = [json.loads(reply["Messages"][0]["Body"]) for reply in replies]
    assert [(each["event"], each.get("client_id"), each.get("reason")) for each in events] == [
        ("connected", "d1", None),
        ("disconnected", "d1", "shutdown"),
        ("reset", None, None),
    ]
