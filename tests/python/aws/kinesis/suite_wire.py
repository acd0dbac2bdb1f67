"""HTTP/2, CBOR, timestamps and the form of errors."""

import base64
import io
import json
import os
import re
import socket
import ssl
import subprocess

import pytest

from broker import Broker, binary
from helpers import eventually
from iam import make_user
from sqs.suite_clients import KEYS, NODE_TESTS
from test_mqtt import api
from wire import refused, send

from .objects import Stream, client, shard_id
from .raw import CBOR, JSON, Http2, Milliseconds, from_cbor, signed_headers, to_cbor


@pytest.fixture
def http2(broker):
    with Http2(broker.ports["aws"]) as connection:
        yield connection


def in_cbor(http2, operation, **fields):
    response = http2.call(operation, to_cbor(fields), content_type=CBOR)
    assert response.headers["content-type"] == CBOR
    return from_cbor(io.BytesIO(response.body))


def run_javascript(url, *options, **environment):
    ran = subprocess.run(["node", "--test", "--test-reporter=spec", *options, "kinesis.test.js"],
                         cwd=NODE_TESTS, capture_output=True, text=True, timeout=90, check=False,
                         env=os.environ | KEYS | {"ISTHMUS_TEST_SQS": url} | environment)
    assert ran.returncode == 0, ran.stdout + ran.stderr


def test_the_javascript_sdk(either_url):
    run_javascript(either_url)


def test_tls_offers_http_2_but_prefers_http_1_1(tmp_path):
    files = tmp_path / "certificates"
    subprocess.run([binary(), "certs", "dev", "--out", files], check=True, stdout=subprocess.DEVNULL)
    settings = {"listeners.awss": "127.0.0.1:0", "tls.certificate": files / "server.pem",
                "tls.key": files / "server.key"}
    with Broker(tmp_path / "data", settings) as broker:
        port = broker.ports["awss"]
        for offered, selected in ((["h2"], "h2"), (["h2", "http/1.1"], "http/1.1"), ([], None)):
            context = ssl.create_default_context(cafile=files / "ca.pem")
            context.set_alpn_protocols(offered)
            with (socket.create_connection(("127.0.0.1", port)) as plain,
                  context.wrap_socket(plain, server_hostname="localhost") as secured):
                assert secured.selected_alpn_protocol() == selected
        run_javascript(f"https://127.0.0.1:{port}", "--test-name-pattern=old and new",
                       NODE_EXTRA_CA_CERTS=str(files / "ca.pem"))


def test_cbor_has_bytes_and_integer_milliseconds(http2, kinesis):
    stream, data = Stream(kinesis), bytes(range(256)) * 400
    shard = {"StreamName": stream.name, "ShardId": shard_id(0)}

    def read(**position):
        iterator = in_cbor(http2, "GetShardIterator", **shard, **position)["ShardIterator"]
        return in_cbor(http2, "GetRecords", ShardIterator=iterator, Limit=10)["Records"]

    assert read(ShardIteratorType="TRIM_HORIZON") == []
    records = [{"Data": data, "PartitionKey": "é"}, {"Data": b"", "PartitionKey": "b"}]
    assert in_cbor(http2, "PutRecords", StreamName=stream.name, Records=records)["FailedRecordCount"] == 0
    got = read(ShardIteratorType="TRIM_HORIZON")
    assert [{name: record[name] for name in records[0]} for record in got] == records

    arrival = got[0]["ApproximateArrivalTimestamp"]
    summary = in_cbor(http2, "DescribeStreamSummary", StreamName=stream.name)
    created = summary["StreamDescriptionSummary"]["StreamCreationTimestamp"]
    assert type(arrival) is type(created) is Milliseconds
    assert abs(created - stream.summary()["StreamCreationTimestamp"].timestamp() * 1000) < 1
    assert created <= arrival < created + 3_600_000
    # Taken for seconds, these would be in the future.
    for time in (arrival, int(arrival)):
        assert read(ShardIteratorType="AT_TIMESTAMP", Timestamp=time) == got


def test_json_has_seconds_without_an_exponent(http2, kinesis):
    stream = Stream(kinesis)
    stream.put_record(Data=b"a", PartitionKey="a")

    def read(time):
        body = (f'{{"StreamName": "{stream.name}", "ShardId": "{shard_id(0)}",'
                f' "ShardIteratorType": "AT_TIMESTAMP", "Timestamp": {time}}}')
        return http2.call("GetRecords", http2.call("GetShardIterator", body.encode()).body).body

    [time] = re.findall(rb'"ApproximateArrivalTimestamp":(\d{10}\.\d{3})[,}]', read(1))
    for text in (time.decode(), f"{float(time):.12E}"):
        assert [base64.b64decode(each["Data"]) for each in json.loads(read(text))["Records"]] == [b"a"]
    summary = http2.call("DescribeStreamSummary", {"StreamName": stream.name}).body
    assert re.search(rb'"StreamCreationTimestamp":\d{10}\.\d{3}[,}]', summary)


