"""Creating, describing and deleting streams; their attributes, tags and consumers."""

import json
import os
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from iam import FIRST
from test_mqtt import api
from wire import REGION, refused

from .objects import HASH_KEYS, Stream, client, hash_range, shard_id

MANUAL = Path(__file__).parents[4] / "docs" / "reference" / "kinesis.md"
INVALID, VALIDATION = "InvalidArgumentException", "ValidationException"
IN_USE, NOT_FOUND = "ResourceInUseException", "ResourceNotFoundException"
ON_DEMAND, PROVISIONED = {"StreamMode": "ON_DEMAND"}, {"StreamMode": "PROVISIONED"}


@pytest.fixture(scope="module")
def unchecked(url):
    """It sends what the model does not allow."""
    return client(url, parameter_validation=False)


def test_the_example_of_the_manual_with_the_aws_cli(url, name, tmp_path):
    example = re.search(r"```sh\n(.*?)```", MANUAL.read_text(), re.DOTALL)[1]
    example = example.replace("http://127.0.0.1:4566", url).replace("trucks", name)
    script = f"""shopt -s expand_aliases\n{example}
        aws kinesis list-streams --query StreamNames
        aws kinesis describe-stream --stream-name {name} --query StreamDescription"""
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    printed = subprocess.check_output(["bash", "-ec", script], text=True, cwd=tmp_path,
                                      env=os.environ | {"PATH": path})
    put, got, names, described = map(json.loads, re.split(r"\n(?=[\[{])", printed))
    [record] = got["Records"]
    assert (record["Data"], record["SequenceNumber"]) == ("eyJzcGVlZCI6IDgwfQo=", put["SequenceNumber"])
    assert name in names
    assert [shard["ShardId"] for shard in described["Shards"]] == [put["ShardId"]]


def test_a_stream_from_creation_to_deletion(kinesis, name):
    before = time.time()
    stream = Stream(kinesis, 3, name)
    kinesis.get_waiter("stream_exists").wait(StreamName=name)
    summary, described = stream.summary(), stream.describe_stream()["StreamDescription"]
    common = {
        "StreamName": name, "StreamARN": f"arn:aws:kinesis:{REGION}:{FIRST}:stream/{name}",
        "StreamStatus": "ACTIVE", "StreamModeDetails": PROVISIONED, "RetentionPeriodHours": 24,
        "EnhancedMonitoring": [{"ShardLevelMetrics": []}], "EncryptionType": "NONE",
        "StreamCreationTimestamp": summary["StreamCreationTimestamp"],
    }
    assert summary == common | {"OpenShardCount": 3, "ConsumerCount": 0, "MaxRecordSizeInKiB": 1024}
    assert described == common | {"Shards": stream.shards(), "HasMoreShards": False}
    assert before - 1 <= summary["StreamCreationTimestamp"].timestamp() <= time.time() + 1
    assert refused(Stream, kinesis, 1, name) == (
        IN_USE, f"Stream {name} under account {FIRST} already exists.")
    stream.add_tags_to_stream(Tags={"a": "b"})
    stream.register()
    assert refused(stream.delete_stream)[0] == IN_USE
    stream.delete_stream(EnforceConsumerDeletion=True)
    for call in (stream.summary, stream.delete_stream, stream.shards):
        assert refused(call) == (NOT_FOUND, f"Stream {name} under account {FIRST} not found.")
    assert refused(stream.put_record, PartitionKey="a", Data=b"")[0] == NOT_FOUND
    again = Stream(kinesis, None, name)
    expected = {"OpenShardCount": 4, "ConsumerCount": 0, "StreamModeDetails": ON_DEMAND}
    assert again.summary().items() >= expected.items()
    assert again.list_tags_for_stream()["Tags"] == []


