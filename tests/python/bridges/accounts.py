"""An AWS account, or an emulator, in which a test creates resources that are deleted after it."""

import json
import uuid
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from typing import Any, Self

from botocore.exceptions import ClientError

from kinesis_peers import Stream
from sites import KEY, Json, aws_client, until

# An IAM policy can limit the tests to these names.
NAME_PREFIX = "isthmus-test-"
VARIABLE_PREFIX = "ISTHMUS_TEST_AWS_"
REQUIRED = ("REGION", "ACCESS_KEY_ID", "SECRET_ACCESS_KEY")
NOT_FOUND = {"AWS.SimpleQueueService.NonExistentQueue", "NoSuchBucket", "ResourceNotFoundException"}


def unique_name(suffix: str = "") -> str:
    return f"{NAME_PREFIX}{uuid.uuid4().hex}{suffix}"


class AwsAccount:
    """Without an `endpoint`, it is at AWS."""

    def __init__(self, endpoint: str | None, key: Json = KEY, s3_endpoint: str | None = None) -> None:
        self.endpoint, self.key, self.s3_endpoint = endpoint, key, s3_endpoint or endpoint
        self.sqs, self.sns, self.kinesis = (
            aws_client(service, endpoint, key) for service in ("sqs", "sns", "kinesis")
        )
        self.s3 = aws_client("s3", self.s3_endpoint, key)
        self.cleanup = ExitStack()

    @classmethod
    def from_variables(cls, environment: Mapping[str, str]) -> Self:
        """The account in the dedicated variables. Those of AWS's own tools never select one."""

        def get(name: str) -> str | None:
            return environment.get(VARIABLE_PREFIX + name) or None

        if missing := [VARIABLE_PREFIX + name for name in REQUIRED if not get(name)]:
            raise ValueError(f"to test with an AWS account, set {', '.join(missing)}")
        key = {f"aws_{name.lower()}": get(name) for name in (*REQUIRED, "SESSION_TOKEN") if get(name)}
        return cls(get("ENDPOINT"), key, get("S3_ENDPOINT"))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Tries every deletion, even if one fails."""
        self.cleanup.close()

    def bridge_keys(self, bucket: str | None = None) -> Json:
        """The keys by which a bridge reaches the account."""
        keys = {"aws_endpoint": self.endpoint, "aws_bucket": bucket}
        keys |= {"aws_s3_endpoint": bucket and self.s3_endpoint}
        return self.key | {name: value for name, value in keys.items() if value}

    def delete_later(self, resource: str, delete: Callable[[], Any]) -> None:
        """Call it before the creation, which may succeed although its response is lost."""

        def attempt() -> None:
            try:
                delete()
            except Exception as error:
                if not (isinstance(error, ClientError) and error.response["Error"]["Code"] in NOT_FOUND):
                    raise RuntimeError(f"delete the {resource} yourself: {error}") from error

        self.cleanup.callback(attempt)

    def create_queue(self, name: str, **attributes: str) -> str:
        """Returns its URL."""
        url = None

        def delete() -> None:
            # SQS may not find a new queue by its name yet.
            self.sqs.delete_queue(QueueUrl=url or self.sqs.get_queue_url(QueueName=name)["QueueUrl"])

        self.delete_later(f"queue {name}", delete)
        attributes |= {"FifoQueue": "true"} if name.endswith(".fifo") else {}
        url = self.sqs.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"]
        return url

    def queue(self, suffix: str = "") -> str:
        """The URL of a new queue."""
        return self.create_queue(unique_name(suffix))

    def topic_with_queue(self, suffix: str, is_raw: bool) -> tuple[str, str]:
        """The ARN of a new topic, and the URL of a new queue that subscribes to it."""
        name, attributes = unique_name(suffix), {"FifoTopic": "true"} if suffix else {}

        def arn() -> str:
            """CreateTopic is idempotent, and the only way to look a topic up by its name."""
            return self.sns.create_topic(Name=name, Attributes=attributes)["TopicArn"]

        self.delete_later(f"topic {name}", lambda: self.sns.delete_topic(TopicArn=arn()))
        topic = arn()
        queue = topic.replace(":sns:", ":sqs:")
        statement = {
            "Effect": "Allow",
            "Principal": {"Service": "sns.amazonaws.com"},
            "Action": "sqs:SendMessage",
            "Resource": queue,
            "Condition": {"ArnEquals": {"aws:SourceArn": topic}},
        }
        url = self.create_queue(name, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        subscription = self.sns.subscribe(
            TopicArn=topic,
            Protocol="sqs",
            Endpoint=queue,
            Attributes={"RawMessageDelivery": json.dumps(is_raw)},
        )["SubscriptionArn"]
        self.delete_later(
            f"subscription {subscription}", lambda: self.sns.unsubscribe(SubscriptionArn=subscription)
        )
        return topic, url

    def bucket(self) -> str:
        """The name of a new bucket."""
        name, region = unique_name(), self.key["aws_region"]

        def delete() -> None:
            for page in self.s3.get_paginator("list_objects_v2").paginate(Bucket=name):
                for stored in page.get("Contents", []):
                    self.s3.delete_object(Bucket=name, Key=stored["Key"])
            self.s3.delete_bucket(Bucket=name)

        self.delete_later(f"bucket {name}", delete)
        # S3 refuses its default region as a constraint.
        place = {"CreateBucketConfiguration": {"LocationConstraint": region}}
        self.s3.create_bucket(Bucket=name, **{} if region == "us-east-1" else place)
        return name

    def stream(self) -> Stream:
        """A new stream, once it is active."""
        name = unique_name()

        def wait_until_active() -> None:
            until(
                lambda: self.kinesis.describe_stream_summary(StreamName=name),
                lambda found: found["StreamDescriptionSummary"]["StreamStatus"] == "ACTIVE",
                pause_s=1,
            )

        def delete() -> None:
            wait_until_active()
            self.kinesis.delete_stream(StreamName=name)

        self.delete_later(f"stream {name}", delete)
        stream = Stream(self.endpoint, name, key=self.key)
        wait_until_active()
        return stream
