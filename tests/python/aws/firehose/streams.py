"""Delivery streams for the tests, and an S3 whose responses a test decides."""

import contextlib
import json
import threading
import time
import uuid
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler
from typing import Any
from urllib.parse import unquote

from botocore.client import BaseClient

from broker import Broker
from helpers import eventually
from kinesis.objects import check_shape
from sns.servers import Server
from test_mqtt import api
from wire import connect

from .objects import NO_BUFFERING, PATIENCE_S, ROLE, put

DESTINATION_ID = "destinationId-000000000001"
LONG_BUFFERING = {"SizeInMBs": 1, "IntervalInSeconds": 900}


def _check(http_response: Any, model: Any, **_: Any) -> None:
    if http_response.status_code == 200:
        check_shape(model.output_shape, json.loads(http_response.content), model.name)


def client(broker: Broker, service: str = "firehose", **config: Any) -> BaseClient:
    """It checks Firehose's responses against botocore's model."""
    made = connect(f"http://127.0.0.1:{broker.ports['aws']}", service=service, **config)
    made.meta.events.register("after-call.firehose", _check)
    return made


def to_bucket(name: str, **more: Any) -> dict[str, Any]:
    arn = f"arn:aws:s3:::{name}"
    return {"RoleARN": ROLE, "BucketARN": arn, "BufferingHints": NO_BUFFERING} | more


def from_kinesis(arn: str) -> dict[str, Any]:
    source = {"KinesisStreamARN": arn, "RoleARN": ROLE}
    return {"DeliveryStreamType": "KinesisStreamAsSource", "KinesisStreamSourceConfiguration": source}


class DeliveryStream:
    """Creates one. `stream.put_record(...)` is the client's method with its name."""

    def __init__(self, firehose: BaseClient, s3: dict | None = None, name: str = "", **more: Any):
        self.firehose, self.name = firehose, name or f"d-{uuid.uuid4().hex[:12]}"
        more |= {"ExtendedS3DestinationConfiguration": s3} if s3 else {}
        self.arn = self.create_delivery_stream(**more)["DeliveryStreamARN"]

    def __getattr__(self, operation: str) -> Callable[..., Any]:
        return lambda **more: getattr(self.firehose, operation)(DeliveryStreamName=self.name, **more)

    def put(self, *records: bytes) -> None:
        put(self.firehose, self.name, *records)

    def describe(self) -> dict[str, Any]:
        return self.describe_delivery_stream()["DeliveryStreamDescription"]

    def update(self, **s3: Any) -> None:
        version = self.describe()["VersionId"]
        self.update_destination(CurrentDeliveryStreamVersionId=version, DestinationId=DESTINATION_ID,
                                ExtendedS3DestinationUpdate=s3)

    def status(self, broker: Broker) -> dict[str, Any]:
        """What the management API shows, with the counts among the other fields."""
        shown = api(broker, "GET", f"delivery-streams/%2F/{self.name}")[1]
        return shown | shown["counts"]

    def wait_until(self, broker: Broker, condition: Callable[[dict], bool]) -> dict[str, Any]:
        """Its status, once that meets the condition."""
        deadline = time.monotonic() + PATIENCE_S
        while not condition(status := self.status(broker)):
            assert time.monotonic() < deadline, status
            time.sleep(0.05)
        return status

    def wait_for(self, broker: Broker, **expected: Any) -> dict[str, Any]:
        return self.wait_until(broker, lambda status: expected.items() <= status.items())


class StoreHandler(BaseHTTPRequestHandler):
    server: "Store"

    def do_PUT(self) -> None:
        length = int(self.headers.get("content-length", -1))
        # The broker may be killed at any time.
        if length < 0 or len(body := self.rfile.read(length)) < length:
            return
        bucket, key = unquote(self.path).removeprefix("/").split("/", 1)
        status = 503 if bucket in self.server.down else 200
        if key.startswith(self.server.denied):
            status = 403
        else:
            with self.server.lock:
                self.server.puts.append((bucket, key, body))
        with contextlib.suppress(OSError):
            self.send_response(status)
            self.send_header("content-length", "0")
            self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Store(Server):
    """An S3 that keeps every object, but reports a failure for the buckets that are `down`."""

    def __init__(self) -> None:
        super().__init__(StoreHandler)
        self.url = f"http://127.0.0.1:{self.port}"
        self.down: set[str] = set()
        # Keys with these prefixes are refused, and not kept.
        self.denied: tuple[str, ...] = ()
        self.puts: list[tuple[str, str, bytes]] = []
        self.lock = threading.Lock()

    def wait(self, bucket: str, count: int = 1) -> list[tuple[str, bytes]]:
        """The keys and bodies that were put into a bucket, once there are `count`."""

        def of_bucket() -> list[tuple[str, bytes]]:
            with self.lock:
                return [(key, body) for name, key, body in self.puts if name == bucket]

        eventually(lambda: len(of_bucket()) >= count, PATIENCE_S)
        return of_bucket()
