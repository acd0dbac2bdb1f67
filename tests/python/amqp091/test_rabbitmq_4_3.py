"""Queues that follow RabbitMQ 4.3. The expected values come from its source."""

import json
import subprocess
import time
from urllib.error import HTTPError

import pika
import pytest
from proton import Message, symbol, timestamp

from broker import Broker, binary
from fleet import api
from helpers import eventually, get_all, message_count
from rawamqp10 import connect
from test_rabbitmq_details import QUORUM, confirming


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with Broker(tmp_path_factory.mktemp("rabbitmq-4.3")) as broker:
        api(broker, "global-parameters/rabbitmq_version", {"value": "4.3"}, "PUT")
        yield broker


@pytest.fixture
def channel(broker):
    channel = confirming(broker)
    yield channel
    channel.connection.close()


def next_delivery(channel, queue):
    eventually(lambda: message_count(channel, queue) == 1)
    method, properties, _ = channel.basic_get(queue)
    headers = properties.headers or {}
    return method.delivery_tag, (headers.get("x-acquired-count"), headers.get("x-delivery-count"))


def test_a_reject_is_a_failure_and_a_nack_is_not(channel, name):
    channel.queue_declare(name, durable=True, arguments=QUORUM | {"x-delivery-limit": 1})
    channel.basic_publish("", name, b"job")
    seen = []
    for requeue in (channel.basic_nack, channel.basic_nack, channel.basic_reject, channel.basic_ack):
        tag, counts = next_delivery(channel, name)
        seen.append(counts)
        requeue(tag)
    assert seen == [(None, None), (1, None), (2, None), (3, 1)]


def test_an_applied_plan_selects_4_3_on_a_running_broker(tmp_path):
    source = tmp_path / "definitions.json"
    source.write_text(json.dumps({"rabbit_version": "4.3.5", "vhosts": [{"name": "/"}]}))
    arguments = QUORUM | {"x-delivery-limit": 0}

    def survives_a_nack(queue):
        channel = confirming(broker)
        channel.queue_declare(queue, durable=True, arguments=arguments)
        channel.basic_publish("", queue, b"job")
        channel.basic_nack(next_delivery(channel, queue)[0])
        left = get_all(channel, queue)
        channel.connection.close()
        return left == [b"job"]

    with Broker(tmp_path / "data") as broker:
        assert not survives_a_nack("earlier")
        with pytest.raises(HTTPError, match="400"):
            api(broker, "global-parameters/rabbitmq_version", {"value": 4.3}, "PUT")
        url = f"http://127.0.0.1:{broker.ports['http']}"
        command = [binary(), "migrate", "apply", source, "--url", url]
        applied = subprocess.run(command, capture_output=True, text=True, check=False)
        assert "Created 1 global parameter" in applied.stdout, applied.stderr
        assert survives_a_nack("earlier") and survives_a_nack("later")
        broker.restart()
        assert survives_a_nack("earlier")


def test_a_message_without_a_priority_has_4(channel, name):
    channel.queue_declare(name, durable=True, arguments=QUORUM)
    for priority in (0, 3, None, 5):
        channel.basic_publish("", name, str(priority), pika.BasicProperties(priority=priority))
    assert get_all(channel, name) == [b"5", b"None", b"3", b"0"]


def test_a_timeout_cancels_only_the_consumer(broker, channel, name):
    definition = {"consumer-timeout": 100, "consumer-disconnected-timeout": 30000}
    api(broker, f"policies/%2F/{name}", {"pattern": name, "definition": definition}, "PUT")
    channel.queue_declare(name, durable=True, arguments=QUORUM | {"x-delivery-limit": 0})
    channel.basic_publish("", name, b"job")
    # The generator ends when the broker cancels the consumer.
    [(late, _, _)] = channel.consume(name)
    channel.basic_ack(late.delivery_tag)
    assert next_delivery(channel, name)[1] == (1, None)


def test_an_amqp10_consumer_chooses_the_retry_time(broker, channel, name):
    channel.queue_declare(name, durable=True, arguments=QUORUM)
    with connect(broker.amqp[1]) as client:
        client.put(f"/queues/{name}", Message("job", durable=True))
        link = client.receiver(f"/queues/{name}", 2)
        client.settle(client.receive(link), "released")
        again = client.receive(link)
        assert again.message.annotations["x-acquired-count"] == 1
        assert "x-delivery-count" not in again.message.annotations
        due = {symbol("x-opt-delivery-time"): timestamp(int(time.time() + 3600) * 1000)}
        client.settle(again, "modified", annotations=due)
        eventually(lambda: api(broker, f"queues/%2F/{name}")["messages_delayed"] == 1)
