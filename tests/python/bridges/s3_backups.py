"""A proxy that breaks S3's replies, and a broker that backs up through it."""

import hashlib
import http.client
import time
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import boto3

from proxies import Handler, Server
from sites import REGION, Json, Site, until

XML = '<?xml version="1.0" encoding="UTF-8"?>\n'
# Replies that take the place of S3's, which never sees the request.
REPLIES = {
    "200 without a result": (200, XML + " " * 20),
    "200 InternalError": (200, f"{XML}<Error><Code>InternalError</Code></Error>"),
    "400 RequestTimeout": (400, f"{XML}<Error><Code>RequestTimeout</Code></Error>"),
    "403 AccessDenied": (403, f"{XML}<Error><Code>AccessDenied</Code></Error>"),
    "429": (429, ""),
    "503 SlowDown": (503, f"{XML}<Error><Code>SlowDown</Code></Error>"),
}
# A success for a request that was not carried out.
FALSE_SUCCESS = "false success"
# S3 carries out the request, and then this happens to its reply.
LOST, CUT, CUT_WITHOUT_LENGTH, DELAYED, STALLED = (
    "lost",
    "cut",
    "cut without length",
    "delayed",
    "stalled",
)
DELAY_S = 1


class FaultyS3(Server):
    """`fault(operation, key)` names what happens to a request, or returns None."""

    def __init__(self, url: str) -> None:
        self.upstream = urlsplit(url).netloc
        self.fault: Callable[[str, str], str | None] = lambda *_: None
        super().__init__(FaultyHandler)


class FaultyHandler(Handler):
    server: FaultyS3

    def operation(self) -> tuple[str, str]:
        url = urlsplit(self.path)
        query, key = parse_qs(url.query, keep_blank_values=True), url.path[1:].partition("/")[2]
        if "uploadId" in query:
            return {"PUT": "part", "POST": "complete", "DELETE": "abort"}[self.command], key
        return {"PUT": "put", "POST": "create", "DELETE": "delete", "GET": "list"}[
            self.command
        ], key

    def serve(self) -> None:
        body, (operation, key) = self.body(), self.operation()
        fault = self.server.fault(operation, key)
        if fault in REPLIES:
            return self.answer(*REPLIES[fault])
        if fault == FALSE_SUCCESS:
            result = "<CompleteMultipartUploadResult></CompleteMultipartUploadResult>"
            return self.answer(200, result if operation == "complete" else "")
        # The signature covers the header Host, so it stays.
        with closing(http.client.HTTPConnection(self.server.upstream)) as connection:
            connection.request(self.command, self.path, body, dict(self.headers))
            response = connection.getresponse()
            reply = response.read()
        with suppress(OSError):
            self.relay(response, reply, fault)

    def relay(self, response: http.client.HTTPResponse, reply: bytes, fault: str | None) -> None:
        self.close_connection = fault not in (None, DELAYED)
        if fault == DELAYED:
            time.sleep(DELAY_S)
        if fault == STALLED:
            # Until the broker gives up.
            self.rfile.read(1)
        if fault in (LOST, STALLED):
            return
        self.send_response(response.status)
        if etag := response.getheader("ETag"):
            self.send_header("ETag", etag)
        if fault != CUT_WITHOUT_LENGTH:
            self.send_header("Content-Length", str(len(reply)))
        self.end_headers()
        self.wfile.write(reply[: len(reply) // 2] if self.close_connection else reply)

    do_GET = do_PUT = do_POST = do_DELETE = serve


def backup_site(directory: Path, url: str, key: str) -> Site:
    """A broker that may back up to the S3 at `url`. It is not started yet."""
    (directory / "staging").mkdir()
    settings = {
        "backup.s3_region": REGION,
        "backup.s3_endpoint": url,
        "backup.s3_staging_dir": directory / "staging",
        "backup.s3_credentials": "environment",
        "limits.message_bytes_max": "32 MiB",
    }
    site = Site(directory / "data", settings)
    site.extra_env |= {"AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": key}
    return site


class Backups:
    """A new bucket, read without the proxy, and the schedule that fills it."""

    def __init__(self, site: Site, url: str, key: str, bucket: str) -> None:
        self.site, self.bucket = site, bucket
        self.s3: Any = boto3.Session(key, key, region_name=REGION).client("s3", endpoint_url=url)
        self.s3.create_bucket(
            Bucket=bucket, CreateBucketConfiguration={"LocationConstraint": REGION}
        )

    def status(self) -> Json:
        return self.site.api("GET", "backup-schedule")

    def make(self, keep: int = 1) -> Json:
        """Starts one backup, and returns the status after it. A failed one is not retried."""
        # Names have the time in seconds.
        time.sleep(1 - time.time() % 1)
        schedule = {
            "destination": f"s3://{self.bucket}",
            "interval_seconds": 366 * 86400,
            "keep": keep,
        }
        self.site.api("PUT", "backup-schedule", schedule)
        status = until(self.status, lambda it: (it["last"] or it["error"]) and not it["running"])
        self.site.api("DELETE", "backup-schedule")
        return status

    def objects(self) -> set[str]:
        return {it["Key"] for it in self.s3.list_objects_v2(Bucket=self.bucket).get("Contents", [])}

    def read(self, key: str) -> bytes:
        return self.s3.get_object(Bucket=self.bucket, Key=key)["Body"].read()

    def complete(self) -> set[str]:
        """The backups that are marked as complete. Each must pass `sha256sum --check`."""
        names = {key.removesuffix(".sha256") for key in self.objects() if key.endswith(".sha256")}
        for name in names:
            lines = self.read(f"{name}.sha256").decode().splitlines()
            assert lines
            for digest, key in map(str.split, lines):
                assert hashlib.sha256(self.read(key)).hexdigest() == digest, key
        return names

    def incomplete(self) -> set[str]:
        return {key.partition("/")[0] for key in self.objects() if "/" in key} - self.complete()


def name_of(status: Json) -> str:
    return status["last"]["location"].rpartition("/")[2]
