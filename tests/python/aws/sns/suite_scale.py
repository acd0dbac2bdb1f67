"""The limits on topics and subscriptions, and work that is done in slices."""

import pytest
from botocore.exceptions import ClientError

from broker import Broker
from test_mqtt import api

from .objects import Queue, Topic, sns_and_sqs

# More than a slice of the catalog, and more than the outboxes that are served at a time.
MANY = 1_100


def entry(topic: str, endpoint: str, **more: object) -> dict:
    common = {"vhost": "/", "protocol": "sqs", "subscriber": {"user": "guest"}}
    return common | {"topic": topic, "endpoint": endpoint} | more


def test_a_limit_names_its_setting(tmp_path):
    limits = {"aws.sns.topics_max": 1, "aws.sns.subscriptions_max": 1}
    with Broker(tmp_path / "data", limits) as broker:
        sns, sqs = sns_and_sqs(broker)
        topic, first, second = Topic(sns), Queue(sqs), Queue(sqs)
        arn = topic.subscribe(first.arn)
        with pytest.raises(ClientError, match=r"TopicLimitExceeded.*aws\.sns\.topics_max"):
            Topic(sns)
        with pytest.raises(ClientError, match=r"SubscriptionLimitExceeded.*subscriptions_max"):
            topic.subscribe(second.arn)
        document = {
            "topics": [{"vhost": "/", "name": "another"}],
            "subscriptions": [entry(topic.name, second.name)],
        }
        refusal = str(api(broker, "POST", "definitions", document)[1])
        assert "aws.sns.topics_max" in refusal
        assert "aws.sns.subscriptions_max" in refusal

        assert Topic(sns, topic.name).subscribe(first.arn) == arn
        sns.unsubscribe(SubscriptionArn=arn)
        topic.subscribe(second.arn)


def test_a_large_topic_is_imported_served_after_a_restart_and_deleted(tmp_path):
    with Broker(tmp_path / "data") as broker:
        sns, sqs = sns_and_sqs(broker)
        topic, dead = Topic(sns), Queue(sqs)
        # The queues are missing, so each subscription dead-letters from an outbox.
        attributes = {"RedrivePolicy": dead.as_redrive, "RawMessageDelivery": True}
        entries = [entry(topic.name, f"q{n}", attributes=attributes) for n in range(MANY)]
        entries.append(entry("missing", "last"))
        refusal = str(api(broker, "POST", "definitions", {"subscriptions": entries})[1])
        assert "missing" in refusal
        assert topic.name not in refusal
        broker.restart()

        shown = sns.get_topic_attributes(TopicArn=topic.arn)["Attributes"]
        assert shown["SubscriptionsConfirmed"] == str(MANY)
        page = api(broker, "GET", f"topics/%2F/{topic.name}")[1]
        endpoints = [one["endpoint"].split(":")[-1] for one in page["subscriptions"]]
        assert endpoints == sorted(f"q{n}" for n in range(MANY))[:1_000]
        assert len(api(broker, "GET", "definitions")[1]["subscriptions"]) == MANY

        topic.publish("m")
        sns.delete_topic(TopicArn=topic.arn)
        assert sns.list_subscriptions()["Subscriptions"] == []
        assert len(dead.take(MANY)) == MANY


def test_the_list_of_queues_follows_every_change(tmp_path):
    with Broker(tmp_path / "data") as broker:
        _, sqs = sns_and_sqs(broker)

        def listed(**parameters: object) -> list[str]:
            pages = sqs.get_paginator("list_queues").paginate(**parameters)
            return [url.split("/")[-1] for page in pages for url in page.get("QueueUrls", [])]

        queues = {name: Queue(sqs, name) for name in ("a", "b1", "b2", "b3", "c")}
        assert listed(QueueNamePrefix="b", PaginationConfig={"PageSize": 2}) == ["b1", "b2", "b3"]
        for name in ("b1", "b2"):
            sqs.delete_queue(QueueUrl=queues[name].url)
        Queue(sqs, "b2")
        api(broker, "PUT", "queues/%2F/b0", {"durable": True})
        assert listed() == ["a", "b0", "b2", "b3", "c"]
