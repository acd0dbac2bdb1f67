"""Inputs and targets whose partitions are idle, or change."""

from concurrent.futures import ThreadPoolExecutor

import pytest

import endpoints
from broker import Broker
from dialects import EPOCH_MS, ISTHMUS, TIME, Insert, timestamp
from faults import Shim
from helpers import eventually
from querying import WAIT_S, Client, sql_settings, table
from targets import NEVER_IDLE, create_targets

COLUMNS = "ts TIMESTAMP(3), WATERMARK FOR ts AS ts"
COUNTED = Insert("counted", {"starts": TIME, "events": "BIGINT"},
                 f"SELECT window_start, COUNT(*) FROM {ISTHMUS.tumble('t', 'ts', 10)} "
                 "GROUP BY window_start, window_end")


def at(*seconds):
    return [{"ts": EPOCH_MS + 1000 * second} for second in seconds]


def window(second, events):
    return {"starts": timestamp(EPOCH_MS + 1000 * second), "events": events}


def create(sql, name, stream, options):
    return sql.create(name, table("t", COLUMNS, stream, options) + create_targets(sql, name, [COUNTED]))


def wait_for_watermark(sql, name, second):
    ms = EPOCH_MS + 1000 * second
    return sql.wait(name, lambda query: (query["lag"], query["watermark_ms"]) == (0, ms))


def test_an_idle_partition_holds_windows_back_until_its_timeout(sql, name):
    busy, quiet = sql.create_super_stream(name, 2)
    sql.publish(busy, at(1, 2, 11))
    patient = create(sql, f"{name}.patient", name, NEVER_IDLE)
    hasty = create(sql, f"{name}.hasty", name, {"scan.watermark.idle-timeout": "1 s"})
    wait_for_watermark(sql, hasty, 11)
    assert sql.read(f"{hasty}.counted") == [window(0, 2)]
    assert sql.wait_caught_up(patient)["counts"]["written"] == 0

    sql.publish(quiet, at(3, 11))
    assert wait_for_watermark(sql, patient, 11)["counts"]["late"] == 0
    assert sql.read(f"{patient}.counted") == [window(0, 3)]
    assert sql.wait_caught_up(hasty)["counts"]["late"] == 1
    assert sql.read(f"{hasty}.counted") == [window(0, 2)]


def test_a_kinesis_shard_is_split_during_a_query(sql, name):
    def put(*seconds):
        for second in seconds:
            for key in range(8):
                sql.publish(f"truck-{key}", at(second), exchange=name)

    def split(shard):
        sql.api("POST", f"data-streams/%2F/{name}/split", {"shard": shard})

    sql.api("PUT", f"data-streams/%2F/{name}", {"shards": 1})
    running = create(sql, f"{name}.running", name, NEVER_IDLE)
    put(1, 11)
    wait_for_watermark(sql, running, 11)
    put(12)
    split(0)
    put(13, 21, 31)
    assert all(sql.length(f"{name}-{shard}") for shard in range(3))
    # This one finds the parent and its children at once, and must read the parent first.
    replaying = create(sql, f"{name}.replaying", name, NEVER_IDLE)
    for query in (running, replaying):
        counts = wait_for_watermark(sql, query, 31)["counts"]
        assert (counts["read"], counts["late"]) == (48, 0)
        assert sql.read(f"{query}.counted") == [window(0, 8), window(10, 24), window(20, 8)]


def test_no_result_is_lost_at_the_first_split_of_a_target(sql, name):
    source = sql.create_stream(f"{name}.in")
    sql.create_super_stream(name, 1)
    tables = table("t", "n BIGINT", source) + table("copies", "n BIGINT", name)
    sql.create(name, tables + "INSERT INTO copies SELECT n FROM t;")
    sent = 0

    def publish_until(is_done):
        nonlocal sent
        while not is_done():
            sql.publish(source, [{"n": sent + n} for n in range(10)])
            sent += 10

    publish_until(lambda: sql.length(f"{name}-0"))
    with ThreadPoolExecutor() as pool:
        split = pool.submit(sql.api, "POST", f"data-streams/%2F/{name}/split", {"shard": 0})
        publish_until(split.done)
        split.result()
    publish_until(lambda: sql.length(f"{name}-1") + sql.length(f"{name}-2"))
    sql.wait(name, lambda query: query["counts"]["written"] >= sent, may_fail=True)
    written = [row["n"] for shard in range(3) for row in sql.read(f"{name}-{shard}")]
    assert sorted(written) == list(range(sent))


@pytest.mark.single_node("moves the clock of one process")
def test_a_data_stream_keeps_unread_records_beyond_its_default_retention(tmp_path):
    def offsets():
        return [str(sql.api("GET", f"streams/%2F/held-{shard}/offsets")) for shard in range(3)]

    with Broker(tmp_path / "data", sql_settings()) as broker:
        sql = Client(broker)
        sql.api("PUT", "data-streams/%2F/held", {"shards": 1})
        source, target = map(endpoints.stream, ("held", sql.create_stream("out")))
        sql.create("q", endpoints.copy(source, target))
        sql.publish("k", [{"s": "read"}], exchange="held")
        sql.wait_caught_up("q")
        sql.pause("q")
        sql.publish("k", [{"s": "in the parent"}], exchange="held")
        sql.api("POST", "data-streams/%2F/held/split", {"shard": 0})
        sql.publish("k", [{"s": "in a child"}], exchange="held")
        eventually(lambda: all("query:q" in it for it in offsets()), WAIT_S)

        broker.kill()
        Shim(broker).set_clock(2 * 86_400)
        broker.start()
        sql = Client(broker)
        eventually(lambda: sql.api("GET", "queues/%2F/held-0")["messages"] == 1, WAIT_S)
        sql.resume("q")
        assert sql.wait_caught_up("q")["counts"]["missed"] == 0
        assert [row["s"] for row in sql.read("out")] == ["read", "in the parent", "in a child"]
        sql.delete("q")
        assert "query:q" not in str(sql.api("GET", "streams/%2F/held-1/offsets"))
