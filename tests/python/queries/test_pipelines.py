"""Queries that read the results of other queries, or a delivery stream."""

import os
import time
from collections import Counter
from pathlib import Path
from random import Random

import pytest

from broker import Broker
from dialects import EPOCH_MS, ISTHMUS
from endpoints import copy, refusal, stream
from helpers import eventually
from querying import WAIT_S, Client, sql_settings, table
from test_service import cli, wait_error

SEEDS = range(12 if os.environ.get("ISTHMUS_SOAK") == "1" else 1)
COLUMNS = "n INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts - INTERVAL '1' SECOND"
IDLE = {"scan.watermark.idle-timeout": "200 ms"}
FORWARDERS = [
    "INSERT INTO o SELECT * FROM t WHERE n % 2 = 0; INSERT INTO o SELECT * FROM t WHERE n % 2 = 1",
    "INSERT INTO o SELECT * FROM t",
    "INSERT INTO o SELECT * FROM t WHERE n < 5 UNION ALL SELECT * FROM t WHERE n >= 5",
]


def forward(sql: Client, source: str, target: str, statements: str) -> str:
    written = "n INT, ts TIMESTAMP(3)) PARTITIONED BY (n"
    return sql.create(target, table("t", COLUMNS, source) + table("o", written, target) + statements)


def count(sql: Client, name: str, forwarded: str, direct: str) -> str:
    return sql.create(
        name,
        table("a", COLUMNS, forwarded, IDLE)
        + table("b", COLUMNS, direct, IDLE)
        + table("o", "n BIGINT", sql.create_stream(name))
        + "CREATE VIEW v AS SELECT ts FROM a UNION ALL SELECT ts FROM b;"
        f"INSERT INTO o SELECT COUNT(*) FROM {ISTHMUS.tumble('v', 'ts', 5)} "
        "GROUP BY window_start, window_end",
    )


