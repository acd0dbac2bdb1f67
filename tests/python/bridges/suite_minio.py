"""The guide s3-events.md with a real MinIO: ISTHMUS_TEST_MINIO, or `minio` on the PATH."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import boto3
import pytest

from guides import PASSWORD, examples, is_serving, replaced, run_aws, run_isthmus
from sites import PORTS, REGION, Site, until
from suite_s3_events import PAGE, create_topic, envelopes, summary

pytestmark = pytest.mark.soak_only

KEY = "minio-test"


@contextmanager
def minio(variables: str, directory: Path) -> Iterator[str]:
    program = os.environ.get("ISTHMUS_TEST_MINIO") or shutil.which("minio")
    if not program:
        pytest.fail("MinIO is missing: put `minio` on the PATH, or set ISTHMUS_TEST_MINIO to it")
    environment = dict(line.split("=", 1) for line in variables.splitlines())
    environment |= {"MINIO_ROOT_USER": KEY, "MINIO_ROOT_PASSWORD": KEY, "HOME": str(directory)}
    environment |= {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CI_CD": "on"}
    address = f"127.0.0.1:{PORTS.take(1)[0]}"
    command = [program, "server", "--quiet", "--address", address, directory / "objects"]
    with subprocess.Popen(command, env=environment) as process:
        try:
            until(lambda: is_serving(f"http://{address}/minio/health/cluster"))
            yield f"http://{address}"
        finally:
            process.kill()


def upload(s3: Any, keys: list[str]) -> None:
    for key in keys:
        s3.put_object(Bucket="photos", Key=key, Body=b"photo")


def test_no_event_from_minio_is_lost(tmp_path: Path) -> None:
    user, variables, notification = examples(PAGE, "From MinIO", "sh")
    waiting = tmp_path / "events"

    def stored() -> int:
        return sum(path.is_file() for path in waiting.rglob("*"))

    with Site(tmp_path / "data") as site:
        create_topic(site, tmp_path)
        run_isthmus(user, site, tmp_path)
        login = f"{PASSWORD}@127.0.0.1:{site.ports['amqp']}"
        variables = replaced(variables, "PASSWORD@isthmus:5672", login)
        with minio(replaced(variables, "/var/lib/minio/events", str(waiting)), tmp_path) as url:
            keys = {"aws_access_key_id": KEY, "aws_secret_access_key": KEY}
            s3 = boto3.client("s3", REGION, endpoint_url=url, **keys)
            s3.create_bucket(Bucket="photos")
            run_aws(notification, url, tmp_path, KEY)
            upload(s3, ["pets/cat.jpg", "notes.txt"])
            s3.delete_object(Bucket="photos", Key="pets/cat.jpg")
            assert sorted(map(summary, envelopes(site, "audit", 3))) == [
                "s3:ObjectCreated:Put notes.txt",
                "s3:ObjectCreated:Put pets%2Fcat.jpg",
                "s3:ObjectRemoved:Delete pets%2Fcat.jpg",
            ]
            [envelope] = envelopes(site, "thumbnails", 1)
            assert summary(envelope) == "s3:ObjectCreated:Put pets%2Fcat.jpg"
            assert envelope["MessageAttributes"].keys() >= {"minio-bucket", "minio-event"}
            until(lambda: stored() == 0)
            until(lambda: "rabbitmq_global_messages_confirmed_total 3\n" in site.get("/metrics")[1])

            site.kill()
            offline = [f"offline-{n}.jpg" for n in range(20)]
            upload(s3, offline)
            assert stored() == len(offline)
            site.start()
            busy = [f"busy-{n}.jpg" for n in range(200)]
            until(lambda: stored() == 0)
            with ThreadPoolExecutor() as pool:
                uploads = pool.submit(upload, s3, busy)
                until(lambda: site.count("audit") > 60)
                site.kill()
                site.start()
                uploads.result()
            until(lambda: stored() == 0)

        # What MinIO has forgotten must be on the broker's disk.
        site.kill()
        site.start()
        expected = {f"s3:ObjectCreated:Put {key}" for key in offline + busy}
        for queue in ("audit", "thumbnails"):
            assert set(map(summary, envelopes(site, queue, site.count(queue)))) == expected
