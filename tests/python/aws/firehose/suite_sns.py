"""SNS subscriptions with the protocol `firehose`."""

import json

from botocore.client import BaseClient

from broker import Broker
from iam import make_user
from sns.objects import Queue, Topic, attribute
from test_mqtt import api, permit
from wire import REGION, connect, refused

from .objects import ACCOUNT, ROLE, Bucket

WITH_ROLE = {"SubscriptionRoleArn": ROLE}


def create(firehose: BaseClient, name: str, bucket: Bucket) -> str:
    return firehose.create_delivery_stream(
        DeliveryStreamName=name,
        ExtendedS3DestinationConfiguration=bucket.destination(Prefix=f"{name}/"),
    )["DeliveryStreamARN"]


def test_envelopes_are_lines_and_raw_messages_stay_as_they_are(
    broker: Broker, url: str, firehose: BaseClient, bucket: Bucket, name: str
) -> None:
    topic = Topic(connect(url, service="sns"))
    arn = topic.subscribe(create(firehose, name, bucket), "firehose", **WITH_ROLE)
    create(firehose, f"raw-{name}", bucket)
    only = {"RawMessageDelivery": True, "FilterPolicy": {"k": ["v"]}}
    by_name = {"protocol": "firehose", "endpoint": f"raw-{name}", "attributes": only}
    assert api(broker, "POST", f"topics/%2F/{topic.name}/subscriptions", by_name)[0] < 300
    topic.publish("plain\n")
    sent = topic.publish(
        json.dumps({"default": "other", "firehose": "two\nlines"}),
        MessageStructure="json",
        Subject="s",
        MessageAttributes={"k": attribute("v")},
    )
    envelopes = {one["Message"]: one for one in map(json.loads, bucket.lines(2, f"{name}/"))}
    assert envelopes.keys() == {"plain\n", "two\nlines"}
    full = envelopes["two\nlines"]
    assert full.pop("Timestamp") and full.pop("UnsubscribeURL").endswith(arn)
    assert full == {
        "Type": "Notification",
        "MessageId": sent["MessageId"],
        "TopicArn": topic.arn,
        "Subject": "s",
        "Message": "two\nlines",
        "MessageAttributes": {"k": {"Type": "String", "Value": "v"}},
    }
    assert list(bucket.wait(1, f"raw-{name}/").values()) == [b"two\nlines"]
    shown = topic.sns.get_subscription_attributes(SubscriptionArn=arn)["Attributes"]
    assert WITH_ROLE.items() <= shown.items()


def test_refusals_and_dead_letters(
    broker: Broker, url: str, sqs: BaseClient, firehose: BaseClient, bucket: Bucket, name: str
) -> None:
    sns, dead = connect(url, service="sns"), Queue(sqs)
    topic, arn = Topic(sns), f"arn:aws:firehose:{REGION}:{ACCOUNT}:deliverystream/{name}"
    for attempt, expected in [
        (lambda: topic.subscribe(arn, "firehose"), "SubscriptionRoleArn"),
        (lambda: topic.subscribe(arn, "firehose", SubscriptionRoleArn="r"), "IAM role"),
        (lambda: topic.subscribe(dead.arn, "firehose", **WITH_ROLE), "Firehose endpoint ARN"),
        (lambda: topic.subscribe(dead.arn, **WITH_ROLE), "only the protocol firehose"),
        (lambda: Topic(sns, FifoTopic=True).subscribe(arn, "firehose", **WITH_ROLE), "protocol"),
    ]:
        assert expected in refused(attempt)[1]
    limited = Topic(make_user(broker, name, write=dead.name).sns, topic.name)
    options = WITH_ROLE | {"RedrivePolicy": dead.as_redrive}
    assert refused(limited.subscribe, arn, "firehose", **options)[0] == "AuthorizationError"
    permit(broker, name)
    limited.subscribe(arn, "firehose", **options)
    topic.publish("no delivery stream")
    assert dead.messages(1) == ["no delivery stream"]
    create(firehose, name, bucket)
    permit(broker, name, write=dead.name)
    topic.publish("no permission")
    assert dead.messages(1) == ["no permission"] and topic.status(broker)["blocked"]
    permit(broker, name)
    topic.publish("delivered")
    assert [json.loads(line)["Message"] for line in bucket.lines(1)] == ["delivered"]
