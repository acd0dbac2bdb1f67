"""Devices whose clocks are wrong, or that fall silent."""

import time

from dialects import ISTHMUS, Insert
from querying import Client, table
from targets import create_targets

COLUMNS = "n INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts"
INSERTS = [
    Insert(
        "summed",
        {"n": "INT"},
        f"SELECT SUM(n) FROM {ISTHMUS.tumble('t', 'ts', 1)} GROUP BY window_start, window_end",
    ),
    Insert("copied", {"n": "INT"}, "SELECT n FROM t"),
]


def test_the_last_window_closes_and_is_complete_beside_fast_clocks(sql: Client, name: str) -> None:
    sql.api("PUT", f"data-streams/%2F/{name}", {"shards": 1})
    now_ms = int(time.time()) * 1000
    for device, n, ahead_s in ("zoned", 1, 3600), ("fast", 2, 290), ("a", 4, 0), ("b", 8, 0):
        sql.publish(device, [{"n": n, "ts": now_ms + 1000 * ahead_s}], exchange=name)
    source = table("t", COLUMNS, name, {"scan.watermark.quiet-timeout": "200 ms"})
    sql.create(name, source + create_targets(sql, name, INSERTS))
    sql.wait(name, lambda query: query["counts"]["written"] == 5)
    assert sql.read(f"{name}.summed") == [{"n": 12}]
    assert [row["n"] for row in sql.read(f"{name}.copied")] == [1, 2, 4, 8]
    (rejected,) = sql.read(f"{name}.rejected")
    assert rejected["key"] == "zoned" and "clock" in rejected["error"]
