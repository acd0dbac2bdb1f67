"""A sequence number names one record, also when a shard's offsets repeat."""

import shutil

import pytest

from anywhere import SHARED_SECRET, wait_for_sqs
from broker import Broker
from cluster import Cluster
from distant import replica_of, succeeds, wait_caught_up, wait_serving
from helpers import eventually
from test_mqtt import api
from wire import refused

from .objects import Stream, client
from .reading import Subscription, data, get, iterator, put, split

AT, AFTER, INVALID = "AT_SEQUENCE_NUMBER", "AFTER_SEQUENCE_NUMBER", "InvalidArgumentException"


def client_of(node):
    return client(f"http://127.0.0.1:{node.ports['aws']}")


def back_up(node):
    copy = node.data_dir.with_name("backup")
    assert api(node, "POST", "backup", {"directory": str(copy)})[0] == 200
    node.copy_secret(copy)
    return copy


def restart(node, stream, directory=None):
    node.kill()
    node.data_dir = directory or node.data_dir
    node.start()
    stream.kinesis = client_of(node)


def after(stream, number):
    return data(get(stream, AFTER, StartingSequenceNumber=number))


def numbers_in(stream):
    return [record["SequenceNumber"] for record in get(stream)["Records"]]


def assert_increasing(numbers):
    assert numbers == sorted(set(numbers), key=int)


@pytest.fixture
def node(tmp_path):
    with Broker(tmp_path / "data") as node:
        yield node


def test_numbers_of_a_deleted_or_another_stream_are_refused(kinesis):
    stream = Stream(kinesis)
    foreign = put(stream, b"a") + put(Stream(kinesis), b"a")
    stream.delete_stream()
    stream = Stream(kinesis, name=stream.name)
    assert_increasing(foreign + put(stream, b"b", b"c"))
    consumer = stream.register()
    for number in foreign:
        assert refused(after, stream, number)[0] == INVALID
        assert refused(Subscription, kinesis, consumer, AT, SequenceNumber=number)[0] == INVALID


def test_lost_positions_continue_at_the_restore_point(node):
    stream = Stream(client_of(node))
    consumer, shards, kept = stream.register(), stream.shards(), put(stream, b"a")
    restart(node, stream)
    kept += put(stream, b"b")
    copy = back_up(node)
    lost, stale = put(stream, b"x", b"y"), iterator(stream, "LATEST")
    with Subscription(stream.kinesis, consumer) as events:
        continuation = next(events)["ContinuationSequenceNumber"]
    restart(node, stream, copy)
    early = iterator(stream, AFTER, StartingSequenceNumber=lost[1])
    bodies = [b"c", b"d", b"e"]
    new = put(stream, *bodies)
    assert_increasing(kept + lost + new)
    assert (numbers_in(stream), stream.shards()) == (kept + new, shards)
    for each in (stale, early, iterator(stream, AT, StartingSequenceNumber=lost[1])):
        assert data(stream.get_records(ShardIterator=each)) == bodies
    with Subscription(stream.kinesis, consumer, AFTER, SequenceNumber=continuation) as events:
        assert events.take(3) == bodies
    split(stream)
    assert_increasing(new + put(stream, b"f"))


@pytest.mark.single_node("starts a standalone broker from a copy of its data")
def test_positions_of_a_term_that_the_copy_lacks_are_refused(node, tmp_path):
    stream = Stream(client_of(node))
    [kept] = put(stream, b"a")
    node.stop()
    copy = shutil.copytree(node.data_dir, tmp_path / "copy")
    stream.kinesis = client_of(node.start())
    [lost], stale = put(stream, b"x"), iterator(stream, "LATEST")
    restart(node, stream, copy)
    assert lost not in put(stream, b"b", b"c")
    assert refused(after, stream, lost)[0] == INVALID
    assert refused(stream.get_records, ShardIterator=stale)[0] == "ExpiredIteratorException"
    assert after(stream, kept) == [b"b", b"c"]


def test_a_checkpoint_ahead_of_a_promoted_replica_skips_nothing(tmp_path):
    with Cluster(tmp_path, SHARED_SECRET, size=1) as cluster, replica_of(cluster) as replica:
        wait_for_sqs(cluster)
        primary = cluster.leader()
        stream = Stream(client_of(primary))
        kept = put(stream, b"a")
        wait_caught_up(primary, replica.start())
        committed = primary.status()["committed"]
        eventually(lambda: replica.status()["committed"] >= committed, 30)
        replica.stop()
        lost = put(stream, b"x")
        primary.kill()
        succeeds(replica.start(), "promote", "--yes", "--force")
        wait_serving(replica)
        restart(replica, stream)
        wait_serving(replica)
        assert_increasing(kept + lost + put(stream, b"b", b"c"))
        assert after(stream, lost[0]) == [b"b", b"c"]
