"""What outlives the broker, and what the operator configures."""

import json
import os
import subprocess
from urllib.error import HTTPError

import pytest

from broker import Broker, binary
from faults import flip_bit
from helpers import eventually
from kinesis.objects import Stream
from sns.servers import Hook
from test_mqtt import api
from wire import refused

from .objects import NO_BUFFERING, settings
from .streams import LONG_BUFFERING, DeliveryStream, Store, client, from_kinesis, to_bucket

SECRET = "the-key-of-the-endpoint"


@pytest.fixture
def store():
    with Store().running() as server:
        yield server


@pytest.fixture
def broker(tmp_path, store):
    more = {"aws.firehose.buckets": "one,two,dead-*", "aws.firehose.functions": "allowed",
            "aws.firehose.memory_bytes": "16 MiB"}
    with Broker(tmp_path / "data", settings(store.url, store.url) | more) as started:
        yield started


def to_endpoint(url, **more):
    endpoint = {"EndpointConfiguration": {"Url": url, **more}, "BufferingHints": NO_BUFFERING}
    return {"HttpEndpointDestinationConfiguration": endpoint | {"S3Configuration": to_bucket("one")}}


def test_a_delivery_is_repeated_as_it_was_planned(broker, store):
    store.down.add("one")
    stream = DeliveryStream(client(broker), to_bucket("one", Prefix="old/"))
    stream.put(b"a", b"b")
    first = store.wait("one")[0]
    stream.put(b"c")
    stream.update(Prefix="new/", FileExtension=".txt")
    broker.kill()
    store.down.clear()
    broker.start()
    stream.wait_for(broker, state="idle", delivered=3)
    *repeated, (key, body) = store.wait("one")
    assert len(repeated) > 1 and set(repeated) == {first} and first[1] == b"ab"
    assert key.startswith("new/") and f"{stream.name}-2-" in key and body == b"c"


def test_dead_destinations_do_not_stall_the_others(broker, store):
    firehose, record = client(broker), bytes(1_000_000)
    # Together they need more than all the memory.
    dead = [DeliveryStream(firehose, to_bucket(f"dead-{number}")) for number in range(7)]
    store.down.update(f"dead-{number}" for number in range(7))
    for stream in dead:
        stream.put(record)
    for stream in dead:
        stream.wait_for(broker, state="retrying")
    DeliveryStream(firehose, to_bucket("one")).put(record)
    assert store.wait("one")[0][1] == record
    store.down.remove("dead-6")
    dead[6].wait_for(broker, state="idle", delivered=1)
    assert len(set(store.wait("dead-6"))) == 1


def test_only_what_the_operator_allows_can_be_reached(broker, store):
    firehose = client(broker)
    function = {"ParameterName": "LambdaArn",
                "ParameterValue": "arn:aws:lambda:eu-west-1:000000000000:function:other"}
    processing = {"Enabled": True, "Processors": [{"Type": "Lambda", "Parameters": [function]}]}
    for s3, more, words in [
        (to_bucket("three"), {}, "aws.firehose.buckets"),
        (to_bucket("one", ProcessingConfiguration=processing), {}, "aws.firehose.functions"),
        (None, to_endpoint(f"https://127.0.0.2:{store.port}"), "aws.firehose.targets"),
        (None, to_endpoint(f"http://127.0.0.1:{broker.active.ports['http']}"), "the broker itself"),
    ]:
        assert words in refused(DeliveryStream, firehose, s3, **more)[1]
    stream = DeliveryStream(firehose, to_bucket("two"))
    assert "aws.firehose.buckets" in refused(stream.update, BucketARN="arn:aws:s3:::three")[1]
    broker.settings["aws.firehose.buckets"] = "one"
    stream.firehose = client(broker.restart())
    stream.put(b"a")
    assert "aws.firehose.buckets" in stream.wait_for(broker, state="failed")["last_error"]
    assert not store.puts


