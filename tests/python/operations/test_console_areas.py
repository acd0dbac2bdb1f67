"""Operators' tasks in the web console: each file in browser/areas gets a broker of its own."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from broker import Broker

NODE_TESTS = Path(__file__).resolve().parents[2] / "clients" / "node"
ONE_NODE = pytest.mark.single_node("the pages show this node's ports, role and log level")
AREAS = [
    pytest.param(path, marks=[ONE_NODE] * path.name.startswith(("clients", "definitions", "health")))
    for path in sorted((NODE_TESTS / "browser" / "areas").glob("*.test.js"))
]
# Delivery streams can be created; the tests deliver no records.
FIREHOSE = {
    "aws.firehose.s3_endpoint": "http://127.0.0.1:1",
    "aws.firehose.region": "us-east-1",
    "aws.firehose.credentials": "environment",
    "aws.firehose.buckets": "fleet",
}


@pytest.mark.browser
@pytest.mark.timeout(240)
@pytest.mark.parametrize("area", AREAS, ids=lambda path: path.name.split(".")[0])
def test_area(tmp_path, area, monkeypatch):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    with Broker(tmp_path / "data", FIREHOSE) as broker:
        environment = {
            "ISTHMUS_TEST_CONSOLE": f"http://127.0.0.1:{broker.ports['http']}/",
            "ISTHMUS_TEST_URL": "amqp://guest:guest@{}:{}".format(*broker.amqp),
            "ISTHMUS_TEST_PORTS": json.dumps(broker.ports),
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        ran = subprocess.run(
            ["node", "--test-reporter=spec", area],
            cwd=NODE_TESTS,
            env=os.environ | environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=220,
            check=False,
        )
        assert ran.returncode == 0, ran.stdout
