"""Buffering, sources and failures, with moto as S3."""

import gzip
import re
from urllib.error import HTTPError

import pika
import pytest

from iam import allow, make_user, restrict
from kinesis.objects import HASH_KEYS, Stream, shard_id
from test_mqtt import api, permit

from .objects import Bucket
from .streams import LONG_BUFFERING, DeliveryStream, from_kinesis


def test_records_reach_the_bucket_compressed_and_under_their_prefix(broker, firehose, bucket):
    stream = DeliveryStream(firehose, bucket.destination(
        CompressionFormat="GZIP", Prefix="year=!{timestamp:yyyy}/", ErrorOutputPrefix="errors/"))
    stream.put(b"a", b"", b"b\n")
    [(key, body)] = bucket.wait().items()
    assert re.fullmatch(rf"year=2\d\d\d/{stream.name}-1-2\d\d\d(-\d\d){{5}}-[0-9a-f-]{{36}}\.gz", key)
    assert gzip.decompress(body) == b"ab\n"
    stream.wait_for(broker, state="idle", lag=0, delivered=3, deliveries=1)


def test_a_full_buffer_is_delivered_and_the_rest_waits(broker, firehose, bucket):
    stream = DeliveryStream(firehose, bucket.destination(BufferingHints=LONG_BUFFERING))
    records = [letter.encode() * 300_000 for letter in "abcde"]
    stream.put(*records[:3])
    stream.wait_for(broker, state="buffering", lag=3, delivered=0)
    stream.put(*records[3:])
    stream.wait_for(broker, state="buffering", lag=1, lag_bytes=300_000)
    assert list(bucket.objects().values()) == [b"".join(records[:4])]
    stream.update(BufferingHints={"SizeInMBs": 1, "IntervalInSeconds": 1}, Prefix="later/")
    assert list(bucket.wait(prefix="later/").values()) == records[4:]


