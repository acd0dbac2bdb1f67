"""LAG and OVER aggregates on the table `t` of random events. Flink takes one frame per SELECT."""

from dialects import ISTHMUS, Insert

TOTALS = {
    "COUNT(*)": "BIGINT",
    "COUNT(x)": "BIGINT",
    "SUM(n)": "BIGINT",
    "AVG(x)": "DOUBLE",
    "MIN(x)": "DOUBLE",
    "MAX(k)": "STRING",
}
ENDS = {"FIRST_VALUE(n)": "INT", "LAST_VALUE(n)": "INT"}
BOUNDED = TOTALS | ENDS | {"COUNT(DISTINCT n)": "BIGINT"}
# With a default, Flink turns an earlier NULL into an empty value, so that column has none.
LAGS = {
    "LAG(x)": "DOUBLE",
    "LAG(k, 3)": "STRING",
    "LAG(id, 2, CAST(-5 AS BIGINT))": "BIGINT",
    "LAG(f, 0)": "BOOLEAN",
}
WINDOWS = {
    "last_rows": (BOUNDED, "PARTITION BY k ORDER BY ts ROWS BETWEEN 3 PRECEDING AND CURRENT ROW"),
    "many_rows": (BOUNDED, "ORDER BY ts ROWS 600 PRECEDING"),
    "last_seconds": (BOUNDED, "PARTITION BY k, f ORDER BY ts RANGE INTERVAL '10' SECOND PRECEDING"),
    "last_minutes": (
        BOUNDED,
        "ORDER BY ts RANGE BETWEEN INTERVAL '6' MINUTE PRECEDING AND CURRENT ROW",
    ),
    "all_rows": (TOTALS | ENDS, "PARTITION BY k ORDER BY ts ROWS UNBOUNDED PRECEDING"),
    "all_times": (TOTALS | ENDS, "PARTITION BY k ORDER BY ts"),
    "last_arrivals": (BOUNDED, "PARTITION BY k ORDER BY p ROWS 5 PRECEDING"),
    "all_arrivals": (TOTALS | ENDS, "PARTITION BY k ORDER BY p"),
    "earlier_arrivals": (LAGS, "PARTITION BY k ORDER BY p"),
    # Flink's LAG gives rows of equal time one value. The column `tie` separates them.
    "earlier_times": (LAGS, "PARTITION BY k, tie ORDER BY ts"),
}


def _insert(name: str, calls: dict[str, str], window: str) -> Insert:
    columns = {f"c{at}": kind for at, kind in enumerate(calls.values())}
    values = ", ".join(f"{call} OVER w" for call in calls)
    return Insert(
        name, {"id": "BIGINT"} | columns, f"SELECT id, {values} FROM t WINDOW w AS ({window})"
    )


INSERTS = [
    *(_insert(name, *window) for name, window in WINDOWS.items()),
    Insert(
        "crossings",
        {"id": "BIGINT"},
        "SELECT id FROM (SELECT *, LAG(x) OVER (PARTITION BY k, tie ORDER BY ts) AS earlier FROM t) "
        "WHERE x > 30 AND earlier <= 30",
    ),
    Insert(
        "changes",
        {"k": "STRING", "change": "BIGINT"},
        "SELECT k, total - LAG(total) OVER (PARTITION BY k ORDER BY window_time) FROM ("
        f"SELECT k, window_time, SUM(id) AS total FROM {ISTHMUS.tumble('t', 'ts', 10)} "
        "GROUP BY k, window_start, window_end, window_time)",
    ),
]