def test_secrets_are_encrypted_and_survive_rotations(broker):
    with Hook().running() as hook:
        stream = DeliveryStream(client(broker), **to_endpoint(hook.url, AccessKey=SECRET))
        eventually(lambda: api(broker, "GET", "keys")[1]["state"] == "open")
        for _ in range(3):
            api(broker, "POST", "keys/rotate", {})
        exported = api(broker, "GET", "definitions")[1]
        api(broker, "POST", "definitions", exported)
        assert stream.describe()["VersionId"] == "1"
        assert SECRET not in f"{stream.describe()} {exported} {broker.log()}"
        stream.firehose = client(broker.restart())
        stream.put(b"a")
        assert hook.next().headers["X-Amz-Firehose-Access-Key"] == SECRET
    broker.stop()
    files = [path for path in broker.data_dir.rglob("*") if path.is_file()]
    assert not any(SECRET.encode() in path.read_bytes() for path in files)


def test_a_restored_broker_delivers_only_once_it_is_resumed(broker, store, tmp_path):
    stream = DeliveryStream(client(broker), to_bucket("one", BufferingHints=LONG_BUFFERING))
    stream.put(b"a")
    url = {"ISTHMUS_URL": f"http://127.0.0.1:{broker.ports['http']}"}
    subprocess.run([binary(), "backup", tmp_path / "copy"], env=os.environ | url, check=True)
    broker.copy_secret(tmp_path / "copy")
    broker.kill()
    broker.data_dir = tmp_path / "copy"
    stream.firehose = client(broker.start())
    stream.update(BufferingHints=NO_BUFFERING)
    stream.put(b"b")
    stream.wait_for(broker, state="paused", lag=2)
    stream.put(b"c")
    stream.wait_for(broker, state="paused", lag=3)
    api(broker, "POST", "restore/resume", {})
    assert [body for _, body in store.wait("one")] == [b"abc"]


@pytest.mark.single_node("damages and salvages the only copy of the log")
def test_delivery_continues_after_the_gap_of_a_salvage(broker, store, tmp_path):
    stream = DeliveryStream(client(broker), to_bucket("one", BufferingHints=LONG_BUFFERING))
    for record in b"a", b"the lost record", b"c":
        stream.put(record)
    broker.stop()
    (segment,) = broker.data_dir.glob("log-*.seg")
    flip_bit(segment, segment.read_bytes().index(b"the lost record"))
    command = [binary(), "storage", "salvage", broker.data_dir, tmp_path / "new"]
    assert subprocess.run(command, check=False).returncode == 1
    broker.data_dir = tmp_path / "new"
    stream.firehose = client(broker.start())
    stream.update(BufferingHints=NO_BUFFERING)
    api(broker, "POST", "restore/resume", {})
    assert [body for _, body in store.wait("one")] == [b"ac"]
    stream.wait_for(broker, state="idle", lag=0)


def test_an_export_rebuilds_delivery_streams_at_the_start(broker, store, tmp_path):
    firehose, source = client(broker), Stream(client(broker, "kinesis"), 2)
    api(broker, "PUT", "table-schemas/%2F/shop.orders", {"Columns": [{"Name": "id", "Type": "int"}]})
    conversion = {
        "SchemaConfiguration": {"DatabaseName": "shop", "TableName": "orders"},
        "InputFormatConfiguration": {"Deserializer": {"OpenXJsonSerDe": {}}},
        "OutputFormatConfiguration": {"Serializer": {"ParquetSerDe": {}}},
    }
    parquet = to_bucket("two", DataFormatConversionConfiguration=conversion | {"Enabled": True},
                        BufferingHints={"SizeInMBs": 64, "IntervalInSeconds": 0})
    streams = [DeliveryStream(firehose, to_bucket("one"), **from_kinesis(source.arn)),
               DeliveryStream(firehose, parquet, Tags=[{"Key": "a", "Value": "b"}])]
    with pytest.raises(HTTPError):
        api(broker, "DELETE", "table-schemas/%2F/shop.orders")
    exported = api(broker, "GET", "definitions")[1]
    (tmp_path / "definitions.json").write_text(json.dumps(exported))
    broker.kill()

    file = {"definitions.file": tmp_path / "definitions.json"}
    with Broker(tmp_path / "new", broker.settings | file) as new:
        again = api(new, "GET", "definitions")[1]
        for section, count in [("delivery_streams", 2), ("table_schemas", 1)]:
            assert again[section] == exported[section] and len(again[section]) == count
        client(new, "kinesis").put_record(StreamName=source.name, Data=b"a", PartitionKey="k")
        streams[1].firehose = client(new)
        streams[1].put(b'{"id": 1}')
        assert store.wait("one")[0][1] == b"a" and store.wait("two")[0][1].startswith(b"PAR1")
