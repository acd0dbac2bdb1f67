"""Legacy queries and state of the real release 0.5.0, with its broker and its worker."""

from pathlib import Path

import pytest

from broker import Broker
from endpoints import copy, count_per_second, refusal, send_times, stream, tables, topic
from querying import Client, sql_binary, sql_settings
from releases import release_binary, release_worker
from test_service import cli, wait_error

pytestmark = pytest.mark.soak_only

AVERAGE = (
    "INSERT INTO o SELECT AVG(v) FROM TUMBLE(TABLE i, DESCRIPTOR(ts), INTERVAL '1' SECOND) "
    "GROUP BY window_start, window_end"
)


def start_plain_and_counting(broker: Broker) -> Client:
    client = Client(broker)
    for name, script in ("plain", copy), ("counting", count_per_second):
        client.create(client.create_stream(name), script(topic(name), stream(name)),
                      semantics="legacy")
    client.publish("plain", [{"s": "before"}], "amq.topic")
    return client


def with_values(name: str, insert: str) -> str:
    columns = "v INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts"
    return tables(stream(f"{name}.in"), columns, stream(name), "n DOUBLE") + insert


def send_values(client: Client, name: str, *rows: tuple[int, int]) -> None:
    client.publish(f"{name}.in", [{"ts": 1_767_261_600_000 + ms, "v": v} for ms, v in rows])


def old_broker(tmp_path: Path) -> Broker:
    broker = Broker(tmp_path / "data", sql_settings(program=release_worker()))
    broker.program = release_binary()
    return broker


def upgrade(broker: Broker, worker: Path | None = None) -> None:
    broker.program, broker.settings["sql.program"] = None, worker or sql_binary()
    broker.restart()


def test_a_plain_query_keeps_running_and_windows_wait_for_a_review(tmp_path: Path) -> None:
    with old_broker(tmp_path) as broker:
        client = start_plain_and_counting(broker)
        assert send_times(client, "counting", 1, 2, 3, 1001) == [3]
        exported = client.api("GET", "definitions")

        upgrade(broker, release_worker())
        client.publish("plain", [{"s": "after"}], "amq.topic")
        client.wait_caught_up("plain")
        assert client.read("plain") == [{"s": "before"}, {"s": "after"}]
        assert client.query("counting")["state"] == "paused"
        assert "TUMBLE" in cli(client, "queries", "show", "counting").stdout
        client.publish("counting", [{"ts": 1_767_261_601_002}], "amq.topic")
        client.resume("counting")
        assert "too old" in client.wait("counting", lambda it: it["error"])["error"]["message"]

        upgrade(broker)
        assert send_times(client, "counting", 1003, 2001) == [3, 3]
        client.api("POST", "definitions", exported)
        assert send_times(client, "counting", 2002, 3001) == [3, 3, 2]


def test_retention_waits_and_an_average_continues(tmp_path: Path) -> None:
    with old_broker(tmp_path) as broker:
        client = Client(broker)
        limits = {"x-queue-type": "stream", "x-max-length-bytes": 20_000}
        client.api("PUT", "queues/%2F/mean.in", {"durable": True, "arguments": limits})
        client.create(client.create_stream("mean"), with_values("mean", AVERAGE), semantics="legacy")
        send_values(client, "mean", (1, 5_000), (2, 5_001))
        client.wait_caught_up("mean")

        upgrade(broker)
        assert "the function AVG" in client.query("mean")["error"]["message"]
        send_values(client, "mean", *[(3, 0)] * 1_998, (1_001, 0))
        # The stream would be trimmed after a second, also under a new leader.
        for _ in range(2):
            with pytest.raises(AssertionError, match="not within"):
                client.wait("mean", lambda it: it["overtaken"], within_s=2)
            broker.restart()
        client.resume("mean")
        assert client.wait_caught_up("mean")["counts"]["missed"] == 0
        assert client.read("mean") == [{"n": 5.0}]
        client.wait("mean", lambda _: client.length("mean.in") < 2_000)


def test_state_that_cannot_be_converted_needs_a_confirmation(tmp_path: Path) -> None:
    text = with_values("sums", AVERAGE.replace("AVG(v)", "SUM(v + 1) * SUM(v + 2)"))
    with old_broker(tmp_path) as broker:
        client = Client(broker)
        client.create_stream("sums.in")
        client.create(client.create_stream("sums"), text, semantics="legacy")
        send_values(client, "sums", (1, 100))
        client.wait_caught_up("sums")

        upgrade(broker)
        client.resume("sums")
        assert "--discard-state" in wait_error(client, "sums")
        send_values(client, "sums", (2, 1), (1_001, 0))
        assert "open windows" in refusal(client, 409, "sums", text + ", window_time")
        client.create("sums", text, discard_state=True)
        client.wait_caught_up("sums", may_fail=True)
        assert client.read("sums") == [{"n": 6.0}]


def test_release_0_5_runs_a_converted_definition_without_discarding_state(tmp_path: Path) -> None:
    """Its leader sees such a definition after a change of leader in a cluster that is upgraded."""
    with old_broker(tmp_path) as broker:
        client = start_plain_and_counting(broker)
        client.wait_caught_up("plain")
        assert send_times(client, "counting", 1, 2) == []
        parameters = client.api("GET", "definitions")["parameters"]
        for parameter in parameters:
            parameter["value"]["semantics"] = "flink"
        client.api("POST", "definitions", {"parameters": parameters})
        client.publish("plain", [{"s": "after"}], "amq.topic")
        client.wait_caught_up("plain")
        assert client.read("plain") == [{"s": "before"}, {"s": "after"}]
        assert "open windows" in wait_error(client, "counting")

        upgrade(broker)
        assert send_times(client, "counting", 3, 1001) == [3]


def test_open_sums_continue_and_an_overflow_is_rejected_from_then_on(tmp_path):
    window = "(TABLE i, DESCRIPTOR(ts), INTERVAL '1' SECOND) GROUP BY window_start, window_end"
    sums = "SUM(v * 1000) + SUM(l + 1) + SUM(l + 2) + SUM(DISTINCT l) + AVG(-l) + MAX(v / 2e0)"
    inserts = {
        "tumble": f"SELECT {sums} FROM TUMBLE{window}",
        "session": f"SELECT {sums} FROM SESSION{window}",
        "over": "SELECT SUM(l * 2) OVER (ORDER BY ts) FROM i WHERE v * 1000 > 0",
    }
    columns = "v INT, l AS CAST(v AS BIGINT), ts TIMESTAMP(3), WATERMARK FOR ts AS ts"
    with old_broker(tmp_path) as broker:
        client = Client(broker)
        for name, select in inserts.items():
            source, target = (stream(client.create_stream(it)) for it in (f"{name}.in", name))
            sql = tables(source, columns, target, "n DOUBLE") + f"INSERT INTO o {select}"
            client.create(name, sql, semantics="flink")
            for row in (1, 2), (2, 4):
                send_values(client, name, row)
                client.wait_caught_up(name)
        upgrade(broker)
        client = Client(broker)
        for name in inserts:
            send_values(client, name, (3, 3_000_000), (4, 6), (5_000, 1))
            assert client.wait_caught_up(name)["counts"]["failed"] == 1
        total = 12_000 + 15 + 18 + 12 - 4 + 3
        results = {name: [row["n"] for row in client.read(name)] for name in inserts}
        assert results == {"tumble": [total], "session": [total], "over": [4, 12, 24]}
