"""The backlog of a deleted query."""

from endpoints import copy, stream, topic
from helpers import eventually
from querying import Client


def test_the_backlog_of_a_deleted_query_is_kept_in_the_trash(sql: Client, name: str) -> None:
    sql.create_stream(name)
    sql.wait_state(sql.create(name, copy(topic("readings"), stream(name))), "running")
    sql.pause(name)
    sql.wait_state(name, "paused")
    records = [{"s": "a"}, {"s": "b"}]
    sql.publish("readings", records, "amq.topic")
    sql.delete(name)
    eventually(lambda: name in str(sql.api("GET", "trash")))
    [item] = [it for it in sql.api("GET", "trash") if it["queue"].endswith(name)]
    sql.api("POST", f"trash/{item['id']}/restore", {"to": f"{name}.backlog"})
    assert sql.read(f"{name}.backlog") == records
