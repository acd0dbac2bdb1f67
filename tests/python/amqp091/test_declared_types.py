"""The types of queues and exchanges whose declarations leave them open."""

from pathlib import Path

import pika
from pika.adapters.blocking_connection import BlockingChannel

from broker import Broker
from helpers import channel_closes
from rawstomp import Stomp
from test_mqtt import api, permit


def test_the_queue_type_undefined_is_accepted(channel: BlockingChannel, name: str) -> None:
    declared = channel.queue_declare(name, durable=True, arguments={"x-queue-type": "undefined"})
    assert declared.method.queue == name


def test_a_topic_exchange_ignores_the_delayed_type(channel: BlockingChannel, name: str) -> None:
    channel.exchange_declare(name, "topic")
    channel.exchange_declare(name, "topic", arguments={"x-delayed-type": "topic"})
    assert channel.is_open


def test_new_virtual_hosts_get_the_brokers_default_queue_type(tmp_path: Path) -> None:
    with Broker(tmp_path / "data", settings={"amqp.default_queue_type": "quorum"}) as broker:
        api(broker, "PUT", "vhosts/created", {"description": "d"})
        api(broker, "PUT", "vhosts/own", {"default_queue_type": "classic"})
        api(broker, "PUT", "vhosts/own", {"description": "d"})
        exported = {"name": "exported", "metadata": {"default_queue_type": "classic"}}
        api(broker, "POST", "definitions", {"vhosts": [{"name": "imported"}, exported]})
        types = {it["name"]: it["default_queue_type"] for it in api(broker, "GET", "vhosts")[1]}
    assert types == dict.fromkeys(["/", "created", "imported"], "quorum") | dict.fromkeys(
        ["own", "exported"], "classic"
    )


def test_the_default_queue_type_stream(isthmus: Broker, name: str) -> None:
    api(isthmus, "PUT", f"vhosts/{name}", {"default_queue_type": "stream"})
    permit(isthmus, name, name)
    parameters = pika.ConnectionParameters(
        *isthmus.amqp, name, pika.PlainCredentials(name, "secret")
    )
    with Stomp(isthmus.ports["stomp"], host=name, login=name, passcode="secret") as stomp:
        stomp.request("SEND", destination="/queue/jobs")
    with pika.BlockingConnection(parameters) as connection:
        channel = connection.channel()
        for queue in ("events", "events", "jobs"):
            channel.queue_declare(queue, durable=True)
        with channel_closes(406, "default queue type is stream"):
            channel.queue_declare("other", durable=True, arguments={"x-message-ttl": 1})
    exported = api(isthmus, "GET", f"definitions/{name}")[1]["queues"]
    types = {queue["name"]: queue["arguments"]["x-queue-type"] for queue in exported}
    assert types == {"events": "stream", "jobs": "classic"}
    api(isthmus, "DELETE", f"vhosts/{name}")
