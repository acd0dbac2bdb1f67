"""What subscribers may do, and what happens when they lose a right."""

import json
import subprocess
from pathlib import Path

import pika
import pytest
from botocore.client import BaseClient

from broker import Broker, binary
from helpers import eventually
from iam import allow, make_user, restrict
from test_mqtt import api, permit
from wire import connect, refused

from .objects import Queue, Topic, sns_and_sqs
from .servers import Hook
from .suite_management import ask

# How often a message that waits for a subscriber is retried.
HELD_S = 20


def user(broker: Broker, name: str, **patterns: str) -> BaseClient:
    return make_user(broker, name, **patterns).sns


def policy(effect: str, topic: Topic) -> dict:
    return {
        "Statement": [
            {
                "Effect": effect,
                "Principal": {"Service": "sns.amazonaws.com"},
                "Action": "sqs:SendMessage",
                "Resource": "*",
                "Condition": {"ArnEquals": {"aws:SourceArn": topic.arn}},
            }
        ]
    }


def test_a_subscriber_reaches_only_what_is_allowed(
    broker: Broker, sqs: BaseClient, topic: Topic, name: str
) -> None:
    own, other = Queue(sqs), Queue(sqs)
    of_guest = topic.subscribe(Queue(sqs).arn)
    limited = Topic(user(broker, name, configure="^$", write=own.name), topic.name)
    for attempt in [
        lambda: limited.subscribe(other.arn),
        lambda: limited.subscribe(own.arn, RedrivePolicy=other.as_redrive),
        lambda: limited.subscribe("arn:aws:lambda:eu-west-1:000000000000:function:f", "lambda"),
        lambda: limited.publish("a"),
        lambda: limited.set("DisplayName", "a"),
        lambda: limited.sns.unsubscribe(SubscriptionArn=of_guest),
        lambda: limited.sns.delete_topic(TopicArn=topic.arn),
        lambda: Topic(limited.sns),
    ]:
        assert refused(attempt)[0] == "AuthorizationError"
    limited.sns.unsubscribe(SubscriptionArn=limited.subscribe(own.arn))
    permit(broker, name, configure="^$", write="^$", read="^$")
    assert (
        limited.sns.list_topics()["Topics"]
        == limited.sns.list_subscriptions()["Subscriptions"]
        == []
    )


def test_a_revocation_holds_for_the_next_publish_of_any_protocol(
    broker: Broker, sqs: BaseClient, topic: Topic, name: str
) -> None:
    dead = Queue(sqs)
    queue = Topic(user(broker, name), topic.name).queue(sqs, RedrivePolicy=dead.as_redrive)
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for patterns, receiver in [
            ({"write": dead.name}, dead),
            ({}, queue),
            ({"read": "^$"}, None),
        ]:
            permit(broker, name, **patterns)
            channel.basic_publish("amq.topic", topic.name, "a")
            assert receiver is None or receiver.messages(1) == ["a"]
    api(broker, "DELETE", f"users/{name}")
    topic.publish("nobody's")
    assert topic.status(broker)["problem"]
    eventually(lambda: topic.status(broker)["waiting"] == 2)
    assert queue.messages() == dead.messages() == []
    topic.subscribe(queue.arn)
    topic.publish("taken over")
    eventually(lambda: topic.status(broker)["waiting"] == 0, HELD_S + 10)
    assert (sorted(queue.messages(3)), dead.messages()) == (["a", "nobody's", "taken over"], [])


def kept_for_a_deleted_user(broker: Broker, sqs: BaseClient, topic: Topic, name: str) -> Queue:
    queue = Queue(sqs)
    user(broker, name).subscribe(TopicArn=topic.arn, Protocol="sqs", Endpoint=queue.arn)
    api(broker, "DELETE", f"users/{name}")
    return queue