def test_wrong_requests_change_nothing(unchecked, broker, name):
    for parameters, code, words in [
        ({"StreamName": "a b"}, VALIDATION, (
            "1 validation error detected: Value 'a b' at 'streamName' failed to satisfy constraint: "
            "Member must satisfy regular expression pattern: [a-zA-Z0-9_.-]+")),
        ({"StreamName": "a" * 129}, VALIDATION, "length less than or equal to 128"),
        ({"StreamName": None}, VALIDATION, "Value null at 'streamName'"),
        ({"StreamName": 5}, "SerializationException", "StreamName"),
        ({"ShardCount": 0}, VALIDATION, "at 'shardCount' failed"),
        ({"ShardCount": "1"}, "SerializationException", "ShardCount"),
        ({"ShardCount": 1001}, "LimitExceededException", "1000 open shards"),
        ({"ShardCount": 1, "StreamModeDetails": ON_DEMAND}, INVALID, "ShardCount cannot"),
        ({"StreamModeDetails": PROVISIONED}, INVALID, "ShardCount is required"),
        ({"StreamModeDetails": {"StreamMode": "FAST"}}, VALIDATION, "[PROVISIONED, ON_DEMAND]"),
        ({"ShardCount": 1, "RecordDistributionStrategy": "AUTO"}, INVALID, "ON_DEMAND"),
        ({"MaxRecordSizeInKiB": 10241}, VALIDATION, "less than or equal to 10240"),
        ({"Tags": {"aws:a": ""}}, INVALID, "reserved"),
        ({"Tags": {"a": "<"}}, INVALID, "invalid characters"),
    ]:
        error = refused(unchecked.create_stream, **{"StreamName": name} | parameters)
        assert error[0] == code and words in error[1], (parameters, error)
    api(broker, "PUT", f"queues/%2F/{name}-1", {"durable": True})
    assert refused(Stream, unchecked, 2, name) == (IN_USE, f"there is already a queue named '{name}-1'")
    arn, describe = f"arn:aws:kinesis:{REGION}:{FIRST}:stream/{name}", unchecked.describe_stream
    assert refused(describe, StreamARN=arn)[0] == NOT_FOUND
    assert refused(describe, StreamARN=arn.replace(FIRST, "1" * 12))[0] == NOT_FOUND
    assert refused(describe, StreamARN=arn, StreamName="other")[0] == INVALID
    assert refused(describe, StreamARN=arn.replace("stream/", ""))[0] == VALIDATION
    assert refused(describe)[0] == INVALID


def test_every_operation_is_served_or_refused_by_name(unchecked):
    unsupported = []
    for method, operation in unchecked.meta.method_to_api_mapping.items():
        try:
            getattr(unchecked, method)()
        except unchecked.exceptions.ClientError as error:
            code, message = error.response["Error"]["Code"], error.response["Error"]["Message"]
            if re.search("Queue|Channel", operation):
                assert message.startswith(f"{operation} is not supported"), message
                unsupported.append(code)
            else:
                assert code in (VALIDATION, INVALID), (operation, code, message)
    assert unsupported == ["UnknownOperationException"] * 17


def test_retention_reaches_every_shard(broker, stream):
    longer, shorter = stream.increase_stream_retention_period, stream.decrease_stream_retention_period
    longer(RetentionPeriodHours=8760)
    shorter(RetentionPeriodHours=48)
    longer(RetentionPeriodHours=48)
    for call, hours in [(longer, 47), (shorter, 49), (shorter, 23), (longer, 8761), (shorter, -1)]:
        assert refused(call, RetentionPeriodHours=hours)[0] == INVALID
    stream.update_shard_count(TargetShardCount=1, ScalingType="UNIFORM_SCALING")
    assert stream.summary()["RetentionPeriodHours"] == 48
    for number in range(3):
        shown = api(broker, "GET", f"streams/%2F/{stream.name}-{number}")[1]
        assert shown["max_age_seconds"] == 48 * 3600


