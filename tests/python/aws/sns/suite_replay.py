"""The archives of FIFO topics, and replays from them."""

import json
import os
import time
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from pathlib import Path

import pika
import pytest
from botocore.client import BaseClient

from broker import Broker
from cluster import Cluster
from helpers import eventually
from iam import make_user
from test_mqtt import api
from wire import refused

from .objects import Queue, Topic, attribute, texts
from .suite_cluster import clients

pytestmark = pytest.mark.soak

PATIENCE_S = 60


def archived(sns: BaseClient) -> Topic:
    policy = {"MessageRetentionPeriod": "30"}
    return Topic(sns, FifoTopic=True, ContentBasedDeduplication=True, ArchivePolicy=policy)


def publish(topic: Topic, bodies: list[str]) -> None:
    for at in range(0, len(bodies), 10):
        entries = [{"Id": b, "Message": b, "MessageGroupId": "g"} for b in bodies[at : at + 10]]
        answer = topic.sns.publish_batch(TopicArn=topic.arn, PublishBatchRequestEntries=entries)
        assert not answer["Failed"]


def since(topic: Topic, start: str = "", **more: str) -> dict[str, str]:
    """A replay policy, by default for the whole archive."""
    shown = topic.sns.get_topic_attributes(TopicArn=topic.arn)["Attributes"]
    start = start or shown["BeginningArchiveTime"]
    return {"PointType": "Timestamp", "StartingPoint": start} | more


def replay(sns: BaseClient, arn: str, policy: dict) -> None:
    pair = texts({"AttributeName": "ReplayPolicy", "AttributeValue": policy})
    sns.set_subscription_attributes(SubscriptionArn=arn, **pair)


def wait(sns: BaseClient, arn: str, status: str) -> None:
    def current() -> str:
        return sns.get_subscription_attributes(SubscriptionArn=arn)["Attributes"]["ReplayStatus"]

    eventually(lambda: current() == status, PATIENCE_S)


def now() -> str:
    """A time after all that was published so far, and not after what follows."""
    time.sleep(0.002)
    return datetime.now(UTC).isoformat(timespec="milliseconds")


def streams(broker: Broker) -> set[str]:
    return {q["name"] for q in api(broker, "GET", "queues")[1] if "amq.stream.sns." in q["name"]}


def test_a_replay_repeats_the_envelopes(broker: Broker, sns: BaseClient, sqs: BaseClient) -> None:
    topic, queue = archived(sns), Queue(sqs, FifoQueue=True)
    arn = topic.subscribe(queue.arn)
    publish(topic, ["a", "b"])
    topic.publish("a", MessageGroupId="g")
    topic.publish("c", MessageGroupId="g", MessageAttributes={"k": attribute("v")})
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        properties = pika.BasicProperties(delivery_mode=2, headers={"JMSXGroupID": "g"})
        channel.basic_publish("amq.topic", topic.name, b"d", properties)
    first = queue.envelopes(4)
    assert [envelope["Message"] for envelope in first] == ["a", "b", "c", "d"]
    for _ in range(2):
        replay(sns, arn, since(topic))
        assert queue.envelopes(4) == [envelope | {"Replayed": True} for envelope in first]
        wait(sns, arn, "Completed")
    # A program that subscribes at each start does not start it again.
    assert topic.subscribe(queue.arn, ReplayPolicy=since(topic)) == arn
    publish(topic, ["e"])
    [live] = queue.envelopes(1)
    assert (live["Message"], live.get("Replayed")) == ("e", None)
    assert api(broker, "GET", f"topics/%2F/{topic.name}")[1]["archive"]["messages"] == 5
    filtered = Queue(sqs)
    only = {"FilterPolicy": {"k": ["v"]}, "RawMessageDelivery": True}
    wait(sns, topic.subscribe(filtered.arn, ReplayPolicy=since(topic), **only), "Completed")
    assert [message["Body"] for message in filtered.take(1)] == ["c"]


def test_an_ending_point_pauses(broker: Broker, sns: BaseClient, sqs: BaseClient) -> None:
    topic, queue = archived(sns), Queue(sqs, FifoQueue=True)
    publish(topic, ["before"])
    start = now()
    publish(topic, ["within"])
    end = now()
    publish(topic, ["after"])
    arn = topic.subscribe(queue.arn, ReplayPolicy=since(topic, start, EndingPoint=end))
    wait(sns, arn, "Completed")
    publish(topic, ["paused"])
    assert queue.messages(1) == ["within"] and topic.status(broker)["paused"]
    replay(sns, arn, since(topic, end))
    publish(topic, ["live"])
    assert queue.messages(3) == ["after", "paused", "live"]


