"""Bridges to moto's SQS, SNS and S3, which share no code with the broker."""

import json

import pytest

from sites import KEY, REGION, Site, aws_client, numbers, receive
from suite_amqp import HEADERS, PROPERTIES
from suite_aws import assert_once_in_order, from_sqs, make_queue, to_sqs


def test_any_body_and_all_properties_come_back(near: Site, moto: str, name: str) -> None:
    url = make_queue(aws_client("sqs", moto), f"{name}.fifo")
    aws_client("s3", moto).create_bucket(
        Bucket=name, CreateBucketConfiguration={"LocationConstraint": REGION}
    )
    bodies = [
        "é <&>".encode(),
        b"",
        b"-",
        b"\0",
        bytes(range(256)),
        b"x" * ((1 << 20) + 1),
        b"\xff" * (1 << 20),
    ]
    headers = HEADERS | {"no name": "", **{f"h{n}": n for n in range(11)}}
    near.fill(name, bodies, headers=headers, **PROPERTIES)
    store = {"aws_endpoint": moto, "aws_bucket": name}
    near.bridge("out", **to_sqs(name, url), **store)
    near.wait("out", forwarded=len(bodies))
    near.bridge("in", src_wait_time=1, **from_sqs(url, f"{name}.back"), **store)
    got = near.take(f"{name}.back", len(bodies))
    assert [message.body for message in got] == bodies
    for message in got:
        assert message.headers | headers == message.headers
        assert vars(message.properties) | PROPERTIES == vars(message.properties)
    assert aws_client("s3", moto).list_objects_v2(Bucket=name)["KeyCount"] == 2


def test_pointers_into_other_buckets_are_not_followed(near: Site, moto: str, name: str) -> None:
    sqs = aws_client("sqs", moto)
    url = make_queue(sqs, name)
    pointer = json.dumps(["pointer", {"s3BucketName": "other", "s3Key": "k"}])
    size = {"ExtendedPayloadSize": {"DataType": "Number", "StringValue": "9"}}
    sqs.send_message(QueueUrl=url, MessageBody=pointer, MessageAttributes=size)
    near.bridge(name, aws_endpoint=moto, aws_bucket=name, src_wait_time=1, **from_sqs(url, name))
    assert near.bodies(name, 1) == [pointer.encode()]


def test_fifo_groups_keep_their_order(near: Site, moto: str, name: str) -> None:
    sqs = aws_client("sqs", moto)
    url = make_queue(sqs, f"{name}.fifo")
    near.fill(name, numbers(30), groups=3)
    near.bridge(name, dest_group="${header.group}", order="batch", **to_sqs(name, url))
    assert near.wait(name, forwarded=30)["counts"]["requests"] == 4
    assert_once_in_order([m["Body"].encode() for m in receive(sqs, url, 30)], 30, 3)


@pytest.mark.parametrize("is_raw", [True, False])
def test_through_sns_and_back(near: Site, moto: str, name: str, is_raw: bool) -> None:
    sqs, sns = aws_client("sqs", moto), aws_client("sns", moto)
    url, topic = make_queue(sqs, name), sns.create_topic(Name=name)["TopicArn"]
    raw = {"RawMessageDelivery": json.dumps(is_raw)}
    sns.subscribe(
        TopicArn=topic, Protocol="sqs", Endpoint=topic.replace(":sns:", ":sqs:"), Attributes=raw
    )
    bodies, headers = {"a+b &=é".encode(), b"\xff"}, {f"h{n}": n for n in range(11)}
    near.fill(name, bodies, headers=headers)
    near.bridge(
        "out", src_queue=name, dest_protocol="sns", dest_uri=topic, aws_endpoint=moto, **KEY
    )
    near.wait("out", forwarded=2)
    near.bridge("in", src_unwrap_sns=not is_raw, src_wait_time=1, **from_sqs(url, f"{name}.back"))
    got = near.take(f"{name}.back", 2)
    assert {message.body for message in got} == bodies
    assert got[0].headers | headers == got[0].headers
