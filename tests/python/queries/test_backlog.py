"""The memory for a backlog does not depend on its length, even beside a quiet shard or table."""

import os
import re
from pathlib import Path
from typing import Any

import pytest

from dialects import EPOCH_MS, ISTHMUS, Insert
from helpers import eventually
from querying import WAIT_S, Client, table
from sql_workers import local_jobs
from targets import create_targets

pytestmark = pytest.mark.soak

SOAK = os.environ.get("ISTHMUS_SOAK") == "1"
DEVICES = 100
COLUMNS = "device STRING, v INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts"
# Each has one result per minute.
CASES = {
    "shard": f"SELECT COUNT(*) FROM {ISTHMUS.tumble('t', 'ts', 60)} "
    "GROUP BY device, window_start, window_end HAVING MAX(v) = 0",
    "join": "SELECT 1 FROM t LEFT JOIN quiet q ON t.device = q.device "
    "AND q.ts BETWEEN t.ts - INTERVAL '1' SECOND AND t.ts WHERE COALESCE(q.v, t.v) = 0",
    "over": "SELECT 1 FROM (SELECT MAX(v) OVER (PARTITION BY device ORDER BY ts "
    "ROWS 5 PRECEDING) AS most FROM t) WHERE most = 0",
}


def peak_kib(sql: Client, name: str, case: str, minutes: int) -> int:
    """Catches up with a backlog. Returns the job's peak resident memory, without its code."""
    shards, select = 1 if case == "join" else 2, CASES[case]
    # In the long form, the timeout would suffice to read the whole backlog into memory.
    options = {"scan.watermark.idle-timeout": "30 s" if SOAK else "1 s"}
    sql.publish(
        sql.create_super_stream(name, shards)[0],
        (
            {
                "device": f"plant-7/line-4/sensor-{device:014}",
                "v": device,
                "ts": EPOCH_MS + 60_000 * minute,
            }
            for minute in range(minutes + 1)
            for device in range(DEVICES)
        ),
    )
    tables = table("t", COLUMNS, name, options)
    tables += table("quiet", COLUMNS, sql.create_stream(f"{name}.quiet"), options)
    eventually(lambda: not local_jobs(sql), WAIT_S)
    sql.create(
        name, tables + create_targets(sql, name, [Insert("result", {"n": "BIGINT"}, select)])
    )
    sql.wait_state(name, "running")
    eventually(lambda: len(local_jobs(sql)) == 1, WAIT_S)
    (job,) = local_jobs(sql)
    samples = []

    def is_done(query: dict[str, Any]) -> bool:
        # VmHWM includes pages of code, which the kernel may reclaim at any time.
        kib = dict(re.findall(r"(\w+):\s+(\d+) kB", Path(f"/proc/{job}/status").read_text()))
        samples.append(int(kib["RssAnon"]) + int(kib["VmSwap"]))
        return bool(query["counts"]["written"] >= minutes)

    query = sql.wait(name, is_done, within_s=10 * WAIT_S)
    assert (query["restarts"], query["counts"]["late"]) == (0, 0)
    assert sql.read(f"{name}.result") == [{"n": 1}] * minutes
    sql.delete(name)
    return max(samples)


@pytest.mark.parametrize("case", CASES if SOAK else ["shard"])
def test_a_backlog_beside_a_quiet_partition(sql: Client, name: str, case: str) -> None:
    short = peak_kib(sql, f"{name}.short", case, 300 if SOAK else 100)
    if SOAK:
        long = peak_kib(sql, f"{name}.long", case, 3000)
        print(f"{case}: {short} KiB, and {long} KiB with ten times the backlog")
        assert long <= 1.25 * short


def test_a_join_with_a_quiet_table_catches_up_on_large_records(sql: Client, name: str) -> None:
    count, limit_mib = (8000, 48) if SOAK else (2500, 24)
    columns = "s STRING, ts TIMESTAMP(3), WATERMARK FOR ts AS ts"
    records = ({"s": "x" * 8192, "ts": EPOCH_MS + 1000 * at} for at in range(count + 1))
    options = {"scan.watermark.idle-timeout": "30 s" if SOAK else "3 s"}
    tables = table("t", columns, sql.create_stream(name, records), options)
    tables += table("q", columns, sql.create_stream(f"{name}.quiet"), options)
    select = (
        "SELECT CHAR_LENGTH(t.s || COALESCE(q.s, '')) FROM t LEFT JOIN q "
        "ON q.ts BETWEEN t.ts - INTERVAL '1' SECOND AND t.ts"
    )
    targets = create_targets(sql, name, [Insert("result", {"n": "INT"}, select)])
    sql.create(name, tables + targets, memory_limit_bytes=limit_mib << 20)
    query = sql.wait(name, lambda query: query["counts"]["written"] == count, within_s=3 * WAIT_S)
    assert query["restarts"] == 0


def test_a_finding_warns_before_the_memory_limit(sql: Client, name: str) -> None:
    select = "SELECT 1 FROM (SELECT LAG(v) OVER (PARTITION BY device ORDER BY ts) AS p FROM t) WHERE p = 1"
    targets = create_targets(sql, name, [Insert("result", {"n": "INT"}, select)])
    text = table("t", COLUMNS, sql.create_stream(name)) + targets
    sql.create(name, text, memory_limit_bytes=32 << 20)
    for first in range(0, 100_000, 4000):
        keys = range(first, first + 4000)
        sql.publish(name, ({"device": f"d{n}", "v": 0, "ts": EPOCH_MS + n} for n in keys))
        if sql.wait_caught_up(name)["memory_bytes"] >= 0.6 * (32 << 20):
            break
    path = f"findings?kind=query&name={name}"
    eventually(lambda: "query_memory" in [it["kind"] for it in sql.api("GET", path)["findings"]])
