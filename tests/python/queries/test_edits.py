"""Changing a query loses and repeats nothing without a confirmation."""

import pytest

from endpoints import copy, count_per_second, refusal, send_times, stream, topic
from querying import Client, table
from test_service import cli, wait_error


def test_layout_keeps_the_state_and_other_changes_keep_the_watermark(sql: Client) -> None:
    name = sql.create_stream("edited")
    text = count_per_second(topic(name), stream(name))
    sql.create(name, text)
    assert send_times(sql, name, 1, 2, 3, 1001) == [3]
    sql.create(name, "-- per second\n" + text.replace(" FROM", "\n  FROM") + ";\n")
    assert send_times(sql, name, 1002, 2001) == [3, 2]
    assert "omit this setting" in refusal(sql, 400, name, text, semantics="legacy")
    text = text.replace("COUNT(*)", "COUNT(ts)")
    assert "open windows" in refusal(sql, 409, name, text)
    options = "--replace", "--discard-state", "--semantics", "flink"
    assert cli(sql, "queries", "create", name, "-", *options, text=text).returncode == 0
    assert send_times(sql, name, 4, 2002, 3001) == [3, 2, 1]
    query = sql.query(sql.create(name, text))
    assert (query["semantics"], query["counts"]["late"]) == ("flink", 1)


def test_unread_messages_are_kept_or_their_loss_is_confirmed(sql: Client) -> None:
    name = sql.create_stream("unread")

    def reading(pattern: str) -> str:
        return copy(topic(pattern), stream(name))

    sql.create(name, reading("u/+/t"), paused=True)
    sql.publish("u.a.t", [{"s": "old"}], "amq.topic")
    assert "unread messages of table `i` (1)" in refusal(
        sql, 409, name, reading("v"), discard_state=True
    )
    sql.create(name, reading("u/#"), paused=False)
    sql.publish("u.b", [{"s": "wide"}], "amq.topic")
    sql.wait_caught_up(name)
    sql.pause(name)
    sql.publish("u.b", [{"s": "discarded"}], "amq.topic")
    sql.create(name, reading("u/+/t"), discard_backlog=True, paused=False)
    for key in "u.b", "u.a.t":
        sql.publish(key, [{"s": key}], "amq.topic")
    sql.wait_caught_up(name)
    assert [row["s"] for row in sql.read(name)] == ["old", "wide", "u.a.t"]


def test_tables_on_one_topic_keep_their_own_watermarks(sql: Client) -> None:
    name = sql.create_stream("twice")
    counting = count_per_second(topic(name), stream(name))
    archiving = (
        f"CREATE TABLE a (s STRING) WITH ({topic(name)});"
        f"CREATE TABLE b (s STRING) WITH ({topic('archive')}); INSERT INTO b SELECT s FROM a;"
    )
    sql.create(name, archiving + counting)
    assert send_times(sql, name, 1, 2, 1001) == [2]
    sql.create(name, counting, discard_state=True)
    assert send_times(sql, name, 3, 1002, 2001) == [2, 1]


def test_another_start_needs_a_confirmation(sql: Client) -> None:
    source, target = (stream(sql.create_stream(name)) for name in ("start.in", "start.out"))
    sql.create(
        "start", copy(source + ", 'scan.startup.mode' = 'latest-offset'", target), paused=True
    )
    assert "read again" in refusal(sql, 409, "start", copy(source, target))


def test_an_import_discards_no_state(sql: Client) -> None:
    name = sql.create_stream("imported")
    text = count_per_second(topic(name), stream(name))
    sql.create(name, text)
    send_times(sql, name, 1, 2)
    (parameter,) = sql.api("GET", "definitions")["parameters"]

    def import_with(suffix: str) -> None:
        parameter["value"]["sql"] = text + suffix
        sql.api("POST", "definitions", {"parameters": [parameter]})

    import_with(" HAVING COUNT(*) > 1")
    assert "discard_state" in wait_error(sql, name)
    import_with(" -- as before")
    assert send_times(sql, name, 3, 1001) == [3]


@pytest.mark.parametrize("mode", ["earliest", "latest"])
def test_a_restored_statement_continues_in_its_stream(sql: Client, name: str, mode: str) -> None:
    a, b = (sql.create_stream(f"{name}.{part}") for part in "ab")
    sql.create_stream(name)

    def text(statement: str, mode: str = mode) -> str:
        start = {"scan.startup.mode": f"{mode}-offset"}
        tables = table("a", "n INT", a) + table("b", "n INT", b, start) + table("o", "n INT", name)
        return f"{tables} INSERT INTO o SELECT * FROM a; {statement}"

    second = "INSERT INTO o SELECT * FROM b"
    sql.create(name, text(second))
    sql.publish(b, [{"n": 1}])
    sql.wait_caught_up(name)
    sql.create(name, text(f"-- {second}"))
    sql.publish(b, [{"n": 2}])
    sql.publish(a, [{"n": 0}])
    sql.wait_caught_up(name)
    other = text(second, "latest" if mode == "earliest" else "earliest")
    assert "position of table `b`" in refusal(sql, 409, name, other)
    sql.wait_caught_up(sql.create(name, text(second)))
    assert [row["n"] for row in sql.read(name)] == [1, 0, 2]


