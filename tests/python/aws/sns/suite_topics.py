"""Managing topics and subscriptions."""

import json
import re
import subprocess
from collections.abc import Callable
from typing import Any

import pytest
from botocore.client import BaseClient

from broker import Broker, binary
from helpers import eventually
from test_mqtt import api
from wire import refused

from .objects import Queue, Topic, attribute


def invalid(call: Callable, *arguments: Any, **parameters: Any) -> str:
    code, message = refused(call, *arguments, **parameters)
    assert code == "InvalidParameter", message
    return message.removeprefix("Invalid parameter: ")


def test_creating_again_compares_what_is_given(sns: BaseClient, name: str) -> None:
    tags = [{"Key": "a", "Value": "1"}, {"Key": "b", "Value": ""}]
    arn = sns.create_topic(Name=name, Attributes={"DisplayName": "<&>"}, Tags=tags)["TopicArn"]
    assert arn == f"arn:aws:sns:eu-west-1:000000000000:{name}"
    assert sns.create_topic(Name=name, Tags=tags[:1])["TopicArn"] == arn
    assert invalid(Topic, sns, name, DisplayName="b").endswith("exists with different attributes")
    other = [{"Key": "c", "Value": "1"}]
    assert invalid(sns.create_topic, Name=name, Tags=other).endswith("different tags")
    sns.tag_resource(ResourceArn=arn, Tags=other)
    sns.untag_resource(ResourceArn=arn, TagKeys=["a"])
    assert sns.list_tags_for_resource(ResourceArn=arn)["Tags"] == tags[1:] + other
    shown = sns.get_topic_attributes(TopicArn=arn)["Attributes"]
    assert (shown["DisplayName"], shown["SubscriptionsConfirmed"]) == ("<&>", "0")
    assert json.loads(shown["Policy"])["Id"] == "__default_policy_ID"
    assert "http" in json.loads(shown["EffectiveDeliveryPolicy"])
    assert not {"FifoTopic", "MaximumMessageSize"} & set(shown)
    for wrong in ("a.b", "#", "a" * 257, "a.fifo"):
        assert invalid(Topic, sns, wrong).startswith("Topic Name")


def test_deleting_is_idempotent_and_ends_subscriptions(
    sns: BaseClient, sqs: BaseClient, topic: Topic
) -> None:
    queue = Queue(sqs)
    arn = topic.subscribe(queue.arn)
    topic.publish("before")
    for _ in range(2):
        sns.delete_topic(TopicArn=topic.arn)
        sns.unsubscribe(SubscriptionArn=arn)
    with pytest.raises(sns.exceptions.NotFoundException):
        topic.publish("a")
    assert refused(sns.get_subscription_attributes, SubscriptionArn=arn)[0] == "NotFound"
    assert refused(sns.list_tags_for_resource, ResourceArn=topic.arn)[0] == "ResourceNotFound"
    Topic(sns, topic.name).publish("after")
    assert queue.messages() == ["before"]
    assert sns.list_subscriptions_by_topic(TopicArn=topic.arn)["Subscriptions"] == []


def test_attributes_as_terraform_sets_them(sns: BaseClient, topic: Topic) -> None:
    policy = sns.get_topic_attributes(TopicArn=topic.arn)["Attributes"]["Policy"]
    wanted = {
        "Policy": policy,
        "HTTPSuccessFeedbackSampleRate": "0",
        "SignatureVersion": "2",
        "TracingConfig": "PassThrough",
        "DeliveryPolicy": '{"http":{"disableSubscriptionOverrides":false}}',
    }
    for pair in [*wanted.items(), ("ArchivePolicy", "{}"), ("ContentBasedDeduplication", "false")]:
        topic.set(*pair)
    assert wanted.items() <= sns.get_topic_attributes(TopicArn=topic.arn)["Attributes"].items()
    for wrong in [("Policy", "{"), ("SignatureVersion", "3")]:
        assert wrong[0] in invalid(topic.set, *wrong)


def test_permissions_are_statements(sns: BaseClient, topic: Topic) -> None:
    def labels() -> list[str]:
        policy = json.loads(sns.get_topic_attributes(TopicArn=topic.arn)["Attributes"]["Policy"])
        return [statement["Sid"] for statement in policy["Statement"]]

    grant = {
        "TopicArn": topic.arn,
        "Label": "a",
        "AWSAccountId": ["1" * 12],
        "ActionName": ["Publish"],
    }
    sns.add_permission(**grant)
    assert labels() == ["__default_statement_ID", "a"]
    assert invalid(sns.add_permission, **grant) == "Statement already exists"
    sns.remove_permission(TopicArn=topic.arn, Label="a")
    assert labels() == ["__default_statement_ID"]


