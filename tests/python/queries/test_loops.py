"""Results never return to the statement that wrote them."""

import pytest

from endpoints import copy, queue, refusal, stream, topic
from querying import Client, table
from test_service import wait_error


def declare(sql: Client, name: str, arguments: dict[str, object]) -> None:
    sql.api("PUT", f"queues/%2F/{name}", {"durable": True, "arguments": arguments})


def set_policy(sql: Client, name: str, kind: str, definition: dict[str, object]) -> None:
    policy = {"pattern": f"^{name}$", "apply-to": kind, "definition": definition}
    sql.api("PUT", f"policies/%2F/{name}", policy)


def test_loops_are_refused_and_chains_are_not(sql: Client) -> None:
    own = copy(topic("loop/#"), topic("loop/alerts"))
    assert "feedback loop" in refusal(sql, 400, "loop", own)
    assert "feedback loop" in sql.api("POST", "query-checks/%2F", {"sql": own})["warning"]

    partitions = sql.create_super_stream("chain.end", 2)
    chain = copy(topic("chain"), stream(sql.create_stream("chain.middle")))
    chain += ";" + table("e", "s STRING", "chain.end") + "INSERT INTO e SELECT s FROM o"
    sql.create("chain", chain, paused=True)
    for source in partitions[1], "chain.rejected":
        back = copy(stream(source), topic("chain"))
        assert "through query 'chain'" in refusal(sql, 400, "back", back)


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


@pytest.mark.parametrize(("name", "arguments", "is_loop"), [
    ("dlx-ttl", {"x-message-ttl": 10}, True),
    ("dlx-drop-head", {"x-max-length": 1}, True),
    ("dlx-reject-publish", {"x-max-length": 1, "x-overflow": "reject-publish"}, False),
    ("dlx-other-key", {"x-message-ttl": 10, "x-dead-letter-routing-key": "elsewhere"}, False),
    ("dlx-own-cycle", {"x-message-ttl": 10, "x-dead-letter-exchange": ""}, False),
    ("dlx-consumer", {}, False),
])
def test_dead_lettering_is_a_loop_if_it_needs_no_consumer(
    sql: Client, name: str, arguments: dict[str, object], is_loop: bool
) -> None:
    declare(sql, name, {"x-dead-letter-exchange": "amq.topic"} | arguments)
    text = copy(topic(name), queue(name))
    if is_loop:
        assert "feedback loop" in refusal(sql, 400, name, text)
    else:
        sql.create(name, text, paused=True)


@pytest.mark.parametrize("key", ["dead-letter-queue", "expiry-queue"])
def test_a_loop_through_several_policies_is_refused(sql: Client, key: str) -> None:
    first, second = f"{key}-first", f"{key}-second"
    declare(sql, first, {})
    declare(sql, second, {})
    set_policy(sql, first, "queues", {"forward-to": [{"queue": second}]})
    set_policy(sql, second, "queues", {"message-ttl": 10, key: "{queue}.dead"})
    text = copy(stream(sql.create_stream(f"{second}.dead")), queue(first))
    assert "feedback loop" in refusal(sql, 400, key, text)


def test_a_later_forwarding_policy_stops_the_query_without_loss(sql: Client) -> None:
    name, target = "forward-in", "forward-out"
    sql.wait_caught_up(sql.create(name, copy(topic(name), topic(target))))
    set_policy(sql, target, "topics", {"forward-to": [{"topic": name}]})
    sql.publish(name, [{"s": "a"}], "amq.topic")
    assert "feedback loop" in wait_error(sql, name)
    set_policy(sql, target, "topics", {"forward-to": [{"topic": name, "selector": "retry = 1"}]})
    sql.resume(name)
    assert sql.wait_caught_up(name, may_fail=True)["counts"]["written"] == 1
