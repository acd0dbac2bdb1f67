"""Changing a query loses and repeats nothing without a confirmation."""

from endpoints import copy, count_per_second, refusal, send_times, stream, topic
from querying import Client
from test_service import cli, wait_error


def test_layout_keeps_the_state_and_other_changes_keep_the_watermark(sql: Client) -> None:
    name = sql.create_stream("edited")
    text = count_per_second(topic(name), stream(name))
    sql.create(name, text)
    assert send_times(sql, name, 1, 2, 3, 1001) == [3]
    sql.create(name, "-- per second\n" + text.replace(" FROM", "\n  FROM") + ";\n")
    assert send_times(sql, name, 1002, 2001) == [3, 2]
    assert "open windows" in refusal(sql, 409, name, text, semantics="legacy")
    options = "--replace", "--discard-state", "--semantics", "legacy"
    assert cli(sql, "queries", "create", name, "-", *options, text=text).returncode == 0
    assert send_times(sql, name, 4, 2002, 3001) == [3, 2, 1]
    query = sql.query(sql.create(name, text))
    assert (query["semantics"], query["counts"]["late"]) == ("legacy", 1)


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
