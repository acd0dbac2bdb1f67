"""In the AWS services, a new user inherits nothing from a deleted user of the same name."""

import json

import pytest
from botocore.exceptions import ClientError

from iam import FIRST, Signer, allow, make_role, make_user, policy, restrict, trusting
from kinesis.objects import Stream
from test_mqtt import api

from .objects import NO_BUFFERING
from .streams import DeliveryStream, from_kinesis


def recreate(broker, name):
    api(broker, "DELETE", f"users/{name}")
    return make_user(broker, name)


def test_a_delivery_stream_waits_for_a_new_owner(broker, firehose, kinesis, bucket, name):
    source, own = Stream(kinesis), make_user(broker, name).client("firehose")
    stream = DeliveryStream(own, bucket.destination(), **from_kinesis(source.arn))
    recreate(broker, name)
    source.put_record(Data=b"a\n", PartitionKey="k")
    assert f"'{name} (deleted)'" in stream.wait_for(broker, state="failed", lag=1)["last_error"]
    assert not bucket.objects()
    stream.firehose = firehose
    stream.update(BufferingHints=NO_BUFFERING)
    assert bucket.lines(1) == [b"a"]


def test_a_platform_application_loses_its_owner(broker, name):
    sns = make_user(broker, name).sns
    # Administrators need no grant for platform applications.
    api(broker, "PUT", f"users/{name}/tags", {"tags": ["administrator"]})
    attributes = {"PlatformPrincipal": "id", "PlatformCredential": "secret",
                  "EventEndpointCreated": sns.create_topic(Name=name)["TopicArn"]}
    arn = sns.create_platform_application(Name=name, Platform="ADM", Attributes=attributes)["PlatformApplicationArn"]
    recreate(broker, name)
    exported = api(broker, "GET", "definitions")[1]["platform_applications"]
    Signer(broker, "test", "test").sns.delete_platform_application(PlatformApplicationArn=arn)
    assert [each["owner"]["user"] for each in exported if each["name"] == name] == [f"{name} (deleted)"]


def test_resource_policies_grant_nothing_to_the_new_user(broker, kinesis, name):
    root, stream = Signer(broker, "test", "test"), Stream(kinesis)
    named = [f"arn:aws:iam::{FIRST}:user/{each}" for each in (name, f"{name}-2")]
    text = policy(allow(Principal={"AWS": named}))
    queue = root.sqs.create_queue(QueueName=name, Attributes={"Policy": text})["QueueUrl"]
    topic = root.sns.create_topic(Name=name, Attributes={"Policy": text})["TopicArn"]
    consumer = kinesis.register_stream_consumer(StreamARN=stream.arn, ConsumerName="c")["Consumer"]["ConsumerARN"]
    for arn in stream.arn, consumer:
        kinesis.put_resource_policy(ResourceARN=arn, Policy=text)

    def calls(user):
        restrict(broker, name, allow("sts:*"))
        return [lambda: user.sqs.send_message(QueueUrl=queue, MessageBody="m"),
                lambda: user.sns.publish(TopicArn=topic, Message="m"),
                lambda: user.client("kinesis").put_record(StreamARN=stream.arn, Data=b"m", PartitionKey="k")]

    for call in calls(make_user(broker, name)):
        call()
    for call in calls(recreate(broker, name)):
        with pytest.raises(ClientError, match="not authorized"):
            call()
    [statement] = json.loads(kinesis.get_resource_policy(ResourceARN=consumer)["Policy"])["Statement"]
    assert statement["Principal"]["AWS"] == [f"{named[0]} (deleted)", named[1]]


def test_a_chained_session_does_not_act_as_the_new_user(broker, name):
    user, other = make_user(broker, name), f"{name}-2"
    make_user(broker, other)
    make_role(broker, name, trusting(user.arn()), allow(), user=other)
    make_role(broker, other, trusting(FIRST), allow())
    session = user.assume(name).assume(other).assume(other)
    session.client("sqs").list_queues()
    recreate(broker, other)
    with pytest.raises(ClientError, match="InvalidClientTokenId"):
        session.client("sqs").list_queues()
