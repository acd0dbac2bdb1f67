"""Bridges that invoke a Lambda function with Kinesis events."""

from base64 import b64decode
from typing import Any

import pytest
from aws_lambda_powertools.utilities import batch
from aws_lambda_powertools.utilities.data_classes import KinesisStreamEvent

from functions import ARN, Function
from kinesis_peers import Stream, aggregate, assert_in_order
from sites import KEY, Json, Site, numbers


def to(url: str) -> Json:
    keys = {"protocol": "lambda", "uri": ARN, "aws_endpoint": url, "event_format": "kinesis"} | KEY
    return {f"dest_{key}": value for key, value in keys.items()}


def data(records: list[Json]) -> list[bytes]:
    return [b64decode(record["kinesis"]["data"]) for record in records]


@pytest.mark.parametrize("is_local", [True, False])
def test_events_match_get_records_through_a_split(near: Site, name: str, is_local: bool) -> None:
    stream, bodies, packed = Stream(near.aws_url, name), numbers(70), aggregate(numbers(3))
    stream.put(bodies[:35])
    stream.split()
    stream.put(bodies[35:])
    stream.client.put_record(StreamName=name, PartitionKey="a", Data=packed)
    source = {"src_super_stream": name} if is_local else stream.end("src")
    with Function() as function:
        near.bridge(name, **source, **to(function.url))
        near.wait(name, forwarded=71, in_flight=0)
    for invocation in function.invocations:
        assert len({record["eventID"].split(":")[0] for record in invocation.records}) == 1
    assert_in_order([body for body in data(function.records()) if body != packed], 70)
    records = list(KinesisStreamEvent({"Records": function.records()}).records)
    assert {(r.event_source, r.event_source_arn) for r in records} == {("aws:kinesis", stream.arn)}
    for shard in stream.shards():
        got = [r.kinesis for r in records if r.event_id.startswith(shard["ShardId"])]
        for one, stored in zip(got, stream.records([shard]), strict=True):
            assert one.sequence_number == stored["SequenceNumber"]
            assert (one.partition_key, one.data_as_bytes()) == (
                stored["PartitionKey"],
                stored["Data"],
            )
            arrived = stored["ApproximateArrivalTimestamp"].timestamp()
            assert one.approximate_arrival_timestamp == pytest.approx(arrived, abs=0.01)


def test_a_shard_is_retried_from_its_first_failure(near: Site, name: str) -> None:
    Stream(near.aws_url, name, 1).put(bodies := numbers(5))
    processor = batch.BatchProcessor(batch.EventType.KinesisDataStreams)

    def handle(record: Any) -> None:
        if record.kinesis.data_as_bytes() == bodies[2]:
            raise ValueError("cannot bill")

    with Function(
        lambda event, _: batch.process_partial_response(event, handle, processor)
    ) as function:
        keys = {"dest_report_batch_item_failures": True, "dest_max_receive_count": 3}
        near.bridge(name, src_super_stream=name, dest_retry_delay=0, **keys, **to(function.url))
        near.wait(name, forwarded=4, in_flight=0)
    batches = [data(invocation.records) for invocation in function.invocations]
    assert batches == [bodies, bodies[2:], bodies[2:3], bodies[3:]]
    assert near.bodies(f"bridge.{name}.dead-letters", 1) == bodies[2:3]


@pytest.mark.parametrize(
    ("keys", "error"),
    [
        ({"src_queue": "q"}, "need a source with shards"),
        ({"src_super_stream": "s", "order": "none"}, "ordered per shard"),
        ({"src_super_stream": "s", "dest_group": "g"}, "no message group"),
        ({"src_super_stream": "s", "src_deaggregate": True}, "whole aggregates"),
    ],
)
def test_contradicting_keys_are_refused(near: Site, name: str, keys: Json, error: str) -> None:
    status, body = near.try_bridge(name, **keys, **to(near.aws_url))
    assert status == 400
    assert error in str(body)
