"""S3 passes on the throttling of KMS with status 400, which is no refusal of a partition."""

from pathlib import Path

import pytest

from broker import Broker

from .destinations import Endpoint, Request, processing, processor
from .objects import NO_BUFFERING, settings
from .streams import DeliveryStream, client, to_bucket


@pytest.mark.parametrize(
    ("status", "code", "counts"),
    [
        (400, "KMS.ThrottlingException", {"delivered": 1, "error_records": 0}),
        (200, "InternalError", {"delivered": 1, "error_records": 0, "failed_attempts": 1}),
        (400, "AccessDenied", {"delivered": 0, "error_records": 1}),
    ],
)
def test_only_a_refusal_ends_the_retries(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, status: int, code: str, counts: dict[str, int]
) -> None:
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    failures = [(status, f"<Error><Code>{code}</Code></Error>".encode())]

    def answer(_: Request) -> tuple[int, bytes]:
        return failures.pop() if failures else (200, b"")

    query = {"MetadataExtractionQuery": "{n: .n}", "JsonParsingEngine": "JQ-1.6"}
    bucket = to_bucket(
        "one",
        Prefix="data/!{partitionKeyFromQuery:n}/",
        ErrorOutputPrefix="errors/",
        BufferingHints=NO_BUFFERING | {"SizeInMBs": 64},
        DynamicPartitioningConfiguration={"Enabled": True, "RetryOptions": {"DurationInSeconds": 0}},
        **processing(processor("MetadataExtraction", **query)),
    )
    with Endpoint(answer).running() as s3, Broker(tmp_path / "data", settings(s3.url)) as broker:
        stream = DeliveryStream(client(broker), bucket)
        stream.put(b'{"n": 1}')
        stream.wait_for(broker, **counts)