@pytest.mark.soak
@pytest.mark.parametrize("seed", SEEDS)
def test_pausing_stages_changes_no_result(sql: Client, name: str, seed: int) -> None:
    random = Random(seed)
    raw, first, second = (f"{name}.{part}" for part in ("raw", "first", "second"))
    direct = sql.create_stream(f"{name}.direct")
    published = [direct, *sql.create_super_stream(raw, 4)]
    for target in first, second:
        sql.create_super_stream(target, random.randint(1, 3))
    stages = [
        forward(sql, raw, first, FORWARDERS[seed % 3]),
        forward(sql, first, second, random.choice(FORWARDERS)),
        count(sql, name, second, direct),
    ]
    expected: Counter[int] = Counter()
    for turn in range(60):
        if turn % 6 == 0:
            stage = stages[0] if turn == 0 else random.choice(stages)
            (sql.resume if sql.query(stage)["paused"] else sql.pause)(stage)
        times = [3000 * turn - random.randint(0, 1000) for _ in range(5)]
        expected.update(ms // 5000 for ms in times)
        records = [{"n": random.randrange(10), "ts": EPOCH_MS + ms} for ms in times]
        sql.publish(random.choice(published), records)
        # Stages keep the order of arrival times, which are in milliseconds.
        time.sleep(0.02)
    for last in direct, published[1]:
        sql.publish(last, [{"n": 0, "ts": EPOCH_MS + 300_000}])
    for stage in reversed(stages):
        sql.resume(stage)
    query = sql.wait(name, lambda query: query["watermark_ms"] == EPOCH_MS + 299_000)
    assert query["counts"]["late"] == 0
    assert [row["n"] for row in sql.read(name)] == [n for _, n in sorted(expected.items())]


@pytest.mark.parametrize("forwarder", ["query", "bridge"])
def test_a_sharded_backlog_is_forwarded_in_order(sql: Client, name: str, forwarder: str) -> None:
    path, random = f"data-streams/%2F/{name}.raw", Random(0)
    sql.api("PUT", path, {"shards": 4})
    records = [{"s": str(n)} for n in range(3000)]
    for first in range(0, len(records), 100):
        sql.publish(f"key-{random.random()}", records[first : first + 100], f"{name}.raw")
        if first == 1000:
            sql.api("POST", f"{path}/split", {"shard": 0})
        time.sleep(0.002)
    sql.create_stream(name)
    if forwarder == "query":
        sql.create(name, copy(stream(f"{name}.raw"), stream(name)))
    else:
        value = {"src-uri": "amqp://", "src-super-stream": f"{name}.raw", "src-start": "first"}
        value |= {"dest-uri": "amqp://", "dest-queue": name}
        sql.api("PUT", "parameters/shovel/%2F/merged", {"value": value})
    eventually(lambda: sql.length(name) == len(records), WAIT_S)
    assert sql.read(name) == records
    sql.request("DELETE", "parameters/shovel/%2F/merged")


def test_a_stall_names_the_partition_and_the_paused_query(sql: Client, name: str) -> None:
    raw, direct = (sql.create_stream(f"{name}.{part}") for part in ("raw", "direct"))
    (shard,) = sql.create_super_stream(f"{name}.first", 1)
    sql.pause(first := forward(sql, raw, f"{name}.first", FORWARDERS[1]))
    sql.publish(raw, [{"n": 0, "ts": EPOCH_MS}])
    sql.publish(direct, [{"n": 0, "ts": EPOCH_MS + ms} for ms in (0, 100_000)])
    query = sql.wait(count(sql, name, first, direct), lambda query: query["watermark_held_by"])
    stall = {"table": "a", "partition": shard, "behind_ms": None, "upstream_query": first}
    assert query["watermark_held_by"] == stall
    assert f"which waits for query {first}" in cli(sql, "queries", "show", name).stdout
    sql.resume(first)
    sql.publish(raw, [{"n": 0, "ts": EPOCH_MS + 100_000}])
    sql.wait(name, lambda query: query["counts"]["written"] and not query["watermark_held_by"])
    assert sql.read(name) == [{"n": 2}]


@pytest.mark.parametrize("is_live", [True, False], ids=["live", "backlog"])
def test_a_paused_writer_of_a_shared_stream_is_waited_for(sql: Client, name: str, is_live: bool) -> None:
    shared, writers = sql.create_stream(f"{name}.shared"), []
    for site in "ab":
        tables = table("t", COLUMNS, sql.create_stream(f"{name}.{site}")) + table("o", COLUMNS, shared)
        writers.append(sql.create(f"{name}.{site}", tables + FORWARDERS[1]))
    sql.create(
        name,
        table("t", COLUMNS, shared)
        + table("o", "n BIGINT", sql.create_stream(name))
        + f"INSERT INTO o SELECT COUNT(*) FROM {ISTHMUS.tumble('t', 'ts', 100)} "
        "GROUP BY window_start, window_end",
    )
    for query in *writers, name:
        sql.wait_caught_up(query)
    for query in writers[0], *([] if is_live else [name]):
        sql.pause(query)
    for turn in range(5):
        for stream_name in writers:
            sql.publish(stream_name, [{"n": 0, "ts": EPOCH_MS + 100_000 * turn + 2000}])
        # Longer in total than a shared stream waits for punctual results.
        time.sleep(1)
    if is_live:
        query = sql.wait(name, lambda query: query["watermark_held_by"])
        assert query["watermark_held_by"]["upstream_query"] == writers[0]
    sql.resume(writers[0])
    eventually(lambda: sql.length(shared) == 10, WAIT_S)
    sql.resume(name)
    query = sql.wait(name, lambda query: query["watermark_ms"] == EPOCH_MS + 401_000)
    assert (query["counts"]["late"], sql.read(name)) == (0, [{"n": 2}] * 4)


def test_a_paused_query_reports_what_retention_removes(sql: Client, name: str) -> None:
    source = sql.create_stream(f"{name}.in", [{"s": "read"}])
    sql.wait_caught_up(sql.create(name, copy(stream(source), stream(sql.create_stream(name)))))
    sql.pause(name)
    sql.publish(source, [{"s": "unread"}] * 3)
    policy = {"pattern": f"^{source}$", "apply-to": "streams", "definition": {"max-age": "1s"}}
    sql.api("PUT", f"policies/%2F/{name}", policy)
    sql.wait(name, lambda query: query["overtaken"] == 3)
    title = f"Query {name} has missed records"
    eventually(lambda: title in str(sql.api("GET", "findings")), WAIT_S)
    sql.resume(name)
    sql.wait(name, lambda query: (query["overtaken"], query["counts"]["missed"]) == (0, 3))
    [loss] = [it for it in sql.api("GET", "losses") if it["name"] == name]
    assert (loss["kind"], loss["reason"], loss["messages"]) == ("query", "overtaken", 3)
    sql.api("POST", "losses", {"ids": [loss["id"]]})
    assert title not in str(sql.api("GET", "findings"))


def test_a_query_reads_a_delivery_stream(tmp_path: Path) -> None:
    own = {
        "aws.firehose.s3_endpoint": "http://127.0.0.1:1",
        "aws.firehose.credentials": "",
        "aws.firehose.buckets": "down",
    }
    bucket = {"BucketARN": "arn:aws:s3:::down", "RoleARN": "arn:aws:iam::000000000000:role/r"}
    destination, path = {"ExtendedS3DestinationConfiguration": bucket}, "delivery-streams/%2F/puts"
    source = "'connector' = 'firehose', 'delivery-stream' = 'puts'"
    with Broker(tmp_path / "data", sql_settings() | own) as broker:
        sql = Client(broker)
        text = copy(source, stream(sql.create_stream("out")))
        assert "there is no delivery stream 'puts'" in refusal(sql, 400, "q", text)
        sql.api("PUT", path, destination)
        sql.api("POST", f"{path}/records", {"data": '{"s": "before"}\n'})
        assert "feedback loop" in refusal(sql, 400, "q", copy(source, source))
        user = Client(broker, sql.create_user("analyst", "policymaker", "^(out|q.rejected)$"))
        assert "puts" in refusal(user, 403, "q", text)
        sql.create_user("analyst", "policymaker", "^(out|q.rejected|puts)$")
        user.wait_caught_up(user.create("q", text))
        broker.restart()
        sql.api("POST", f"{path}/records", {"data": '{"s": "after"}'})
        eventually(lambda: sql.read("out") == [{"s": "before"}, {"s": "after"}], WAIT_S)
        eventually(lambda: sql.api("GET", path)["lag"] == 2, WAIT_S)
        sql.create_user("analyst", "policymaker", "^(out|q.rejected)$")
        assert "puts" in wait_error(sql, "q")
