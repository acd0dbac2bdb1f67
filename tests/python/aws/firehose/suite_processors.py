"""Lambda transforms, aggregates of the KPL, and records of CloudWatch Logs."""

import base64
import gzip
import json

from aws_lambda_powertools.utilities.data_classes import (
    KinesisFirehoseDataTransformationRecordMetadata,
    KinesisFirehoseDataTransformationResponse,
    KinesisFirehoseEvent,
)

from kinesis.objects import Stream, shard_id

from .destinations import aggregate, errors, processing, processor
from .streams import DeliveryStream, from_kinesis


def with_parameters(function, **parameters):
    return function | {"Parameters": function["Parameters"] + processor("", **parameters)["Parameters"]}


def unchanged(event):
    return {"records": [record | {"result": "Ok"} for record in event["records"]]}


def test_a_function_transforms_drops_fails_and_partitions(broker, firehose, functions, bucket):
    def transform(event):
        response = KinesisFirehoseDataTransformationResponse()
        for record in reversed(list(KinesisFirehoseEvent(event).records)):
            text = record.data_as_text
            keys = KinesisFirehoseDataTransformationRecordMetadata({"initial": text[0]})
            result = record.build_data_transformation_response(
                result=text if text in ("Dropped", "ProcessingFailed") else "Ok",
                data=base64.b64encode(text.upper().encode()).decode(), metadata=keys)
            for _ in range({"missing": 0, "twice": 2}.get(text, 1)):
                response.add_record(result)
        return response.asdict()

    function = functions.add(transform)
    stream = DeliveryStream(firehose, bucket.destination(
        Prefix="data/!{partitionKeyFromLambda:initial}/", ErrorOutputPrefix="errors/",
        DynamicPartitioningConfiguration={"Enabled": True}, **processing(function)))
    stream.put(b"a1", b"Dropped", b"b", b"ProcessingFailed", b"missing", b"twice", b"a2")
    stream.wait_for(broker, delivered=3, dropped=1, error_records=3)
    assert {key[5]: body for key, body in bucket.objects("data/").items()} == {"a": b"A1A2", "b": b"B"}
    failed = errors(bucket, 3, "errors/processing-failed/")
    assert {data: error["errorCode"] for data, error in failed.items()} == {
        b"ProcessingFailed": "Lambda.ProcessingFailedStatus",
        b"missing": "Lambda.MissingRecordId",
        b"twice": "Lambda.DuplicatedRecordId",
    }
    assert failed[b"twice"]["lambdaArn"] == function["Parameters"][0]["ParameterValue"]


def test_a_function_gets_limited_batches_and_is_retried(firehose, functions, bucket):
    seen = []

    def flaky(event):
        [record] = event["records"]
        seen.append(initial := base64.b64decode(record["data"])[:1])
        return unchanged(event) if initial == b"a" and seen.count(b"a") == 2 else "nonsense"

    function = with_parameters(functions.add(flaky), NumberOfRetries="1", BufferSizeInMBs="0.2")
    stream = DeliveryStream(firehose, bucket.destination(Prefix="data/", ErrorOutputPrefix="errors/",
                                                         **processing(function)))
    stream.put(b"a" * 120_000, b"b" * 120_000)
    assert bucket.lines(1, "data/") == [b"a" * 120_000]
    error = errors(bucket, 1, "errors/")[b"b" * 120_000]
    assert (error["errorCode"], error["attemptsMade"]) == ("Lambda.JsonMappingException", 2)


def test_aggregates_of_the_kpl_are_unpacked_before_the_function(firehose, kinesis, functions, bucket):
    source, events = Stream(kinesis), []
    function = functions.add(lambda event: events.append(event) or unchanged(event))
    s3 = bucket.destination(**processing(function, processor("AppendDelimiterToRecord", Delimiter="\\n")))
    stream = DeliveryStream(firehose, s3, **from_kinesis(source.arn))
    put = source.put_record(Data=aggregate((b"x", b"one"), (b"y", b"two")), PartitionKey="a")
    assert bucket.lines(2) == [b"one", b"two"]
    event = KinesisFirehoseEvent(events[0])
    assert (event.delivery_stream_arn, event.source_kinesis_stream_arn) == (stream.arn, source.arn)
    metadata = [record.metadata for record in event.records]
    assert [(it.partition_key, it.subsequence_number) for it in metadata] == [("x", 0), ("y", 1)]
    assert {(it.shard_id, it.sequence_number) for it in metadata} == {(shard_id(0), put["SequenceNumber"])}


def test_messages_are_extracted_from_cloudwatch_logs(firehose, bucket):
    def logs(kind, *messages):
        events = [{"id": "1", "timestamp": 0, "message": message} for message in messages]
        return gzip.compress(json.dumps({"messageType": kind, "logEvents": events}).encode())

    stream = DeliveryStream(firehose, bucket.destination(
        Prefix="data/", **processing(processor("Decompression", CompressionFormat="GZIP"),
                                     processor("CloudWatchLogProcessing", DataMessageExtraction="true"))))
    stream.put(logs("CONTROL_MESSAGE", "health check"), logs("DATA_MESSAGE", "one", "two"), b"plain")
    assert bucket.lines(2, "data/2") == [b"one", b"two"]
    assert list(errors(bucket, 1, "data/decompression-failed/")) == [b"plain"]
