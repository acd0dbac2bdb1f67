"""Queries move between jobs and workers, and each result is written once."""

import signal

import pytest

from commit_gate import CommitGate
from dialects import EPOCH_MS, ISTHMUS, Insert
from helpers import eventually
from querying import WAIT_S, table
from sql_workers import Worker, send_signal
from targets import BOUNDED, create_targets

COPY = Insert("copied", {"n": "INT"}, "SELECT n FROM numbers")


def numbers(start, end):
    return [{"n": n} for n in range(start, end)]


def create_copy(client, name):
    return client.create(name, table("numbers", "n INT", "numbers") + create_targets(client, name, [COPY]))


def test_a_replaced_worker_cannot_commit(workerless):
    client = workerless
    client.create_stream("numbers", numbers(0, 100))
    with (CommitGate(client, lambda: client.length("q.copied") == 100) as gate,
          Worker(client, "frozen", urls=[gate.url]) as frozen):
        client.wait_caught_up(create_copy(client, "q"))
        client.publish("numbers", numbers(100, 200))
        gate.wait_held()
        frozen.signal_all(signal.SIGSTOP)
        jobs = set(frozen.jobs())
        assert jobs
        with Worker(client, "successor"):
            client.wait(
                "q", lambda query: (query["worker"], query["lag"]) == ("successor", 0), may_fail=True
            )
            frozen.signal_all(signal.SIGCONT)
            assert gate.release() in (401, 403, 404, 409, 410)
            eventually(lambda: jobs.isdisjoint(frozen.jobs()), WAIT_S)
            client.publish("numbers", numbers(200, 300))
            assert client.wait_caught_up("q")["counts"]["written"] == 300
    assert client.read("q.copied") == numbers(0, 300)


def test_two_workers_share_queries_and_one_takes_all_when_the_other_leaves(workerless):
    client = workerless
    client.create_stream("numbers", numbers(0, 100))
    with Worker(client, "first") as first, Worker(client, "second"):
        names = [create_copy(client, f"q{index}") for index in range(4)]
        assert sorted(client.wait_caught_up(name)["worker"] for name in names) == [
            "first", "first", "second", "second"
        ]
        assert first.stop() == 0
        client.publish("numbers", numbers(100, 200))
        for name in names:
            assert client.wait_caught_up(name)["worker"] == "second"
            assert client.read(f"{name}.copied") == numbers(0, 200)


@pytest.mark.parametrize("is_bounded", [False, True], ids=["watermark", "end of input"])
def test_a_window_larger_than_a_commit_survives_a_kill(workerless, is_bounded):
    client, keys = workerless, 22_000
    events = [{"n": n, "ts": EPOCH_MS} for n in range(keys)]
    client.create_stream("numbers", events if is_bounded else [*events, {"ts": EPOCH_MS + 60_000}])
    insert = Insert("counted", {"n": "INT", "events": "BIGINT"},
                    f"SELECT n, COUNT(*) FROM {ISTHMUS.tumble('numbers', 'ts', 10)} "
                    "GROUP BY n, window_start, window_end")
    source = table("numbers", "n INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts", "numbers",
                   BOUNDED if is_bounded else None)
    with (CommitGate(client, lambda: client.length("q.counted") > 0) as gate,
          Worker(client, urls=[gate.url]) as worker):
        client.create("q", source + create_targets(client, "q", [insert]))
        gate.wait_held()
        assert 0 < client.length("q.counted") < keys
        send_signal(worker.jobs(), signal.SIGKILL)
        # The dead job's commit races with its successor.
        gate.release()
        state = "finished" if is_bounded else "running"
        query = client.wait(
            "q", lambda query: query["state"] == state and query["counts"]["written"] >= keys,
            may_fail=True,
        )
    assert query["restarts"] == 1
    assert sorted((row["n"], row["events"]) for row in client.read("q.counted")) == [
        (n, 1) for n in range(keys)
    ]
