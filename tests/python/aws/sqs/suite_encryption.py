"""The encryption attributes of SQS, SNS, Kinesis and Firehose, on plain and encrypted brokers."""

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

from anywhere import SHARED_SECRET, wait_for_sqs
from at_rest import write_keys
from broker import Broker, binary
from cluster import Cluster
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
TEST_MODE = {"aws.test_mode": "true", "aws.firehose.credentials": "default"}
PLAIN_BROKER = pytest.mark.single_node("needs a broker without encryption at rest")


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

    def withdraw(self, name: str) -> None:
        self.sqs.set_queue_attributes(QueueUrl=name, Attributes={"KmsMasterKeyId": ""})
        self.sns.set_topic_attributes(
            TopicArn=topic(name), AttributeName="KmsMasterKeyId", AttributeValue="")
        self.kinesis.stop_stream_encryption(StreamName=name, EncryptionType="KMS", KeyId=KEY)
        self.firehose.stop_delivery_stream_encryption(DeliveryStreamName=name)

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


def test_one_encryption_ends_the_other(encrypted: Broker, name: str) -> None:
    clients = Clients(encrypted)
    clients.sqs.create_queue(QueueName=name, Attributes=KMS)
    clients.sqs.set_queue_attributes(QueueUrl=name, Attributes={SSE: "true"})
    assert clients.attributes(name) == {SSE: "true"}
    both = KMS | {SSE: "true"}
    assert refused(clients.sqs.set_queue_attributes, QueueUrl=name, Attributes=both)[0] == (
        "InvalidAttributeName")


def test_encryption_is_stopped(encrypted: Broker, name: str) -> None:
    clients = Clients(encrypted)
    clients.create(name)
    key = {"KeyType": "CUSTOMER_MANAGED_CMK", "KeyARN": "arn:aws:kms:eu-west-1:000000000000:key/1"}
    clients.request(name)
    clients.firehose.start_delivery_stream_encryption(
        DeliveryStreamName=name, DeliveryStreamEncryptionConfigurationInput=key)
    described = clients.firehose.describe_delivery_stream(DeliveryStreamName=name)
    assert described["DeliveryStreamDescription"]["DeliveryStreamEncryptionConfiguration"] == (
        key | {"Status": "ENABLED"})
    clients.withdraw(name)
    assert clients.shown(name) == NOT_REQUESTED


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


def requesting(broker: Broker, name: str) -> dict[str, Any]:
    """The definitions of the resources `name`."""
    definitions = api(broker, "GET", "definitions")[1]
    return {section: [one for one in definitions[section] if one["name"] == name]
            for section in ["queues", "topics", "data_streams", "delivery_streams"]}


@pytest.fixture
def definitions(encrypted: Broker, name: str) -> dict[str, Any]:
    """Resources that request encryption, as an encrypted broker exports them."""
    clients = Clients(encrypted)
    clients.create(name)
    clients.request(name)
    exported = requesting(encrypted, name)
    exported["data_streams"][0] |= {"shards": None, "shard_count": 1}
    return exported


@PLAIN_BROKER
def test_a_plain_broker_refuses_new_requests(tmp_path: Path, name: str) -> None:
    with Broker(tmp_path / "data", FIREHOSE) as broker:
        clients = Clients(broker)
        clients.create(name)
        errors = [refused(request) for request in clients.requests(name)] + [
            refused(clients.sqs.create_queue, QueueName="b", Attributes={SSE: "true"}),
            refused(clients.sqs.create_queue, QueueName=name, Attributes={SSE: "true"}),
            refused(clients.sns.create_topic, Name="b", Attributes=KMS),
            refused(clients.firehose.create_delivery_stream, DeliveryStreamName="b",
                    ExtendedS3DestinationConfiguration=QUIET,
                    DeliveryStreamEncryptionConfigurationInput={"KeyType": "AWS_OWNED_CMK"}),
        ]
        sqs, sns, other = "InvalidAttributeValue", "InvalidParameter", "InvalidArgumentException"
        assert [code for code, _ in errors] == [sqs, sns, other, other, sqs, sqs, sns, other]
        assert all("encryption.key_file" in message and "sqs_managed_sse_enabled" in message
                   for _, message in errors)
        for path in "queues/%2F/b", f"queues/%2F/{name}/settings", "topics/%2F/b":
            with pytest.raises(urllib.error.HTTPError) as error:
                api(broker, "PUT", path, {"attributes": KMS})
            assert error.value.code == 400 and b"Configure a master key" in error.value.read()
        assert (clients.shown(name), clients.attributes(name)) == (NOT_REQUESTED, {SSE: "false"})
        assert findings(broker, name) == 0
        clients.sqs.create_queue(QueueName="b", Attributes={SSE: "false"})


