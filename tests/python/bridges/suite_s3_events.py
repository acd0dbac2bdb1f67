"""The guide s3-events.md with moto's S3."""

import json
from pathlib import Path

import pytest

from guides import ConfiguredSite, examples, replaced, run_aws, run_isthmus
from sites import REGION, Json, Site, aws_client, receive

PAGE = "s3-events.md"
pytestmark = pytest.mark.usefixtures("aws_keys")


def create_topic(site: Site, directory: Path) -> None:
    [script] = examples(PAGE, "The topic and its queues", "sh")
    run_isthmus(script, site, directory)


def envelopes(site: Site, queue: str, count: int) -> list[Json]:
    got = receive(aws_client("sqs", site.aws_url), f"{site.aws_url}/000000000000/{queue}", count)
    return [json.loads(message["Body"]) for message in got]


def summary(envelope: Json) -> str:
    event = json.loads(envelope["Message"])
    if "Records" not in event:
        return event["Event"]
    [record] = event["Records"]
    return f"{record['eventName']} {record['s3']['object']['key']}"


def test_events_from_aws_fan_out(moto: str, tmp_path: Path) -> None:
    s3, sqs, sns = (aws_client(service, moto) for service in ("s3", "sqs", "sns"))
    s3.create_bucket(Bucket="photos", CreateBucketConfiguration={"LocationConstraint": REGION})
    [script] = examples(PAGE, "From Amazon S3", "sh")
    run_aws(script, moto, tmp_path)
    url = sqs.get_queue_url(QueueName="s3-events")["QueueUrl"]
    attributes = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]
    assert json.loads(attributes["Policy"])["Statement"][0]["Resource"] == attributes["QueueArn"]
    # These wait at AWS until the bridge starts.
    s3.put_object(Bucket="photos", Key="cat.jpg", Body=b"cat")
    s3.put_object(Bucket="photos", Key="notes.txt", Body=b"notes")
    s3.delete_object(Bucket="photos", Key="cat.jpg")

    [bridge] = examples(PAGE, "From Amazon S3", "toml")
    bridge = replaced(bridge, "https://sqs.eu-west-1.amazonaws.com", moto)
    with ConfiguredSite(tmp_path / "data") as site:
        create_topic(site, tmp_path)
        site.config = tmp_path / "isthmus.toml"
        site.config.write_text(f'{bridge}aws.region = "{REGION}"\n')
        site.restart()
        direct = envelopes(site, "audit", 4)
        assert sorted(map(summary, direct)) == [
            "ObjectCreated:Put cat.jpg",
            "ObjectCreated:Put notes.txt",
            "ObjectRemoved:Delete cat.jpg",
            "s3:TestEvent",
        ]
        assert [summary(one) for one in envelopes(site, "thumbnails", 1)] == [
            "ObjectCreated:Put cat.jpg"
        ]

        topic = sns.create_topic(Name="s3-events")["TopicArn"]
        sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=attributes["QueueArn"])
        through_sns = [{"TopicArn": topic, "Events": ["s3:ObjectCreated:*"]}]
        s3.put_bucket_notification_configuration(
            Bucket="photos", NotificationConfiguration={"TopicConfigurations": through_sns}
        )
        s3.put_object(Bucket="photos", Key="dog.jpg", Body=b"dog")
        unwrapped = envelopes(site, "audit", 2)
        assert sorted(map(summary, unwrapped)) == ["ObjectCreated:Put dog.jpg", "s3:TestEvent"]
        assert [summary(one) for one in envelopes(site, "thumbnails", 1)] == [
            "ObjectCreated:Put dog.jpg"
        ]
        for envelope in direct + unwrapped:
            assert envelope["TopicArn"] == f"arn:aws:sns:{REGION}:000000000000:uploads"
            assert envelope["Subject"] == "Amazon S3 Notification"
            assert envelope["MessageAttributes"].keys() == {"Isthmus.Type"}

        # An event that every subscription filters out does not stop the bridge.
        subscriptions = site.api("GET", "topics/%2F/uploads")["subscriptions"]
        [audit] = [one["id"] for one in subscriptions if one["endpoint"].endswith("audit")]
        site.api("DELETE", f"topics/%2F/uploads/subscriptions/{audit}")
        s3.put_object(Bucket="photos", Key="unwanted.txt", Body=b"")
        s3.put_object(Bucket="photos", Key="bird.jpg", Body=b"bird")
        assert summary(*envelopes(site, "thumbnails", 1)) == "ObjectCreated:Put bird.jpg"
        site.wait("s3-events", "running", "idle", unroutable=1)
        assert site.count("thumbnails") == 0
