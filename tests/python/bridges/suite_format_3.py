"""A data directory that dfe51ce2 wrote opens whole, and its messages keep their ids.

The archive has a checkpoint, pages and a log. Running this file with ISTHMUS_BIN set to that release
writes it.
"""

import json
import tarfile
import tempfile
from pathlib import Path

import pytest

import rawopenwire as wire
from sites import Site, aws_client, until

ARCHIVE = Path(__file__).with_name("format-3.tar.xz")
SETTINGS = {"storage.segment_bytes": "1 MiB", "storage.body_cache_bytes": "8 MiB"}
BACKLOG = [b"%d " % n * (100 + n % 97) for n in range(6000)]


def look(site):
    """What SQS and JMS clients see of the queue `mixed`; the messages stay in it."""
    sqs = aws_client("sqs", site.aws_url)
    url = sqs.get_queue_url(QueueName="mixed")["QueueUrl"]
    with wire.OpenWire(site.ports["any"]) as jms:
        jms.login().consume("mixed", browses=True)
        jms_ids = [wire.Fields(each.id[2:]).text() for each in iter(jms.receive, None)]
    got = sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10, VisibilityTimeout=0)["Messages"]
    texts = [each["Body"] for each in got]
    texts = [json.loads(text)["MessageId"] if text.startswith("{") else text for text in texts]
    return {"jms": jms_ids, "sqs": [each["MessageId"] for each in got], "bodies": texts}


def write_archive():
    with tempfile.TemporaryDirectory() as top, Site(Path(top) / "data", SETTINGS) as site:
        site.fill("mixed", [b"amqp"])
        sqs, sns = (aws_client(each, site.aws_url) for each in ("sqs", "sns"))
        sqs.send_message(
            QueueUrl=sqs.get_queue_url(QueueName="mixed")["QueueUrl"], MessageBody="sqs"
        )
        arn = sns.create_topic(Name="mixed")["TopicArn"]
        sns.subscribe(TopicArn=arn, Protocol="sqs", Endpoint=arn.replace(":sns:", ":sqs:"))
        sns.publish(TopicArn=arn, Message="sns")
        site.publish("mixed", [b"amqp to sns"], "amq.topic")
        for at in range(0, len(BACKLOG), 200):
            site.fill("backlog", BACKLOG[at : at + 200])
        until(lambda: any(site.data_dir.glob("*.pag")) and any(site.data_dir.glob("*.ckp")))
        site.publish("mixed", [b"in the log"])
        Path(top, "expected.json").write_text(json.dumps(look(site)))
        site.stop()
        (site.data_dir / "keys.secret").unlink()
        with tarfile.open(ARCHIVE, "w:xz") as archive:
            archive.add(top, ".", filter=lambda entry: None if "spare" in entry.name else entry)


@pytest.mark.single_node("opens an earlier release's standalone data")
def test_format_3_opens_with_the_same_messages_and_ids(tmp_path):
    with tarfile.open(ARCHIVE) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(tmp_path)
    expected = json.loads((tmp_path / "expected.json").read_text())
    assert len(expected["sqs"]) == 5
    with Site(tmp_path / "data", SETTINGS) as site:
        assert look(site) == expected
        # New checkpoints refer to the old pages.
        old = set(site.data_dir.glob("*.ckp"))
        for at in range(0, len(BACKLOG), 1000):
            site.publish("backlog", BACKLOG[at : at + 1000])
        until(lambda: set(site.data_dir.glob("*.ckp")) - old)
        assert look(site.restart()) == expected
        assert site.bodies("backlog", 2 * len(BACKLOG)) == BACKLOG * 2


if __name__ == "__main__":
    write_archive()