def test_modes_and_what_only_on_demand_streams_have(kinesis, stream):
    set_strategy = stream.update_stream_record_distribution_strategy
    assert refused(set_strategy, RecordDistributionStrategy="AUTO")[0] == INVALID
    assert refused(stream.update_stream_warm_throughput, WarmThroughputMiBps=5)[0] == INVALID
    stream.update_stream_mode(StreamModeDetails=ON_DEMAND)
    set_strategy(RecordDistributionStrategy="AUTO")
    assert refused(stream.update_stream_mode, StreamModeDetails=PROVISIONED)[0] == INVALID
    assert refused(stream.update_shard_count, TargetShardCount=3,
                   ScalingType="UNIFORM_SCALING")[0] == VALIDATION
    assert refused(stream.update_stream_warm_throughput, WarmThroughputMiBps=5)[0] == VALIDATION
    key = "MinimumThroughputBillingCommitment"
    enabled = kinesis.update_account_settings(**{key: {"Status": "ENABLED"}})[key]
    assert kinesis.describe_account_settings()[key] == enabled and "StartedAt" in enabled
    warm = stream.update_stream_warm_throughput(WarmThroughputMiBps=5)["WarmThroughput"]
    assert kinesis.update_account_settings(**{key: {"Status": "DISABLED"}})[key] == {"Status": "DISABLED"}
    stream.update_max_record_size(MaxRecordSizeInKiB=2048)
    expected = {"StreamModeDetails": ON_DEMAND, "RecordDistributionStrategy": "AUTO",
                "WarmThroughput": warm, "MaxRecordSizeInKiB": 2048}
    assert stream.summary().items() >= expected.items() and warm["TargetMiBps"] == 5
    set_strategy(RecordDistributionStrategy="USER_PARTITION_KEY")
    stream.update_stream_mode(StreamModeDetails=PROVISIONED)
    assert "WarmThroughput" not in stream.summary()


def test_encryption_is_validated_and_monitoring_is_stored(stream):
    key = {"EncryptionType": "KMS", "KeyId": "alias/aws/kinesis"}
    assert refused(stream.start_stream_encryption, **key | {"EncryptionType": "NONE"})[0] == INVALID
    stream.stop_stream_encryption(**key)
    assert stream.summary()["EncryptionType"] == "NONE" and "KeyId" not in stream.summary()
    all_on = stream.enable_enhanced_monitoring(ShardLevelMetrics=["ALL"])
    assert (all_on["CurrentShardLevelMetrics"], len(all_on["DesiredShardLevelMetrics"])) == ([], 7)
    first, *rest = all_on["DesiredShardLevelMetrics"]
    assert stream.disable_enhanced_monitoring(ShardLevelMetrics=rest)["DesiredShardLevelMetrics"] == [first]
    assert stream.summary()["EnhancedMonitoring"] == [{"ShardLevelMetrics": [first]}]
    assert refused(stream.enable_enhanced_monitoring, ShardLevelMetrics=["Speed"])[0] == VALIDATION


def test_tags_of_streams_and_consumers(kinesis):
    def tags(arn):
        return {tag["Key"]: tag["Value"] for tag in kinesis.list_tags_for_resource(ResourceARN=arn)["Tags"]}

    stream = Stream(kinesis, Tags={"a": "1", "größe": ""})
    consumer = stream.register(Tags={"c": "3"})
    stream.add_tags_to_stream(Tags={"a": "2", "b": "2"})
    kinesis.tag_resource(ResourceARN=consumer, Tags={"d": "4"})
    kinesis.untag_resource(ResourceARN=consumer, TagKeys=["a", "c"])
    assert (tags(stream.arn), tags(consumer)) == ({"a": "2", "b": "2", "größe": ""}, {"d": "4"})
    page = stream.list_tags_for_stream(ExclusiveStartTagKey="a", Limit=1)
    assert (page["Tags"], page["HasMoreTags"]) == ([{"Key": "b", "Value": "2"}], True)
    assert refused(stream.add_tags_to_stream, Tags={str(n): "" for n in range(48)})[0] == INVALID
    stream.remove_tags_from_stream(TagKeys=["a", "b", "missing"])
    assert tags(stream.arn) == {"größe": ""}