def test_subscribing_again(sns: BaseClient, sqs: BaseClient, topic: Topic) -> None:
    queue = Queue(sqs)
    arn = topic.subscribe(queue.arn, RawMessageDelivery="True")
    assert topic.subscribe(queue.arn.replace("eu-west-1", "us-east-1")) == arn
    assert topic.subscribe(queue.arn, FilterPolicyScope="MessageAttributes") == arn
    assert "already exists" in invalid(topic.subscribe, queue.arn, RawMessageDelivery="false")
    shown = sns.get_subscription_attributes(SubscriptionArn=arn)["Attributes"]
    assert (shown["RawMessageDelivery"], shown["PendingConfirmation"]) == ("true", "false")
    assert invalid(topic.subscribe, queue.url) == "SQS endpoint ARN"
    assert "FIFO SQS Queues" in invalid(topic.subscribe, f"{queue.arn}.fifo")
    assert "nested" in invalid(topic.subscribe, queue.arn, FilterPolicy={"a": {"b": [1]}})
    assert "invalid arn" in invalid(topic.subscribe, queue.arn, RedrivePolicy={"a": 1})


def test_lists_have_pages(sns: BaseClient, topic: Topic) -> None:
    arns = {topic.subscribe(f"arn:aws:sqs:eu-west-1:000000000000:none{n}") for n in range(101)}
    pages = list(sns.get_paginator("list_subscriptions_by_topic").paginate(TopicArn=topic.arn))
    assert [len(page["Subscriptions"]) for page in pages] == [100, 1]
    listed = sns.get_paginator("list_subscriptions").paginate()
    assert arns <= set(listed.search("Subscriptions[].SubscriptionArn"))
    assert {"TopicArn": topic.arn} in sns.list_topics()["Topics"]
    sns.delete_topic(TopicArn=topic.arn)


def test_wrong_messages_are_refused(sns: BaseClient, topic: Topic) -> None:
    assert invalid(topic.publish, "") == "Empty message"
    assert invalid(topic.publish, "a", Subject="") == "Subject"
    assert "No default entry" in invalid(topic.publish, '{"sqs":"a"}', MessageStructure="json")
    assert "not valid for this topic" in invalid(topic.publish, "a", MessageDeduplicationId="1")
    wrong = {"n": attribute("x", "Number")}
    assert refused(topic.publish, "a", MessageAttributes=wrong)[0] == "ParameterValueInvalid"
    topic.set("MaximumMessageSize", 1024)
    topic.publish("a" * 1024, Subject="does not count")
    assert invalid(topic.publish, "a" * 1025) == "Message too long"
    for ids, code in [
        ("", "EmptyBatchRequest"),
        ("aa", "BatchEntryIdsNotDistinct"),
        ("ab", "BatchRequestTooLong"),
        ("abcdefghijk", "TooManyEntriesInBatchRequest"),
    ]:
        entries = [{"Id": one, "Message": "a" * 600} for one in ids]
        assert (
            refused(sns.publish_batch, TopicArn=topic.arn, PublishBatchRequestEntries=entries)[0]
            == code
        )


def test_command_line_and_metrics(
    broker: Broker, sqs: BaseClient, sns: BaseClient, name: str
) -> None:
    def topics(*words: str) -> str:
        command = [binary(), "topics", "--url", f"http://127.0.0.1:{broker.ports['http']}", *words]
        return subprocess.check_output(command, text=True, timeout=60).strip()

    def published() -> int:
        return int(
            re.findall(
                r"^isthmus_sns_messages_published_total (\d+)", broker.get("/metrics")[1], re.MULTILINE
            )[0]
        )

    queue = Queue(sqs)
    topics("create", name)
    made = topics("subscribe", name, "sqs", queue.name, "-a", 'FilterPolicy={"n":[5]}')
    assert name in topics()
    assert made in topics("subscriptions", name)
    assert 'no rule for "n"' in topics("test", name, "-a", "n=6")
    assert json.loads(topics("test", name, "-a", "n=5", "--json"))[0]["matches"]
    topics("update-subscription", name, made, "-a", "FilterPolicy=")
    before = published()
    Topic(sns, name).publish("a")
    assert queue.messages() == ["a"]
    eventually(lambda: published() == before + 1)
    assert made not in json.dumps(api(broker, "GET", "definitions")[1]["bindings"])
    topics("unsubscribe", name, made)
    topics("delete", name)
    assert name not in topics()
