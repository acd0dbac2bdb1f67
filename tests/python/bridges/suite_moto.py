"""Bridges to moto's SQS, SNS and S3, which share no code with the broker.

`make test-aws-account` runs them against a real account instead.
"""

import json

import pytest

from accounts import AwsAccount, unique_name
from sites import Site, numbers, receive
from suite_amqp import HEADERS, PROPERTIES
from suite_aws import assert_once_in_order, from_sqs, to_sqs


@pytest.mark.parametrize("suffix", ["", ".fifo"], ids=["standard", "fifo"])
def test_any_body_and_all_properties_come_back(
    near: Site, cloud_account: AwsAccount, name: str, suffix: str
) -> None:
    url, bucket = cloud_account.queue(suffix), cloud_account.bucket()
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
    store = cloud_account.bridge_keys(bucket)
    near.bridge("out", **to_sqs(name, url) | store)
    near.wait("out", forwarded=len(bodies))
    near.bridge("in", src_wait_time=1, **from_sqs(url, f"{name}.back") | store)
    got = near.take(f"{name}.back", len(bodies))
    in_order = list if suffix else set
    assert in_order(message.body for message in got) == in_order(bodies)
    for message in got:
        assert message.headers | headers == message.headers
        assert vars(message.properties) | PROPERTIES == vars(message.properties)
    assert cloud_account.s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 2


def test_pointers_into_other_buckets_are_not_followed(
    near: Site, cloud_account: AwsAccount, name: str
) -> None:
    sqs, url = cloud_account.sqs, cloud_account.queue()
    pointer = json.dumps(["pointer", {"s3BucketName": unique_name(), "s3Key": "k"}])
    size = {"ExtendedPayloadSize": {"DataType": "Number", "StringValue": "9"}}
    sqs.send_message(QueueUrl=url, MessageBody=pointer, MessageAttributes=size)
    store = cloud_account.bridge_keys(unique_name())
    near.bridge(name, src_wait_time=1, **from_sqs(url, name) | store)
    assert near.bodies(name, 1) == [pointer.encode()]


def test_fifo_groups_keep_their_order(near: Site, cloud_account: AwsAccount, name: str) -> None:
    sqs, url, via = cloud_account.sqs, cloud_account.queue(".fifo"), cloud_account.bridge_keys()
    near.fill(name, numbers(30), groups=3)
    near.bridge(name, dest_group="${header.group}", order="batch", **to_sqs(name, url) | via)
    assert near.wait(name, forwarded=30)["counts"]["requests"] == 4
    assert_once_in_order([m["Body"].encode() for m in receive(sqs, url, 30)], 30, 3)


@pytest.mark.parametrize(("suffix", "is_raw"), [("", True), ("", False), (".fifo", True)])
def test_through_sns_and_back(
    near: Site, cloud_account: AwsAccount, name: str, suffix: str, is_raw: bool
) -> None:
    (topic, url), via = cloud_account.topic_with_queue(suffix, is_raw), cloud_account.bridge_keys()
    bodies, headers = {"a+b &=é".encode(), b"\xff"}, {f"h{n}": n for n in range(11)}
    near.fill(name, bodies, headers=headers)
    near.bridge("out", src_queue=name, dest_protocol="sns", dest_uri=topic, **via)
    near.wait("out", forwarded=2)
    near.bridge("in", src_unwrap_sns=not is_raw, src_wait_time=1, **from_sqs(url, f"{name}.back") | via)
    got = near.take(f"{name}.back", 2)
    assert {message.body for message in got} == bodies
    assert got[0].headers | headers == got[0].headers