@PLAIN_BROKER
def test_restored_resources_work_and_report_the_truth(
    tmp_path: Path, name: str, definitions: dict[str, Any]
) -> None:
    with Broker(tmp_path / "data", FIREHOSE) as broker:
        clients = Clients(broker)
        assert api(broker, "POST", "definitions", definitions)[0] == 204
        assert (clients.shown(name), clients.claims(name)) == (NOT_REQUESTED, PLAIN)
        assert clients.attributes(name) == {SSE: "false"}
        assert "KmsMasterKeyId" not in api(broker, "GET", f"topics/%2F/{name}")[1]["attributes"]
        eventually(lambda: findings(broker, name) == 4, 60)
        assert sorted(warnings(broker, name)) == sorted(SERVICES)

        # Applications repeat their declarations, and other changes keep the request.
        clients.request(name)
        clients.sqs.create_queue(QueueName=name, Attributes=KMS)
        clients.sns.create_topic(Name=name, Attributes=KMS)
        clients.sns.tag_resource(ResourceArn=topic(name), Tags=[{"Key": "a", "Value": "b"}])
        for write in clients.writes(name):
            write()
        assert bodies(clients.sqs.receive_message(QueueUrl=name)) == ["a"]
        another = {"KmsMasterKeyId": "another"}
        assert "master key" in refused(clients.sqs.set_queue_attributes, QueueUrl=name, Attributes=another)[1]

        # No HTTPS is needed.
        broker.settings |= write_keys(tmp_path / "key")
        clients = Clients(broker.restart())
        assert (clients.shown(name), clients.claims(name)) == (REQUESTED, ENCRYPTED)
        assert findings(broker, name) == 0


@PLAIN_BROKER
def test_required_encryption_refuses_imports_but_not_an_undo(
    tmp_path: Path, name: str, definitions: dict[str, Any]
) -> None:
    def deletions() -> list[int]:
        entries = api(broker, "GET", "activity")[1]
        return [one["id"] for one in entries if one["can_undo"] and name in str(one)]

    with Broker(tmp_path / "data", FIREHOSE) as broker:
        api(broker, "POST", "definitions", definitions)
        broker.settings |= REQUIRED
        clients = Clients(broker.restart())
        assert api(broker, "POST", "definitions", definitions)[0] == 204
        others = {section: [one | {"name": "b"}] for section, [one] in definitions.items()}
        left_out = api(broker, "POST", "definitions", others)[1]["left_out"]
        assert ["aws.require_encryption" in one["reason"] for one in left_out] == [True] * 4, left_out

        api(broker, "DELETE", f"queues/%2F/{name}")
        eventually(deletions)
        api(broker, "POST", f"activity/{deletions()[0]}/undo")
        assert requesting(broker, name)["queues"] == definitions["queues"]
        clients.withdraw(name)
        eventually(lambda: findings(broker, name) == 0, 60)


@PLAIN_BROKER
def test_test_mode_returns_what_was_requested(tmp_path: Path, name: str) -> None:
    with Broker(tmp_path / "data", FIREHOSE | TEST_MODE) as broker:
        clients = Clients(broker)
        clients.create(name)
        assert clients.attributes(name) == {SSE: "false"}
        clients.request(name)
        assert (clients.shown(name), clients.claims(name)) == (REQUESTED, PLAIN)
        clients.sqs.create_queue(QueueName="b", Attributes={SSE: "true"})
        assert clients.attributes("b") == {SSE: "true"}


def test_a_cluster_is_encrypted_once_every_node_is(tmp_path: Path, name: str) -> None:
    def refusal() -> str:
        return str(refused(clients.requests(name)[0])[1])

    key = write_keys(tmp_path / "key")
    settings = SHARED_SECRET | FIREHOSE | {"cluster.election_timeout": "3s"}
    with Cluster(tmp_path, settings, own_settings={1: key, 2: key}) as cluster:
        wait_for_sqs(cluster)
        plain = cluster.nodes[3]
        leader = cluster.transfer(1)
        clients = Clients(cluster.nodes[2])
        clients.create(name)
        eventually(lambda: clients.attributes(name) == {SSE: "false"}, 60)
        assert "node 3 does not encrypt" in refusal()

        # Its disk has the data, also while it is down.
        plain.stop()
        assert "node 3 does not encrypt" in refusal()
        plain.settings |= key
        plain.start()
        eventually(lambda: clients.attributes(name) == {SSE: "true"}, 60)
        clients.request(name)
        assert (clients.shown(name), findings(leader, name)) == (REQUESTED, 0)
