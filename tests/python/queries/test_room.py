"""Queries whose target queues or workers have little room."""

import json
from pathlib import Path

from broker import Broker
from endpoints import copy, queue, refusal, stream, topic
from helpers import eventually
from querying import WAIT_S, Client, sql_settings
from test_service import cli, wait_error


def small_queue(client: Client, name: str, length: int) -> str:
    limits = {"x-max-length": length, "x-max-length-bytes": 1000, "x-overflow": "reject-publish"}
    client.api("PUT", f"queues/%2F/{name}", {"durable": True, "arguments": limits})
    return name


def test_results_pass_a_small_queue_once_and_in_order(sql: Client) -> None:
    name, records = small_queue(sql, "small", 7), [{"s": str(n)} for n in range(30)]
    source = sql.create_stream("small.in", [*records[:10], {"s": "x" * 1000}, *records[10:]])
    text = copy(stream(source), queue(name))
    assert "is full" in wait_error(sql, sql.create(name, text))
    assert (sql.length(name), sql.query(name)["lag"]) == (7, 24)
    assert "not written yet (24)" in refusal(sql, 409, name, text + " WHERE s <> ''")
    sql.pause(name)
    sql.resume(name)
    received: list[object] = []

    def has_all() -> bool:
        get = {"count": 5, "ackmode": "ack_requeue_false", "encoding": "auto"}
        received.extend(
            json.loads(it["payload"]) for it in sql.api("POST", "queues/%2F/small/get", get)
        )
        return len(received) >= len(records)

    eventually(has_all, WAIT_S)
    counts = sql.wait_caught_up(name, may_fail=True)["counts"]
    assert (received, counts["written"], counts["failed"]) == (records, 30, 1)
    assert "max-length-bytes of queue 'small'" in sql.read("small.rejected")[0]["error"]


def test_a_query_waits_for_a_full_delivery_stream(tmp_path: Path) -> None:
    own = {
        "aws.firehose.backlog_bytes": "1 MiB",
        "aws.firehose.s3_endpoint": "http://127.0.0.1:1",
        "aws.firehose.credentials": "",
        "aws.firehose.buckets": "down",
    }
    bucket = {"BucketARN": "arn:aws:s3:::down", "RoleARN": "arn:aws:iam::000000000000:role/r"}
    destination, path = {"ExtendedS3DestinationConfiguration": bucket}, "delivery-streams/%2F/full"
    with Broker(tmp_path / "data", sql_settings() | own) as broker:
        sql = Client(broker)
        sql.api("PUT", path, destination)
        for _ in range(21):
            sql.api("POST", f"{path}/records", {"data": "x" * 50_000})
        source = stream(sql.create_stream("in", [{"s": "a"}]))
        sql.create("q", copy(source, "'connector' = 'firehose', 'delivery-stream' = 'full'"))
        assert "delivery stream 'full' is full" in wait_error(sql, "q")
        eventually(lambda: (sql.api("GET", path)["lag"], sql.query("q")["lag"]) == (21, 1), WAIT_S)
        broker.settings["aws.firehose.backlog_bytes"] = "2 MiB"
        broker.restart()
        eventually(lambda: sql.api("GET", path)["lag"] == 22, WAIT_S)


def test_the_key_of_a_stream_result_may_name_a_full_queue(sql: Client) -> None:
    records = [{"s": small_queue(sql, "namesake", 0)}]
    source, target = sql.create_stream("keyed.in", records), sql.create_stream("keyed.out")
    sql.wait_caught_up(sql.create("keyed", copy(stream(source), stream(target), keyed=True)))
    assert sql.read(target) == records


def test_a_query_beyond_the_limit_is_warned_and_displaces_none(tmp_path: Path) -> None:
    with Broker(tmp_path / "data", sql_settings(max_queries=1)) as broker:
        client, text = Client(broker), copy(topic("in"), topic("out"))
        assert client.api("PUT", "queries/%2F/z", {"sql": text}) is None
        created = cli(client, "queries", "create", "a", "-", text=text)
        assert (created.returncode, "sql.max_queries" in created.stderr) == (0, True)
        client.wait_caught_up(client.create("z", text + " WHERE s <> ''"))
        client.publish("in", [{"s": "x"}], "amq.topic")
        client.wait_caught_up("z")
        client.pause("z")
        client.wait_caught_up("a")
        client.resume("z")
        client.pause("a")
        client.resume("a")
        broker.restart()
        client.wait_caught_up("z")
        assert "room for 1 of 2" in client.query("a")["error"]["message"]
