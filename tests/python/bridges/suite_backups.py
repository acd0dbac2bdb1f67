"""Scheduled backups with a real MinIO, restored as backup.md describes."""

import os
from pathlib import Path

import boto3
import pika
import pytest

from guides import MANUAL, replaced, run_aws, run_isthmus
from sites import REGION, Site, until
from suite_minio import KEY, minio

pytestmark = pytest.mark.soak_only

PERSISTENT = pika.BasicProperties(delivery_mode=2)


def test_a_scheduled_backup_restores_from_minio(tmp_path: Path) -> None:
    # The last message makes a file large enough for a multipart upload.
    bodies = [os.urandom(1 << (number % 19)) for number in range(400)] + [os.urandom(20 << 20)]
    staging = tmp_path / "staging"
    staging.mkdir()
    with minio(f"MINIO_REGION={REGION}", tmp_path) as url:
        s3 = boto3.Session(KEY, KEY, region_name=REGION).client("s3", endpoint_url=url)
        settings = {"s3_region": REGION, "s3_endpoint": url, "s3_staging_dir": staging}
        site = Site(tmp_path / "data", {"limits.message_bytes_max": "32 MiB"})
        site.settings |= {f"backup.{key}": value for key, value in settings.items()}
        site.settings["backup.s3_credentials"] = "environment"
        site.extra_env |= {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": KEY}

        def objects() -> dict[str, int]:
            listed = s3.list_objects_v2(Bucket="backups").get("Contents", [])
            return {one["Key"].removeprefix("isthmus/"): one["Size"] for one in listed}

        def status() -> dict:
            return site.api("GET", "backup-schedule")

        with site:
            with pika.BlockingConnection(pika.ConnectionParameters(*site.amqp)) as connection:
                channel = connection.channel()
                channel.confirm_delivery()
                channel.queue_declare("jobs", durable=True)
                for body in bodies:
                    channel.basic_publish("", "jobs", body, PERSISTENT)
            enable = "isthmus backup-schedule enable s3://backups/isthmus --keep 2 --every"
            run_isthmus(f"{enable} 2s", site, tmp_path)
            assert "404 NoSuchBucket" in until(lambda: status()["error"])

            s3.create_bucket(Bucket="backups")
            s3.put_object(Bucket="backups", Key="isthmus/notes.txt", Body=b"not a backup")
            seen = set()
            until(lambda: seen.add((status()["last"] or {}).get("location")) or len(seen) > 4)
            run_isthmus(f"{enable} 300d", site, tmp_path)
            until(lambda: not status()["running"])
            name = status()["last"]["location"].rpartition("/")[2]
            assert status()["error"] is None and not list(staging.iterdir())

        stored = objects()
        complete = {key.removesuffix(".sha256") for key in stored if key.endswith(".sha256")}
        assert len(complete) == 2 and name in complete
        assert {key.partition("/")[0] for key in stored if "/" in key} == complete
        assert "notes.txt" in stored and max(stored.values()) > 16 << 20
        lines = (MANUAL / "backup.md").read_text().splitlines()
        download = "\n".join(line for line in lines if line.startswith("    aws s3"))
        run_aws(replaced(download, "NAME", name), url, tmp_path, KEY)

    site.copy_secret(tmp_path / name)
    with (
        Site(tmp_path / name) as restored,
        pika.BlockingConnection(pika.ConnectionParameters(*restored.amqp)) as connection,
    ):
        channel = connection.channel()
        assert list(iter(lambda: channel.basic_get("jobs", auto_ack=True)[2], None)) == bodies
