"""Error records that stay in the broker, and their redrive."""

import base64
import gzip
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from broker import Broker
from helpers import eventually
from kinesis.objects import Stream
from kinesis.suite_restore import back_up
from test_cli import Cli

from .destinations import Endpoint, Request, aggregate, processing, processor
from .objects import ERROR_QUEUE, NO_BUFFERING, PATIENCE_S, Functions, put, settings
from .streams import LONG_BUFFERING, DeliveryStream, Store, client, from_kinesis, to_bucket
from .suite_operators import Operator

GUNZIP = processing(processor("Decompression"))


@pytest.fixture
def store() -> Iterator[Store]:
    with Store().running() as server:
        yield server


@pytest.fixture
def broker(tmp_path: Path, store: Store, functions: Functions) -> Iterator[Broker]:
    own = settings(store.url, functions.url) | {"aws.firehose.error_queue_bytes": "1 MiB"}
    with Broker(tmp_path / "data", own) as started:
        yield started


def settled(broker: Broker, stream: DeliveryStream, queued: int, **counts: int) -> None:
    """Waits for these counts, and checks that they account for every record."""
    expected = (counts | {"state": "idle"}).items()
    status = stream.wait_until(
        broker, lambda now: expected <= now.items() and now["error_queue"]["records"] == queued
    )
    came = sum(status[name] for name in ("received", "deaggregated", "redriven"))
    went = sum(
        status[name] for name in ("delivered", "error_records", "dropped", "lost", "skipped")
    )
    assert came == went, status


def errors_path(stream: DeliveryStream) -> str:
    return f"delivery-streams/%2F/{stream.name}/errors"


def hidden_streams(operator: Operator) -> list[str]:
    return [queue["name"] for queue in operator.get("queues") if "firehose-errors" in queue["name"]]


def test_an_unwritable_error_prefix_stops_nothing(broker: Broker, store: Store) -> None:
    store.denied, operator = ("errors/",), Operator(broker)
    stream = DeliveryStream(client(broker), to_bucket("one", ErrorOutputPrefix="errors/", **GUNZIP))
    stream.put(b"\xff", gzip.compress(b"good"))
    settled(broker, stream, 1, delivered=1, error_records=1)
    [record] = operator.get(errors_path(stream))["records"]
    assert (record["data"], record["encoding"]) == ("/w==", "base64")
    assert "base64" in operator.cli("delivery-streams", "errors", stream.name)
    eventually(lambda: "403" in str(operator.findings("delivery_stream", stream.name)), PATIENCE_S)

    stream.update(ErrorOutputPrefix="allowed/")
    settled(broker, stream, 0, error_records=1)
    [(_, good), (key, line)] = store.wait("one", 2)
    assert good == b"good" and key.startswith("allowed/decompression-failed/")
    assert json.loads(line)["rawData"] == "/w=="
    eventually(lambda: not hidden_streams(operator), PATIENCE_S)


def test_a_redrive_survives_kills_and_transforms_nothing_twice(
    broker: Broker, store: Store, functions: Functions
) -> None:
    refused, seen = {"function", "never"}, []

    def transform(record: dict[str, Any]) -> dict[str, Any]:
        event = json.loads(base64.b64decode(record["data"]))
        seen.append((event["id"], record["kinesisRecordMetadata"]))
        event["passes"] = event.get("passes", 0) + 1
        return {
            "recordId": record["recordId"],
            "result": "ProcessingFailed" if event["id"] in refused else "Ok",
            "data": base64.b64encode(json.dumps(event).encode()).decode() + "Cg==",
            "metadata": {"partitionKeys": {"id": event["id"]}},
        }

    function = functions.add(lambda event: {"records": list(map(transform, event["records"]))})

    def processors(query: str) -> dict[str, Any]:
        extraction = processor("MetadataExtraction", MetadataExtractionQuery=query)
        return processing(processor("Decompression"), function, extraction)

    def kill_during_the_upload() -> None:
        stream.wait_for(broker, state="retrying")
        broker.kill()
        store.down.clear()
        broker.start()
        stream.firehose = client(broker)

    source = Stream(client(broker, "kinesis"))
    destination = to_bucket(
        "one",
        Prefix="!{partitionKeyFromLambda:id}/group=!{partitionKeyFromQuery:g}/",
        DynamicPartitioningConfiguration={"Enabled": True},
        **ERROR_QUEUE,
        **processors("{g}"),
    )
    stream = DeliveryStream(client(broker), destination, **from_kinesis(source.arn))
    events = [{"id": name, "g": "/a/b"} for name in ("good", "function", "never")] + [
        {"id": "query"}
    ]
    packed = [(b"key", gzip.compress(json.dumps(event).encode())) for event in events]
    store.down.add("one")
    source.put_record(PartitionKey="a", Data=aggregate(*packed))
    kill_during_the_upload()
    settled(broker, stream, 3, received=1, delivered=1, error_records=3)

    before = dict(seen)
    seen.clear()
    refused.remove("function")
    stream.update(**processors("{g: (.g // .id)}"))
    store.down.add("one")
    assert "3 records" in Operator(broker).cli("delivery-streams", "redrive", stream.name)
    assert "already running" in Operator(broker).cli(
        "delivery-streams", "redrive", stream.name, code=1
    )
    kill_during_the_upload()
    settled(broker, stream, 1, received=0, redriven=3, delivered=2)
    assert dict(seen) == {name: before[name] for name in ("function", "never")}
    objects = sorted(dict(store.wait("one")).items())
    assert [
        (key.rsplit("/", 1)[0], json.loads(body)["passes"], body[-1:]) for key, body in objects
    ] == [
        (prefix, 1, b"\n")
        for prefix in ("function/group=/a/b", "good/group=/a/b", "query/group=query")
    ]
    listed = Operator(broker).cli("delivery-streams", "errors", stream.name)
    assert "never" in listed and "returned ProcessingFailed" in listed
    stream.delete_delivery_stream()
    eventually(lambda: not hidden_streams(Operator(broker)), PATIENCE_S)


