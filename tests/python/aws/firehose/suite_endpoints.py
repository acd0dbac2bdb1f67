"""HTTP endpoints, and mocks of Splunk, Redshift and the bulk API."""

import base64
import gzip
import json
import re
import uuid

import pytest
from botocore.exceptions import ClientError

from .destinations import Endpoint, Redshift, errors, processing, processor
from .objects import NO_BUFFERING, ROLE
from .streams import DeliveryStream

NO_RETRIES = {"DurationInSeconds": 0}


def to_endpoint(firehose, bucket, url, **more):
    return DeliveryStream(firehose, HttpEndpointDestinationConfiguration={
        "EndpointConfiguration": {"Url": url, "AccessKey": "s3cret"},
        "BufferingHints": NO_BUFFERING, "S3Configuration": bucket.destination()} | more)


def accepted(request):
    return 200, {"requestId": request.headers["x-amz-firehose-request-id"], "timestamp": 1}


def test_an_endpoint_gets_the_same_request_until_it_accepts(broker, firehose, bucket):
    answers = [accepted, lambda _: (503, {"errorMessage": "busy, s3cret"})]
    with Endpoint(lambda request: answers.pop()(request)).running() as endpoint:
        attributes = [{"AttributeName": "team", "AttributeValue": "köln\n"}]
        stream = to_endpoint(firehose, bucket, f"{endpoint.url}/in?a=b", S3BackupMode="AllData",
                             RequestConfiguration={"ContentEncoding": "GZIP", "CommonAttributes": attributes})
        stream.put(b"one", b"\xff")
        first, request = endpoint.next(), endpoint.next()
        status = stream.wait_for(broker, delivered=2, error_records=0)
    assert status["last_error"].endswith("503 Service Unavailable: busy, ****")
    assert (first.body, request.path) == (request.body, "/in?a=b")
    body = json.loads(gzip.decompress(request.body))
    assert [base64.b64decode(record["data"]) for record in body["records"]] == [b"one", b"\xff"]
    assert uuid.UUID(body["requestId"]) and body["timestamp"] > 10**12
    assert {name: value for name, value in request.headers.items() if "firehose" in name} == {
        "x-amz-firehose-protocol-version": "1.0",
        "x-amz-firehose-request-id": body["requestId"],
        "x-amz-firehose-source-arn": stream.arn,
        "x-amz-firehose-access-key": "s3cret",
        "x-amz-firehose-common-attributes": '{"commonAttributes":{"team":"k\\u00f6ln\\n"}}',
    }
    assert list(bucket.objects().values()) == [b"one\xff"]


@pytest.mark.parametrize(("answer", "retries", "code"), [
    ((200, {"requestId": "another", "timestamp": 1}), 0, "InvalidResponseFromDestination"),
    ((413, {}), 7200, "DestinationException"),
])
def test_what_an_endpoint_does_not_accept_goes_to_s3(firehose, bucket, answer, retries, code):
    with Endpoint(lambda _: answer).running() as endpoint:
        to_endpoint(firehose, bucket, endpoint.url, RetryOptions={"DurationInSeconds": retries}).put(b"a")
        error = errors(bucket, 1, "http-endpoint-failed/")[b"a"]
    assert (error["errorCode"], error["attemptsMade"]) == (f"HttpEndpoint.{code}", 1)


def test_a_request_that_fails_without_a_retry_is_no_delivery(broker, firehose, bucket):
    with Endpoint(lambda _: (500, {})).running() as endpoint:
        stream = to_endpoint(firehose, bucket, endpoint.url, RetryOptions=NO_RETRIES)
        stream.put(b"a")
        stream.wait_for(broker, error_records=1, failed_attempts=1, deliveries=0, last_delivery_at=None)


def test_only_the_operators_networks_are_reached(broker, firehose, bucket):
    with pytest.raises(ClientError, match=r"InvalidArgumentException.*aws\.firehose\.targets"):
        to_endpoint(firehose, bucket, "https://127.0.0.2/")
    with pytest.raises(ClientError, match="belongs to the broker itself"):
        to_endpoint(firehose, bucket, f"http://127.0.0.1:{broker.active.ports['http']}/")
    # This form of 127.0.0.1 is recognised only when it is resolved.
    to_endpoint(firehose, bucket, f"http://127.1:{broker.active.ports['http']}/", RetryOptions=NO_RETRIES).put(b"a")
    assert "belongs to the broker itself" in errors(bucket, 1, "")[b"a"]["errorMessage"]


