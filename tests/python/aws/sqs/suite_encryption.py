"""The encryption attributes of SQS, SNS, Kinesis and Firehose, on plain and encrypted brokers."""

import json
import os
import secrets
import ssl
import subprocess
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from broker import Broker, binary
from firehose.objects import settings
from firehose.streams import LONG_BUFFERING, to_bucket
from helpers import eventually
from iam import allow, protect
from test_mqtt import api
from wire import bodies, connect, refused

SERVICES = ["sqs", "sns", "kinesis", "firehose"]
KEY = "alias/orders"
KMS = {"KmsMasterKeyId": KEY}
SSE = "SqsManagedSseEnabled"
QUIET = to_bucket("quiet", BufferingHints=LONG_BUFFERING)
# Nothing is delivered within the tests, so no storage listens there.
FIREHOSE = settings("http://127.0.0.1:9")
REQUIRED = {"aws.require_encryption": "true"}


class Clients:
    """One client for each service, and resources that all have the same name."""

    def __init__(self, broker: Broker, listener: str = "aws") -> None:
        url = f"{'https' if listener == 'awss' else 'http'}://localhost:{broker.ports[listener]}"
        self.sqs, self.sns, self.kinesis, self.firehose = (
            connect(url, service=service) for service in SERVICES)

    def create(self, name: str) -> None:
        self.sqs.create_queue(QueueName=name)
        self.sns.create_topic(Name=name)
        self.kinesis.create_stream(StreamName=name, ShardCount=1)
        self.firehose.create_delivery_stream(
            DeliveryStreamName=name, ExtendedS3DestinationConfiguration=QUIET)

    def requests(self, name: str) -> list[Callable[[], Any]]:
        """For each service, a call that requests encryption."""
        return [
            lambda: self.sqs.set_queue_attributes(QueueUrl=name, Attributes=KMS),
            lambda: self.sns.set_topic_attributes(
                TopicArn=topic(name), AttributeName="KmsMasterKeyId", AttributeValue=KEY),
            lambda: self.kinesis.start_stream_encryption(
                StreamName=name, EncryptionType="KMS", KeyId=KEY),
            lambda: self.firehose.start_delivery_stream_encryption(DeliveryStreamName=name),
        ]

    def request(self, name: str) -> None:
        for request in self.requests(name):
            request()

    def writes(self, name: str) -> list[Callable[[], Any]]:
        return [
            lambda: self.sqs.send_message(QueueUrl=name, MessageBody="a"),
            lambda: self.sns.publish(TopicArn=topic(name), Message="b"),
            lambda: self.kinesis.put_record(StreamName=name, PartitionKey="k", Data=b"c"),
            lambda: self.firehose.put_record(DeliveryStreamName=name, Record={"Data": b"d"}),
        ]

    def attributes(self, name: str) -> dict[str, str]:
        names = [SSE, "KmsMasterKeyId", "KmsDataKeyReusePeriodSeconds"]
        return dict(self.sqs.get_queue_attributes(QueueUrl=name, AttributeNames=names)["Attributes"])

    def shown(self, name: str) -> list[Any]:
        """What each service shows of the request."""
        stream = self.kinesis.describe_stream_summary(StreamName=name)["StreamDescriptionSummary"]
        delivery = self.firehose.describe_delivery_stream(DeliveryStreamName=name)
        return [
            self.attributes(name).get("KmsMasterKeyId"),
            self.sns.get_topic_attributes(TopicArn=topic(name))["Attributes"].get("KmsMasterKeyId"),
            stream.get("KeyId"),
            delivery["DeliveryStreamDescription"]["DeliveryStreamEncryptionConfiguration"]["Status"],
        ]

    def iterator(self, name: str) -> Any:
        return self.kinesis.get_shard_iterator(
            StreamName=name, ShardId="shardId-000000000000",
            ShardIteratorType="TRIM_HORIZON")["ShardIterator"]

    def claims(self, name: str) -> list[Any]:
        """What puts and reads say about their records."""
        *_, put, deliver = self.writes(name)
        batch = [{"PartitionKey": "k", "Data": b"c"}]
        return [
            put()["EncryptionType"],
            self.kinesis.put_records(StreamName=name, Records=batch)["EncryptionType"],
            self.kinesis.get_records(ShardIterator=self.iterator(name))["Records"][-1].get(
                "EncryptionType", "NONE"),
            deliver()["Encrypted"],
        ]


