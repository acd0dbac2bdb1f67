"""PutRecord, PutRecords, GetShardIterator and GetRecords."""

import hashlib
import os
import time
from collections import Counter
from urllib.parse import quote

import pytest

from broker import Broker
from helpers import eventually
from iam import make_user
from test_mqtt import api, permit
from wire import refused

from .objects import HASH_KEYS, Stream, client, hash_range, shard_id
from .reading import MIB, data, get, iterator, put, split

INVALID, VALIDATION = "InvalidArgumentException", "ValidationException"
THROTTLED = "ProvisionedThroughputExceededException"


@pytest.fixture(scope="module")
def lenient(url):
    """A client that sends invalid parameters."""
    return client(url, parameter_validation=False)


@pytest.fixture
def single(lenient):
    return Stream(lenient)


def test_records_go_to_the_shard_of_their_hash_key_and_keep_their_order(kinesis):
    stream = Stream(kinesis, shards=3)
    sent = [{"PartitionKey": f"k{n % 40}", "Data": os.urandom(n % 70)} for n in range(500)]
    placed = stream.put_records(Records=sent)["Records"]
    for number, shard in enumerate(stream.shards()):
        low, high = hash_range(shard)
        expected = [
            (record["PartitionKey"], record["Data"], place["SequenceNumber"], place["ShardId"])
            for record, place in zip(sent, placed, strict=True)
            if low <= int(hashlib.md5(record["PartitionKey"].encode()).hexdigest(), 16) <= high
        ]
        records = get(stream, shard=number)["Records"]
        found = [
            (r["PartitionKey"], r["Data"], r["SequenceNumber"], shard["ShardId"]) for r in records
        ]
        assert found == expected
        numbers = [int(record["SequenceNumber"]) for record in records]
        assert numbers == sorted(set(numbers))
        assert numbers[0] > int(shard["SequenceNumberRange"]["StartingSequenceNumber"])
        assert abs(records[0]["ApproximateArrivalTimestamp"].timestamp() - time.time()) < 100


