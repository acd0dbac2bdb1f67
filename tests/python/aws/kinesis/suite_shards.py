"""Hash key ranges, splits, merges and lists of shards."""

import time

import pytest

from helpers import eventually
from test_mqtt import api
from wire import refused

from .objects import HASH_KEYS, Stream, hash_range, is_open, shard_id

INVALID = "InvalidArgumentException"
HALF, LAST = HASH_KEYS // 2, HASH_KEYS - 1


def numbers(shards):
    return [int(shard["ShardId"].removeprefix("shardId-")) for shard in shards]


def assert_cover(shards):
    """What KCL checks before it starts."""
    firsts, lasts = zip(*sorted(map(hash_range, shards)), strict=True)
    assert [*firsts, HASH_KEYS] == [0, *(last + 1 for last in lasts)]


def split(stream, number, key):
    stream.split_shard(ShardToSplit=shard_id(number), NewStartingHashKey=str(key))


def merge(stream, one, other):
    stream.merge_shards(ShardToMerge=shard_id(one), AdjacentShardToMerge=shard_id(other))


def scale(stream, count):
    return stream.update_shard_count(TargetShardCount=count, ScalingType="UNIFORM_SCALING")


def put(stream, key):
    return stream.put_record(PartitionKey="k", ExplicitHashKey=str(key), Data=b"a")


@pytest.mark.parametrize("count", [1, 3, 7])
def test_the_ranges_of_a_new_stream_cover_every_hash_key(kinesis, count):
    shards = Stream(kinesis, count).shards()
    assert numbers(shards) == list(range(count))
    assert_cover(shards)


def test_a_split_closes_the_parent_and_opens_two_children(stream):
    before, record = stream.shards(), put(stream, 7)
    split(stream, 0, 100)
    parent, other, low, high = stream.shards()
    assert (hash_range(parent), other) == (hash_range(before[0]), before[1])
    assert (hash_range(low), hash_range(high)) == ((0, 99), (100, HALF - 1))
    for child in (low, high):
        assert child["ParentShardId"] == shard_id(0) and "AdjacentParentShardId" not in child
    span = parent["SequenceNumberRange"]
    order = [span["StartingSequenceNumber"], record["SequenceNumber"], span["EndingSequenceNumber"],
             low["SequenceNumberRange"]["StartingSequenceNumber"]]
    assert sorted(set(order), key=int) == order
    assert numbers([put(stream, 99), put(stream, 100)]) == [2, 3]
    code, message = refused(split, stream, 0, 50)
    assert code == INVALID and "already been merged or split" in message
    assert stream.shards()[0] == parent and stream.summary()["OpenShardCount"] == 3


