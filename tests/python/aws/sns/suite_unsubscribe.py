"""What is in an outbox when its subscription ends is delivered, dead-lettered or counted."""

import re
import time

import pytest

from broker import Broker
from helpers import eventually
from iam import make_user
from test_mqtt import api

from .objects import Queue, Topic, discard_undeliverable, fetch, retries, sns_and_sqs


def discarded(broker, reason):
    line = rf'isthmus_sns_notifications_discarded_total{{reason="{reason}"}} (\d+)'
    return int(re.findall(line, broker.get("/metrics")[1])[0])


def has_outbox(broker, arn):
    return any(queue["name"].endswith(arn[-36:]) for queue in api(broker, "GET", "queues/%2F")[1])


def test_a_queue_gets_the_backlog_of_a_fifo_topic(broker, sns, sqs):
    topic = Topic(sns, FifoTopic=True, ContentBasedDeduplication=True)
    queue = Queue(sqs, FifoQueue=True, DelaySeconds=1)
    arn, sent = topic.subscribe(queue.arn), [str(n) for n in range(200)]
    for at in range(0, len(sent), 10):
        entries = [{"Id": n, "Message": n, "MessageGroupId": "g"} for n in sent[at : at + 10]]
        sns.publish_batch(TopicArn=topic.arn, PublishBatchRequestEntries=entries)
    sns.unsubscribe(SubscriptionArn=arn)
    topic.publish("too late", MessageGroupId="g")
    assert queue.messages(len(sent)) == sent
    eventually(lambda: not has_outbox(broker, arn))


def test_the_backlog_for_a_full_queue_outlives_its_topic_and_a_kill(tmp_path):
    with Broker(tmp_path / "data") as broker:
        sns, sqs = sns_and_sqs(broker)
        topic, queue = Topic(sns, FifoTopic=True, ContentBasedDeduplication=True), Queue(sqs)
        limit = {"max-length": 1, "overflow": "reject-publish"}
        api(broker, "PUT", "policies/%2F/full", {"pattern": queue.name, "definition": limit})
        arn = topic.subscribe(queue.arn)
        for body in "abcde":
            topic.publish(body, MessageGroupId="g")
        eventually(lambda: topic.status(broker)["failed_attempts"] > 3)
        sns.delete_topic(TopicArn=topic.arn)
        broker.kill()
        broker.start()
        assert sns.list_subscriptions()["Subscriptions"] == []
        api(broker, "DELETE", "policies/%2F/full")
        eventually(lambda: not has_outbox(broker, arn), 60)
        assert queue.messages() == list("abcde")


@pytest.mark.parametrize("has_dead_letters", [True, False])
@pytest.mark.parametrize("end", ["Unsubscribe", "DeleteTopic", "link"])
def test_the_backlog_of_a_web_hook_is_given_up(broker, sqs, topic, hook, end, has_dead_letters):
    dead, before = Queue(sqs), discarded(broker, "unsubscribed")
    policy = retries(50) if end == "link" else retries(3, delay_s=600)
    redrive = dead.as_redrive if has_dead_letters else ""
    topic.hook(hook, DeliveryPolicy=policy, RedrivePolicy=redrive)
    hook.answer = lambda request: 503 if request.json["Type"] == "Notification" else 200
    for body in "abc":
        topic.publish(body)
    eventually(lambda: topic.status(broker)["failed_attempts"] >= 3)
    if end == "link":
        fetch(hook.next().json["UnsubscribeURL"])
    elif end == "Unsubscribe":
        topic.sns.unsubscribe(SubscriptionArn=topic.status(broker)["arn"])
    else:
        topic.sns.delete_topic(TopicArn=topic.arn)
    if has_dead_letters:
        assert sorted(dead.messages(3)) == list("abc")
    eventually(lambda: discarded(broker, "unsubscribed") - before == (0 if has_dead_letters else 3))
    if not has_dead_letters:
        eventually(lambda: "3 messages were dropped" in reported_drops(broker, topic), 20)


@pytest.mark.parametrize(("status", "reason"), [(404, "rejected"), (503, "retries_exhausted")])
def test_requested_discards_are_counted_by_reason(tmp_path, hook, status, reason):
    with Broker(tmp_path / "data", {"aws.sns.targets": "127.0.0.1"}) as broker:
        discard_undeliverable(broker)
        topic = Topic(sns_and_sqs(broker)[0])
        topic.hook(hook, DeliveryPolicy=retries(0))
        hook.answer = lambda _: status
        topic.publish("a")
        eventually(lambda: discarded(broker, reason) == 1)
        assert topic.status(broker)["parking_queue"] is None


def reported_drops(broker, topic):
    findings = api(broker, "GET", "findings")[1]["findings"]
    own = [each for each in findings if each["kind"] == "sns_dropped" and topic.name in str(each)]
    return " ".join(each["reason"] for each in own)


@pytest.mark.parametrize("end", ["Unsubscribe", "DeleteTopic"])
def test_dropping_the_backlog_of_a_deleted_user_raises_a_finding(tmp_path, name, end):
    with Broker(tmp_path / "data") as broker:
        sns, sqs = sns_and_sqs(broker)
        topic = Topic(sns)
        arn = Topic(make_user(broker, name).sns, topic.name).subscribe(Queue(sqs).arn)
        api(broker, "DELETE", f"users/{name}")
        for body in "abc":
            topic.publish(body)
        if end == "Unsubscribe":
            sns.unsubscribe(SubscriptionArn=arn)
        else:
            sns.delete_topic(TopicArn=topic.arn)
        eventually(lambda: not has_outbox(broker, arn), 40)
        eventually(lambda: "3 messages were dropped" in reported_drops(broker, topic), 20)
        # Drops are stored every second.
        time.sleep(2)
        broker.kill()
        broker.start()
        time.sleep(3)
        eventually(lambda: "3 messages were dropped" in reported_drops(broker, topic), 20)