def to_splunk(firehose, bucket, url, kind):
    return DeliveryStream(firehose, SplunkDestinationConfiguration={
        "HECEndpoint": url, "HECEndpointType": kind, "HECToken": "token", "BufferingHints": NO_BUFFERING,
        "S3Configuration": bucket.destination(), **processing(processor("AppendDelimiterToRecord"))})


def test_splunk_is_polled_until_it_acknowledges(broker, firehose, bucket):
    answers = [{"acks": {"4": True}}, {"acks": {"4": False}}, {"code": 0, "ackId": 4}]
    with Endpoint(lambda _: (200, answers.pop())).running() as splunk:
        stream = to_splunk(firehose, bucket, splunk.url, "Raw")
        stream.put(b"one", b"two")
        stream.wait_for(broker, delivered=2, failed_attempts=0)
        events, *polls = (splunk.next() for _ in range(3))
    assert (events.path, events.body) == ("/services/collector/raw", b"one\ntwo\n")
    for poll in polls:
        assert (poll.path, json.loads(poll.body)) == ("/services/collector/ack", {"acks": [4]})
        assert (poll.headers["cookie"], poll.headers["authorization"]) == ("indexer=7", "Splunk token")
        assert poll.headers["x-splunk-request-channel"] == events.headers["x-splunk-request-channel"]


def test_invalid_events_go_to_s3(firehose, bucket):
    with Endpoint(lambda _: (400, {"text": "Invalid data format", "code": 6})).running() as splunk:
        to_splunk(firehose, bucket, f"{splunk.url}/services/collector", "Event").put(b"a")
        assert errors(bucket, 1, "splunk-failed/")[b"a"]["errorCode"] == "Splunk.InvalidDataFormat"
        assert splunk.next().path == "/services/collector/event"


def test_only_the_failed_documents_of_a_bulk_request_are_sent_again(broker, firehose, bucket):
    def bulk(_):
        return 200, {"items": [{"create": {"status": status}} for status in statuses.pop()]}

    statuses = [[409], [201, 429, 400]]
    with Endpoint(bulk).running() as cluster:
        stream = DeliveryStream(firehose, ElasticsearchDestinationConfiguration={
            "ClusterEndpoint": cluster.url.replace("//", "//user:secret@"), "IndexName": "logs",
            "RoleARN": ROLE, "BufferingHints": NO_BUFFERING, "S3Configuration": bucket.destination()})
        stream.put(b'{"n":1}', b'{"n":2}', b'{"n":3}')
        first, second = cluster.next(), cluster.next()
        stream.wait_for(broker, delivered=2, error_records=1)
    assert second.body.splitlines() == first.body.splitlines()[2:4]
    assert first.headers["authorization"] == "Basic " + base64.b64encode(b"user:secret").decode()
    assert list(errors(bucket, 1, "elasticsearch-failed/")) == [b'{"n":3}']
    assert "secret" not in str(stream.describe())


@pytest.mark.parametrize("table", ["events", "missing"])
def test_redshift_copies_from_a_manifest(broker, firehose, bucket, table):
    with Redshift().running() as redshift:
        command = {"DataTableName": table, "DataTableColumns": "a,b", "CopyOptions": "json 'auto' gzip"}
        stream = DeliveryStream(firehose, RedshiftDestinationConfiguration={
            "ClusterJDBCURL": redshift.url, "Username": "loader", "Password": "s3cret", "RoleARN": ROLE,
            "CopyCommand": command, "RetryOptions": NO_RETRIES,
            "S3Configuration": bucket.destination(Prefix="in/", CompressionFormat="GZIP")})
        stream.put(b'{"a":1}')
        login, query = redshift.next()
        stream.wait_for(broker, delivered=table == "events", error_records=table == "missing")
    assert (login["user"], login["password"], login["database"]) == ("loader", "s3cret", "dev")
    key = re.fullmatch(rf"""COPY "{table}" \("a", "b"\) FROM 's3://{bucket.name}/(in/manifests/.*)' """
                       rf"CREDENTIALS 'aws_iam_role={ROLE}' MANIFEST json 'auto' gzip", query)[1]
    objects = bucket.objects()
    [entry] = json.loads(objects[key])["entries"]
    assert gzip.decompress(objects[entry["url"].removeprefix(f"s3://{bucket.name}/")]) == b'{"a":1}'
    assert (key.replace("in/", "in/errors/", 1) in objects) == (table == "missing")
