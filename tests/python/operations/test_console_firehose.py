"""The console's Firehose forms, in a browser, with moto's S3."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import boto3
import pytest

from broker import Broker
from helpers import eventually
from test_console_areas import FIREHOSE, NODE_TESTS


@pytest.fixture
def s3_url(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    # Importing moto is slow, and every run collects this file.
    from moto.server import ThreadedMotoServer

    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
    server.start()
    yield f"http://127.0.0.1:{server.get_host_and_port()[1]}"
    server.stop()


@pytest.mark.browser
@pytest.mark.timeout(300)
def test_a_wrong_bucket_is_fixed_in_the_form(tmp_path: Path, s3_url: str) -> None:
    s3 = boto3.session.Session().client("s3", endpoint_url=s3_url, region_name="us-east-1")
    s3.create_bucket(Bucket="fleet")
    settings = FIREHOSE | {
        "aws.firehose.s3_endpoint": s3_url,
        "aws.firehose.buckets": "*",
        "aws.firehose.targets": "127.0.0.1",
    }
    with Broker(tmp_path / "data", settings) as broker:
        environment = {
            "ISTHMUS_TEST_CONSOLE": f"http://127.0.0.1:{broker.ports['http']}/",
            "ISTHMUS_TEST_BUCKET": "fleet",
        }
        subprocess.run(
            ["node", "--test-reporter=spec", "browser/firehose.test.js"],
            cwd=NODE_TESTS,
            env=os.environ | environment,
            timeout=220,
            check=True,
        )
        eventually(lambda: s3.list_objects_v2(Bucket="fleet")["KeyCount"], 60)
        [entry] = s3.list_objects_v2(Bucket="fleet", Prefix="orders/")["Contents"]
        assert s3.get_object(Bucket="fleet", Key=entry["Key"])["Body"].read() == b"order 7\n"
