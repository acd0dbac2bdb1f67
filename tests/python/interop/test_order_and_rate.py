"""Order by key, delivery rates and JMSXGroupID hold across protocols."""

import re
import time
from collections.abc import Iterator
from urllib.error import HTTPError

import pika
import pytest
from pika.adapters.blocking_connection import BlockingChannel

from broker import Broker
from fleet import api
from helpers import eventually, message_count
from rawstomp import Stomp


@pytest.fixture
def jobs(isthmus: Broker, name: str) -> Iterator[BlockingChannel]:
    with pika.BlockingConnection(pika.ConnectionParameters(*isthmus.amqp)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(name, durable=True)
        yield channel
        channel.queue_delete(name)


def set_policy(broker: Broker, name: str, definition: dict[str, object]) -> None:
    policy = {"pattern": f"^{re.escape(name)}$", "definition": definition}
    api(broker, f"policies/%2F/{name}", policy, "PUT")


def test_a_key_is_the_same_as_text_and_as_a_number(
    isthmus: Broker, jobs: BlockingChannel, name: str
) -> None:
    set_policy(isthmus, name, {"order-by-header": "customer"})
    jobs.basic_publish("", name, b"first", pika.BasicProperties(headers={"customer": 17}))
    with Stomp(isthmus.ports["stomp"]) as stomp:
        stomp.request("SEND", b"second", destination=f"/amq/queue/{name}", customer="17")
        stomp.request("SEND", b"other", destination=f"/amq/queue/{name}", customer="18")
        got = [jobs.basic_get(name) for _ in range(3)]
        assert [body for _, _, body in got] == [b"first", b"other", None]
        stomp.subscribe(f"/amq/queue/{name}")
        jobs.basic_ack(got[0][0].delivery_tag)
        assert stomp.read("MESSAGE").body == b"second"


def test_polling_until_empty_gets_the_whole_backlog_of_a_key(
    isthmus: Broker, jobs: BlockingChannel, name: str
) -> None:
    set_policy(isthmus, name, {"order-by-routing-key": True})
    for _ in range(20):
        jobs.basic_publish("", name, b"job", pika.BasicProperties(delivery_mode=2))
    while method := jobs.basic_get(name)[0]:
        jobs.basic_ack(method.delivery_tag)
    assert message_count(jobs, name) == 0


def test_protocols_share_a_rate(isthmus: Broker, jobs: BlockingChannel, name: str) -> None:
    set_policy(isthmus, name, {"delivery-rate": 0.001, "delivery-burst": 2})
    for _ in range(8):
        jobs.basic_publish("", name, b"job")
    assert jobs.basic_get(name, auto_ack=True)[2] == b"job"
    with Stomp(isthmus.ports["stomp"]) as stomp:
        stomp.subscribe(f"/amq/queue/{name}")
        stomp.read("MESSAGE")
        assert jobs.basic_get(name)[2] is None
        assert message_count(jobs, name) == 6
        began = time.monotonic()
        set_policy(isthmus, name, {"delivery-rate": 20, "delivery-burst": 1})
        eventually(lambda: message_count(jobs, name) == 0)
        assert time.monotonic() - began >= 5 / 20


def test_a_policy_that_names_a_stream_is_refused(
    isthmus: Broker, jobs: BlockingChannel, name: str
) -> None:
    jobs.queue_delete(name)
    jobs.queue_declare(name, durable=True, arguments={"x-queue-type": "stream"})
    with pytest.raises(HTTPError) as refusal:
        set_policy(isthmus, name, {"delivery-rate": 5})
    with refusal.value as response:
        assert f"'delivery-rate' does not apply to '{name}'" in response.read().decode()


def test_groups_of_an_amqp_sender_stay_with_their_consumers(
    jobs: BlockingChannel, name: str
) -> None:
    got: list[tuple[bytes, str]] = []
    for _ in range(2):
        jobs.basic_consume(name, lambda _, method, __, body: got.append((body, method.consumer_tag)))
    for group in "aabbab":
        properties = pika.BasicProperties(headers={"JMSXGroupID": group})
        jobs.basic_publish("", name, group.encode(), properties)
    eventually(lambda: jobs.connection.process_data_events() or len(got) == 6)
    assert len(set(got)) == 2