def test_wrong_splits_and_merges_change_nothing(kinesis):
    stream = Stream(kinesis, 4)
    before = stream.shards()
    for key in (0, 1, HALF // 2 - 1, HALF, HASH_KEYS):
        assert refused(split, stream, 0, key)[0] == INVALID
    assert refused(split, stream, 0, "01")[0] == "ValidationException"
    assert refused(split, stream, 4, 5)[0] == "ResourceNotFoundException"
    for pair in [(0, 2), (1, 1), (3, 0)]:
        assert refused(merge, stream, *pair)[0] == INVALID
    for count in (1, 9):
        assert refused(scale, stream, count)[0] == INVALID
    scale(stream, 4)
    assert stream.shards() == before


def test_a_merge_names_both_parents(stream):
    merge(stream, 1, 0)
    *parents, child = stream.shards()
    assert not any(map(is_open, parents)) and hash_range(child) == (0, LAST)
    assert (child["ParentShardId"], child["AdjacentParentShardId"]) == (shard_id(1), shard_id(0))
    assert refused(merge, stream, 0, 2)[0] == INVALID


def test_scaling_makes_equal_shards(stream):
    split(stream, 1, HALF + 1000)
    for current, target in [(3, 5), (5, 10), (10, 7), (7, 4)]:
        answer = scale(stream, target)
        assert (answer["CurrentShardCount"], answer["TargetShardCount"]) == (current, target)
        shards = stream.shards(ShardFilter={"Type": "AT_LATEST"})
        assert_cover(shards)
        sizes = [last - first for first, last in map(hash_range, shards)]
        assert sizes == pytest.approx([HASH_KEYS / target] * target, rel=1e-12)
        assert [put(stream, hash_range(shard)[1])["ShardId"] for shard in shards] == [
            shard["ShardId"] for shard in shards]
    assert numbers(stream.shards(ShardFilter={"Type": "AT_TRIM_HORIZON"})) == [0, 1]


def import_history(broker, name, *hours_ago):
    """Shard 0 is split into 1 and 2, which are merged into 3. Returns when that happened."""
    start, first, second = times = [int(time.time()) - hours * 3600 for hours in hours_ago]
    shards = [
        {"number": number, "stream": f"{name}-{number}", "first_hash_key": str(low),
         "last_hash_key": str(high), "parents": parents, "opened_ms": opened * 1000,
         "closed_ms": closed and closed * 1000}
        for number, (low, high, parents, opened, closed) in enumerate([
            (0, LAST, [], start, first), (0, 9, [0], first, second), (10, LAST, [0], first, second),
            (0, LAST, [1, 2], second, None)])]
    entry = {"vhost": "/", "name": name, "shards": shards, "retention_hours": 72}
    assert api(broker, "POST", "definitions", {"data_streams": [entry]})[0] == 204
    return times


def test_shard_filters(broker, kinesis, name):
    start, first, second = import_history(broker, name, 3, 2, 1)
    for kind, more, expected in [
        ("AFTER_SHARD_ID", {"ShardId": shard_id(1)}, [2, 3]),
        ("AT_TRIM_HORIZON", {}, [0]),
        ("FROM_TRIM_HORIZON", {}, [0, 1, 2, 3]),
        ("AT_LATEST", {}, [3]),
        ("AT_TIMESTAMP", {"Timestamp": start - 60}, [0]),
        ("AT_TIMESTAMP", {"Timestamp": first}, [1, 2]),
        ("AT_TIMESTAMP", {"Timestamp": second + 1}, [3]),
        ("FROM_TIMESTAMP", {"Timestamp": first}, [0, 1, 2, 3]),
        ("FROM_TIMESTAMP", {"Timestamp": first + 1}, [1, 2, 3]),
    ]:
        shards = kinesis.list_shards(StreamName=name, ShardFilter={"Type": kind} | more)["Shards"]
        assert numbers(shards) == expected, (kind, more)
    for wrong in [{"Type": "AFTER_SHARD_ID"}, {"Type": "AT_TIMESTAMP"},
                  {"Type": "AT_LATEST", "Timestamp": start}]:
        assert refused(kinesis.list_shards, StreamName=name, ShardFilter=wrong)[0] == INVALID


def test_closed_shards_are_deleted_after_their_retention(broker, kinesis, name):
    def listed(**parameters):
        return numbers(kinesis.list_shards(StreamName=name, **parameters)["Shards"])

    import_history(broker, name, 100, 80, 30)
    eventually(lambda: listed() == [1, 2, 3], 60)
    assert listed(ShardFilter={"Type": "AT_TRIM_HORIZON"}) == [1, 2]
    shorter = kinesis.decrease_stream_retention_period
    shorter(StreamName=name, RetentionPeriodHours=24)
    eventually(lambda: listed() == [3], 60)
    partitions = api(broker, "GET", f"stream/super-streams/%2F/{name}")[1]["partitions"]
    assert [one["name"] for one in partitions] == [f"{name}-3"]
    kinesis.split_shard(StreamName=name, ShardToSplit=shard_id(3), NewStartingHashKey="5")
    assert listed() == [3, 4, 5]


def test_a_closed_shard_stays_until_it_is_empty(broker, kinesis, name):
    def listed():
        return numbers(kinesis.list_shards(StreamName=name)["Shards"])

    api(broker, "PUT", f"stream/super-streams/%2F/{name}", {"partitions": 2})
    kinesis.put_record(StreamName=name, PartitionKey="k", ExplicitHashKey="0", Data=b"a")
    shards = [
        {"number": number, "stream": f"{name}-{number}", "first_hash_key": str(low),
         "last_hash_key": str(high), "parents": parents, "closed_ms": None if parents else 1}
        for number, (low, high, parents) in enumerate([(0, 9, []), (10, LAST, []), (0, LAST, [0, 1])])]
    entry = {"vhost": "/", "name": name, "shards": shards, "retention_hours": 48}
    assert api(broker, "POST", "definitions", {"data_streams": [entry]})[0] == 204
    eventually(lambda: listed() == [0, 2], 60)
    limit = {"pattern": f"^{name}-0$", "apply-to": "streams", "definition": {"max-age": "1s"}}
    api(broker, "PUT", f"policies/%2F/{name}", limit)
    oldest = kinesis.get_shard_iterator(StreamName=name, ShardId=shard_id(0),
                                        ShardIteratorType="TRIM_HORIZON")["ShardIterator"]
    eventually(lambda: not kinesis.get_records(ShardIterator=oldest)["Records"], 60)
    # A change of the shards makes the broker look at once, instead of within a minute.
    kinesis.decrease_stream_retention_period(StreamName=name, RetentionPeriodHours=24)
    eventually(lambda: listed() == [2], 60)


def test_pages_of_shards(kinesis, stream):
    scale(stream, 4)
    first = stream.list_shards(MaxResults=3, ShardFilter={"Type": "AT_LATEST"})
    token = {"NextToken": first["NextToken"]}
    for last in (kinesis.list_shards(**token), stream.list_shards(**token)):
        assert numbers(first["Shards"] + last["Shards"]) == [2, 3, 4, 5] and "NextToken" not in last
    assert refused(kinesis.list_shards, StreamName=stream.name, **token)[0] == INVALID
    assert refused(kinesis.list_shards, NextToken="AAAA")[0] == INVALID
    assert refused(kinesis.list_streams, **token)[0] == INVALID
    assert numbers(stream.shards(ExclusiveStartShardId=shard_id(3))) == [4, 5]
    pages = kinesis.get_paginator("describe_stream").paginate(
        StreamName=stream.name, PaginationConfig={"PageSize": 4})
    assert [numbers(page["StreamDescription"]["Shards"]) for page in pages] == [[0, 1, 2, 3], [4, 5]]
    created = stream.summary()["StreamCreationTimestamp"]
    assert len(stream.shards(StreamCreationTimestamp=created)) == 6
    assert refused(stream.shards, StreamCreationTimestamp=1)[0] == "ResourceNotFoundException"
