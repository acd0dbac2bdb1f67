"""Group windows, arrays, reference tables and time zones agree with Apache Flink, through kills."""

import json
import signal
from datetime import datetime
from pathlib import Path
from random import Random

import pytest

import flink_peer
from dialects import TIME, Insert, timestamp
from helpers import eventually
from oracle import Results, Row, assert_same
from querying import WAIT_S, Client, table
from sql_workers import local_jobs, send_signal
from targets import NEVER_IDLE, create_targets, read_targets

pytestmark = [pytest.mark.flink, pytest.mark.timeout(600)]

MINUTE_MS = 60_000
DAY_MS = 1440 * MINUTE_MS
ZONE = "Europe/Berlin"
# When its clocks changed in 2024.
TRANSITIONS_MS = (1_711_846_800_000, 1_729_990_800_000)

BODY = "id INT NOT NULL, k STRING, v INT, ok BOOLEAN, r ARRAY<ROW<n STRING, x INT>>, a ARRAY<INT>"
WATERMARK = "WATERMARK FOR ts AS ts - INTERVAL '20' MINUTE"
# Flink applies its time zone only to TIMESTAMP_LTZ.
PLAIN = f"{BODY}, ts {TIME}, {WATERMARK}"
ZONED = f"{BODY}, ms BIGINT, ts AS TO_TIMESTAMP_LTZ(ms, 3), {WATERMARK}"
VIEWS = """\
CREATE VIEW t AS SELECT * FROM plain WHERE id >= 0;
CREATE VIEW z AS SELECT * FROM zoned WHERE id >= 0;
CREATE VIEW limits (k, high) AS VALUES ('a', 20), ('a', 70), ('bb', 50), (CAST(NULL AS STRING), 0);
"""
HOUR, DAY = "INTERVAL '1' HOUR", "INTERVAL '1' DAY"
TYPES = {"n": "BIGINT", "s": "STRING", "b": "BOOLEAN", "t": TIME, "z": "TIMESTAMP_LTZ(3)"}


def insert(name: str, types: str, select: str) -> Insert:
    """`types` has a key of TYPES for each column."""
    return Insert(name, {f"c{at}": TYPES[kind] for at, kind in enumerate(types)}, select)


def grouped(name: str, source: str, window: str, intervals: str, key: str = "k") -> Insert:
    call = f"(ts, {intervals})"
    select = f"""SELECT {key}, {window}_START{call}, {window}_END{call}, COUNT(*), SUM(v)
        FROM {source} GROUP BY {window}{call}, {key}"""
    return insert(name, "sttnn", select)


def local(window: str, intervals: str, source: str = "z") -> str:
    return f"""SELECT window_start AS s, window_end AS e, window_time AS ts, SUM(v) AS v
        FROM TABLE({window}(TABLE {source}, DESCRIPTOR(ts), {intervals}))
        GROUP BY window_start, window_end, window_time"""


HALF_HOURS = local("TUMBLE", "INTERVAL '30' MINUTE")
HALF_DAYS = local("TUMBLE", "INTERVAL '12' HOUR")
LOCAL_HOURS = f"(SELECT * FROM TABLE(TUMBLE(TABLE z, DESCRIPTOR(ts), {HOUR})))"
STREAMING = [
    grouped("tumbling", "t", "TUMBLE", HOUR),
    grouped("hopping", "t WHERE ok", "HOP", f"INTERVAL '25' MINUTE, {HOUR}"),
    grouped("sessions", "t WHERE v > 10", "SESSION", HOUR, "UPPER(k)"),
    grouped(
        "cascaded_windows",
        f"""(SELECT k, TUMBLE_ROWTIME(ts, {HOUR}) AS ts, MAX(v) AS v
             FROM t GROUP BY k, TUMBLE(ts, {HOUR}) HAVING COUNT(*) > 1)""",
        "TUMBLE",
        DAY,
    ),
    insert("fields", "nsnb", "SELECT id, CAST(id AS STRING), r[2].x, ok FROM t"),
    insert("numbers", "nn", "SELECT id, x FROM t CROSS JOIN UNNEST(a) AS u (x)"),
    insert("objects", "nsn", "SELECT id, u.n, u.x FROM t, UNNEST(t.r) AS u"),
    insert("padded", "nsn", "SELECT id, p, q FROM t LEFT JOIN UNNEST(r) AS u (p, q) ON TRUE"),
    grouped("unnested_windows", "t, UNNEST(r) AS u WHERE x > 2", "TUMBLE", HOUR, "n"),
    insert("exceeded", "nn", "SELECT id, high FROM t JOIN limits l ON t.k = l.k AND v > high"),
    insert("ranges", "nn", "SELECT id, low FROM (VALUES (10), (90)) l (low), t WHERE v > low"),
    grouped("grouped_days", "z", "TUMBLE", DAY),
    insert("half_hours", "ttn", f"SELECT s, e, v FROM ({HALF_HOURS})"),
    insert(
        "local_join",
        "nn",
        f"""SELECT x.id, y.id FROM {LOCAL_HOURS} x JOIN {LOCAL_HOURS} y
            ON x.k = y.k AND x.window_start = y.window_start AND x.window_end = y.window_end""",
    ),
]
BATCH = [
    # In streaming mode, Flink 2.3 loses rows of these windows on the day with 23 hours.
    insert("local_days", "ttzn", local("TUMBLE", DAY)),
    insert("local_shifts", "ttzn", local("TUMBLE", f"{DAY}, INTERVAL '6' HOUR")),
    insert("local_hops", "ttzn", local("HOP", f"INTERVAL '6' HOUR, {DAY}")),
    insert("local_cascade", "ttzn", f"WITH h AS ({HALF_DAYS}) {local('TUMBLE', DAY, 'h')}"),
    # In streaming mode, Flink retracts the results of these joins, and drops their time attributes.
    insert("kept", "nn", "SELECT id, high FROM t LEFT JOIN limits l ON t.k = l.k AND v > high"),
    grouped("joined_windows", "t LEFT JOIN limits l ON t.k = l.k", "TUMBLE", HOUR, "l.k"),
]


