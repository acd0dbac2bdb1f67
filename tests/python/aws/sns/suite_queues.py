"""Deliveries to queues."""

import hashlib
import json
import re
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from botocore.client import BaseClient

from broker import Broker
from helpers import eventually
from test_mqtt import api
from wire import connect, refused

from .objects import Queue, Topic, attribute, verify

ATTRIBUTES = {"kind": attribute("é"), "bytes": {"DataType": "Binary", "BinaryValue": b"\0\xff"}}


def test_envelopes_and_raw_messages(sqs: BaseClient, topic: Topic) -> None:
    wrapped, raw = Queue(sqs), topic.queue(sqs, RawMessageDelivery=True)
    arn = topic.subscribe(wrapped.arn)
    sent = topic.publish('a"\r\n€', Subject="s", MessageAttributes=ATTRIBUTES)
    [message] = wrapped.take()
    envelope = json.loads(message["Body"])
    assert "MessageAttributes" not in message
    verify(envelope)
    del envelope["SignatureVersion"], envelope["Signature"], envelope["SigningCertURL"]
    assert envelope.pop("UnsubscribeURL").endswith(f"Action=Unsubscribe&SubscriptionArn={arn}")
    assert re.fullmatch(r"[-\d]{10}T[:\d]{8}\.\d{3}Z", envelope.pop("Timestamp"))
    assert envelope == {
        "Type": "Notification",
        "MessageId": sent["MessageId"],
        "TopicArn": topic.arn,
        "Subject": "s",
        "Message": 'a"\r\n€',
        "MessageAttributes": {
            "kind": {"Type": "String", "Value": "é"},
            "bytes": {"Type": "Binary", "Value": "AP8="},
        },
    }
    [plain] = raw.take()
    assert (plain["Body"], plain["MessageAttributes"]) == ('a"\r\n€', ATTRIBUTES)
    assert plain["MessageId"] != message["MessageId"]
    topic.publish('{"default":"d","sqs":"q"}', MessageStructure="json")
    topic.publish('{"default":"d","http":"h","sqs":1}', MessageStructure="json")
    assert wrapped.messages() == [m["Body"] for m in raw.take()] == ["q", "d"]


def test_filters_pick_from_a_batch(sns: BaseClient, sqs: BaseClient, topic: Topic) -> None:
    cheap = topic.queue(sqs, FilterPolicy={"n": [{"numeric": ["<", 2]}]})
    listed = topic.queue(sqs, FilterPolicy={"all": [3]})
    null = topic.queue(sqs, FilterPolicy={"missing": [None]})
    by_body = topic.queue(
        sqs, FilterPolicy={"items": {"n": [1, 4]}}, FilterPolicyScope="MessageBody"
    )
    sent = [json.dumps({"items": [{"n": n}]}) for n in range(5)]
    entries = [
        {
            "Id": str(n),
            "Message": body,
            "MessageAttributes": {
                "n": attribute(str(n), "Number"),
                "all": attribute(f"[{n},{n + 1}]", "String.Array"),
            },
        }
        for n, body in enumerate(sent)
    ]
    answer = sns.publish_batch(TopicArn=topic.arn, PublishBatchRequestEntries=entries)
    assert (len(answer["Successful"]), answer["Failed"]) == (5, [])
    assert [q.messages() for q in (cheap, listed, null, by_body)] == [
        sent[:2],
        sent[2:4],
        [],
        sent[1::3],
    ]


def test_changing_a_filter_loses_and_repeats_nothing(
    sns: BaseClient, sqs: BaseClient, topic: Topic
) -> None:
    queue = Queue(sqs)
    arn = topic.subscribe(queue.arn)
    sent = [str(n) for n in range(150)]
    with ThreadPoolExecutor(1) as pool:
        # Without any attribute, `"exists": false` would not match.
        other = {"other": {"DataType": "String", "StringValue": "x"}}
        *_, last = [pool.submit(topic.publish, body, MessageAttributes=other) for body in sent]
        while not last.done():
            policy = json.dumps({str(time.monotonic()): [{"exists": False}]})
            sns.set_subscription_attributes(
                SubscriptionArn=arn, AttributeName="FilterPolicy", AttributeValue=policy
            )
    assert queue.messages() == sent