REQUESTED, NOT_REQUESTED = [KEY, KEY, KEY, "ENABLED"], [None, None, None, "DISABLED"]
ENCRYPTED, PLAIN = ["KMS", "KMS", "KMS", True], ["NONE", "NONE", "NONE", False]


def topic(name: str) -> str:
    return f"arn:aws:sns:eu-west-1:000000000000:{name}"


def warnings(broker: Broker, name: str) -> list[str]:
    """The services that have logged a warning about `name`."""
    lines = [line for line in broker.output if "stored unencrypted" in line and name in line]
    return [line.split("arn:aws:")[1].split(":")[0] for line in lines]


def findings(broker: Broker, name: str) -> int:
    found = api(broker, "GET", "findings")[1]["findings"]
    return sum(one["kind"] == "encryption_requested" and one["about"]["name"] == name for one in found)


@pytest.fixture(scope="module", autouse=True)
def aws_keys() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_ACCESS_KEY_ID", "firehose-test")
        patch.setenv("AWS_SECRET_ACCESS_KEY", "firehose-test")
        yield


@pytest.fixture(scope="module")
def encrypted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    """It also requires encryption."""
    files = tmp_path_factory.mktemp("encrypted")
    subprocess.run([binary(), "certs", "dev", "--out", files / "tls"], check=True, capture_output=True)
    (files / "key").write_text(secrets.token_hex(32))
    (files / "key").chmod(0o600)
    own = {"encryption.key_file": files / "key", "listeners.awss": "127.0.0.1:0",
           "tls.certificate": files / "tls" / "server.pem", "tls.key": files / "tls" / "server.key"}
    with Broker(files / "data", FIREHOSE | REQUIRED | own) as broker, pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_CA_BUNDLE", str(files / "tls" / "ca.pem"))
        yield broker


def test_an_encrypted_broker_claims_encryption(encrypted: Broker, name: str) -> None:
    clients = Clients(encrypted, "awss")
    clients.create(name)
    assert clients.attributes(name) == {SSE: "true"}
    assert (clients.shown(name), clients.claims(name)) == (NOT_REQUESTED, PLAIN)
    clients.request(name)
    assert (clients.shown(name), clients.claims(name)) == (REQUESTED, ENCRYPTED)
    assert clients.attributes(name) == KMS | {SSE: "false", "KmsDataKeyReusePeriodSeconds": "300"}
    clients.sqs.create_queue(QueueName=name, Attributes=clients.attributes(name))
    assert (warnings(encrypted, name), findings(encrypted, name)) == ([], 0)

    other = f"{name}-amqp"
    api(encrypted, "PUT", f"queues/%2F/{other}", {"durable": True})
    for value, shown in [(False, "false"), (None, "true")]:
        api(encrypted, "PUT", f"queues/%2F/{other}/settings", {"attributes": {SSE: value}})
        assert clients.attributes(other) == {SSE: shown}