def test_a_full_queue_pauses_deliveries_and_drops_nothing(
    broker: Broker, store: Store, tmp_path: Path
) -> None:
    operator, bad = Operator(broker), [letter * 600_000 for letter in (b"a", b"b")]
    stream = DeliveryStream(client(broker), to_bucket("one", **ERROR_QUEUE, **GUNZIP))
    stream.put(*bad, gzip.compress(b"good"))
    assert "error queue is full" in stream.wait_for(broker, state="failed", lag=1)["last_error"]
    page = operator.get(f"{errors_path(stream)}?offset=1&limit=5")
    assert (page["total"], [one["data"].encode() for one in page["records"]]) == (2, bad[1:])

    operator.api("POST", f"{errors_path(stream)}/redrive")
    status = stream.wait_for(broker, state="failed", redriven=2)
    assert status["error_queue"]["records"] == 2 and not store.puts
    purge = f"delivery-streams purge-errors {stream.name}"
    code, screen = Cli(broker, tmp_path).on_terminal(purge, "n")
    assert code != 0 and "only copy. Delete 2 error records" in screen
    assert stream.status(broker)["error_queue"]["records"] == 2
    assert "only copy" not in operator.cli(*purge.split(), "--permanent")
    settled(broker, stream, 0, delivered=1, purged=2)
    assert "is empty" in operator.cli("delivery-streams", "errors", stream.name)
    audited = str(operator.get("activity"))
    assert "delivery_stream_redrive" in audited and "delivery_stream_error_records" in audited


def test_a_broker_without_s3_delivers(tmp_path: Path) -> None:
    statuses = [400, 201]

    def bulk(request: Request) -> tuple[int, Any]:
        document_id = json.loads(request.body.splitlines()[0])["create"]["_id"]
        result = {"_id": document_id, "status": statuses.pop(0)}
        if result["status"] == 400:
            result["error"] = {"type": "mapper_parsing_exception"}
        return 200, {"items": [{"create": result}]}

    with Broker(tmp_path / "data", settings("")) as broker, Endpoint(bulk).running() as cluster:
        operator, path = Operator(broker), "delivery-streams/%2F/logs"
        member = "AmazonopensearchserviceDestinationConfiguration"
        search = {"RoleARN": "r", "ClusterEndpoint": cluster.url, "IndexName": "logs"}
        for needs_bucket in (
            {"S3BackupMode": "AllDocuments"},
            {"S3Configuration": {"Prefix": "p/"}},
        ):
            assert "BucketARN" in str(
                operator.api("PUT", path, {member: search | needs_bucket}, status=400)
            )
        operator.api("PUT", path, {member: search | {"BufferingHints": NO_BUFFERING}})
        definitions = operator.get("definitions")
        operator.api("DELETE", path)
        operator.api("POST", "definitions", {"delivery_streams": definitions["delivery_streams"]})
        put(client(broker), "logs", b"{}")
        eventually(lambda: "mapper_parsing" in str(operator.get(f"{path}/errors")), PATIENCE_S)
        operator.api("POST", f"{path}/errors/redrive")
        eventually(lambda: operator.get(path)["counts"]["delivered"] == 1, PATIENCE_S)


def test_error_records_need_the_rights_to_their_source(broker: Broker) -> None:
    operator, source = Operator(broker), Stream(client(broker, "kinesis"))
    stream = DeliveryStream(
        client(broker), to_bucket("one", **ERROR_QUEUE), **from_kinesis(source.arn)
    )
    user, path = operator.user(""), errors_path(stream)
    cases = [
        ("", ".*", False),
        (".*", stream.name, False),
        (".*", source.name, False),
        (".*", ".*", True),
    ]
    for configure, read, is_allowed in cases:
        rights = {"configure": configure, "write": "", "read": read}
        operator.api("PUT", f"permissions/%2F/{user.split(':')[0]}", rights)
        for method, end in (("GET", ""), ("POST", "/redrive"), ("DELETE", "?permanent=true")):
            status, text = operator.request(method, f"api/{path}{end}", user=user)
            assert status in ((200, 204) if is_allowed else (401, 403)), (rights, method, text)


def test_the_backlog_of_a_deleted_source_is_counted(broker: Broker) -> None:
    source = Stream(client(broker, "kinesis"))
    destination = to_bucket("one", BufferingHints=LONG_BUFFERING)
    stream = DeliveryStream(client(broker), destination, **from_kinesis(source.arn))
    source.put_record(PartitionKey="k", Data=b"x")
    stream.wait_for(broker, received=1, lag=1)
    source.delete_stream()
    stream.wait_for(broker, received=1, lag=0, skipped=1)


def test_error_records_are_restored_from_a_backup(broker: Broker, store: Store) -> None:
    stream = DeliveryStream(client(broker), to_bucket("one", **ERROR_QUEUE, **GUNZIP))
    stream.put(b"plain")
    settled(broker, stream, 1, error_records=1)
    backup = back_up(broker)
    broker.kill()
    broker.data_dir = backup
    broker.start()
    operator, stream.firehose = Operator(broker), client(broker)
    operator.cli("resume-outgoing")
    settled(broker, stream, 1)
    stream.update(ProcessingConfiguration={"Enabled": False})
    operator.cli("delivery-streams", "redrive", stream.name)
    assert [body for _, body in store.wait("one", 1)] == [b"plain"]
