"""Streams on disk: backups, verification, and the space that retention and deletion free."""

import json
import re
import subprocess

import pytest

from broker import Broker, binary
from helpers import eventually
from streamload import (
    SMALL,
    append,
    channel_of,
    declare,
    declare_named,
    length,
    page_bytes,
    replay,
    with_rstream,
)
from test_mqtt import api

pytestmark = [pytest.mark.heavy, pytest.mark.isthmus_only]


@pytest.fixture
def broker(tmp_path):
    with Broker(tmp_path / "data", SMALL) as started:
        yield started


def verify(directory):
    """Exit code and report of `isthmus storage verify`."""
    done = subprocess.run([binary(), "storage", "verify", "--json", directory],
                          stdout=subprocess.PIPE, check=False)
    return done.returncode, json.loads(done.stdout)


def fill(broker, stream, megabytes):
    """Returns what a new stream was sent, once most of it is in segments."""
    sent, before = [], page_bytes(broker)
    declare(broker, stream)
    append(broker, stream, sent, megabytes)
    eventually(lambda: page_bytes(broker) > before + (megabytes - 2) * 1e6)
    return sent


def test_a_backup_has_messages_offsets_and_publishers(broker, tmp_path):
    sent = fill(broker, "s", 4)
    end = len(sent)

    async def store(client):
        await (await declare_named(client, "s", "writer"))(range(end, end + 5))
        await client.store_offset("s", "reader", 77)
        # Storing has no response, and a later confirm shows that it is committed.
        await client.delete_publisher(0)
        await (await declare_named(client, "s", "writer"))(range(end + 5, end + 10))

    async def resume(client):
        stored = (await client.query_offset("s", "reader"),
                  await client.query_publisher_sequence("s", "writer"))
        await (await declare_named(client, "s", "writer"))(range(end, end + 20))
        return stored

    with_rstream(broker, store)
    api(broker, "POST", "backup", {"directory": str(tmp_path / "backup")})
    append(broker, "s", sent, 1)
    assert verify(tmp_path / "backup")[0] == 0
    with Broker(tmp_path / "backup", SMALL) as restored:
        assert with_rstream(restored, resume) == (77, end + 9)
        assert replay(restored, "s") == {n: (0, n) for n in range(end + 20)}


@pytest.mark.single_node("waits for the deletion of a log segment, which a cluster keeps")
def test_verify_finds_a_flipped_bit_in_a_segment(broker):
    first_log = min(broker.data_dir.glob("log-*.seg"))
    fill(broker, "s", 4)
    # Then a checkpoint refers to a segment.
    eventually(lambda: not first_log.exists())
    assert broker.stop() == 0
    code, report = verify(broker.data_dir)
    assert code == 0
    unused = {each["file"] for each in report["findings"]}
    segment = min(file for file in broker.data_dir.glob("pages-*.pag") if file.name not in unused)
    content = bytearray(segment.read_bytes())
    content[len(content) // 2] ^= 1
    segment.write_bytes(content)
    code, report = verify(broker.data_dir)
    assert code == 1
    damaged = {each["file"] for each in report["findings"] if each["severity"] == "damage"}
    assert damaged == {segment.name}


def test_a_size_limit_of_a_policy_and_deletion_free_disk_space(broker):
    sent = fill(broker, "s", 10)
    policy = {"pattern": "^s$", "apply-to": "streams", "definition": {"max-length-bytes": 2_000_000}}
    api(broker, "PUT", "policies/%2F/short?permanent=true", policy)
    eventually(lambda: length(broker, "s") < len(sent) / 4)
    kept = replay(broker, "s", end=len(sent))
    assert len(kept) > len(sent) / 6
    assert list(kept.items()) == list(enumerate(sent))[-len(kept):]
    # A segment stays until at least half of it is trimmed.
    eventually(lambda: page_bytes(broker) < 4_500_000)

    with channel_of(broker) as channel:
        channel.queue_delete("s")
    eventually(lambda: page_bytes(broker) == 0)


def test_messages_age_without_traffic_and_through_a_restart(broker):
    sent = {"1h": [], "1s": []}
    for age, messages in sent.items():
        declare(broker, age, max_age=age)
        append(broker, age, messages, 2)
    eventually(lambda: length(broker, "1s") == 0)
    append(broker, "1s", sent["1s"], 2)
    broker.kill()
    broker.start()
    eventually(lambda: length(broker, "1s") == 0)
    assert replay(broker, "1h") == dict(enumerate(sent["1h"]))


def test_reading_writes_nothing(broker):
    def appends():
        return int(re.search(r"\nisthmus_log_appends_total\S* (\d+)", broker.get("/metrics")[1])[1])

    sent = fill(broker, "s", 4)
    before = appends()
    for _ in range(3):
        assert replay(broker, "s") == dict(enumerate(sent))
    # The readers have acknowledged 60 times.
    assert appends() < before + 5
    assert page_bytes(broker) < 6_000_000