def test_policies_are_checked(broker: Broker, sns: BaseClient, sqs: BaseClient, name: str) -> None:
    def why(*call: object, **options: object) -> str:
        return refused(*call, **options)[1]

    before = streams(broker)
    topic, plain = archived(sns), Topic(sns, FifoTopic=True)
    eventually(lambda: streams(broker) - before)
    [stream] = streams(broker) - before
    arn = topic.subscribe(Queue(sqs).arn)
    assert "only FIFO" in why(Topic, sns, ArchivePolicy={"MessageRetentionPeriod": 1})
    assert "1 to 365" in why(topic.set, "ArchivePolicy", {"MessageRetentionPeriod": 366})
    assert "an ArchivePolicy" in why(plain.subscribe, Queue(sqs).arn, ReplayPolicy=since(topic))
    assert "SQS endpoint" in why(topic.subscribe, f"arn:aws:sqs:eu-west-1:000000000000:{stream}")
    for wrong, expected in [
        ({"StartingPoint": "2020-01-01T00:00:00Z"}, "BeginningArchiveTime"),
        ({"StartingPoint": "first"}, "must be a time"),
        ({"EndingPoint": "2999-01-01T00:00:00Z"}, "future"),
        ({"EndingPoint": "2020-01-01T00:00:00Z"}, "before StartingPoint"),
        ({"PointType": "Offset"}, "Timestamp"),
    ]:
        assert expected in why(replay, sns, arn, since(topic) | wrong)
    stranger = make_user(broker, name, read="^$").sns
    assert refused(replay, stranger, arn, since(topic))[0] == "AuthorizationError"
    assert refused(sns.delete_topic, TopicArn=topic.arn)[0] == "InvalidState"
    # This replay waits for its queue, until the archive is gone.
    publish(topic, ["a"])
    waiting = topic.subscribe(
        f"arn:aws:sqs:eu-west-1:000000000000:{name}", ReplayPolicy=since(topic)
    )
    wait(sns, waiting, "In progress")
    topic.set("ArchivePolicy", {})
    wait(sns, waiting, "Failed")
    assert "BeginningArchiveTime" not in sns.get_topic_attributes(TopicArn=topic.arn)["Attributes"]
    eventually(lambda: stream not in streams(broker))
    sns.delete_topic(TopicArn=topic.arn)


def test_an_import_keeps_the_archive(broker: Broker, sns: BaseClient, sqs: BaseClient) -> None:
    topic, queue = archived(sns), Queue(sqs)
    publish(topic, ["a"])
    policy = since(topic)
    arn = topic.subscribe(queue.arn, ReplayPolicy=policy)
    wait(sns, arn, "Completed")
    exported = api(broker, "GET", "definitions")[1]
    assert "amq.stream.sns" not in json.dumps(exported)
    own = {
        "topics": [one for one in exported["topics"] if one["name"] == topic.name],
        "subscriptions": [one for one in exported["subscriptions"] if one["topic"] == topic.name],
    }
    assert api(broker, "POST", "definitions", own)[0] < 300
    publish(topic, ["b"])
    assert queue.messages(2) == ["a", "b"] and since(topic) == policy


@pytest.fixture
def mortal(tmp_path: Path) -> Iterator[tuple[Broker, Callable[[], None]]]:
    """A node to talk to, and what kills the leader. Only the soak test has a cluster."""
    if os.environ.get("ISTHMUS_SOAK"):
        with Cluster(tmp_path, {"cluster.election_timeout": "1s"}) as cluster:
            yield cluster.standby(), lambda: cluster.kill(cluster.leader().number)
        return
    with Broker(tmp_path / "data") as broker:
        broker.settings["listeners.aws"] = f"127.0.0.1:{broker.ports['aws']}"

        def kill() -> None:
            broker.kill()
            broker.start()

        yield broker, kill


def test_new_messages_follow_a_replay_through_a_kill(mortal: tuple[Broker, Callable]) -> None:
    node, kill = mortal
    sns, sqs = clients(node)
    topic, bodies = archived(sns), [str(n) for n in range(60)]
    # A full queue holds the replay up halfway.
    limit = {"pattern": "^slow", "definition": {"max-length": 20, "overflow": "reject-publish"}}
    assert api(node, "PUT", "policies/%2F/slow", limit)[0] < 300
    queue = Queue(sqs, "slow.fifo", FifoQueue=True)
    publish(topic, bodies[:40])
    arn = topic.subscribe(queue.arn, ReplayPolicy=since(topic))
    eventually(lambda: topic.status(node)["delivered"] == 20, PATIENCE_S)
    publish(topic, bodies[40:50])
    kill()
    publish(topic, bodies[50:])
    wait(sns, arn, "In progress")
    assert api(node, "DELETE", "policies/%2F/slow")[0] < 300
    wait(sns, arn, "Completed")
    envelopes = queue.envelopes(60)
    assert [envelope["Message"] for envelope in envelopes] == bodies
    assert ["Replayed" in envelope for envelope in envelopes] == [True] * 40 + [False] * 20
