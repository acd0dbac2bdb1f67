"""What a query may not do: keep unbounded state, reach files, or exceed its memory limit."""

import re

import pytest

from dialects import EPOCH_MS, ISTHMUS, Insert
from querying import table
from targets import create_targets

COLUMNS = "n INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts"
WINDOWS = ISTHMUS.tumble("t", "ts", 10)
REFUSED = {
    "aggregate": ("SELECT n, COUNT(*) FROM t GROUP BY n", "window"),
    "global aggregate": ("SELECT COUNT(*) FROM t", "window"),
    "no window in GROUP BY": (f"SELECT n, COUNT(*) FROM {WINDOWS} GROUP BY n", "window"),
    "distinct": ("SELECT DISTINCT n FROM t", "window"),
    "union": ("SELECT n FROM t UNION SELECT n FROM t", "window|UNION ALL"),
    "join": ("SELECT l.n FROM t l JOIN t r ON l.n = r.n", "window|interval"),
    "half an interval": ("SELECT l.n FROM t l JOIN t r ON l.n = r.n AND l.ts < r.ts", "window|interval"),
    "order": ("SELECT n FROM t ORDER BY n", "ORDER BY"),
    "top N": ("SELECT n FROM (SELECT n, ROW_NUMBER() OVER (ORDER BY n) AS rn FROM t) WHERE rn <= 3",
              "window"),
    "file connector": ("CREATE TABLE f (n INT) WITH ('connector' = 'filesystem', 'path' = 'n.json')",
                       "filesystem"),
    "file as a table": ("SELECT * FROM 'n.json'", "n.json"),
    "external table": ("CREATE EXTERNAL TABLE f STORED AS CSV LOCATION 'n.csv'", "EXTERNAL|CREATE TABLE"),
    "copy": ("COPY t TO 'n.csv'", "COPY|INSERT"),
    "unknown option": ("CREATE TABLE u (n INT) WITH ('connector' = 'stream', 'stream' = 's', 'hue' = 'x')",
                       "hue"),
    "unknown column": ("SELECT missing FROM t", "missing"),
}


@pytest.mark.parametrize("case", REFUSED)
def test_refusals_have_a_reason_and_a_position(sql, name, case):
    statement, reason = REFUSED[case]
    script = table("t", COLUMNS, sql.create_stream(name)) + f"\n  {statement};\nSELECT n FROM t;"
    status, answer = sql.request("POST", "query-checks/%2F", {"sql": script})
    assert status == 400, answer
    assert re.search(reason, answer["reason"], re.IGNORECASE), answer
    assert answer["line"] == 3 and 3 <= answer["column"] <= len(statement) + 2, answer
    assert answer["reason"].startswith(f"line 3, column {answer['column']}: ")


def test_a_query_over_its_memory_limit_fails_alone(sql, name):
    events = [{"n": n, "ts": EPOCH_MS} for n in range(3000)]
    source = table("t", COLUMNS, sql.create_stream(f"{name}.in", events[:10]))
    copy = Insert("copied", {"n": "INT"}, "SELECT n FROM t")
    # 300 MB of keys, in a window that stays open.
    hoard = Insert("hoarded", {"n": "BIGINT"},
                   f"SELECT COUNT(*) FROM {WINDOWS} "
                   "GROUP BY window_start, window_end, CAST(n AS STRING) || REPEAT('x', 100000)")
    modest = sql.create(f"{name}.modest", source + create_targets(sql, name, [copy]))
    greedy = sql.create(f"{name}.greedy", source + create_targets(sql, name, [hoard]),
                        memory_limit_bytes=64 << 20)
    assert sql.wait_caught_up(greedy)["counts"]["read"] == 10

    sql.publish(f"{name}.in", events[10:])
    assert "memory limit" in sql.wait_state(greedy, "failed")["error"]["message"]

    sql.publish(f"{name}.in", [{"n": 3000, "ts": EPOCH_MS}])
    assert sql.wait_caught_up(modest)["restarts"] == 0
    assert sql.read(f"{name}.copied") == [{"n": n} for n in range(3001)]