def event(random: Random, number: int, ms: int) -> Row:
    def array(values: list[object]) -> list[object] | None:
        return random.choice([None, [], values[:1], values, [None], [None, *values]])

    return {
        "id": number,
        "k": random.choice(["a", "A", "bb", None]),
        "v": random.choice([None, *range(0, 100, 7)]),
        "ok": random.choice([True, False, "true", "FALSE", None]),
        "r": array([{"n": name, "x": random.randrange(9)} for name in "pq"]),
        "a": array(random.sample(range(9), 3)),
        "ms": ms,
        "ts": timestamp(ms),
    }


def messages(random: Random, first_ms: int, end_ms: int) -> list[object]:
    """Single events and arrays, out of order within the watermark's delay."""
    events = [
        event(random, ms // MINUTE_MS, ms - random.choice([0, 1, 15 * MINUTE_MS]))
        for ms in range(first_ms, end_ms, 10 * MINUTE_MS)
    ]
    starts = range(0, len(events), 4)
    return [each for at in starts for each in (events[at], events[at + 1 : at + 4])]


def flink_results(directory: Path, sent: list[object], inserts: list[Insert]) -> Results:
    sources = flink_peer.source("plain", PLAIN, directory, sent)
    sources += flink_peer.source("zoned", ZONED, directory, sent)
    with flink_peer.start(directory, sources + VIEWS, inserts) as process:
        try:
            assert process.wait() == 0
        finally:
            process.kill()

    def parse(columns: dict[str, str], line: str) -> Row:
        row = json.loads(line)
        times = [name for name, kind in columns.items() if kind.startswith("TIMESTAMP")]
        return row | {name: datetime.fromisoformat(row[name].rstrip("Z")) for name in times}

    return {
        each.name: [parse(each.columns, line) for line in flink_peer.lines(directory, each)]
        for each in inserts
    }


@pytest.mark.parametrize("mode", ["streaming", "batch"])
def test_results_agree_with_flink_through_kills(
    sql: Client, name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mode: str
) -> None:
    inserts, random = STREAMING if mode == "streaming" else BATCH, Random(1)
    bursts = [
        messages(random, first, first + 2 * DAY_MS)
        for transition in TRANSITIONS_MS
        for first in (transition - 2 * DAY_MS, transition)
    ]
    stream = sql.create_stream(f"{name}.events")
    script = table("plain", PLAIN, stream, NEVER_IDLE)
    script += table("zoned", ZONED, stream, NEVER_IDLE | {"window.time-zone": ZONE})
    sql.create(name, script + VIEWS + create_targets(sql, name, inserts))
    for burst in bursts:
        # Each kill finds committed state, and records on their way.
        sql.publish(stream, burst[:-2])
        assert sql.wait_caught_up(name, may_fail=True)["state_bytes"] > 0
        jobs = set(local_jobs(sql))
        sql.publish(stream, burst[-2:])
        send_signal(jobs, signal.SIGKILL)
        eventually(lambda jobs=jobs: jobs.isdisjoint(local_jobs(sql)), WAIT_S)
    last_ms = TRANSITIONS_MS[1] + 9 * DAY_MS
    sql.publish(stream, [event(random, -1, last_ms)])
    end = (0, last_ms - 20 * MINUTE_MS)
    query = sql.wait(name, lambda it: (it["lag"], it["watermark_ms"]) == end, may_fail=True)
    assert query["restarts"] >= len(bursts)
    assert sql.read(f"{name}.rejected") == []

    flink_peer.install()
    monkeypatch.setitem(flink_peer.SETTINGS, "table.local-time-zone", ZONE)
    monkeypatch.setitem(flink_peer.SETTINGS, "execution.runtime-mode", mode)
    expected = flink_results(tmp_path, [each for burst in bursts for each in burst], inserts)
    print(f"{len(inserts)} queries, {sum(map(len, expected.values()))} rows")
    assert all(expected.values())
    assert_same(inserts, read_targets(sql, name, inserts), expected)
