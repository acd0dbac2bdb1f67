"""SQS and Kinesis share the names of queues, but SQS does not see shards."""

import json

import pytest

from test_mqtt import api
from wire import connect, refused


@pytest.fixture
def kinesis(url):
    return connect(url, service="kinesis")


def listed(sqs, prefix):
    urls = sqs.list_queues(QueueNamePrefix=prefix).get("QueueUrls", [])
    return [url.rsplit("/", 1)[1] for url in urls]


def test_shards_are_no_queues(sqs, kinesis, name):
    kinesis.create_stream(StreamName=name, ShardCount=1)
    kinesis.update_shard_count(StreamName=name, TargetShardCount=2, ScalingType="UNIFORM_SCALING")
    sqs.create_queue(QueueName=f"{name}-jobs")
    assert listed(sqs, name) == [f"{name}-jobs"]
    for shard in (f"{name}-0", f"{name}-1"):
        code, message = refused(sqs.create_queue, QueueName=shard)
        assert (code, f"Kinesis stream {name}." in message) == ("InvalidParameterValue", True)
        assert refused(sqs.get_queue_url, QueueName=shard)[0].endswith("NonExistentQueue")
        assert refused(sqs.send_message, QueueUrl=shard, MessageBody="a")[0].endswith("NonExistentQueue")
        target = {"deadLetterTargetArn": f"arn:aws:sqs:r:000000000000:{shard}", "maxReceiveCount": 1}
        _, message = refused(
            sqs.create_queue, QueueName=f"{name}-in", Attributes={"RedrivePolicy": json.dumps(target)}
        )
        assert "does not exist" in message


def test_a_queue_does_not_become_a_shard(sqs, kinesis, name):
    url = sqs.create_queue(QueueName=f"{name}-1")["QueueUrl"]
    in_use = ("ResourceInUseException", f"there is already a queue named '{name}-1'")
    assert refused(kinesis.create_stream, StreamName=name, ShardCount=2) == in_use
    kinesis.create_stream(StreamName=name, ShardCount=1)
    scaling = {"StreamName": name, "TargetShardCount": 2, "ScalingType": "UNIFORM_SCALING"}
    assert refused(kinesis.update_shard_count, **scaling) == in_use
    assert len(kinesis.list_shards(StreamName=name)["Shards"]) == 1
    sqs.delete_queue(QueueUrl=url)
    kinesis.update_shard_count(**scaling)


def test_shards_and_subscriptions_are_not_listed(broker, sqs, kinesis, name):
    kinesis.create_stream(StreamName=name, ShardCount=1)
    session = f"mqtt-subscription-{name}qos1"
    api(broker, "PUT", f"queues/%2F/{session}", {"durable": True})
    assert listed(sqs, name) + listed(sqs, session) == []
