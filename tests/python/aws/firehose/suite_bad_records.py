"""How each kind of refusal is traced to its record. `senders` has the common contract."""

import json
from base64 import b64decode
from collections import Counter

import pytest
from botocore.client import BaseClient

from broker import Broker
from test_mqtt import api

from .destinations import Endpoint, Request, errors, processing
from .objects import ERROR_QUEUE, NO_BUFFERING, ROLE, Bucket, Functions
from .streams import DeliveryStream
from .suite_endpoints import NO_RETRIES, accepted, to_endpoint, to_splunk

RECORDS = [b'{"n": %d, "index": "i"}' % n for n in range(12)]
BAD = [RECORDS[n] for n in (0, 5, 6, 11)]
GOOD = [each for each in RECORDS if each not in BAD]


def put_and_check(
    broker: Broker, stream: DeliveryStream, bucket: Bucket, prefix: str = "", failures: int = 0
) -> None:
    stream.put(*RECORDS)
    stream.wait_for(broker, delivered=len(GOOD), error_records=len(BAD), failed_attempts=failures)
    assert set(errors(bucket, len(BAD), prefix)) == set(BAD)


@pytest.mark.parametrize(
    ("status", "retry_s"), [(406, 7200), (413, 7200), (422, 7200), (403, 0), (500, 0), (502, 0)]
)
def test_an_endpoint_gets_the_good_records_in_order(
    broker: Broker, firehose: BaseClient, bucket: Bucket, status: int, retry_s: int
) -> None:
    def answer(request: Request) -> tuple[int, dict]:
        records = [b64decode(each["data"]) for each in json.loads(request.body)["records"]]
        if set(records) & set(BAD):
            return status, {}
        stored.extend(records)
        return accepted(request)

    stored: list[bytes] = []
    with Endpoint(answer).running() as endpoint:
        retries = {"DurationInSeconds": retry_s}
        stream = to_endpoint(firehose, bucket, endpoint.url, RetryOptions=retries)
        # These statuses count as an outage until the retries end.
        put_and_check(broker, stream, bucket, failures=int(retry_s == 0))
    assert stored == GOOD


def test_an_endpoint_that_refuses_everything_is_retried(
    broker: Broker, firehose: BaseClient, bucket: Bucket
) -> None:
    with Endpoint(lambda _: (400, {})).running() as endpoint:
        stream = to_endpoint(firehose, bucket, endpoint.url)
        stream.put(*RECORDS)
        stream.wait_for(broker, state="retrying")
        endpoint.answer = accepted
        stream.wait_for(broker, delivered=len(RECORDS), error_records=0)


@pytest.mark.parametrize("status", [401, 429, 503])
def test_a_request_is_not_split_for_a_status_of_the_endpoint(
    broker: Broker, firehose: BaseClient, bucket: Bucket, status: int
) -> None:
    with Endpoint(lambda _: (status, {})).running() as endpoint:
        stream = to_endpoint(firehose, bucket, endpoint.url, RetryOptions=NO_RETRIES)
        stream.put(*RECORDS)
        stream.wait_for(broker, error_records=len(RECORDS))
        assert endpoint.received.qsize() == 1


def test_a_redrive_finds_a_good_record_among_bad_ones(
    broker: Broker, firehose: BaseClient, bucket: Bucket
) -> None:
    def answer(request: Request) -> tuple[int, dict]:
        records = {b64decode(each["data"]) for each in json.loads(request.body)["records"]}
        return (400, {}) if b"bad" in records else accepted(request)

    with Endpoint(lambda _: (503, {})).running() as endpoint:
        queue = bucket.destination(**ERROR_QUEUE)
        stream = to_endpoint(
            firehose, bucket, endpoint.url, RetryOptions=NO_RETRIES, S3Configuration=queue
        )
        stream.put(*[b"bad"] * 100, b"good", *[b"bad"] * 100)
        stream.wait_for(broker, error_records=201)
        endpoint.answer = answer
        api(broker, "POST", f"delivery-streams/%2F/{stream.name}/errors/redrive", {})
        stream.wait_for(broker, redriven=201, delivered=1)


@pytest.mark.parametrize(("first", "copies"), [(0, 1), (1, 1), (None, 2)])
def test_splunk_may_number_events_in_any_way(
    broker: Broker, firehose: BaseClient, bucket: Bucket, first: int | None, copies: int
) -> None:
    def answer(request: Request) -> tuple[int, dict]:
        for at, event in enumerate(request.body.splitlines()):
            if event in BAD:
                number = {} if first is None else {"invalid-event-number": first + at}
                return 400, {"text": "Incorrect index", "code": 7} | number
            indexed[event] += 1
        return 200, {"code": 0}

    indexed: Counter[bytes] = Counter()
    with Endpoint(answer).running() as splunk:
        put_and_check(broker, to_splunk(firehose, bucket, splunk.url, "Event"), bucket)
    assert list(indexed) == GOOD and max(indexed.values()) <= copies


@pytest.mark.parametrize("ids", ["FIREHOSE_DEFAULT", "NO_DOCUMENT_ID"])
def test_swapped_bulk_results_reach_their_documents(
    broker: Broker, firehose: BaseClient, bucket: Bucket, ids: str
) -> None:
    refused = {"status": 500, "error": {"type": "fail_processor_exception"}}
    results = {BAD[0]: refused, GOOD[0]: {"status": 200, "result": "noop"}}

    def bulk(request: Request) -> tuple[int, dict]:
        lines = request.body.splitlines()
        pairs = zip(lines[::2], lines[1::2], strict=True)
        items = [json.loads(action)["create"] | results[document] for action, document in pairs]
        return 200, {"items": [{"create": item} for item in reversed(items)]}

    with Endpoint(bulk).running() as cluster:
        stream = DeliveryStream(
            firehose,
            AmazonopensearchserviceDestinationConfiguration={
                "ClusterEndpoint": cluster.url,
                "IndexName": "logs",
                "RoleARN": ROLE,
                "DocumentIdOptions": {"DefaultDocumentIdFormat": ids},
                "BufferingHints": NO_BUFFERING,
                "S3Configuration": bucket.destination(),
            },
        )
        stream.put(*results)
        stream.wait_for(broker, dropped=1, error_records=1, failed_attempts=0)
    assert list(errors(bucket, 1, "")) == [BAD[0]]


def test_a_record_that_breaks_the_function_fails_alone(
    broker: Broker, firehose: BaseClient, bucket: Bucket, functions: Functions
) -> None:
    def fragile(event: dict) -> dict | None:
        if any(b64decode(each["data"]) in BAD for each in event["records"]):
            return None
        return {"records": [each | {"result": "Ok"} for each in event["records"]]}

    function = functions.add(fragile)
    function["Parameters"].append({"ParameterName": "NumberOfRetries", "ParameterValue": "0"})
    stream = DeliveryStream(firehose, bucket.destination(**processing(function)))
    put_and_check(broker, stream, bucket, "processing-failed/", failures=1)
    assert list(bucket.objects("2").values()) == [b"".join(GOOD)]
