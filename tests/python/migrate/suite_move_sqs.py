"""Moves queues from SQS and back, with moto as AWS and the grant of the guide."""

import re
import time
from pathlib import Path
from urllib.request import urlopen

import boto3
import pytest
from moto.server import ThreadedMotoServer

from moving import NewBroker, checksum

pytestmark = pytest.mark.soak_only

GUIDE = Path(__file__).resolve().parents[3] / "docs/guides/migrate-aws.md"
REGION = "eu-west-1"
ATTRIBUTES = {"n": {"DataType": "Number", "StringValue": "7"},
              "raw": {"DataType": "Binary", "BinaryValue": b"\xff\x00"}}


@pytest.fixture
def moto(monkeypatch):
    for name, value in {"ACCESS_KEY_ID": "test", "SECRET_ACCESS_KEY": "test",
                        "EC2_METADATA_DISABLED": "true"}.items():
        monkeypatch.setenv(f"AWS_{name}", value)
    server = ThreadedMotoServer("127.0.0.1", 0, verbose=False)
    server.start()
    url = f"http://127.0.0.1:{server.get_host_and_port()[1]}"
    yield url
    # All of moto's servers in a process share their queues.
    urlopen(f"{url}/moto-api/reset", data=b"").close()
    server.stop()


@pytest.fixture
def new(tmp_path, moto, monkeypatch):
    grant = re.search(r"\[\[bridge_grants\]\].*?(?=```)", GUIDE.read_text(), re.DOTALL)[0]
    (tmp_path / "isthmus.toml").write_text(grant.replace(f"https://sqs.{REGION}.amazonaws.com", moto))
    monkeypatch.setenv("ISTHMUS_CONFIG", str(tmp_path / "isthmus.toml"))
    with NewBroker(tmp_path / "new") as broker:
        yield broker


def look(sqs, url):
    """Receives all messages, and makes them visible again."""
    options = {"MessageAttributeNames": ["n", "raw"], "MaxNumberOfMessages": 10,
               "WaitTimeSeconds": 1, "VisibilityTimeout": 300}
    # A long poll that the stopped move has left behind hides messages for 30 s.
    messages, deadline = [], time.monotonic() + 45
    while len(messages) < 40 and time.monotonic() < deadline:
        messages += sqs.receive_message(QueueUrl=url, **options).get("Messages", [])
    for message in messages:
        sqs.change_message_visibility(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"],
                                      VisibilityTimeout=0)
    assert all(message["MessageAttributes"] == ATTRIBUTES for message in messages)
    return sorted(message["Body"] for message in messages)


@pytest.mark.parametrize("name", ["billing", "billing.fifo"])
def test_a_queue_moves_and_goes_back(moto, new, name):
    local = f"http://127.0.0.1:{new.ports['aws']}"
    there, here = (boto3.client("sqs", endpoint_url=at, region_name=REGION) for at in (moto, local))
    is_fifo = name.endswith(".fifo")
    attributes = {"FifoQueue": "true", "ContentBasedDeduplication": "true"} if is_fifo else {}
    old_url, new_url = (sqs.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"]
                        for sqs in (there, here))
    bodies = [f"bill {number:02}" for number in range(40)]
    for body in bodies:
        group = {"MessageGroupId": body[-2:]} if is_fifo else {}
        there.send_message(QueueUrl=old_url, MessageBody=body, MessageAttributes=ATTRIBUTES, **group)
    new.migrate("move", name, "--from", f"{moto}/123456789012", "--option", f"aws-region={REGION}")
    totals = {"count": 40, "checksum": checksum(body.encode() for body in bodies)}
    assert new.wait_idle(name)["forward"]["stored"] == totals
    assert look(here, new_url) == bodies
    new.migrate("rollback", name)
    assert new.wait_idle(name)["back"]["stored"] == totals
    assert look(there, old_url) == bodies
    new.migrate("finish", name)