def test_a_statement_that_would_lose_its_position_needs_a_confirmation(sql: Client) -> None:
    name, source, other = map(sql.create_stream, ("shared", "shared.in", "shared.other"))
    tables = table("a", "n INT", source) + table("b", "n INT", source)
    tables += table("o", "n INT", name) + table("p", "n INT", other)
    first = tables + "INSERT INTO o SELECT * FROM a;"
    sql.create(name, first + "INSERT INTO p SELECT * FROM a")
    assert "removed INSERT INTO `p`" in refusal(sql, 409, name, first)
    assert "read again" in refusal(sql, 409, name, first + "INSERT INTO p SELECT * FROM b")
    sql.create(name, first, discard_state=True)


@pytest.mark.parametrize(
    "second",
    [
        "; INSERT INTO o SELECT * FROM b WHERE n > 1",
        " UNION ALL SELECT * FROM b WHERE n > 1",
        "; INSERT INTO p SELECT * FROM b WHERE n > 1",
    ],
    ids=["statement", "union", "target"],
)
def test_splitting_a_table_repeats_nothing_unless_confirmed(sql, name, second):
    source, other, _ = map(sql.create_stream, (f"{name}.in", f"{name}.other", name))
    tables = table("a", "n INT", source) + table("b", "n INT", source)
    tables += table("o", "n INT", name) + table("p", "n INT", other)
    whole = tables + "INSERT INTO o SELECT * FROM a"
    sql.create(name, whole)
    sql.publish(source, [{"n": 1}, {"n": 2}])
    sql.wait_caught_up(name)

    def results():
        sql.wait_caught_up(name)
        return sorted(row["n"] for target in (name, other) for row in sql.read(target))

    split = f"{whole} WHERE n <= 1{second}"
    assert "results are repeated" in refusal(sql, 409, name, split)
    refused = cli(sql, "queries", "update", name, "-", text=split)
    assert refused.returncode != 0 and "--discard-state" in refused.stderr
    sql.publish(source, [{"n": 3}])
    assert results() == [1, 2, 3]
    assert cli(sql, "queries", "update", name, "-", "--discard-state", text=split).returncode == 0
    assert results() == [1, 2, 2, 3, 3]


def test_splitting_a_topics_table_skips_nothing_unless_confirmed(sql):
    name = sql.create_stream("halved")
    whole = f"CREATE TABLE b (s STRING) WITH ({topic(name)});" + copy(topic(name), stream(name))
    sql.create(name, whole, paused=True)
    sql.publish(name, [{"s": "z"}], "amq.topic")
    split = f"{whole} WHERE s < 'm'; INSERT INTO o SELECT * FROM b WHERE s >= 'm'"
    assert "unread messages of table `i` (1)" in refusal(sql, 409, name, split)
    sql.resume(name)
    sql.wait_caught_up(name)
    sql.create(name, split)
    sql.publish(name, [{"s": "y"}], "amq.topic")
    sql.wait_caught_up(name)
    assert [row["s"] for row in sql.read(name)] == ["z", "y"]


def test_other_values_keep_the_state_unless_their_types_change(sql: Client) -> None:
    name = sql.create_stream("weighted")

    def text(rows: str) -> str:
        return (
            f"CREATE TABLE i (ts TIMESTAMP(3), WATERMARK FOR ts AS ts) WITH ({topic(name)});"
            f"CREATE TABLE o (n DOUBLE) WITH ({stream(name)});"
            f"CREATE VIEW w (site, weight) AS VALUES {rows};"
            "CREATE VIEW v AS SELECT ts, weight FROM i CROSS JOIN w;"
            "INSERT INTO o SELECT SUM(weight) FROM TUMBLE(TABLE v, DESCRIPTOR(ts), "
            "INTERVAL '1' SECOND) GROUP BY window_start, window_end"
        )

    sql.create(name, text("('a', 1)"))
    send_times(sql, name, 1, 2)
    assert "open windows" in refusal(sql, 409, name, text("('a', 1.5)"))
    sql.create(name, text("('a', 10), ('longer', 90)"))
    assert send_times(sql, name, 3, 1001) == [102]


def test_over_remembers_a_key_until_a_time_limit_is_added(sql):
    name = sql.create_stream("remembered")

    def text(option):
        return (
            f"CREATE TABLE i (ts TIMESTAMP(3), WATERMARK FOR ts AS ts) WITH ({option});"
            f"CREATE TABLE o (n BIGINT) WITH ({stream(name)});"
            "INSERT INTO o SELECT COUNT(*) OVER (ORDER BY ts) FROM i"
        )

    def send_days(*days):
        return send_times(sql, name, *((day - 200) * 86_400_000 for day in days))

    sql.create(name, text(topic(name)))
    assert send_days(0, 30, 31) == [1, 2]
    sql.create(name, text(f"{topic(name)}, 'over.state-ttl' = '7 d'"))
    assert send_days(32) == [1, 2, 3]
    sql.create(name, text(f"'over.state-ttl' = '2 d', {topic(name)}"))
    assert send_days(35, 36) == [1, 2, 3, 4, 1]


def test_an_imported_legacy_query_waits_for_a_review_once(sql: Client) -> None:
    name = sql.create_stream("reviewed")
    value = {"sql": count_per_second(topic(name), stream(name)), "owner": "guest", "paused": False}
    export = {"parameters": [{"vhost": "/", "component": "query", "name": name, "value": value}]}
    sql.api("POST", "definitions", export)
    query = sql.wait(name, lambda query: query["inputs"] and query["inputs"][0]["lag"] == 0)
    assert (query["state"], "TUMBLE" in query["error"]["message"]) == ("paused", True)
    sql.publish(name, [{"ts": 1_767_261_600_000}], "amq.topic")
    sql.resume(name)
    assert send_times(sql, name, 1) == []
    sql.api("POST", "definitions", export)
    assert send_times(sql, name, 2, 1001) == [3]
