"""Queries and state of the real release b81cc1e0, with its broker and its worker."""

from pathlib import Path

import pytest

from broker import Broker
from cluster import STABLE_LEADER, Cluster
from endpoints import count_per_second, refusal, send_times, stream, topic
from oracle import assert_same
from querying import Client, sql_binary, sql_settings
from random_cases import EVENTS, Case
from random_events import LAST_MS
from releases import release_binary, release_worker
from targets import NEVER_IDLE, create_targets, read_targets

pytestmark = pytest.mark.soak_only

RELEASE = "b81cc1e0"


def counting(name: str) -> str:
    return count_per_second(topic(name), stream(name))


@pytest.mark.parametrize("first", ["broker", "worker"])
def test_queries_continue(tmp_path: Path, first: str) -> None:
    broker = Broker(tmp_path / "data", sql_settings(program=release_worker(RELEASE)))
    broker.program, client = release_binary(RELEASE), Client(broker)
    with broker:
        for name in "running", "commented", "changed":
            client.create(client.create_stream(name), counting(name))
            assert send_times(client, name, 1, 2, 3, 1001) == [3]
        client.pause("commented")
        client.pause("changed")
        if first == "broker":
            broker.program = None
        else:
            broker.settings["sql.program"] = sql_binary()
        broker.restart()
        assert send_times(client, "running", 4, 1002, 2001) == [3, 2]

        broker.program, broker.settings["sql.program"] = None, sql_binary()
        broker.restart()
        assert send_times(client, "running", 2002, 3001) == [3, 2, 2]
        client.create(client.create_stream("unflagged"), counting("unflagged"))
        client.api("PUT", "behaviours/sql-semantics", {"enabled": True})
        client.create("commented", counting("commented") + " -- comment", paused=False)
        assert send_times(client, "commented", 4, 1002, 2001) == [3, 2]
        assert {query["semantics"] for query in client.api("GET", "queries")} == {"legacy"}
        client.create(
            "changed", counting("changed"), semantics="flink", discard_state=True, paused=False
        )
        assert send_times(client, "changed", 4, 1002, 2001) == [3, 1]

        broker.settings["sql.program"] = release_worker(RELEASE)
        broker.restart()
        assert send_times(client, "running", 3002, 4001) == [3, 2, 2, 2]
        query = client.query("changed")
        assert (query["state"], "too old" in query["error"]["message"]) == ("waiting", True)
        assert "too old" in refusal(client, 503, "new", counting("running"))


@pytest.mark.parametrize("seed", range(4))
def test_the_state_of_all_operators_continues(tmp_path: Path, seed: int) -> None:
    broker = Broker(tmp_path / "data", sql_settings(program=release_worker(RELEASE)))
    broker.program, client, case = release_binary(RELEASE), Client(broker), Case(seed)

    def publish(third: int) -> None:
        for source in case.sources:
            source.publish(client, source.events[third * EVENTS // 3 :][: EVENTS // 3])
        client.wait_caught_up("q")

    with broker:
        script = "".join(source.create(client, "q", NEVER_IDLE) for source in case.sources)
        client.create("q", script + create_targets(client, "q", case.inserts))
        publish(0)
        publish(1)
        broker.program, broker.settings["sql.program"] = None, sql_binary()
        broker.restart()
        publish(2)
        for source in case.sources:
            source.close_windows(client)
        end_ms = LAST_MS - 1000 * max(source.delay_s for source in case.sources)
        client.wait("q", lambda query: (query["lag"], query["watermark_ms"]) == (0, end_ms))
        assert_same(case.inserts, read_targets(client, "q", case.inserts), case.expected)


def test_an_old_leader_continues_what_a_new_one_has_stored(tmp_path: Path) -> None:
    with Cluster(
        tmp_path, sql_settings() | STABLE_LEADER, program=release_binary(RELEASE)
    ) as cluster:
        cluster.nodes[1].stop()
        cluster.nodes[1].program = None
        cluster.heal()
        new = Client(cluster.transfer(1))
        text = counting(new.create_stream("mixed"))
        status, answer = new.request(
            "PUT", "queries/%2F/mixed", {"sql": text, "semantics": "flink"}
        )
        assert status >= 400
        assert "cannot be stored yet" in answer["reason"]
        new.create("mixed", text)
        assert send_times(new, "mixed", 1, 2, 3, 1001) == [3]
        new.create("mixed", text + " -- comment")
        assert send_times(Client(cluster.transfer(2)), "mixed", 1002, 2001) == [3, 2]
        assert send_times(Client(cluster.transfer(1)), "mixed", 2002, 3001) == [3, 2, 2]
