"""For `make soak`: bad records and a slow link in front of a real MinIO."""

import contextlib
import json
import select
import socket
import socketserver
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from botocore.client import BaseClient

from broker import Broker
from sns.servers import Server

from .cost import SHAPES, UNTIL_FLUSHED, assert_linear, put_at_once
from .destinations import processing, processor
from .objects import Bucket, settings
from .programs import Minio, running_minio
from .streams import DeliveryStream, client

pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(900)]

BYTES_PER_S = 100_000 // 8


@pytest.fixture(scope="module")
def minio(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Minio]:
    with running_minio(tmp_path_factory.mktemp("minio")) as server:
        yield server


@pytest.fixture(scope="module")
def s3(minio: Minio) -> BaseClient:
    return minio.client()


def flush(hints: dict) -> dict:
    return {"ExtendedS3DestinationUpdate": hints}


class SlowHandler(socketserver.BaseRequestHandler):
    """Keeps loopback's large socket buffers, which hide an upload's progress."""

    def handle(self) -> None:
        with contextlib.suppress(OSError), socket.create_connection(self.server.upstream) as minio:
            while True:
                for source in select.select([self.request, minio], [], [])[0]:
                    if not (data := source.recv(BYTES_PER_S)):
                        return
                    (self.request if source is minio else minio).sendall(data)
                    time.sleep(len(data) / BYTES_PER_S)


def test_an_upload_at_100_kbit_per_second_needs_one_attempt(
    tmp_path: Path, minio: Minio, bucket: Bucket
) -> None:
    records = [b"%099999d\n" % n for n in range(25)]
    with Server(SlowHandler).running() as link:
        link.upstream = ("127.0.0.1", minio.port)
        with Broker(tmp_path / "data", settings(f"http://127.0.0.1:{link.port}")) as broker:
            stream = DeliveryStream(client(broker), bucket.destination(**UNTIL_FLUSHED))
            put_at_once(broker, stream, records, flush)
            stream.wait_for(broker, delivered=len(records), failed_attempts=0)
    assert list(bucket.objects().values()) == [b"".join(records)]


def partitioned(bucket: Bucket, **more: object) -> dict:
    query = {"MetadataExtractionQuery": "{n: .n}", "JsonParsingEngine": "JQ-1.6"}
    return bucket.destination(
        Prefix="data/!{partitionKeyFromQuery:n}/",
        ErrorOutputPrefix="errors/",
        DynamicPartitioningConfiguration={"Enabled": True},
        **processing(processor("MetadataExtraction", **query)),
        **more,
    )


def test_invalid_keys_are_not_retried(tmp_path: Path, minio: Minio, bucket: Bucket) -> None:
    keys = [". ", " ..", "a/. /b", "a//b", "x" * 300]
    with Broker(tmp_path / "data", settings(minio.url)) as broker:
        stream = DeliveryStream(client(broker), partitioned(bucket))
        stream.put(*(json.dumps({"n": key}).encode() for key in [*keys, "ok"]))
        stream.wait_for(broker, delivered=1, error_records=len(keys))


@SHAPES
def test_cpu_per_bad_record(tmp_path: Path, minio: Minio, bucket: Bucket, growth: int) -> None:
    destination = partitioned(bucket, **UNTIL_FLUSHED)
    with Broker(tmp_path / "data", settings(minio.url)) as broker:
        assert_linear(
            broker, lambda: DeliveryStream(client(broker), destination), flush, b"{}", growth
        )
