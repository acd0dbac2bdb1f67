"""Attributes and error messages, as recordings of the real SNS have them."""

import json

import pytest
from botocore.client import BaseClient

from broker import Broker
from test_mqtt import api
from wire import connect, refused

from .objects import Queue, Topic, attribute
from .servers import Hook

TYPE = ("The message attribute 'a' has an invalid message attribute type, the set of supported "
        "type prefixes is Binary, Number, and String.")


@pytest.fixture(scope="module")
def sns(url: str) -> BaseClient:
    return connect(url, service="sns", parameter_validation=False)


def test_wrong_message_attributes(sns: BaseClient, topic: Topic) -> None:
    for name, value, message in [
        ("a", attribute("1", "String."), TYPE),
        ("a", attribute("1", "Stringy"), TYPE),
        ("a", attribute(""), ("The message attribute 'a' must contain non-empty message attribute "
                              "value for message attribute type 'String'.")),
        ("a", {"DataType": "Number", "BinaryValue": b"1"},
         "The message attribute 'a' with type 'Number' must use field 'String'."),
        ("a^", attribute("1"), ("Invalid non-alphanumeric character '#x5E' was found in the message "
                                "attribute name. Can only include alphanumeric characters, "
                                "hyphens, underscores, or dots.")),
        ("a..b", attribute("1"), "Message attribute name can not have successive '.' character."),
    ]:
        told = refused(topic.publish, "a", MessageAttributes={name: value})
        assert told == ("ParameterValueInvalid", message)
    entries = [{"Id": "1", "Message": "a", "MessageAttributes": {"a": {"StringValue": "1"}}}]
    code, message = refused(sns.publish_batch, TopicArn=topic.arn, PublishBatchRequestEntries=entries)
    assert code == "ValidationError"
    assert "'publishBatchRequestEntries.1.member.messageAttributes.a.member.dataType'" in message


def test_wrong_parameters(sns: BaseClient, sqs: BaseClient, topic: Topic) -> None:
    queue, fifo = Queue(sqs), Topic(sns, FifoTopic="true")
    arn = topic.subscribe(queue.arn)
    for told, reason in [
        (refused(Topic, sns, "a b"), "Topic Name"),
        (refused(Topic, sns, "a", FifoTopic="true"), "Topic Name"),
        (refused(Topic, sns, "a", Size="1"), "Attributes Reason: Unknown attribute Size"),
        (refused(topic.set, "FifoTopic", "false"), "AttributeName"),
        (refused(topic.set, "Size", "1"), "AttributeName"),
        (refused(topic.subscribe, "a", "ftp"), "Amazon SNS does not support this protocol string: ftp"),
        (refused(sns.unsubscribe), "SubscriptionArn Reason: no value for required parameter"),
        (refused(sns.unsubscribe, SubscriptionArn=topic.arn), "SubscriptionId"),
        (refused(sns.set_subscription_attributes, SubscriptionArn=arn,
                 AttributeName="RawMessageDelivery", AttributeValue=""),
         "RawMessageDelivery: Invalid value []. Must be true or false."),
        (refused(fifo.subscribe, f"{queue.arn}.fifo", RedrivePolicy=queue.as_redrive),
         "RedrivePolicy: must use a FIFO queue as DLQ for a FIFO Subscription to a FIFO Topic."),
        (refused(fifo.publish, "a", MessageGroupId="a b"),
         ("The MessageGroupId parameter can only include alphanumeric and punctuation characters. "
          "1 to 128 in length")),
    ]:
        assert told == ("InvalidParameter", f"Invalid parameter: {reason}")
    entries = [{"Id": "a", "Message": "a"}] * 2
    assert refused(sns.publish_batch, TopicArn=topic.arn, PublishBatchRequestEntries=entries)[1] == (
        "Two or more batch entries in the request have the same Id.")


def test_definitions_keep_what_earlier_releases_accepted(broker: Broker, name: str) -> None:
    topic = {"vhost": "/", "name": f"{name}.fifo", "attributes": {"FifoTopic": "true"}}
    standard = {"deadLetterTargetArn": "arn:aws:sqs:eu-west-1:000000000000:dead"}
    subscription = {"vhost": "/", "topic": topic["name"], "protocol": "sqs", "endpoint": "a.fifo",
                    "subscriber": {"user": "guest"}, "attributes": {"RedrivePolicy": standard}}
    api(broker, "POST", "definitions", {"topics": [topic], "subscriptions": [subscription]})
    assert len(api(broker, "GET", f"topics/%2F/{name}.fifo")[1]["subscriptions"]) == 1


def test_attributes_are_returned_as_sns_returns_them(sns: BaseClient, topic: Topic, hook: Hook) -> None:
    def of_topic(policy: dict) -> dict | None:
        topic.set("DeliveryPolicy", policy)
        shown = sns.get_topic_attributes(TopicArn=topic.arn)["Attributes"]
        return json.loads(shown.get("DeliveryPolicy", "null"))

    assert of_topic({"http": {"defaultHealthyRetryPolicy": None}}) == {
        "http": {"disableSubscriptionOverrides": False}}
    assert of_topic({"http": None}) is None
    own = {"requestPolicy": {"headerContentType": "text/csv"}}
    arn = sns.subscribe(TopicArn=topic.arn, Protocol="http", Endpoint=hook.url,
                        Attributes={"DeliveryPolicy": json.dumps(own)},
                        ReturnSubscriptionArn=True)["SubscriptionArn"]
    shown = sns.get_subscription_attributes(SubscriptionArn=arn)["Attributes"]
    assert shown["SubscriptionPrincipal"] == "arn:aws:iam::000000000000:user/guest"
    assert json.loads(shown["DeliveryPolicy"]) == own | {"guaranteed": False} | dict.fromkeys(
        ["healthyRetryPolicy", "sicklyRetryPolicy", "throttlePolicy"])


@pytest.mark.parametrize("delay_s", [0, 1])
def test_only_a_standard_topic_passes_groups_to_a_standard_queue(
    sns: BaseClient, sqs: BaseClient, topic: Topic, delay_s: int
) -> None:
    queue, fifo = Queue(sqs, DelaySeconds=delay_s), Topic(sns, FifoTopic="true")
    for each, ids in (topic, {}), (fifo, {"MessageDeduplicationId": "d"}):
        each.subscribe(queue.arn, RawMessageDelivery="true")
        each.publish(each.name, MessageGroupId="g", **ids)
    shown = {each["Body"]: each["Attributes"] for each in queue.take(2)}
    assert shown[topic.name]["MessageGroupId"] == "g"
    assert not {"MessageGroupId", "MessageDeduplicationId"} & set(shown[fifo.name])


def test_the_longest_name(sns: BaseClient, sqs: BaseClient, name: str) -> None:
    longest, shorter = (Topic(sns, name.ljust(length, "a")) for length in (256, 255))
    queue = longest.queue(sqs)
    shorter.publish("other")
    longest.publish("own")
    [envelope] = queue.envelopes(1)
    assert (envelope["TopicArn"], envelope["Message"]) == (longest.arn, "own")
