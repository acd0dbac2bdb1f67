"""Bridges that invoke a Lambda function with the messages of a queue."""

import base64
import hashlib
import json
import threading
import time
from typing import Any

import pytest
from aws_lambda_powertools.utilities import batch
from aws_lambda_powertools.utilities.data_classes import SQSEvent

from functions import ARN, Function
from sites import KEY, REGION, Json, Site, aws_client, numbers, receive, until

REPORTS = {"dest_report_batch_item_failures": True}
ATTRIBUTES = {
    "price": {"DataType": "Number", "StringValue": "19.5"},
    "raw": {"DataType": "Binary.png", "BinaryValue": b"\0\xff"},
}


@pytest.fixture
def own(near: Site) -> Any:
    """SQS at the broker that runs the bridges."""
    return aws_client("sqs", near.aws_url)


def to(function: Function, queue: str) -> Json:
    keys = {"dest_protocol": "lambda", "dest_uri": ARN, "dest_aws_endpoint": function.url}
    return {"src_queue": queue, **keys, **KEY}


def make_queue(sqs: Any, name: str, **attributes: str) -> str:
    attributes |= {"FifoQueue": "true"} if name.endswith(".fifo") else {}
    return sqs.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"]


def report(records: list[Json]) -> Json:
    return {"batchItemFailures": [{"itemIdentifier": record["messageId"]} for record in records]}


def as_record(message: Json, queue: str) -> Json:
    """What ReceiveMessage returned, as Lambda spells it."""

    def value(given: Json) -> Json:
        binary = given.get("BinaryValue")
        own = {"binaryValue": base64.b64encode(binary).decode()} if binary else {}
        lists = {"stringListValues": [], "binaryListValues": [], "dataType": given["DataType"]}
        return lists | (own or {"stringValue": given["StringValue"]})

    md5 = message.get("MD5OfMessageAttributes")
    return {
        "messageId": message["MessageId"],
        "body": message["Body"],
        "attributes": message["Attributes"] | {"ApproximateReceiveCount": "2"},
        "messageAttributes": {k: value(v) for k, v in message.get("MessageAttributes", {}).items()},
        "md5OfBody": message["MD5OfBody"],
        "eventSource": "aws:sqs",
        "eventSourceARN": f"arn:aws:sqs:{REGION}:000000000000:{queue}",
        "awsRegion": REGION,
    } | ({"md5OfMessageAttributes": md5} if md5 else {})


def test_a_function_sees_what_an_sqs_receiver_sees(near: Site, own: Any, name: str) -> None:
    url, sns = make_queue(own, name), aws_client("sns", near.aws_url)
    topic = sns.create_topic(Name=name)["TopicArn"]
    sns.subscribe(
        TopicArn=topic, Protocol="sqs", Endpoint=f"arn:aws:sqs:{REGION}:000000000000:{name}"
    )
    own.send_message(QueueUrl=url, MessageBody="grüße", MessageAttributes=ATTRIBUTES)
    sns.publish(TopicArn=topic, Message="news", Subject="s", MessageAttributes=ATTRIBUTES)
    near.publish(name, [b"\xff\0"], headers={"n": 1}, content_type="image/png")
    everything = {"AttributeNames": ["All"], "MessageAttributeNames": ["All"]}
    seen = own.receive_message(
        QueueUrl=url, MaxNumberOfMessages=10, VisibilityTimeout=0, **everything
    )["Messages"]
    with Function() as function:
        near.bridge(name, **to(function, name) | {"dest_uri": f"{ARN}:live"})
        near.wait(name, forwarded=3, in_flight=0)
    assert function.paths == {f"/2015-03-31/functions/{ARN}/invocations?Qualifier=live"}
    records = function.records()
    first, second, _ = SQSEvent({"Records": records}).records
    assert first.message_attributes["price"].string_value == "19.5"
    assert second.decoded_nested_sns_event.message == "news"
    assert all(record.pop("receiptHandle") for record in records)
    for record in (*records, *(expected := [as_record(message, name) for message in seen])):
        # An SQS receiver's clock decides it for messages of other protocols.
        if "n" in record["messageAttributes"]:
            del record["attributes"]["SentTimestamp"]
            del record["attributes"]["ApproximateFirstReceiveTimestamp"]
    assert records == expected


