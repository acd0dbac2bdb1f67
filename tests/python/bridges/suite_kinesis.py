"""Bridges to and from the Kinesis of another Isthmus and of moto, and local super streams."""

import random
import subprocess
import time
from pathlib import Path

import pytest

from accounts import AwsAccount
from broker import binary
from kinesis_peers import (
    KEYS,
    THROTTLED,
    FaultyKinesis,
    Stream,
    aggregate,
    assert_in_order,
    key_of,
)
from sites import DUPLICATE, Site, numbers, until
from suite_manage import add_user

BY_HEADER = {"dest_partition_key": "truck-${header.group}"}


def reshard_and_put(stream: Stream, bodies: list[bytes]) -> None:
    """A third of them each: before a split, before a merge, and after it."""
    third = len(bodies) // 3
    stream.put(bodies[:third])
    stream.split()
    stream.put(bodies[third : 2 * third])
    stream.merge()
    stream.put(bodies[2 * third :])


def test_keys_keep_their_order_when_entries_fail(near: Site, far: Site, name: str) -> None:
    stream = Stream(far.aws_url, name)
    near.fill(name, numbers(140), groups=KEYS)
    near.publish(name, [b"0" * (1 << 20)], groups=1)
    faults = ["partial", THROTTLED, "", "partial", "InternalFailureException", "partial", "partial"]
    with FaultyKinesis(far.ports["aws"], PutRecords=faults) as proxy:
        near.bridge(name, src_queue=name, **BY_HEADER, **stream.end("dest", proxy.url))
        until(lambda: len(faults) < 5)
        stream.split()
        stream.merge()
        near.wait(name, forwarded=140, rejected=1)
    assert not faults and not proxy.overlaps
    assert_in_order(stream.bodies(140), 140)
    assert all(record["PartitionKey"] == key_of(record["Data"]) for record in stream.records())
    [dead] = near.take(f"bridge.{name}.dead-letters", 1)
    assert "the limit is 1048576" in dead.headers["x-isthmus-error"]


def test_the_partition_key(near: Site, far: Site, name: str) -> None:
    stream = Stream(far.aws_url, name, 1)
    near.fill(name, [b"routing key"])
    near.publish(name, [b"group"], headers={"JMSXGroupID": "g", "id": ""})
    near.publish(name, [b"template"], headers={"JMSXGroupID": "g", "id": "é" * 256})
    near.publish(name, [b"hash"], headers={"id": "x" * 257})
    keys = {"src_queue": name, "dest_partition_key": "${header.id}"} | stream.end("dest")
    assert "no headers" in near.try_bridge(name, set_headers={"a": "b"}, **keys)[1]["reason"]
    with FaultyKinesis(far.ports["aws"], DescribeStreamSummary=["AccessDeniedException"]) as proxy:
        near.bridge(name, **keys | stream.end("dest", proxy.url))
        assert near.wait(name, forwarded=4)["to"] == f"Kinesis {name}"
        assert near.act(name, "test")["ok"]
    found = {record["Data"]: record["PartitionKey"] for record in stream.records()}
    assert len(found.pop(b"hash")) == 32
    assert found == {b"routing key": name, b"group": "g", b"template": "é" * 256}


def test_parents_are_read_before_their_children(near: Site, far: Site, name: str) -> None:
    stream, bodies = Stream(far.aws_url, name), numbers(180)
    reshard_and_put(stream, bodies[:150])
    faults = [
        "",
        "",
        "ExpiredIteratorException",
        THROTTLED,
        "cut-after",
        "ExpiredIteratorException",
    ]
    with FaultyKinesis(far.ports["aws"], GetRecords=faults) as proxy:
        near.bridge(name, dest_queue=name, **stream.end("src", proxy.url))
        near.wait(name, forwarded=150)
        reshard_and_put(stream, bodies[150:])
        near.wait(name, forwarded=180, lag_seconds=0)
        assert near.act(name, "test")["ok"]
    got = near.take(name, 180)
    assert_in_order([message.body for message in got], 180)
    assert all(m.headers["x-kinesis-partition-key"] == key_of(m.body) for m in got)
    assert not faults and not any(DUPLICATE in message.headers for message in got)