@pytest.mark.parametrize("is_fifo", [False, True])
def test_the_outbox_of_a_deleted_user_is_bounded(
    broker: Broker, sns: BaseClient, sqs: BaseClient, name: str, is_fifo: bool
) -> None:
    topic = Topic(sns, FifoTopic=True) if is_fifo else Topic(sns)
    kept_for_a_deleted_user(broker, sqs, topic, name)
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for _ in range(1_200):
            channel.basic_publish("amq.topic", topic.name, "x" * 250_000)
    fitting = (256 << 20) // 250_000
    eventually(lambda: topic.status(broker)["parked"] >= 1_200 - fitting, 2 * HELD_S + 10)
    eventually(lambda: (now := topic.status(broker))["waiting"] + now["parked"] == 1_200)
    assert topic.status(broker)["waiting"] > fitting - 70
    sns.delete_topic(TopicArn=topic.arn)


def test_an_administrator_purges_an_outbox(
    broker: Broker, sqs: BaseClient, topic: Topic, name: str
) -> None:
    queue = kept_for_a_deleted_user(broker, sqs, topic, name)
    for body in "abc":
        topic.publish(body)
    eventually(lambda: topic.status(broker)["waiting"] == 3)
    outbox = f"amq.sns.{topic.status(broker)['id']}"
    api(broker, "PUT", f"users/{name}-ui", {"password": "secret", "tags": "management"})
    everything = dict.fromkeys(("configure", "write", "read"), ".*")
    api(broker, "PUT", f"permissions/%2F/{name}-ui", everything)
    url = f"http://127.0.0.1:{broker.ports['http']}"
    refusal = ask(broker, "DELETE", f"queues/%2F/{outbox}/contents", login=f"{name}-ui:secret")
    assert "belongs to SNS" in refusal[1]["reason"]
    assert topic.status(broker)["waiting"] == 3
    command = [binary(), "queues", "--url", url, "purge", outbox, "--yes"]
    subprocess.run(command, capture_output=True, check=True, timeout=60)
    eventually(lambda: topic.status(broker)["waiting"] == 0)
    eventually(lambda: outbox in str(api(broker, "GET", "activity")[1]))
    topic.subscribe(queue.arn)
    topic.publish("taken over")
    assert queue.messages(1) == ["taken over"]


def test_deleting_a_user_warns_of_its_subscriptions(
    tmp_path: Path, name: str
) -> None:
    with Broker(tmp_path / "data") as broker:
        sns, sqs = sns_and_sqs(broker)
        topic = Topic(sns)
        Topic(user(broker, name), topic.name).queue(sqs)
        bridge = {"src-queue": "in", "dest-queue": "out"}
        api(broker, "PUT", "parameters/shovel/%2F/copy", {"value": bridge})
        owned = api(broker, "GET", "users/guest/owned")[1]
        assert owned == [{"kind": "bridge", "vhost": "/", "name": "copy"}]
        url = f"http://127.0.0.1:{broker.ports['http']}"
        warning = f"SNS subscription '{topic.name}:{topic.status(broker)['id']}'"
        command = [binary(), "users", "--url", url, "delete", name]
        deletion = subprocess.run(command, capture_output=True, text=True, check=True, timeout=60)
        assert warning in deletion.stderr and "bridge" not in deletion.stderr


def test_the_policy_of_a_queue_decides_each_delivery(
    sns: BaseClient, sqs: BaseClient, topic: Topic
) -> None:
    dead = Queue(sqs)
    queue = topic.queue(sqs, RedrivePolicy=dead.as_redrive)
    for effect, source, receiver in [
        ("Deny", topic, dead),
        ("Allow", topic, queue),
        ("Allow", Topic(sns), dead),
    ]:
        queue.set(Policy=policy(effect, source))
        topic.publish(effect)
        assert receiver.messages(1) == [effect]
    assert queue.messages() == []


def test_a_queue_of_another_account_needs_a_policy(
    broker: Broker, url: str, sqs: BaseClient, topic: Topic, name: str
) -> None:
    api(broker, "PUT", f"vhosts/{name}")
    permit(broker, name, name)
    _, key = api(broker, "POST", "access-keys", {"user": name})
    queue, dead = Queue(connect(url, key["id"], key["secret"])), Queue(sqs)
    queue.set(Policy=policy("Allow", topic))
    subscriber = Topic(user(broker, f"{name}-both"), topic.name)
    assert refused(subscriber.subscribe, queue.arn)[0] == "AuthorizationError"
    permit(broker, f"{name}-both", name)
    subscriber.subscribe(queue.arn, RedrivePolicy=dead.as_redrive)
    topic.publish("a")
    assert queue.messages(1) == ["a"]
    queue.set(Policy="")
    topic.publish("b")
    assert dead.messages(1) == ["b"]