def test_an_envelope_stays_on_the_way_to_a_dead_letter_queue(sqs: BaseClient, topic: Topic) -> None:
    queue, dead = topic.queue(sqs), Queue(sqs)
    queue.set(RedrivePolicy=dead.as_redrive | {"maxReceiveCount": 1})
    topic.publish("a")
    [first] = sqs.receive_message(QueueUrl=queue.url, VisibilityTimeout=0)["Messages"]
    [again] = dead.take(1)
    assert (again["Body"], again["MessageId"]) == (first["Body"], first["MessageId"])


def test_a_queue_that_is_deleted_and_comes_back(
    broker: Broker, sqs: BaseClient, topic: Topic
) -> None:
    dead = Queue(sqs)
    queue = topic.queue(sqs, RedrivePolicy=dead.as_redrive)
    sqs.delete_queue(QueueUrl=queue.url)
    topic.publish("a")
    assert dead.messages(1) == ["a"]
    Queue(sqs, queue.name)
    topic.publish("b")
    assert queue.messages(1) == ["b"]
    eventually(lambda: topic.status(broker)["direct"])


def test_the_delay_of_a_queue_holds(sqs: BaseClient, topic: Topic) -> None:
    queue = topic.queue(sqs)
    queue.set(DelaySeconds=1)
    began = time.monotonic()
    topic.publish("a")
    assert queue.messages(1) == ["a"]
    assert time.monotonic() - began > 0.9


def test_a_full_queue_holds_up_nobody_else(
    broker: Broker, sqs: BaseClient, topic: Topic, name: str
) -> None:
    limit = {"x-max-length": 1, "x-overflow": "reject-publish"}
    api(broker, "PUT", f"queues/%2F/{name}", {"durable": True, "arguments": limit})
    full, other = Queue(sqs, name), topic.queue(sqs)
    topic.subscribe(full.arn)
    for body in "ab":
        topic.publish(body)
    assert other.messages() == sorted(full.messages(2)) == ["a", "b"]


@pytest.mark.parametrize("delay_s", [0, 1], ids=["direct", "through an outbox"])
def test_fifo(sns: BaseClient, sqs: BaseClient, delay_s: int) -> None:
    topic = Topic(sns, FifoTopic=True, ContentBasedDeduplication=True)
    queue, standard = Queue(sqs, FifoQueue=True, DelaySeconds=delay_s), topic.queue(sqs)
    topic.subscribe(queue.arn)
    assert "MessageGroupId" in refused(topic.publish, "a")[1]
    entries = [{"Id": body, "Message": body, "MessageGroupId": "g"} for body in "abcdefgh"]
    sent = sns.publish_batch(TopicArn=topic.arn, PublishBatchRequestEntries=entries)["Successful"]
    again = topic.publish("a", MessageGroupId="other")
    assert all(again[key] == sent[0][key] for key in ("MessageId", "SequenceNumber"))
    got = queue.take(8)
    assert [json.loads(m["Body"])["SequenceNumber"] for m in got] == [
        s["SequenceNumber"] for s in sent
    ]
    assert got[0]["Attributes"]["MessageDeduplicationId"] == hashlib.sha256(b"a").hexdigest()
    assert got[0]["Attributes"]["MessageGroupId"] == "g"
    topic.set("FifoThroughputScope", "MessageGroup")
    for group in "xyx":
        topic.publish("i", MessageGroupId=group)
    assert standard.messages(10) == list("abcdefghii")


@pytest.mark.single_node("counts bodies in an unencrypted log")
def test_one_body_in_the_log_survives_a_kill(tmp_path: Path) -> None:
    with Broker(tmp_path / "data", {"aws.sns.sign_for_queues": "true"}) as broker:
        broker.settings["listeners.aws"] = address = f"127.0.0.1:{broker.ports['aws']}"
        sqs, sns = (connect(f"http://{address}", service=service) for service in ("sqs", "sns"))
        topic = Topic(sns)
        queues = [topic.queue(sqs, RawMessageDelivery=n > 9) for n in range(20)]
        topic.publish("only once")
        [before] = queues[0].envelopes()
        broker.kill()
        assert sum(f.read_bytes().count(b"only once") for f in tmp_path.rglob("*.seg")) == 1
        broker.start()
        topic.publish("later")
        after, _ = queues[1].envelopes()
        verify(after)
        assert after["Signature"] == before["Signature"]
        assert [m["Body"] for m in queues[-1].take()] == ["only once", "later"]