def test_a_backlog_of_many_shards_is_merged_by_arrival(near: Site, far: Site, name: str) -> None:
    stream, expected = Stream(far.aws_url, name, 100), []
    # The large records of one key are more than their shard may hold at once.
    records = [(f"key-{n}", 10) for n in range(150)] + [("large", 900_000)] * 6
    for number, (key, size) in enumerate(random.Random(0).sample(records, len(records))):
        expected.append((b"%d" % number).ljust(size))
        stream.client.put_record(StreamName=name, PartitionKey=key, Data=expected[-1])
        time.sleep(0.002)
    near.bridge(name, dest_queue=name, **stream.end("src"))
    got = [message.body for message in near.take(name, len(expected))]
    assert [(int(body[:9]), len(body)) for body in got] == list(enumerate(map(len, expected)))


def test_a_checkpoint_within_an_aggregate(near: Site, far: Site, name: str) -> None:
    stream, bodies = Stream(far.aws_url, name, 1), numbers(10)
    damaged = aggregate(bodies)[:-1]
    for data in (aggregate(bodies), damaged):
        stream.client.put_record(StreamName=name, PartitionKey="a", Data=data)
    far.declare(name, x_max_length=4, x_overflow="reject-publish")
    keys = {"dest_uri": far.uri(), "dest_queue": name, "src_prefetch_count": 1}
    near.bridge(name, **keys, **stream.end("src"))
    near.wait(name, "full", forwarded=4)
    near.act(name, "pause")
    near.wait(name, "paused")
    near.bridge(name, **keys | {"dest_queue": f"{name}.rest"}, **stream.end("src"))
    near.act(name, "resume")
    got = far.take(name, 4) + far.take(f"{name}.rest", 7)
    assert [message.body for message in got] == [*bodies, damaged]
    assert got[9].headers["x-kinesis-partition-key"] == key_of(bodies[9])


def test_starts_and_a_stream_that_is_created_again(near: Site, far: Site, name: str) -> None:
    stream = Stream(far.aws_url, name, 1)
    stream.put([b"0", b"1"])
    near.bridge(name, dest_queue=name, src_start="LATEST", **stream.end("src"))
    near.wait_open(name)
    stream.put([b"2"])
    assert near.bodies(name, 1) == [b"2"]
    stream.client.delete_stream(StreamName=name)
    stream.create(1)
    stream.put([b"3"])
    assert near.bodies(name, 1) == [b"3"]
    # Another start, and then another bridge, begin without the checkpoint.
    for _ in range(2):
        near.bridge(name, dest_queue=name, **stream.end("src"))
        assert near.bodies(name, 1) == [b"3"]
        near.api("DELETE", f"parameters/shovel/%2F/{name}")


def test_a_super_stream_goes_to_kinesis_and_back(near: Site, far: Site, name: str) -> None:
    local, remote, bodies = Stream(near.aws_url, name), Stream(far.aws_url, name, 3), numbers(120)
    back = Stream(near.aws_url, f"{name}.back")
    reshard_and_put(local, bodies[:90])
    near.bridge("out", src_super_stream=name, **remote.end("dest"))
    loop = near.try_bridge("in", dest_super_stream=name, **remote.end("src"))
    assert "would move its messages back" in loop[1]["reason"]
    near.bridge("in", dest_super_stream=back.name, **remote.end("src"))
    assert near.wait("out", forwarded=90, backlog=0)["from"] == f"super stream {name}"
    near.act("out", "pause")
    near.wait("out", "paused")
    local.put(bodies[90:99])
    near.wait("out", "paused", backlog=9)
    near.act("out", "resume")
    reshard_and_put(local, bodies[99:])
    back.split()
    assert_in_order(back.bodies(120), 120)
    assert all(record["PartitionKey"] == key_of(record["Data"]) for record in back.records())


