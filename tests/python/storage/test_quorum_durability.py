"""Quorum queues and SQS queues store transient messages, whichever way they arrive."""

from contextlib import closing

import boto3
import pika
import pytest

import interop
import rawopenwire as wire
from broker import Broker
from helpers import eventually, get_all, message_count
from rawstomp import Stomp
from test_mqtt import api


def connect(broker):
    return pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp))


def create(broker, kind):
    if kind == "sqs":
        keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
        endpoint = f"http://127.0.0.1:{broker.ports['aws']}"
        with closing(boto3.client("sqs", "us-east-1", endpoint_url=endpoint, **keys)) as sqs:
            sqs.create_queue(QueueName="safe")
    else:
        api(broker, "PUT", "queues/%2F/safe", {"durable": True, "arguments": {"x-queue-type": kind}})


def crash(broker):
    broker.kill()
    broker.start()


def send_by_every_protocol(broker):
    for protocol in ("AMQP 0-9-1", "AMQP 1.0"):
        with closing(interop.speaker(broker, protocol)) as speaker:
            speaker.send("in", [], protocol.encode())
    with closing(interop.speaker(broker, "MQTT 5.0")) as speaker:
        speaker.client.send("in", b"MQTT", 0)
        speaker.send("elsewhere", [], b"")
    with Stomp(broker.ports["any"]) as stomp:
        stomp.request("SEND", b"STOMP", destination="/topic/in", persistent="false")
    with wire.OpenWire(broker.ports["any"]).login() as client:
        client.send("safe", wire.Message(b"JMS", persistent=False))
    request = {"routing_key": "in", "payload": "API", "payload_encoding": "string", "properties": {}}
    api(broker, "POST", "exchanges/%2F/amq.topic/publish", request)
    return [b"AMQP 0-9-1", b"AMQP 1.0", b"MQTT", b"STOMP", b"JMS", b"API"]


def send_by_every_route(broker, channel):
    expiring = {"x-message-ttl": 1, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "safe"}
    channel.queue_declare("expired", durable=True, arguments=expiring)
    channel.queue_declare("forwarded", durable=True)
    channel.queue_declare("bridged", durable=True)
    forward = {"pattern": "^forwarded$", "definition": {"forward-to": [{"queue": "safe"}]}}
    api(broker, "PUT", "policies/%2F/forward", forward | {"apply-to": "queues"})
    shovel = {"src-queue": "bridged", "dest-queue": "safe"}
    api(broker, "PUT", "parameters/shovel/%2F/bridge", {"value": shovel})
    for queue in ("expired", "forwarded", "bridged"):
        channel.basic_publish("", queue, queue.encode())
    channel.tx_select()
    channel.basic_publish("", "safe", b"committed")
    channel.tx_commit()
    return [b"expired", b"forwarded", b"bridged", b"committed"]


@pytest.mark.parametrize("kind", ["quorum", "sqs", "classic"])
def test_transient_messages_survive_a_crash_except_in_classic_queues(own_isthmus, kind):
    create(own_isthmus, kind)
    # A recovered queue must know its kind too.
    crash(own_isthmus)
    with connect(own_isthmus) as connection:
        channel = connection.channel()
        channel.queue_bind("safe", "amq.topic", "in")
        sent = send_by_every_protocol(own_isthmus) + send_by_every_route(own_isthmus, channel)
        eventually(lambda: message_count(channel, "safe") == len(sent))
    crash(own_isthmus)
    with connect(own_isthmus) as connection:
        channel, kept = connection.channel(), []
        while (got := channel.basic_get("safe", auto_ack=True))[0]:
            assert got[1].delivery_mode != 2, "the message itself is unchanged"
            kept.append(got[2])
    without_mode = [b"AMQP 0-9-1", b"AMQP 1.0", b"API", b"bridged", b"committed"]
    assert sorted(kept) == (without_mode if kind == "classic" else sorted(sent))


def test_delayed_and_prepared_messages_survive_a_crash_on_their_way(own_isthmus):
    create(own_isthmus, "quorum")
    with connect(own_isthmus) as connection, wire.OpenWire(own_isthmus.ports["any"]).login() as jms:
        jms.transact(wire.xid("x"), wire.BEGIN)
        jms.send("safe", wire.Message(b"prepared", persistent=False), wire.xid("x"))
        jms.transact(wire.xid("x"), wire.PREPARE)
        channel = connection.channel()
        channel.confirm_delivery()
        arguments = {"x-delayed-type": "fanout"}
        channel.exchange_declare("later", "x-delayed-message", durable=True, arguments=arguments)
        channel.queue_bind("safe", "later")
        channel.basic_publish("later", "", b"delayed", pika.BasicProperties(headers={"x-delay": 1500}))
        delay = {"AMQ_SCHEDULED_DELAY": 1500}
        jms.send("safe", wire.Message(b"scheduled", persistent=False, properties=delay))
    crash(own_isthmus)
    with connect(own_isthmus) as connection, wire.OpenWire(own_isthmus.ports["any"]).login() as jms:
        jms.transact(wire.xid("x"), wire.COMMIT_PREPARED)
        channel = connection.channel()
        eventually(lambda: message_count(channel, "safe") == 3)
    crash(own_isthmus)
    with connect(own_isthmus) as connection:
        assert sorted(get_all(connection.channel(), "safe")) == [b"delayed", b"prepared", b"scheduled"]


def test_deduplication_keys_are_stored_with_their_messages(own_isthmus):
    arguments = {"x-queue-type": "quorum", "x-message-deduplication": True, "x-cache-size": 128}
    for body in (b"first", b"repeated"):
        with connect(own_isthmus) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare("safe", durable=True, arguments=arguments)
            properties = pika.BasicProperties(headers={"x-deduplication-header": "k"})
            channel.basic_publish("", "safe", body, properties)
        crash(own_isthmus)
    with connect(own_isthmus) as connection:
        assert get_all(connection.channel(), "safe") == [b"first"]


@pytest.mark.parametrize("kind", ["quorum", "stream"])
def test_the_brokers_own_messages_are_stored(tmp_path, kind):
    with Broker(tmp_path / "data", {"mqtt.sys_interval": "100ms"}) as broker:
        create(broker, kind)
        with connect(broker) as connection:
            channel = connection.channel()
            channel.queue_bind("safe", "amq.mqtt.system", "$SYS.#")
            eventually(lambda: message_count(channel, "safe") > 0)
            stored = message_count(channel, "safe")
        crash(broker)
        with connect(broker) as connection:
            assert message_count(connection.channel(), "safe") >= stored


def test_the_buffer_of_a_bridge_stores_transient_messages(own_isthmus):
    create(own_isthmus, "quorum")
    shovel = {"src-exchange": "amq.fanout", "src-exchange-key": "k", "dest-queue": "safe"}
    api(own_isthmus, "PUT", "parameters/shovel/%2F/b", {"value": shovel})

    def state():
        return api(own_isthmus, "GET", "bridges/%2F/b")[1]["state"]

    eventually(lambda: api(own_isthmus, "GET", "exchanges/%2F/amq.fanout/bindings/source")[1])
    api(own_isthmus, "POST", "bridges/%2F/b/pause", {})
    eventually(lambda: state() == "paused")
    with closing(interop.speaker(own_isthmus, "AMQP 0-9-1")) as speaker:
        speaker.send("k", [], b"buffered", "amq.fanout")
    crash(own_isthmus)
    api(own_isthmus, "POST", "bridges/%2F/b/resume", {})
    with connect(own_isthmus) as connection:
        channel = connection.channel()
        eventually(lambda: message_count(channel, "safe") == 1)
