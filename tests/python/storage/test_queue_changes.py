"""Redeclarations and policies that meet an existing queue."""

from pathlib import Path

import pika
import pytest

from broker import Broker
from helpers import channel_closes, get_all
from test_mqtt import api


def test_a_quorum_queue_can_be_redeclared_as_classic(tmp_path: Path) -> None:
    with (
        Broker(tmp_path / "data", {"amqp.relaxed_quorum_redeclaration": "true"}) as broker,
        pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection,
    ):
        channel = connection.channel()
        channel.queue_declare("q", durable=True, arguments={"x-queue-type": "quorum"})
        channel.queue_declare("q", exclusive=True, auto_delete=True)
        channel.queue_declare("q", arguments={"x-queue-type": "classic", "x-max-priority": 3})
        with channel_closes(406):
            channel.queue_declare("q", durable=True, arguments={"x-max-length": 3})


def test_a_new_ttl_spares_the_backlog(tmp_path: Path) -> None:
    with Broker(tmp_path / "data") as broker:
        with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare("q", durable=True, arguments={"x-queue-type": "quorum"})
            channel.basic_publish("", "q", b"old")
            for ms in (3_600_000, 0):
                policy = {"pattern": "^q$", "definition": {"message-ttl": ms}}
                api(broker, "PUT", "policies/%2F/ttl", policy)
            channel.basic_publish("", "q", b"new")
        broker.kill()
        broker.start()
        with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
            assert get_all(connection.channel(), "q") == [b"old"]


def test_a_policys_ttl_applies_to_a_new_queue_after_a_restart(tmp_path: Path) -> None:
    with Broker(tmp_path / "data") as broker:
        api(broker, "PUT", "policies/%2F/ttl", {"pattern": "", "definition": {"message-ttl": 0}})
        with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare("q", durable=True, arguments={"x-queue-type": "quorum"})
            channel.basic_qos(prefetch_count=1)
            channel.basic_consume("q", lambda *_: None)
            channel.basic_publish("", "q", b"held")
            broker.kill()
            with pytest.raises(pika.exceptions.AMQPError):
                channel.queue_declare("q", passive=True)
        broker.start()
        with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
            assert get_all(connection.channel(), "q") == []