def test_a_super_stream_of_rabbitmq_and_its_permissions(near: Site, name: str) -> None:
    near.api("PUT", f"stream/super-streams/%2F/{name}", {"partitions": 3})
    near.fill(f"in.{name}", numbers(35), groups=KEYS)
    near.bridge("in", src_queue=f"in.{name}", dest_super_stream=name, **BY_HEADER)
    add_user(near, name, "policymaker", "^(amq.default|out.*)$")
    keys = {"src_super_stream": name, "dest_queue": f"out.{name}"}
    assert near.try_bridge("out", user=name, **keys)[0] == 201
    assert f"{name}-0" in near.wait("out", "refused")["reason"]
    add_user(near, name, "policymaker", ".*")
    near.act("out", "restart")
    assert_in_order(near.bodies(f"out.{name}", 35), 35)


@pytest.mark.parametrize("read", [[b"0"], []], ids=["after a read", "never read"])
def test_messages_that_expire_during_a_pause_are_logged(near: Site, name: str, read: list[bytes]) -> None:
    stream = Stream(near.aws_url, name, 1)
    for body in read:
        stream.put([body])
    near.bridge(name, src_super_stream=name, dest_queue=f"out.{name}")
    near.wait_open(name)
    near.wait(name, forwarded=len(read))
    near.act(name, "pause")
    near.wait(name, "paused")
    stream.put([b"1", b"2", b"3"])
    policy = {"pattern": f"^{name}-0$", "definition": {"max-age": "1s"}}
    near.api("PUT", f"policies/%2F/{name}", policy)
    until(lambda: near.count(f"{name}-0") == 0)
    near.api("DELETE", f"policies/%2F/{name}")
    near.act(name, "resume")
    stream.put([b"4"])
    assert near.bodies(f"out.{name}", len(read) + 1) == [*read, b"4"]
    [line] = until(lambda: [one for one in near.output if "expired before" in one and name in one])
    assert "messages=3" in line


def test_kills_lose_and_reorder_nothing(far: Site, name: str, tmp_path: Path) -> None:
    source, target, count = Stream(far.aws_url, name), Stream(far.aws_url, f"{name}.copy"), 210
    reshard_and_put(source, numbers(count))
    with Site(tmp_path / "data") as site:
        site.bridge("in", dest_queue="in", src_prefetch_count=2, **source.end("src"))
        site.bridge("copy", src_prefetch_count=10, **source.end("src"), **target.end("dest"))
        until(lambda: site.status("copy")["counts"]["forwarded"] > 20)
        site.kill()
        site.start()
        first = until(lambda: dict.fromkeys(target.bodies(0)), lambda found: len(found) == count)
        assert_in_order(list(first), count)
        assert_in_order(site.bodies("in", count), count)


def test_through_an_account_and_back(near: Site, cloud_account: AwsAccount, name: str) -> None:
    stream = cloud_account.stream()
    near.fill(name, numbers(21), groups=KEYS)
    near.bridge("out", src_queue=name, **BY_HEADER, **stream.end("dest"))
    near.bridge("in", dest_queue=f"{name}.back", **stream.end("src"))
    assert_in_order(near.bodies(f"{name}.back", 21), 21)


def test_the_file_and_grants(near: Site, tmp_path: Path) -> None:
    arn, file = "arn:aws:kinesis:eu-west-1:123456789012:stream/s", tmp_path / "isthmus.toml"
    for start, expected in [("1h", ""), ("last", "from.start: must be first")]:
        file.write_text(
            f'[[bridges]]\nname = "b"\nfrom = {{ kinesis = "{arn}", start = "{start}" }}\n'
            'to = { super_stream = "s", partition_key = "eu.${routing_key}" }\n'
        )
        done = subprocess.run(
            [binary(), "check", file], capture_output=True, text=True, check=False
        )
        assert expected in done.stdout + done.stderr and bool(done.returncode) == bool(expected)
    keys = {"src_protocol": "kinesis", "src_uri": arn, "aws_endpoint": near.aws_url}
    assert "bridge_grants" in near.try_bridge("b", dest_queue="q", **keys)[1]["reason"]