def test_the_policy_of_a_topic(topic: Topic) -> None:
    topic.set(
        "Policy",
        {
            "Statement": [
                {"Effect": "Deny", "Principal": "*", "Action": "sns:*", "Resource": topic.arn}
            ]
        },
    )
    assert (
        refused(topic.publish, "a")[0]
        == refused(topic.set, "DisplayName", "a")[0]
        == "AuthorizationError"
    )
    topic.set("Policy", "")
    topic.publish("an administrator is not locked out")


def test_the_default_statement_grants_nothing(broker: Broker, topic: Topic, name: str) -> None:
    confined = user(broker, name)
    restrict(broker, name, allow("sqs:*"))
    topic.sns.add_permission(
        TopicArn=topic.arn, Label="a", AWSAccountId=["1" * 12], ActionName=["Publish"]
    )
    assert refused(confined.publish, TopicArn=topic.arn, Message="a")[0] == "AuthorizationError"
    older = json.loads(topic.sns.get_topic_attributes(TopicArn=topic.arn)["Attributes"]["Policy"])
    older["Statement"][0]["Action"].append("SNS:Receive")
    topic.set("Policy", older)
    assert refused(confined.publish, TopicArn=topic.arn, Message="a")[0] == "AuthorizationError"


def test_a_dead_letter_queue_must_suit_the_subscriber(
    broker: Broker, sqs: BaseClient, topic: Topic, name: str
) -> None:
    queue, redrive = Queue(sqs), json.dumps(Queue(sqs).as_redrive)
    arn = Topic(user(broker, name, write=queue.name), topic.name).subscribe(queue.arn)
    change = {"SubscriptionArn": arn, "AttributeName": "RedrivePolicy", "AttributeValue": redrive}
    assert name in refused(topic.sns.set_subscription_attributes, **change)[1]


def test_the_queues_of_sns_take_nothing_from_others(
    broker: Broker, sqs: BaseClient, topic: Topic, hook: Hook
) -> None:
    topic.hook(hook, RawMessageDelivery=True)
    fifo, other = Topic(topic.sns, FifoTopic=True), Topic(topic.sns)
    queue, outbox = fifo.queue(sqs), f"amq.sns.{topic.status(broker)['id']}"
    names = [one["name"] for one in api(broker, "GET", "queues/%2F")[1]]
    # Dead letters may name any queue, and keep the mark of the subscription that they came by.
    for own in [outbox, *(name for name in names if name.startswith("amq.sns.fifo."))]:
        way = {"x-max-length": 0, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": own}
        api(broker, "PUT", f"queues/%2F/{own[-36:]}", {"durable": True, "arguments": way})
        other.subscribe(Queue(sqs, own[-36:]).arn, RawMessageDelivery=True)
        # A subscriber must not replay the real message either.
        topic.subscribe(Queue(sqs, own[-36:]).arn)
    other.publish("forged")
    fifo.publish("real", MessageGroupId="g", MessageDeduplicationId="1")
    topic.publish("real")
    eventually(lambda: api(broker, "GET", f"queues/%2F/{outbox}")[1]["messages"] == 0)
    assert queue.messages(1) == [request.body for request in hook.received.queue] == ["real"]
    topic.sns.delete_topic(TopicArn=topic.arn)
    assert outbox not in [one["name"] for one in api(broker, "GET", "queues/%2F")[1]]


def test_nobody_drains_an_outbox(broker: Broker, sqs: BaseClient, topic: Topic, hook: Hook) -> None:
    topic.hook(hook)
    outbox = f"amq.sns.{topic.status(broker)['id']}"
    for operation in (sqs.receive_message, sqs.purge_queue, sqs.delete_queue):
        assert refused(operation, QueueUrl=outbox)[0] == "AccessDenied"
    full = {"max-length": 0, "overflow": "reject-publish"}
    api(broker, "PUT", f"policies/%2F/{topic.name}", {"pattern": outbox, "definition": full})
    topic.publish("a")
    assert hook.next().json["Message"] == "a"