def test_a_bad_message_reaches_the_queues_dead_letter_queue_alone(
    near: Site, own: Any, name: str
) -> None:
    dead = make_queue(own, f"{name}-dead")
    target = f"arn:aws:sqs:{REGION}:000000000000:{name}-dead"
    policy = json.dumps({"deadLetterTargetArn": target, "maxReceiveCount": 3})
    make_queue(own, name, VisibilityTimeout="1", RedrivePolicy=policy)
    near.publish(name, numbers(30))

    def handler(event: Json, _: Any) -> None:
        if any(record["body"] == "3" for record in event["Records"]):
            raise ValueError("cannot bill")

    with Function(handler) as function:
        near.bridge(name, dest_max_concurrency=1, src_prefetch_count=10, **to(function, name))
        status = near.wait(name, forwarded=29, rejected=0, failed=21)
        assert [message["Body"] for message in receive(own, dead, 1)] == ["3"]
    assert "ValueError: cannot bill" in status["last_error"]["text"]
    assert function.counts("3") == [1, 2, 3]
    times = [each.at for each in function.invocations if each.records[0]["body"] == "0"]
    assert times[1] - times[0] > 0.9
    # The failed batch did not occupy the bridge.
    assert function.batches()[1][0] == "10"


def test_partial_failures_of_powertools(near: Site, name: str) -> None:
    near.fill(name, numbers(10))
    processor = batch.BatchProcessor(batch.EventType.SQS, raise_on_entire_batch_failure=False)

    def handler(event: Json, context: Any) -> Any:
        return batch.process_partial_response(
            event, lambda record: 1 / int(record.body), processor, context
        )

    with Function(handler) as function:
        retries = {"dest_retry_delay": 0, "dest_max_receive_count": 3}
        near.bridge(name, **to(function, name), **retries, **REPORTS)
        near.wait(name, forwarded=9, rejected=1)
    assert function.batches()[1:] == [["0"], ["0"]]
    [dead] = near.take(f"bridge.{name}.dead-letters", 1)
    assert dead.body == b"0"
    assert "attempt 3" in dead.headers["x-isthmus-error"]


def test_by_default_reported_failures_are_retried_and_other_responses_succeed(
    near: Site, name: str
) -> None:
    def handler(event: Json, _: Any) -> Any:
        return report(event["Records"][:1]) if len(function.counts("0")) < 2 else "ok"

    near.fill(name, numbers(2))
    with Function(handler) as function:
        near.bridge(name, **to(function, name), dest_retry_delay=0)
        near.wait(name, forwarded=2, failed=1)
    assert (function.counts("0"), function.counts("1")) == ([1, 2], [1])


@pytest.mark.parametrize(("is_read", "counts"), [(True, [1, 2]), (None, [1, 2]), (False, [1])])
def test_an_invalid_report_fails_the_batch_if_reports_are_read(
    near: Site, name: str, is_read: bool | None, counts: list[int]
) -> None:
    near.fill(name, numbers(2))
    responses = [report([{"messageId": "unknown"}])]
    with Function(lambda *_: responses.pop() if responses else None) as function:
        keys = {"dest_retry_delay": 0, "dest_report_batch_item_failures": is_read}
        near.bridge(name, **to(function, name), **keys)
        near.wait(name, forwarded=2)
    assert function.counts("0") == function.counts("1") == counts


@pytest.mark.parametrize("source", ["local", "sqs", "amqp"])
def test_nothing_overtakes_a_failed_message_of_its_group(
    near: Site, far: Site, own: Any, sqs: Any, name: str, source: str
) -> None:
    queue, client = f"{name}.fifo", own if source == "local" else sqs
    if source == "amqp":
        far.fill(queue, numbers(30), groups=2)
        keys = {"src_uri": far.uri(), "dest_group": "${header.group}"}
    else:
        url = make_queue(client, queue)
        for n in range(30):
            ids = {"MessageGroupId": str(n % 2), "MessageDeduplicationId": str(n)}
            client.send_message(QueueUrl=url, MessageBody=str(n), **ids)
        keys = {"src_protocol": "sqs", "src_uri": url, "src_queue": ""} if source == "sqs" else {}

    # It goes on after a failure, which a function for a FIFO queue must not do.
    def handler(event: Json, _: Any) -> Json:
        is_failing = len(function.counts("4")) < 3
        return report([each for each in event["Records"] if each["body"] == "4" and is_failing])

    with Function(handler) as function:
        near.bridge(name, dest_retry_delay=1, **to(function, queue) | keys, **REPORTS)
        near.wait(name, forwarded=30, failed=2, rejected=0)
    assert function.counts("4") == [1, 2, 3]
    order = [int(record["body"]) for record in function.records()]
    last = {n: at for at, n in enumerate(order)}
    assert sorted(range(0, 30, 2), key=last.get) == list(range(0, 30, 2))
    assert [n for n in order if n % 2] == list(range(1, 30, 2))
    assert last[29] < last[4]
    assert {"SequenceNumber", "MessageDeduplicationId"} < set(function.records()[0]["attributes"])


