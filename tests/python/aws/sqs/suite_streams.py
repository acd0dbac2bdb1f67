"""SQS and SNS write to a stream, and cannot read it."""

import json

import pika
import pytest

from helpers import Consumer, eventually
from wire import connect, refused


@pytest.fixture
def channel(broker):
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        yield connection.channel()


@pytest.fixture
def stream(sqs, channel, name):
    """The URL of a stream."""
    channel.queue_declare(name, durable=True, arguments={"x-queue-type": "stream"})
    return sqs.get_queue_url(QueueName=name)["QueueUrl"]


def arn(sqs, url):
    return sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]["QueueArn"]


def replay(channel, name, count, **arguments):
    channel.basic_qos(prefetch_count=count)
    consumer = Consumer(channel, name, arguments={"x-stream-offset": "first"} | arguments)
    return [(got.headers["x-stream-offset"], body) for _, got, body in consumer.wait_for(count)]


def test_a_stream_is_listed_and_takes_messages(sqs, channel, stream, name):
    assert sqs.list_queues(QueueNamePrefix=name)["QueueUrls"] == [stream]
    entries = [{"Id": body, "MessageBody": body} for body in "ab"]
    assert len(sqs.send_message_batch(QueueUrl=stream, Entries=entries)["Successful"]) == 2
    value = {"x-stream-filter-value": {"DataType": "String", "StringValue": "eu"}}
    sqs.send_message(QueueUrl=stream, MessageBody="c", MessageAttributes=value)
    assert replay(channel, name, 3) == [(0, b"a"), (1, b"b"), (2, b"c")]
    assert replay(channel, name, 1, **{"x-stream-filter": "eu"}) == [(2, b"c")]


@pytest.mark.parametrize(("operation", "parameters"), [
    ("receive_message", {}), ("receive_message", {"WaitTimeSeconds": 20}), ("purge_queue", {}),
    ("send_message", {"MessageBody": "a", "DelaySeconds": 1}),
    ("set_queue_attributes", {"Attributes": {"VisibilityTimeout": "5"}}),
    ("tag_queue", {"Tags": {"a": "b"}}),
], ids=str)
def test_what_needs_a_queue_is_refused(sqs, stream, name, operation, parameters):
    code, message = refused(getattr(sqs, operation), QueueUrl=stream, **parameters)
    assert code.endswith("UnsupportedOperation")
    assert f"not supported by stream queue '{name}'" in message


def test_a_stream_collects_dead_letters_but_is_not_redriven(sqs, channel, stream, name):
    policy = json.dumps({"deadLetterTargetArn": arn(sqs, stream), "maxReceiveCount": 1})
    queue = sqs.create_queue(QueueName=name + "-in", Attributes={"RedrivePolicy": policy})["QueueUrl"]
    sqs.send_message(QueueUrl=queue, MessageBody="dead")
    eventually(lambda: not sqs.receive_message(QueueUrl=queue, VisibilityTimeout=0).get("Messages"))
    assert replay(channel, name, 1) == [(0, b"dead")]
    code, message = refused(sqs.start_message_move_task, SourceArn=arn(sqs, stream))
    assert code.endswith("UnsupportedOperation")
    assert "The source is a stream" in message


def test_a_stream_subscribes_to_an_sns_topic(url, sqs, channel, stream, name):
    sns = connect(url, service="sns")
    topic = sns.create_topic(Name=name)["TopicArn"]
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=arn(sqs, stream))
    sns.publish(TopicArn=topic, Message="news")
    assert replay(channel, name, 1) == [(0, b"news")]
