"""Dead letters return to their subscription, and groups reach fair queues."""

import json

import pytest

from helpers import eventually
from test_mqtt import api

from .objects import Queue, Topic


@pytest.mark.parametrize("is_fifo", [False, True])
def test_a_redrive_reaches_only_the_subscription_that_failed(broker, sqs, sns, is_fifo):
    topic = Topic(sns, **{"FifoTopic": "true"} if is_fifo else {})
    kind = {"FifoQueue": "true"} if is_fifo else {}
    dead, other, queue = (Queue(sqs, **kind) for _ in range(3))
    topic.subscribe(other.arn)
    topic.subscribe(queue.arn, RedrivePolicy=dead.as_redrive)
    sqs.delete_queue(QueueUrl=queue.url)
    topic.publish("a", **{"MessageGroupId": "g", "MessageDeduplicationId": "d"} if is_fifo else {})
    path = f"queues/%2F/{dead.name}/messages"

    def redrive():
        eventually(lambda: api(broker, "GET", path)[1]["messages"])
        assert api(broker, "POST", f"{path}/act", {"do": "return", "all": True})[1]["done"] == 1

    redrive()
    eventually(lambda: api(broker, "GET", path)[1]["messages"])
    Queue(sqs, queue.name, **kind)
    redrive()
    [again], [first] = queue.envelopes(1), other.envelopes(1)
    assert (again["Message"], again["MessageId"]) == ("a", first["MessageId"])
    assert other.take() == dead.take() == []


@pytest.mark.parametrize("is_raw", [False, True])
def test_a_dead_letter_has_the_reason_in_attributes_until_it_is_redriven(broker, sqs, topic, is_raw):
    dead = Queue(sqs)
    queue = topic.queue(sqs, RedrivePolicy=dead.as_redrive, RawMessageDelivery=is_raw)
    sqs.delete_queue(QueueUrl=queue.url)
    topic.publish("a", MessageAttributes={"k": {"DataType": "String", "StringValue": "v"}})
    look = {"VisibilityTimeout": 0, "WaitTimeSeconds": 20, "MessageAttributeNames": ["All"]}
    [letter] = sqs.receive_message(QueueUrl=dead.url, **look)["Messages"]
    got = {name: each["StringValue"] for name, each in letter["MessageAttributes"].items()}
    own = {"k": "v"} if is_raw else {}
    assert got == own | {
        "ErrorCode": "AWS.SimpleQueueService.NonExistentQueue",
        "ErrorMessage": "The specified queue does not exist.",
        "RequestID": letter["MessageId"],
    }
    Queue(sqs, queue.name)
    act = f"queues/%2F/{dead.name}/messages/act"
    eventually(lambda: api(broker, "POST", act, {"do": "return", "all": True})[1]["done"])
    assert queue.take(1)[0].get("MessageAttributes", {}).keys() == own.keys()


def test_a_quiet_group_does_not_wait_for_a_noisy_one(sqs, sns, topic):
    queue = topic.queue(sqs)
    for group in ["noisy"] * 10 + ["quiet"]:
        entries = [{"Id": str(n), "Message": group, "MessageGroupId": group} for n in range(10)]
        sns.publish_batch(TopicArn=topic.arn, PublishBatchRequestEntries=entries)
    received = [sqs.receive_message(QueueUrl=queue.url, MaxNumberOfMessages=10) for _ in range(2)]
    bodies = [message["Body"] for answer in received for message in answer["Messages"]]
    assert "quiet" in [json.loads(body)["Message"] for body in bodies]


def test_the_subscriptions_of_one_queue_are_listed(broker, sqs, topic):
    topic.queue(sqs)
    queue = topic.queue(sqs)
    arn = f"arn:aws:sqs:another-region:000000000000:{queue.name}"
    _, rows = api(broker, "GET", f"topic-subscriptions?queue_arn={arn}")
    assert [row["queue"] for row in rows] == [queue.name]
