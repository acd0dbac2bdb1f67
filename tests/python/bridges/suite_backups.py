"""Scheduled backups with a real MinIO, restored as backup.md describes."""

import os
import random
import time
from collections import Counter
from pathlib import Path

import boto3
import pika
import pytest

import s3_backups
import sites
from guides import MANUAL, replaced, run_aws, run_isthmus
from s3_backups import Backups, FaultyS3, backup_site, name_of
from sites import REGION, Site, until
from suite_minio import KEY, minio

pytestmark = pytest.mark.soak_only

PERSISTENT = pika.BasicProperties(delivery_mode=2)


def test_a_scheduled_backup_restores_from_minio(tmp_path: Path) -> None:
    # The last message makes a file large enough for a multipart upload.
    bodies = [os.urandom(1 << (number % 19)) for number in range(400)] + [os.urandom(20 << 20)]
    staging = tmp_path / "staging"
    with minio(f"MINIO_REGION={REGION}", tmp_path) as url:
        s3 = boto3.Session(KEY, KEY, region_name=REGION).client("s3", endpoint_url=url)
        site = backup_site(tmp_path, url, KEY)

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


@pytest.mark.timeout(1800)
def test_only_whole_backups_count_when_replies_are_cut_and_delayed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sites, "PATIENCE_S", 400)
    bodies = [os.urandom(1 << (number % 19)) for number in range(100)] + [os.urandom(20 << 20)]
    damage = [s3_backups.LOST, s3_backups.CUT, s3_backups.CUT_WITHOUT_LENGTH, s3_backups.DELAYED]
    errors = [reply for reply in s3_backups.REPLIES if "AccessDenied" not in reply]
    seed, met, stalls = random.randrange(1 << 32), Counter(), ["complete"]
    chance = random.Random(seed)
    print("seed", seed)

    def temporary(operation: str, _: str) -> str | None:
        if operation in stalls:
            stalls.remove(operation)
            return s3_backups.STALLED
        # Each operation meets each kind of damage. The listing before a backup gives up after 3 s.
        untried = [fault for fault in damage if not met[operation, fault]]
        fault = untried[0] if untried else chance.choice(damage + errors)
        if chance.random() < (0.8 if operation == "list" else 0.5):
            return None
        met[operation, fault] += 1
        return fault

    with (
        minio(f"MINIO_REGION={REGION}", tmp_path) as url,
        FaultyS3(url) as proxy,
        backup_site(tmp_path, proxy.url, KEY) as site,
    ):
        site.fill("jobs", bodies)
        backups, made = Backups(site, url, KEY, "backups"), []
        proxy.fault = temporary
        operations = ["list", "create", "part", "complete", "put", "delete"]
        while len(made) < 4 or not all(met[it, fault] for it in operations for fault in damage):
            status = backups.make()
            if status["error"]:
                assert "cannot list" in status["error"] and not status["last"]
                continue
            made.append(name_of(status))
            # `make` enables the schedule anew, so each backup is a first one, which replaces none.
            assert backups.complete() == set(made[-2:]) and not backups.incomplete()
        print(len(made), "backups met", met.total(), "faults")

        for lied_about in "complete", "put":
            proxy.fault = lambda it, _, at=lied_about: (
                s3_backups.FALSE_SUCCESS if it == at else None
            )
            assert "is missing" in backups.make()["error"]
            assert backups.complete() == set(made[-2:])

        # A crash in the middle of an upload.
        reached = []
        proxy.fault = lambda it, _: (
            reached.append(it) or (s3_backups.STALLED if it == "complete" else None)
        )
        time.sleep(1)
        schedule = {"destination": "s3://backups", "interval_seconds": 366 * 86400, "keep": 1}
        site.api("PUT", "backup-schedule", schedule)
        until(lambda: "complete" in reached)
        site.kill()
        assert backups.complete() == set(made[-2:])
        proxy.fault = lambda *_: None
        site.start()
        name = name_of(until(backups.status, lambda it: it["last"] and not it["running"]))
        assert backups.complete() == {made[-1], name} and not backups.incomplete()
        (tmp_path / name).mkdir()
        for key in backups.objects():
            if key.startswith(f"{name}/"):
                (tmp_path / key).write_bytes(backups.read(key))

    site.copy_secret(tmp_path / name)
    with Site(tmp_path / name) as restored:
        assert restored.bodies("jobs", len(bodies)) == bodies
