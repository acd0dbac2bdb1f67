"""Seeded random queries agree with DuckDB. ISTHMUS_SEEDS sets the number of seeds."""

import os
import signal

import pytest

from helpers import eventually
from oracle import assert_same
from querying import WAIT_S
from random_cases import EVENTS, Case
from random_events import LAST_MS
from sql_workers import local_jobs, send_signal
from targets import BOUNDED, NEVER_IDLE, create_targets, read_targets

pytestmark = pytest.mark.soak

SOAK = os.environ.get("ISTHMUS_SOAK") == "1"
SEEDS = int(os.environ.get("ISTHMUS_SEEDS", "50" if SOAK else "3"))
BURSTS = 6 if SOAK else 3


def run_bounded(sql, name, case):
    script = "".join(source.create(sql, name, BOUNDED) for source in case.sources)
    for source in case.sources:
        source.publish(sql, source.events)
    counts = sql.run(name, script + create_targets(sql, name, case.inserts))["counts"]
    return counts, read_targets(sql, name, case.inserts)


def assert_agrees(case, counts, actual, read):
    assert_same(case.inserts, actual, case.expected)
    written = sum(map(len, actual.values()))
    assert written > EVENTS
    assert counts == dict.fromkeys(counts, 0) | {"read": read, "written": written}
    print(f"seed {case.seed}: {len(case.inserts)} queries, {written} rows")


@pytest.mark.parametrize("seed", range(SEEDS))
def test_bounded_queries_agree_with_duckdb(sql, name, seed):
    case = Case(seed)
    assert_agrees(case, *run_bounded(sql, name, case), read=2 * EVENTS)


@pytest.mark.parametrize("seed", range(1000, 1000 + max(1, SEEDS // 10)))
def test_restored_queries_agree_with_duckdb(sql, name, seed):
    case = Case(seed)
    script = "".join(source.create(sql, name, NEVER_IDLE) for source in case.sources)
    sql.create(name, script + create_targets(sql, name, case.inserts))
    size = EVENTS // BURSTS
    for burst in range(BURSTS):
        for source in case.sources:
            source.publish(sql, source.events[burst * size:][:size])
        query = sql.wait_caught_up(name, may_fail=burst > 0)
        assert query["state_bytes"] > 0
        jobs = set(local_jobs(sql))
        assert jobs
        if burst % 3 == 1:
            send_signal(jobs, signal.SIGKILL)
        else:
            sql.pause(name)
            eventually(lambda jobs=jobs: jobs.isdisjoint(local_jobs(sql)), WAIT_S)
            sql.resume(name)
    for source in case.sources:
        source.close_windows(sql)
    end_ms = LAST_MS - 1000 * max(source.delay_s for source in case.sources)
    query = sql.wait(name, lambda query: query["lag"] == 0 and query["watermark_ms"] == end_ms,
                     may_fail=True)
    read = 2 * EVENTS + sum(source.partitions for source in case.sources)
    assert_agrees(case, query["counts"], read_targets(sql, name, case.inserts), read)


def test_a_planted_difference_is_noticed(sql, name):
    case = Case(0)
    expected = case.expected
    # The worker gets each time 1 ms late, which moves some events to the next window.
    for source in case.sources:
        source.events = [event | {"ts": event["ts"] + 1} for event in source.events]
    case.inserts = [insert for insert in case.inserts if insert.name == "top_rows"]
    _, actual = run_bounded(sql, name, case)
    rows = expected["top_rows"]
    assert_same(case.inserts, {"top_rows": rows[::-1]}, expected)
    for planted in (actual["top_rows"], rows[1:], rows + rows[:1], [rows[0] | {"c3": 1e9}, *rows[1:]]):
        with pytest.raises(AssertionError, match="missing|unexpected"):
            assert_same(case.inserts, {"top_rows": planted}, expected)