def test_an_explicit_hash_key_overrides_the_partition_key(stream):
    keys = [str(key) for key in (0, HASH_KEYS // 2, HASH_KEYS // 2 - 1, HASH_KEYS - 1)]
    records = [{"Data": b"", "PartitionKey": "k", "ExplicitHashKey": key} for key in keys]
    expected = [shard_id(number) for number in (0, 1, 0, 1)]
    assert [each["ShardId"] for each in stream.put_records(Records=records)["Records"]] == expected
    assert [stream.put_record(**record)["ShardId"] for record in records] == expected


def test_sequence_numbers_increase_through_a_split(single):
    first = single.put_record(Data=b"1", PartitionKey="k")["SequenceNumber"]
    split(single)
    second = single.put_record(Data=b"2", PartitionKey="k", SequenceNumberForOrdering=first)
    assert int(second["SequenceNumber"]) > int(first)
    assert second["ShardId"] != shard_id(0)


def test_the_strategy_auto_spreads_records_and_needs_no_key(kinesis):
    stream = Stream(kinesis, shards=None, StreamModeDetails={"StreamMode": "ON_DEMAND"})
    stream.update_stream_record_distribution_strategy(RecordDistributionStrategy="AUTO")
    records = [{"Data": b"a"}] * 4 + [
        {"Data": b"b", "PartitionKey": "k", "ExplicitHashKey": "0"}
    ] * 4
    placed = stream.put_records(Records=records)["Records"]
    assert Counter(each["ShardId"] for each in placed) == {shard_id(n): 2 for n in range(4)}
    assert [record.get("PartitionKey") for record in get(stream)["Records"]] == [None, "k"]


def test_invalid_records_are_refused_and_nothing_is_stored(single):
    good = {"Data": b"", "PartitionKey": "k"}
    for record, code, words in [
        ({"PartitionKey": "k"}, VALIDATION, "'records.2.member.data'"),
        ({"Data": b""}, VALIDATION, "'records.2.member.partitionKey'"),
        (good | {"PartitionKey": ""}, VALIDATION, "greater than or equal to 1"),
        (good | {"PartitionKey": "k" * 257}, VALIDATION, "less than or equal to 256"),
        (good | {"ExplicitHashKey": "-1"}, VALIDATION, "'records.2.member.explicitHashKey'"),
        (good | {"ExplicitHashKey": str(HASH_KEYS)}, INVALID, "[0, 2^128-1]"),
        (good | {"Data": bytes(MIB + 1)}, VALIDATION, "less than or equal to 1048576"),
        (good | {"Data": bytes(MIB)}, INVALID, "maximum record size"),
    ]:
        found, message = refused(single.put_records, Records=[good, record])
        assert (found, words in message) == (code, True), message
        assert refused(single.put_record, **record)[0] == code
    for count in (0, 501):
        assert refused(single.put_records, Records=[good] * count)[0] == VALIDATION
    assert refused(single.put_record, **good, SequenceNumberForOrdering="x")[0] == VALIDATION
    missing = refused(single.kinesis.put_record, StreamName="missing", **good)
    assert missing[0] == "ResourceNotFoundException"
    assert data(get(single)) == []


def test_the_largest_record_and_the_largest_response(single):
    single.update_max_record_size(MaxRecordSizeInKiB=10 * 1024)
    largest = os.urandom(10 * MIB - 1)
    put(single, *[b"small"] * 400)
    put(single, largest)
    assert refused(put, single, largest, b"")[0] == INVALID
    first = get(single)
    assert (len(first["Records"]), first["MillisBehindLatest"] > 0) == (400, True)
    second = single.get_records(ShardIterator=first["NextShardIterator"])
    assert (data(second) == [largest], second["MillisBehindLatest"]) == (True, 0)


def test_a_record_far_above_the_average_size_is_returned_with_the_others(single):
    put(single, *[b""] * 499)
    start = iterator(single, "LATEST")
    bodies = [b"a", bytes(200_000), b"c"]
    put(single, *bodies)
    assert data(single.get_records(ShardIterator=start)) == bodies


def test_an_iterator_may_be_in_double_quotes(single):
    put(single, b"a")
    assert data(single.get_records(ShardIterator=f'"{iterator(single)}"')) == [b"a"]


def test_a_dry_run_stores_nothing(single):
    record, start = {"Data": b"a", "PartitionKey": "k"}, iterator(single)
    for call, parameters in [
        (single.put_record, record),
        (single.put_records, {"Records": [record]}),
        (single.get_shard_iterator, {"ShardId": shard_id(0), "ShardIteratorType": "LATEST"}),
        (single.get_records, {"ShardIterator": start}),
    ]:
        assert refused(call, **parameters, DryRun=True)[0] == "DryRunOperationException"
    assert refused(single.put_record, Data=b"", DryRun=True)[0] == VALIDATION
    single.put_record(Data=b"b", PartitionKey="k", DryRun=False)
    assert data(get(single)) == [b"b"]


def test_every_type_of_iterator(single):
    start = single.shards()[0]["SequenceNumberRange"]["StartingSequenceNumber"]
    of_empty = iterator(single, "AFTER_SEQUENCE_NUMBER", StartingSequenceNumber=start)
    numbers = put(single, b"a", b"b")
    latest = iterator(single, "LATEST")
    time.sleep(0.01)
    numbers += put(single, b"c")
    first, _, last = (record["ApproximateArrivalTimestamp"] for record in get(single)["Records"])
    assert data(single.get_records(ShardIterator=latest)) == [b"c"]
    assert data(single.get_records(ShardIterator=of_empty)) == [b"a", b"b", b"c"]
    for kind, position, expected in [
        ("TRIM_HORIZON", {}, b"abc"),
        ("LATEST", {}, b""),
        ("AT_SEQUENCE_NUMBER", {"StartingSequenceNumber": start}, b"abc"),
        ("AT_SEQUENCE_NUMBER", {"StartingSequenceNumber": numbers[1]}, b"bc"),
        ("AFTER_SEQUENCE_NUMBER", {"StartingSequenceNumber": numbers[1]}, b"c"),
        ("AFTER_SEQUENCE_NUMBER", {"StartingSequenceNumber": numbers[2]}, b""),
        ("AT_TIMESTAMP", {"Timestamp": 0}, b"abc"),
        ("AT_TIMESTAMP", {"Timestamp": first}, b"abc"),
        ("AT_TIMESTAMP", {"Timestamp": last}, b"c"),
        ("AT_TIMESTAMP", {"Timestamp": last.timestamp() + 0.002}, b""),
    ]:
        assert b"".join(data(get(single, kind, **position))) == expected, (kind, position)


def test_invalid_positions_and_iterators_are_refused(lenient):
    stream, other = Stream(lenient, shards=2), Stream(lenient)
    [of_second] = put(stream, b"", ExplicitHashKey=str(HASH_KEYS - 1))
    [not_yet] = put(other, b"")
    for kind, position, code in [
        ("EARLIEST", {}, VALIDATION),
        ("AT_SEQUENCE_NUMBER", {}, INVALID),
        ("AT_SEQUENCE_NUMBER", {"StartingSequenceNumber": "x"}, VALIDATION),
        ("AT_SEQUENCE_NUMBER", {"StartingSequenceNumber": "1"}, INVALID),
        ("AT_SEQUENCE_NUMBER", {"StartingSequenceNumber": of_second}, INVALID),
        ("AT_SEQUENCE_NUMBER", {"StartingSequenceNumber": not_yet}, INVALID),
        ("LATEST", {"StartingSequenceNumber": of_second}, INVALID),
        ("AT_TIMESTAMP", {}, INVALID),
        ("AT_TIMESTAMP", {"Timestamp": time.time() + 3600}, INVALID),
        ("LATEST", {"shard": 2}, "ResourceNotFoundException"),
    ]:
        assert refused(iterator, stream, kind, **position)[0] == code, (kind, position)
    valid = iterator(stream)
    changed = valid[:20] + ("A" if valid[20] != "A" else "B") + valid[21:]
    for text in ("garbage", valid[:-4], changed, iterator(other)):
        # Before a new broker has its key ring, it cannot tell a changed iterator from an expired one.
        assert refused(stream.get_records, ShardIterator=text)[0] in (
            INVALID,
            "ExpiredIteratorException",
        )
    for limit in (0, 10_001):
        assert refused(stream.get_records, ShardIterator=valid, Limit=limit)[0] == VALIDATION


def test_an_iterator_does_not_read_a_stream_that_was_created_again(single):
    old = iterator(single)
    single.delete_stream()
    assert refused(single.get_records, ShardIterator=old)[0] == "ResourceNotFoundException"
    put(Stream(single.kinesis, name=single.name), b"new")
    assert refused(single.get_records, ShardIterator=old)[0] == "ResourceNotFoundException"


def test_a_closed_shard_ends_with_its_children(single):
    put(single, b"a", b"b", b"c")
    at_the_end = iterator(single, "LATEST")
    split(single)
    first = single.kinesis.get_records(ShardIterator=iterator(single), Limit=2)
    assert data(first) == [b"a", b"b"]
    assert first["MillisBehindLatest"] > 0
    assert "ChildShards" not in first
    last = single.get_records(ShardIterator=first["NextShardIterator"])
    assert data(last) == [b"c"]
    parent, *children = single.shards()
    end = parent["SequenceNumberRange"]["EndingSequenceNumber"]
    expected = [
        {
            "ShardId": each["ShardId"],
            "ParentShards": [shard_id(0)],
            "HashKeyRange": each["HashKeyRange"],
        }
        for each in children
    ]
    after_the_end = get(single, "AFTER_SEQUENCE_NUMBER", StartingSequenceNumber=end)
    for answer in (last, single.get_records(ShardIterator=at_the_end), after_the_end):
        assert (answer["ChildShards"], answer["MillisBehindLatest"]) == (expected, 0)
        assert "NextShardIterator" not in answer


def test_a_trimmed_position_continues_at_the_oldest_record(broker, single):
    [trimmed] = put(single, b"a" * 1000)
    old = iterator(single)
    policy = {
        "pattern": f"^{single.name}-",
        "definition": {"max-length-bytes": 100},
        "apply-to": "streams",
    }
    api(broker, "PUT", f"policies/{quote('/', safe='')}/{single.name}", policy)
    put(single, b"b" * 100)
    eventually(lambda: data(get(single)) == [b"b" * 100])
    assert data(single.get_records(ShardIterator=old)) == [b"b" * 100]
    assert data(get(single, "AT_SEQUENCE_NUMBER", StartingSequenceNumber=trimmed)) == [b"b" * 100]


def test_reading_and_writing_need_the_brokers_permissions(broker, url, single, name):
    user = make_user(broker, name, configure="", write=f"^{single.name}$", read="")
    start = iterator(single)
    single.kinesis = client(url, user.key, user.secret)
    assert refused(iterator, single)[0] == "AccessDeniedException"
    assert refused(single.get_records, ShardIterator=start)[0] == "AccessDeniedException"
    put(single, b"a")
    permit(broker, name, configure="", write="", read=f"^{single.name}-0$")
    for more in ({}, {"DryRun": True}):
        assert (
            refused(single.put_record, Data=b"", PartitionKey="k", **more)[0]
            == "AccessDeniedException"
        )
    assert data(get(single)) == [b"a"]


def test_without_rate_limits_a_shard_takes_more_than_at_aws(single):
    assert len(put(single, *[bytes(4095)] * 300)) == 300


def test_rate_limits_refuse_single_entries_and_reads(tmp_path):
    with Broker(tmp_path / "data", {"aws.kinesis.rate_limits": "true"}) as broker:
        stream = Stream(client(f"http://127.0.0.1:{broker.ports['aws']}"), shards=2)
        hot = {"Data": bytes(4095), "PartitionKey": "k", "ExplicitHashKey": "0"}
        answer = stream.put_records(
            Records=[hot] * 300 + [hot | {"ExplicitHashKey": str(HASH_KEYS - 1)}]
        )
        codes = [record.get("ErrorCode") for record in answer["Records"]]
        assert codes == [None] * 256 + [THROTTLED] * 44 + [None]
        assert answer["FailedRecordCount"] == 44
        assert answer["Records"][256]["ErrorMessage"] == (
            f"Rate exceeded for shard {shard_id(0)} in stream {stream.name} under account 000000000000."
        )
        assert len(get(stream)["Records"]) == 256

        def repeat(call, **parameters):
            while True:
                call(**parameters)

        stream.update_max_record_size(MaxRecordSizeInKiB=4096)
        start = iterator(stream, "LATEST", shard=1)
        assert refused(repeat, stream.put_record, **hot | {"Data": bytes(3 * MIB)})[0] == THROTTLED
        assert refused(repeat, stream.get_records, ShardIterator=start)[0] == THROTTLED


def test_records_and_iterators_survive_a_kill_and_a_full_disk_throttles_puts(tmp_path):
    with Broker(tmp_path / "data") as broker:
        stream = Stream(client(f"http://127.0.0.1:{broker.ports['aws']}"))
        eventually(lambda: api(broker, "GET", "keys")[1]["keys"])
        put(stream, b"a", b"b")
        before = stream.get_records(ShardIterator=iterator(stream), Limit=1)
        records = get(stream)["Records"]
        broker.kill()
        broker.settings["alarms.disk_free"] = "1000000 GiB"
        stream.kinesis = client(f"http://127.0.0.1:{broker.start().ports['aws']}")
        assert (
            stream.get_records(ShardIterator=before["NextShardIterator"])["Records"] == records[1:]
        )

        def refusal():
            [entry] = stream.put_records(Records=[{"Data": b"c", "PartitionKey": "k"}])["Records"]
            return entry.get("ErrorCode") == THROTTLED and "disk" in entry["ErrorMessage"]

        eventually(refusal)