def test_required_encryption_needs_https_and_a_signature(encrypted: Broker, name: str) -> None:
    http, https = Clients(encrypted), Clients(encrypted, "awss")
    http.create(name)
    for write in http.writes(name):
        write()
    queue_arn = f"arn:aws:sqs:eu-west-1:000000000000:{name}"
    http.sns.subscribe(TopicArn=topic(name), Protocol="sqs", Endpoint=queue_arn,
                       Attributes={"RawMessageDelivery": "true"})
    http.request(name)
    reads = [lambda: http.sqs.receive_message(QueueUrl=name),
             lambda: http.kinesis.get_records(ShardIterator=http.iterator(name))]
    errors = [refused(call) for call in http.writes(name) + reads]
    insecure, denied = "InvalidSecurity", "AccessDeniedException"
    assert [code for code, _ in errors] == [insecure, insecure, denied, denied, insecure, denied]
    assert all("must use HTTPS" in message for _, message in errors)

    # Neither SNS's own delivery nor the console has HTTPS or a signature.
    for write in https.writes(name):
        write()
    api(encrypted, "POST", f"queues/%2F/{name}/send", {"body": "console"})
    received = bodies(https.sqs.receive_message(QueueUrl=name, MaxNumberOfMessages=10))
    assert sorted(received) == ["a", "a", "b", "console"]

    protect(https.sqs, name, allow())
    url = f"https://localhost:{encrypted.ports['awss']}/000000000000/{name}?Action=ReceiveMessage"
    context = ssl.create_default_context(cafile=os.environ["AWS_CA_BUNDLE"])
    with pytest.raises(urllib.error.HTTPError) as unsigned:
        urllib.request.urlopen(url, context=context, timeout=60)
    assert unsigned.value.code == 403 and b"<Code>InvalidSecurity<" in unsigned.value.read()


@pytest.mark.single_node("needs a broker without encryption at rest")
def test_a_plain_broker_warns_and_then_refuses(tmp_path: Path, name: str) -> None:
    with Broker(tmp_path / "data", FIREHOSE) as broker:
        clients, new = Clients(broker), "new"
        clients.create(name)
        assert clients.attributes(name) == {SSE: "false"} and findings(broker, name) == 0
        clients.request(name)
        clients.sns.tag_resource(ResourceArn=topic(name), Tags=[{"Key": "a", "Value": "b"}])
        clients.request(name)
        assert (clients.shown(name), clients.claims(name)) == (REQUESTED, PLAIN)
        eventually(lambda: findings(broker, name) == 4, 60)
        definitions = api(broker, "GET", "definitions")[1]
        assert broker.stop() == 0
        assert warnings(broker, name) == SERVICES

        # What exists can still be declared, also at the start.
        (tmp_path / "definitions.json").write_text(json.dumps(definitions))
        broker.settings |= REQUIRED | {"definitions.file": tmp_path / "definitions.json"}
        broker.start()
        clients = Clients(broker)
        assert api(broker, "POST", "definitions", definitions)[0] == 204
        clients.request(name)
        clients.sqs.create_queue(QueueName=name, Attributes=KMS)
        assert findings(broker, name) == 4
        clients.sqs.delete_queue(QueueUrl=name)
        clients.kinesis.stop_stream_encryption(StreamName=name, EncryptionType="KMS", KeyId=KEY)

        clients.create(new)
        errors = [refused(request) for request in clients.requests(new)] + [
            refused(clients.sqs.create_queue, QueueName="b", Attributes={SSE: "true"}),
            refused(clients.sns.create_topic, Name="b", Attributes=KMS),
            refused(clients.firehose.create_delivery_stream, DeliveryStreamName="b",
                    ExtendedS3DestinationConfiguration=QUIET,
                    DeliveryStreamEncryptionConfigurationInput={"KeyType": "AWS_OWNED_CMK"}),
        ]
        sqs, sns, other = "InvalidAttributeValue", "InvalidParameter", "InvalidArgumentException"
        assert [code for code, _ in errors] == [sqs, sns, other, other, sqs, sns, other]
        assert all("Configure a master key" in message for _, message in errors)
        assert clients.shown(new) == NOT_REQUESTED
        with pytest.raises(urllib.error.HTTPError) as error:
            api(broker, "PUT", "queues/%2F/b", {"durable": True, "attributes": KMS})
        assert error.value.code == 400 and b"aws.require_encryption" in error.value.read()

        sections = ["queues", "topics", "data_streams", "delivery_streams"]
        entries = {section: [one | {"name": new if section == "data_streams" else "b"}
                             for one in definitions[section] if one["name"] == name]
                   for section in sections}
        entries["data_streams"][0]["shards"] = None
        left_out = api(broker, "POST", "definitions", entries)[1]["left_out"]
        assert ["aws.require_encryption" in one["reason"] for one in left_out] == [True] * 4, left_out
        eventually(lambda: findings(broker, name) == 2, 60)
