"""Results never return to the statement that wrote them."""

from endpoints import copy, refusal, stream, topic
from querying import Client, table
from test_service import wait_error


def test_loops_are_refused_and_chains_are_not(sql: Client) -> None:
    own = copy(topic("loop/#"), topic("loop/alerts"))
    assert "feedback loop" in refusal(sql, 400, "loop", own)
    assert "feedback loop" in sql.api("POST", "query-checks/%2F", {"sql": own})["warning"]
    sql.create("loop", own, semantics="legacy", paused=True)

    partitions = sql.create_super_stream("chain.end", 2)
    chain = copy(topic("chain"), stream(sql.create_stream("chain.middle")))
    chain += ";" + table("e", "s STRING", "chain.end") + "INSERT INTO e SELECT s FROM o"
    sql.create("chain", chain, paused=True)
    for source, semantics in (partitions[1], "flink"), ("chain.rejected", "legacy"):
        back = copy(stream(source), topic("chain"))
        assert "through query 'chain'" in refusal(sql, 400, "back", back, semantics=semantics)


def test_a_later_binding_stops_the_query_without_loss(sql: Client) -> None:
    name = sql.create_stream("bound")
    sql.wait_caught_up(sql.create(name, copy(stream(name), topic(name))))
    path = "bindings/%2F/e/amq.topic/q/bound"
    sql.api("POST", path, {"routing_key": name})
    sql.publish(name, [{"s": "a"}])
    assert "feedback loop" in wait_error(sql, name)
    sql.api("DELETE", f"{path}/bound")
    sql.resume(name)
    assert sql.wait_caught_up(name, may_fail=True)["counts"]["written"] == 1


def test_a_computed_topic_that_closes_a_loop_is_rejected(sql: Client) -> None:
    for name, other in ("ping", "pong"), ("pong", "ping"):
        text = copy(topic(f"{name}/back"), topic("unused"), keyed=True)
        sql.create(name, text.replace("s AS k", f"'{other}/' || s"))
    sql.publish("ping.back", [{"s": "back"}, {"s": "away"}], "amq.topic")
    assert sql.wait_caught_up("ping")["counts"]["written"] == 2
    assert sql.wait_caught_up("pong")["counts"]["written"] == 0
    assert "through query 'ping'" in sql.read("pong.rejected")[0]["error"]