def test_errors_have_the_form_of_their_request(broker, http2, stream):
    assert in_cbor(http2, "ListShards", StreamName="missing")["__type"] == "ResourceNotFoundException"
    assert in_cbor(http2, "ListShards", StreamName=b"s")["__type"] == "SerializationException"
    put = {"StreamName": stream.name, "PartitionKey": "a"}
    for operation, body, how, status, name in (
        ("ListStreams", b"{", {}, 400, "SerializationException"),
        ("ListStreams", b"[]", {}, 400, "SerializationException"),
        ("ListStreams", {"Limit": "1"}, {}, 400, "SerializationException"),
        ("PutRecord", put | {"Data": "not base64"}, {}, 400, "SerializationException"),
        ("SendMessage", {}, {}, 400, "UnknownOperationException"),
        ("ListStreams", {}, {"key": ("test", "other")}, 400, "InvalidSignatureException"),
        ("ListStreams", {}, {"key": ("nobody", "other")}, 400, "UnrecognizedClientException"),
        ("ListDeliveryStreams", {}, {"service": "firehose", "key": ("test", "other")},
         400, "InvalidSignatureException"),
        ("SubscribeToShard", b" " * 100_000, {}, 413, "RequestEntityTooLargeException"),
    ):
        response = http2.call(operation, body, **how)
        assert (response.status, response.headers["content-type"]) == (status, JSON), response
        assert response.json().keys() == {"__type", "message"}
        assert response.json()["__type"] == response.headers["x-amzn-errortype"] == name
    assert http2.call("ListStreams", {}, more_headers=[("host", "other")]).status == 400
    assert http2.call("ListStreams", {}).status == 200

    port = broker.ports["aws"]
    headers = signed_headers(port, "PutRecords", b"") | {"content-length": str(16 << 20)}
    assert send(port, "POST", "/", b"", headers)[0] == 413


def test_requests_on_one_connection_have_their_own_callers_and_long_polls(broker, http2, sqs, name):
    queues = [sqs.create_queue(QueueName=f"{name}-{n}")["QueueUrl"] for n in range(3)]
    user = make_user(broker, name)
    keys = [("test", "test"), (user.key, user.secret), ("test", "test")]
    waiting, revoked, served = (
        http2.begin("ReceiveMessage", {"QueueUrl": queue, "WaitTimeSeconds": 20}, service="sqs", key=key)
        for queue, key in zip(queues, keys, strict=True))
    eventually(lambda: any(each["user"] == name for each in api(broker, "GET", "connections")[1]))
    api(broker, "DELETE", f"access-keys/{user.key}")
    assert http2.wait(revoked).status == 403
    for stream, queue in ((served, queues[2]), (waiting, queues[0])):
        sent = http2.call("SendMessage", {"QueueUrl": queue, "MessageBody": queue}, service="sqs")
        assert sent.status == 200
        assert [each["Body"] for each in http2.wait(stream).json()["Messages"]] == [queue]


def test_a_subscription_ends_when_its_stream_is_reset(broker, http2, stream, name):
    user = make_user(broker, name)
    subscription = http2.begin("SubscribeToShard", {
        "ConsumerARN": stream.register(), "ShardId": shard_id(0), "StartingPosition": {"Type": "LATEST"},
    }, key=(user.key, user.secret))
    response = http2.wait(subscription, lambda response: b"SubscribeToShardEvent" in response.body)
    assert response.headers["content-type"] == "application/vnd.amazon.eventstream"

    def consumers():
        return [each for each in api(broker, "GET", "consumers")[1]
                if each["queue"]["name"] == f"{stream.name}-0"]

    eventually(consumers)
    http2.h2.reset_stream(subscription)
    assert http2.call("ListStreams", {}).status == 200
    eventually(lambda: not consumers())


def test_a_stopping_broker_ends_subscriptions(tmp_path):
    with Broker(tmp_path / "data") as broker:
        kinesis = client(f"http://127.0.0.1:{broker.ports['aws']}")
        stream = Stream(kinesis)
        events = kinesis.subscribe_to_shard(ConsumerARN=stream.register(), ShardId=shard_id(0),
                                            StartingPosition={"Type": "LATEST"})["EventStream"]
        broker.begin_stop()
        assert refused(list, events)[0] == "InternalFailureException"
        kinesis.close()
        assert broker.end_stop() == 0


def test_requests_and_connections_are_not_those_of_sqs(tmp_path):
    def counts():
        page = broker.get("/metrics")[1]
        return dict(re.findall(r"\nisthmus_(\w+_requests(?:_refused)?)_total ([1-9]\d*)", page))

    with Broker(tmp_path / "data") as broker:
        user = make_user(broker, "app")
        kinesis, firehose = user.client("kinesis"), user.client("firehose")
        kinesis.list_streams()
        refused(kinesis.describe_stream, StreamName="missing")
        refused(firehose.describe_delivery_stream, DeliveryStreamName="missing")
        eventually(lambda: counts() == {"kinesis_requests": "2", "kinesis_requests_refused": "1",
                                        "firehose_requests": "1", "firehose_requests_refused": "1"})
        eventually(lambda: {one["protocol"] for one in api(broker, "GET", "connections?protocol=sqs")[1]}
                   == {"Kinesis", "Firehose API"})