def test_a_source_is_read_from_latest_and_parents_come_first(broker, firehose, kinesis, bucket):
    source = Stream(kinesis)

    def put(*numbers):
        source.put_records(Records=[{"Data": b"%d\n" % n, "PartitionKey": "truck"} for n in numbers])

    put(0)
    s3 = bucket.destination(BufferingHints=LONG_BUFFERING)
    stream = DeliveryStream(firehose, s3, **from_kinesis(source.arn))
    put(1, 2)
    source.split_shard(ShardToSplit=shard_id(0), NewStartingHashKey=str(HASH_KEYS // 2))
    put(3)
    source.merge_shards(ShardToMerge=shard_id(1), AdjacentShardToMerge=shard_id(2))
    put(4)
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.basic_publish(source.name, "truck", b"5\n", pika.BasicProperties(headers={"a": 1}))
    stream.wait_for(broker, lag=5)
    stream.update(BufferingHints={"SizeInMBs": 1, "IntervalInSeconds": 0})
    assert bucket.lines(5) == [b"1", b"2", b"3", b"4", b"5"]

    def offsets():
        return str(api(broker, "GET", f"streams/%2F/{source.name}-3/offsets")[1])

    assert f"firehose:{stream.name}" in offsets()
    stream.delete_delivery_stream()
    assert "firehose:" not in offsets()


def test_a_source_is_read_only_while_its_owner_may(broker, kinesis, bucket, name):
    source, own = Stream(kinesis), make_user(broker, name).client("firehose")
    stream = DeliveryStream(own, bucket.destination(), **from_kinesis(source.arn))
    permit(broker, name, read="^$")
    source.put_record(Data=b"a\n", PartitionKey="k")
    status = stream.wait_for(broker, state="failed", lag=1)
    assert f"cannot be read as '{name}'" in status["last_error"]
    restrict(broker, name, allow("firehose:*"))
    permit(broker, name)
    stream.wait_until(broker, lambda now: "kinesis:GetRecords" in now["last_error"])
    assert not bucket.objects()
    restrict(broker, name, allow())
    assert bucket.lines(1) == [b"a"]


def test_a_source_that_is_created_again_is_read_from_its_beginning(broker, firehose, kinesis, bucket):
    source = Stream(kinesis)
    source.put_record(Data=b"before\n", PartitionKey="k")
    stream = DeliveryStream(firehose, bucket.destination(), **from_kinesis(source.arn))
    source.delete_stream()
    assert "does not exist" in stream.wait_for(broker, state="failed")["last_error"]
    Stream(kinesis, 2, source.name).put_record(Data=b"after\n", PartitionKey="k")
    assert bucket.lines(1) == [b"after"]


def test_a_namesake_inherits_nothing(broker, firehose, s3):
    bucket = Bucket(s3, exists=False)
    old = DeliveryStream(firehose, bucket.destination())
    old.put(b"old\n")
    assert "NoSuchBucket" in old.wait_for(broker, state="retrying")["last_error"]
    old.delete_delivery_stream()
    with pytest.raises(HTTPError, match="404"):
        api(broker, "GET", f"queues/%2F/amq.stream.firehose.{old.name}")
    bucket = Bucket(s3)
    new = DeliveryStream(firehose, bucket.destination(), old.name)
    new.put(b"new\n")
    new.wait_for(broker, state="idle", delivered=1, failed_attempts=0)
    assert bucket.lines() == [b"new"]


def test_an_update_fixes_a_wrong_bucket(broker, firehose, s3, bucket):
    stream = DeliveryStream(firehose, Bucket(s3, exists=False).destination())
    stream.put(b"a\n")
    stream.wait_for(broker, state="retrying")
    stream.update(BucketARN=bucket.arn)
    assert bucket.lines(1) == [b"a"]
    stream.wait_for(broker, state="idle", failing_since=None)


def test_records_that_retention_takes_are_counted(broker, firehose, kinesis, bucket):
    source = Stream(kinesis)
    s3 = bucket.destination(BufferingHints=LONG_BUFFERING)
    stream = DeliveryStream(firehose, s3, **from_kinesis(source.arn))
    policy = f"policies/%2F/{source.name}"
    api(broker, "PUT", policy, {"pattern": f"^{source.name}-", "apply-to": "streams",
                                "definition": {"max-length-bytes": 0}})
    source.put_records(Records=[{"Data": b"lost\n", "PartitionKey": "k"}] * 3)
    stream.wait_for(broker, lost=3, lag=0)
    api(broker, "DELETE", policy)
    stream.update(BufferingHints={"SizeInMBs": 1, "IntervalInSeconds": 0})
    source.put_record(Data=b"kept\n", PartitionKey="k")
    assert bucket.lines(1) == [b"kept"]
    stream.wait_for(broker, lost=3, delivered=1)


def test_a_reset_offset_delivers_records_again(broker, firehose, kinesis, bucket):
    source = Stream(kinesis)
    source.put_record(Data=b"earlier\n", PartitionKey="k")
    stream = DeliveryStream(firehose, bucket.destination(), **from_kinesis(source.arn))
    api(broker, "PUT", f"streams/%2F/{source.name}-0/offsets/firehose:{stream.name}", {"to": 0})
    source.put_record(Data=b"later\n", PartitionKey="k")
    assert bucket.lines(2) == [b"earlier", b"later"]


def test_a_reader_cannot_move_the_offset(broker, firehose, kinesis, bucket, name):
    source = Stream(kinesis)
    stream = DeliveryStream(firehose, bucket.destination(), **from_kinesis(source.arn))
    permit(broker, name, configure="^$", write="^$")
    login = pika.PlainCredentials(name, "secret")
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp, credentials=login)) as reader:
        channel = reader.channel()
        channel.basic_qos(prefetch_count=1)
        channel.basic_consume(f"{source.name}-0", print, arguments={"x-stream-consumer-name": "own"})
        with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="configure access"):
            channel.basic_consume(f"{source.name}-0", print,
                                  arguments={"x-stream-consumer-name": f"firehose:{stream.name}"})


def test_a_deletion_can_be_undone(broker, firehose, bucket):
    stream = DeliveryStream(firehose, bucket.destination())
    api(broker, "DELETE", f"delivery-streams/%2F/{stream.name}")
    [deletion] = [one for one in api(broker, "GET", "activity")[1]
                  if stream.name in str(one) and one["can_undo"]]
    api(broker, "POST", f"activity/{deletion['id']}/undo", {})
    stream.wait_for(broker, retention_seconds=24 * 3600)
    stream.put(b"a\n")
    assert bucket.lines(1) == [b"a"]