def test_the_fifo_processor_of_powertools(near: Site, own: Any, name: str) -> None:
    url, done, failures = make_queue(own, f"{name}.fifo"), [], ["5", "2"]
    for n in map(str, range(8)):
        own.send_message(QueueUrl=url, MessageBody=n, MessageGroupId="g", MessageDeduplicationId=n)

    def process(record: Any) -> None:
        if failures[-1:] == [record.body]:
            raise ValueError(failures.pop())
        done.append(record.body.encode())

    def handler(event: Json, context: Any) -> Any:
        processor = batch.SqsFifoPartialProcessor()
        return batch.process_partial_response(event, process, processor, context)

    with Function(handler) as function:
        near.bridge(name, dest_retry_delay=0, **to(function, f"{name}.fifo"), **REPORTS)
        near.wait(name, forwarded=8)
    assert done == numbers(8)


def test_refusals_hold_and_do_not_count(near: Site, name: str) -> None:
    near.fill(name, [b"a"])
    with Function() as function:
        function.errors = [(429, "TooManyRequestsException")] * 99
        near.bridge(name, dest_max_receive_count=1, **to(function, name))
        near.wait(name, "throttled")
        function.errors = [(403, "ExpiredTokenException")] * 99
        assert "ExpiredTokenException" in near.wait(name, "refused")["reason"]
        near.act(name, "pause")
        near.wait(name, "paused")
        function.errors = [(502, "EC2AccessDeniedException"), (409, "ResourceConflictException")]
        near.act(name, "resume")
        near.wait(name, forwarded=1, rejected=0)
    assert function.counts("a") == [1]


def test_batch_size_window_and_concurrency(near: Site, name: str) -> None:
    near.fill(name, numbers(130))
    release = threading.Event()
    with Function(lambda *_: release.wait(30)) as function:
        keys = {"dest_batch_size": 25, "dest_batching_window": 1, "dest_max_concurrency": 3}
        near.bridge(name, aws_timeout=1, **to(function, name), **keys)
        until(lambda: function.concurrency == 3)
        # Longer than a request to SQS may take.
        time.sleep(1.2)
        released_at = time.monotonic()
        release.set()
        near.wait(name, forwarded=130, requests_failed=0)
    assert (function.concurrency, list(map(len, function.batches()))) == (3, [25] * 5 + [5])
    assert function.invocations[-1].at > released_at + 0.9


def test_events_stay_within_the_payload_limit(near: Site, name: str) -> None:
    # As base64, they grow by a third.
    near.fill(name, [b"\xff" * 2_400_000] * 2 + [b"\xff" * 4_800_000])
    with Function() as function:
        near.bridge(name, dest_batching_window=1, **to(function, name))
        near.wait(name, forwarded=2, rejected=1, requests_failed=0)
    [dead] = near.take(f"bridge.{name}.dead-letters", 1)
    assert "Lambda's limit" in dead.headers["x-isthmus-error"]


def test_changed_headers_and_the_test_action(near: Site, name: str) -> None:
    near.fill(name, [b"a"], headers={"secret": "x"})
    with Function() as function:
        keys = to(function, name) | {"remove_headers": "secret", "set_headers": {"site": "7"}}
        value = {"value": {key.replace("_", "-"): value for key, value in keys.items()}}
        function.errors = [(404, "ResourceNotFoundException")]
        failed, passed = (near.api("POST", f"bridges/%2F/{name}/test", value) for _ in range(2))
        assert "ResourceNotFoundException" in failed["destination"]["error"]
        assert (passed["ok"], passed["message"]["body"], function.invocations) == (True, "a", [])
        near.bridge(name, **keys)
        assert near.wait(name, forwarded=1)["to"] == "Lambda consume"
    [record] = function.records()
    assert set(record["messageAttributes"]) == {"site"}
    assert record["md5OfBody"] == hashlib.md5(b"a").hexdigest()
