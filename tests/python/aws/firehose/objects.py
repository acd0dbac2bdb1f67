"""Buckets, Lambda functions and settings for the tests of Firehose."""

import contextlib
import json
import uuid
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler
from typing import Any

from botocore.client import BaseClient

from helpers import eventually
from sns.servers import Server
from wire import REGION

ACCOUNT = "000000000000"
ROLE = f"arn:aws:iam::{ACCOUNT}:role/firehose"
PATIENCE_S = 60
NO_BUFFERING = {"SizeInMBs": 1, "IntervalInSeconds": 0}
ERROR_QUEUE = {"ErrorOutputPrefix": "!{isthmus:error-queue}"}


def settings(s3_url: str, lambda_url: str = "") -> dict[str, Any]:
    """Those of a broker that may use every bucket and function, and reach 127.0.0.1."""
    return {
        "aws.firehose.s3_endpoint": s3_url,
        "aws.firehose.lambda.endpoint": lambda_url,
        "aws.firehose.region": REGION,
        "aws.firehose.credentials": "environment",
        "aws.firehose.buckets": "*",
        "aws.firehose.functions": "*",
        "aws.firehose.targets": "127.0.0.1",
    }


def put(firehose: BaseClient, name: str, *records: bytes) -> None:
    entries = [{"Data": data} for data in records]
    assert firehose.put_record_batch(DeliveryStreamName=name, Records=entries)["FailedPutCount"] == 0


class Bucket:
    """A bucket with a random name. With `exists=False` it is created only by `create`."""

    def __init__(self, s3: BaseClient, exists: bool = True) -> None:
        self.s3 = s3
        self.name = f"b-{uuid.uuid4().hex[:12]}"
        self.arn = f"arn:aws:s3:::{self.name}"
        if exists:
            self.create()

    def create(self) -> None:
        location = {"LocationConstraint": REGION}
        self.s3.create_bucket(Bucket=self.name, CreateBucketConfiguration=location)

    def destination(self, **more: Any) -> dict[str, Any]:
        """An S3 configuration that delivers here without buffering."""
        return {"RoleARN": ROLE, "BucketARN": self.arn, "BufferingHints": NO_BUFFERING} | more

    def objects(self, prefix: str = "") -> dict[str, bytes]:
        """By key, oldest first as far as the keys tell."""
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=self.name, Prefix=prefix)
        keys = [entry["Key"] for page in pages for entry in page.get("Contents", [])]
        return {key: self.s3.get_object(Bucket=self.name, Key=key)["Body"].read() for key in keys}

    def wait(self, count: int = 1, prefix: str = "") -> dict[str, bytes]:
        """The objects, once there are at least `count`."""
        eventually(lambda: len(self.objects(prefix)) >= count, PATIENCE_S)
        return self.objects(prefix)

    def lines(self, count: int = 0, prefix: str = "") -> list[bytes]:
        """The lines of all objects, once there are at least `count`."""

        def read() -> list[bytes]:
            return [line for body in self.objects(prefix).values() for line in body.splitlines()]

        eventually(lambda: len(read()) >= count, PATIENCE_S)
        return read()


class FunctionHandler(BaseHTTPRequestHandler):
    server: "Functions"

    def do_POST(self) -> None:
        # The broker may have been killed.
        with contextlib.suppress(OSError, json.JSONDecodeError):
            event = json.loads(self.rfile.read(int(self.headers["content-length"])))
            if any(name in self.path for name in self.server.throttled.copy()):
                self.send_response(429)
                self.send_header("content-length", "0")
                self.end_headers()
                return
            found = [run for name, run in self.server.by_name.copy().items() if name in self.path]
            body = json.dumps(found[0](event) if found else {"Type": "User"}).encode()
            self.send_response(200 if found else 404)
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


class Functions(Server):
    """Lambda's Invoke, for functions written in Python."""

    def __init__(self) -> None:
        super().__init__(FunctionHandler)
        self.url = f"http://127.0.0.1:{self.port}"
        self.by_name: dict[str, Callable[[dict], Any]] = {}
        self.throttled: set[str] = set()

    def add(self, function: Callable[[dict], Any]) -> dict[str, Any]:
        """Registers a function of the event, and returns the processor that invokes it."""
        name = f"f-{uuid.uuid4().hex[:12]}"
        self.by_name[name] = function
        arn = f"arn:aws:lambda:{REGION}:{ACCOUNT}:function:{name}"
        parameter = {"ParameterName": "LambdaArn", "ParameterValue": arn}
        return {"Type": "Lambda", "Parameters": [parameter]}
