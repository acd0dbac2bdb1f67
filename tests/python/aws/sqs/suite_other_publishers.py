"""A queue's delay and size limit, for the publishers of other protocols."""

import pika
import pytest

from helpers import get_all

DURABLE = pika.BasicProperties(delivery_mode=2)


@pytest.fixture
def channel(broker):
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        yield connection.channel()


def counts(sqs, url):
    found = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]
    return [int(found[f"ApproximateNumberOfMessages{kind}"]) for kind in ("", "Delayed")]


def test_a_larger_body_is_refused(sqs, name, channel):
    url = sqs.create_queue(QueueName=name, Attributes={"MaximumMessageSize": "1024"})["QueueUrl"]
    other = sqs.create_queue(QueueName=f"{name}-other")["QueueUrl"]
    for queue in (name, f"{name}-other"):
        channel.queue_bind(queue, "amq.direct", name)
    channel.confirm_delivery()
    channel.basic_publish("amq.direct", name, b"x" * 1024, DURABLE)
    with pytest.raises(pika.exceptions.NackError):
        channel.basic_publish("amq.direct", name, b"x" * 1025, DURABLE)
    assert counts(sqs, url) == counts(sqs, other) == [1, 0]
    sqs.set_queue_attributes(QueueUrl=url, Attributes={"MaximumMessageSize": "1048576"})
    channel.basic_publish("", name, b"x" * (2 << 20), DURABLE)
    assert counts(sqs, url) == [2, 0]


def test_only_the_larger_bodies_of_a_burst_are_refused(sqs, name, channel):
    sqs.create_queue(QueueName=name, Attributes={"MaximumMessageSize": "1024"})
    sizes = [1, 2000, 2000, 1024, 2, 1025] * 20
    for size in sizes:
        channel.basic_publish("", name, b"x" * size)
    assert [len(body) for body in get_all(channel, name)] == [n for n in sizes if n <= 1024]


def test_a_transaction_with_a_larger_body_fails(sqs, name, channel):
    sqs.create_queue(QueueName=name, Attributes={"MaximumMessageSize": "1024"})
    channel.tx_select()
    channel.basic_publish("", name, b"x" * 1025, DURABLE)
    with pytest.raises(pika.exceptions.ChannelClosedByBroker):
        channel.tx_commit()
