"""Transient backlogs that are larger than the memory limit."""

import pika
import pytest

from broker import Broker
from encrypted import connect, publish
from helpers import eventually
from test_mqtt import api

pytestmark = pytest.mark.heavy

BODY = bytes(100_000)
COUNT = 3000


@pytest.fixture
def limited(tmp_path):
    with Broker(tmp_path / "data", {"alarms.memory": "200 MiB"}) as broker:
        yield broker
        assert "memory alarm set" not in broker.log()


def flood(broker, durable):
    parameters = pika.ConnectionParameters(*broker.amqp, blocked_connection_timeout=1)
    with pika.BlockingConnection(parameters) as connection:
        channel = connection.channel()
        channel.queue_declare("flooded", durable=durable)
        channel.confirm_delivery()
        for number in range(COUNT):
            channel.basic_publish("", "flooded", b"%05d" % number + BODY)


def test_a_durable_queue_uses_the_disk(limited):
    flood(limited, durable=True)
    with connect(limited) as connection:
        channel = connection.channel()
        got = [int(channel.basic_get("flooded", auto_ack=True)[2][:5]) for _ in range(COUNT)]
    assert got == list(range(COUNT))


def test_a_non_durable_queue_blocks_only_its_own_publishers(limited):
    def titles():
        return [finding["title"] for finding in api(limited, "GET", "findings")[1]["findings"]]

    with pytest.raises(pika.exceptions.ConnectionBlockedTimeout):
        flood(limited, durable=False)
    publish(limited, "orders", b"unaffected")
    eventually(lambda: "Queue flooded is filling the memory" in titles())
    with connect(limited) as connection:
        notices = []
        connection.add_on_connection_blocked_callback(lambda *_: notices.append("blocked"))
        connection.add_on_connection_unblocked_callback(lambda *_: notices.append("unblocked"))
        channel = connection.channel()
        while not notices:
            channel.basic_publish("", "flooded", b"more")
            connection.sleep(0.1)
        api(limited, "DELETE", "queues/%2F/flooded/contents")
        eventually(lambda: connection.sleep(0.1) or notices == ["blocked", "unblocked"])