def test_consumers(kinesis, stream):
    registered = stream.register_stream_consumer(ConsumerName="app")["Consumer"]
    arn, since = registered["ConsumerARN"], int(registered["ConsumerCreationTimestamp"].timestamp())
    assert (arn, registered["ConsumerStatus"]) == (f"{stream.arn}/consumer/app:{since}", "ACTIVE")
    for answer in (kinesis.describe_stream_consumer(ConsumerARN=arn),
                   stream.describe_stream_consumer(ConsumerName="app")):
        assert answer["ConsumerDescription"] == registered | {"StreamARN": stream.arn}
    assert refused(stream.register)[0] == IN_USE
    assert refused(stream.describe_stream_consumer, ConsumerName="other")[0] == NOT_FOUND
    assert refused(kinesis.describe_stream_consumer, ConsumerARN=f"{arn}0")[0] == NOT_FOUND
    assert refused(stream.describe_stream_consumer, ConsumerARN=arn, ConsumerName="b")[0] == INVALID
    assert refused(stream.describe_stream_consumer)[0] == INVALID
    arns = [arn] + [stream.register(f"b{n:02}") for n in range(19)]
    assert refused(stream.register, "c")[0] == "LimitExceededException"
    pages = kinesis.get_paginator("list_stream_consumers").paginate(
        StreamARN=stream.arn, PaginationConfig={"PageSize": 10})
    assert [[one["ConsumerARN"] for one in page["Consumers"]] for page in pages] == [arns[:10], arns[10:]]
    kinesis.deregister_stream_consumer(ConsumerARN=arn)
    assert refused(stream.deregister_stream_consumer, ConsumerName="app")[0] == NOT_FOUND
    assert stream.summary()["ConsumerCount"] == 19


def test_concurrent_changes_are_all_kept(kinesis):
    stream = Stream(kinesis, 8)

    def change(number):
        stream.add_tags_to_stream(Tags={str(number): ""})
        stream.register(str(number))
        stream.split_shard(ShardToSplit=shard_id(number),
                           NewStartingHashKey=str(number * HASH_KEYS // 8 + 5))

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(change, range(8)))
    assert stream.summary().items() >= {"ConsumerCount": 8, "OpenShardCount": 16}.items()
    assert len(stream.list_tags_for_stream()["Tags"]) == 8


def test_a_super_stream_is_a_data_stream(broker, kinesis, name):
    body = {"binding-keys": "west,east", "arguments": {"max-age": "90m"}}
    api(broker, "PUT", f"stream/super-streams/%2F/{name}", body)
    assert name in kinesis.list_streams(ExclusiveStartStreamName=name[:-1])["StreamNames"]
    described = kinesis.describe_stream(StreamName=name)["StreamDescription"]
    assert described["RetentionPeriodHours"] == 2
    half = HASH_KEYS // 2
    assert list(map(hash_range, described["Shards"])) == [(0, half - 1), (half, HASH_KEYS - 1)]
    kinesis.add_tags_to_stream(StreamName=name, Tags={"a": "b"})
    kinesis.merge_shards(StreamName=name, ShardToMerge=shard_id(0), AdjacentShardToMerge=shard_id(1))
    kinesis.increase_stream_retention_period(StreamName=name, RetentionPeriodHours=24)
    partitions = api(broker, "GET", f"stream/super-streams/%2F/{name}")[1]["partitions"]
    assert [one["name"] for one in partitions] == [f"{name}-{end}" for end in ("west", "east", 2)]
    api(broker, "DELETE", f"stream/super-streams/%2F/{name}")
    assert refused(kinesis.list_tags_for_stream, StreamName=name)[0] == NOT_FOUND
    api(broker, "PUT", f"exchanges/%2F/{name}", {"type": "direct", "durable": True})
    assert refused(kinesis.describe_stream, StreamName=name)[0] == NOT_FOUND
    assert name not in kinesis.list_streams(ExclusiveStartStreamName=name[:-1])["StreamNames"]
