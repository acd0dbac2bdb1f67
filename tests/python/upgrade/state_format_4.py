"""The kinds of state that came with release 0.3."""

import json
import struct

from destinations import UNDELIVERED
from endpoints import stream, tables
from helpers import Consumer
from rawstream import Code, Key, RawStream, string
from sites import PATIENCE_S, numbers, until
from state import State

ROLE = "arn:aws:iam::000000000000:role/firehose"
BUCKET = {
    "RoleARN": ROLE,
    "BucketARN": "arn:aws:s3:::archive",
    "BufferingHints": {"SizeInMBs": 1, "IntervalInSeconds": 0},
}


def read_stream(site, name, count):
    """The offsets and bodies of all messages, once there are so many."""
    count = until(lambda: site.count(name), lambda length: length >= count)
    with site.channel() as channel:
        channel.basic_qos(prefetch_count=count)
        consumer = Consumer(channel, name, arguments={"x-stream-offset": "first"})
        got = consumer.wait_for(count, PATIENCE_S)
    return [(properties.headers["x-stream-offset"], body) for _, properties, body in got]


class Streams(State):
    """With a consumer's stored offset, and a named publisher's sequence number."""

    def connect(self):
        return RawStream(self.site.ports["stream"]).login()

    def query(self, client, key, reference):
        return client.request(key, string(reference) + string(self.name)).unpack("HQ")

    def publish(self, client, publishing_id, body):
        assert client.declare_publisher(self.name, "writer") == Code.OK
        # The data section of an AMQP 1.0 message.
        client.publish([b"\0\x53\x75\xa0" + bytes([len(body)]) + body], publishing_id)

    def store(self):
        self.site.declare(self.name, x_queue_type="stream", x_max_age="7D")
        self.site.publish(self.name, numbers(20))
        with self.connect() as client:
            fields = string("reader") + string(self.name) + struct.pack(">Q", 12)
            client.send(Key.STORE_OFFSET, fields)
            self.publish(client, 7, b"20")
            until(lambda: self.query(client, Key.QUERY_OFFSET, "reader") == (Code.OK, 12))

    def read(self):
        with self.connect() as client:
            assert self.query(client, Key.QUERY_OFFSET, "reader") == (Code.OK, 12)
            self.publish(client, 7, b"duplicate")
        self.site.publish(self.name, [b"21"])
        assert read_stream(self.site, self.name, 22) == list(enumerate(numbers(22)))


class KinesisShards(State):
    def put(self, kinesis, data):
        sent = kinesis.put_record(StreamName=self.name, PartitionKey="key", Data=data)
        return sent["ShardId"], sent["SequenceNumber"]

    def store(self):
        kinesis = self.site.aws("kinesis")
        kinesis.create_stream(StreamName=self.name, ShardCount=2)
        return [self.put(kinesis, data) for data in numbers(3)]

    def read(self):
        kinesis, (shard, checkpoint) = self.site.aws("kinesis"), self.notes[0]
        sent = [*self.notes[1:], self.put(kinesis, b"3")]
        iterator = kinesis.get_shard_iterator(
            StreamName=self.name,
            ShardId=shard,
            ShardIteratorType="AFTER_SEQUENCE_NUMBER",
            StartingSequenceNumber=checkpoint,
        )["ShardIterator"]
        got = kinesis.get_records(ShardIterator=iterator)["Records"]
        assert [each["Data"] for each in got] == numbers(4)[1:]
        assert [each["SequenceNumber"] for each in got] == [number for _, number in sent]
        arrivals = [each["ApproximateArrivalTimestamp"].timestamp() for each in got[:2]]
        return arrivals, kinesis.list_shards(StreamName=self.name)["Shards"]


class DeliveryStream(State):
    def delivered(self):
        return "".join(self.site.destinations.bodies(self.name)).split()

    def put(self, word):
        record = {"Data": f"{word}\n".encode()}
        self.site.aws("firehose").put_record(DeliveryStreamName=self.name, Record=record)

    def store(self):
        self.site.aws("firehose").create_delivery_stream(
            DeliveryStreamName=self.name, ExtendedS3DestinationConfiguration=BUCKET
        )
        self.put("delivered")
        until(self.delivered)
        self.put(UNDELIVERED)

    def read(self):
        self.put("new")
        assert until(self.delivered, lambda words: "new" in words) == [UNDELIVERED, "new"]


class Query(State):
    """With an open window. It has the legacy semantics unless `sql-semantics` was enabled."""

    def send(self, *seconds):
        records = [json.dumps({"ts": f"2026-01-01 10:00:0{each}"}).encode() for each in seconds]
        self.site.publish(self.name, records)

    def counts(self, at_least):
        rows = read_stream(self.site, f"{self.name}-out", at_least)
        return [json.loads(body)["n"] for _, body in rows]

    def store(self):
        source, target = self.name, f"{self.name}-out"
        for each in (source, target):
            self.site.declare(each, x_queue_type="stream")
        columns = "ts TIMESTAMP(3), WATERMARK FOR ts AS ts"
        sql = tables(stream(source), columns, stream(target), "n BIGINT") + (
            "INSERT INTO o SELECT COUNT(*) FROM TUMBLE(TABLE i, DESCRIPTOR(ts), "
            "INTERVAL '2' SECOND) GROUP BY window_start, window_end"
        )
        self.send(0, 1, 1, 2, 3)
        self.site.api("PUT", f"queries/%2F/{self.name}", {"sql": sql})
        assert self.counts(1) == [3]
        until(lambda: self.site.api("GET", f"queries/%2F/{self.name}")["lag"] == 0)

    def read(self):
        self.send(3, 3, 4)
        # The conversion pauses a query whose results could change.
        if self.site.api("GET", f"queries/%2F/{self.name}")["state"] == "paused":
            self.site.api("POST", f"queries/%2F/{self.name}/resume")
        assert self.counts(2) == [3, 4]


KINDS = [Streams, KinesisShards, DeliveryStream]
