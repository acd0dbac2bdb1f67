"""Records that a query cannot use are counted and kept, and their neighbours are not affected."""

import json
import time
from base64 import b64decode

from dialects import EPOCH_MS, ISTHMUS, Insert, timestamp
from querying import encode, table
from targets import BOUNDED, create_targets

COLUMNS = "n INT, ts TIMESTAMP(3), WATERMARK FOR ts AS ts"
# A query decodes only the columns that it uses, and the event time only for windows and joins.
DISTINCT = Insert("result", {"n": "INT"},
                  f"SELECT n FROM {ISTHMUS.tumble('t', 'ts', 10)} GROUP BY n, window_start, window_end")


def run(sql, name, records, insert, columns=COLUMNS, options=None):
    """The counts that are not 0, the results, and the rejected records."""
    source = table("t", columns, sql.create_stream(f"{name}.in", records), BOUNDED | (options or {}))
    query = sql.run(name, source + create_targets(sql, name, [insert]))
    assert query["rejected_stream"] == f"{name}.rejected"
    counts = {kind: count for kind, count in query["counts"].items() if count}
    return counts, sql.read(f"{name}.result"), sql.read(f"{name}.rejected")


def check_unreadable(sql, name, good, bad, options=None):
    records = [good(0)]
    for number, record in enumerate(bad, 1):
        records += [record, good(number)]
    counts, results, rejected = run(sql, name, records, DISTINCT, options=options)
    assert sorted(row["n"] for row in results) == list(range(len(bad) + 1))
    assert counts == {"read": len(records), "written": len(results), "unreadable": len(bad)}
    rejected.sort(key=lambda each: each["offset"])
    for index, (each, record) in enumerate(zip(rejected, bad, strict=True)):
        assert each.pop("error")
        body = each.pop("body").encode() if "body" in each else b64decode(each.pop("body_base64"))
        assert body == encode(record)
        assert each == {"reason": "unreadable", "table": "t", "partition": f"{name}.in",
                        "key": f"{name}.in", "offset": 2 * index + 1}


def test_unreadable_json_is_kept(sql, name):
    whole = json.dumps({"n": 99, "ts": EPOCH_MS})
    check_unreadable(sql, name, lambda n: {"n": n, "ts": EPOCH_MS}, [
        "not JSON", "", b"\xff\x00", "[1]", "7", "null",
        # Neither half may be completed by a neighbour, and a message is one record.
        whole[:9], whole[9:], whole + whole,
        {"n": "many", "ts": EPOCH_MS},
        {"n": 2**40, "ts": EPOCH_MS},
        {"n": {"n": 1}, "ts": EPOCH_MS},
        {"n": 99, "ts": "yesterday"},
        {"n": 99},
        {"n": 99, "ts": int(time.time() + 3 * 86_400) * 1000},
    ])


def test_unreadable_csv_is_kept(sql, name):
    now = timestamp(EPOCH_MS)
    check_unreadable(sql, name, lambda n: f"{n},{now}", [
        "99", f"99,{now},more", f"many,{now}", f'"99,{now}', f"98,{now}\n99,{now}", b"\xff,\xff",
    ], {"format": "csv"})


def test_an_empty_csv_string_is_not_null(sql, name):
    insert = Insert("result", {"s": "STRING", "n": "INT"}, "SELECT s, n FROM t WHERE s <> 'test'")
    records = ["a,1", ",2", '"",', "test,4"]
    _, results, _ = run(sql, name, records, insert, "s STRING NOT NULL, n INT", {"format": "csv"})
    assert results == [{"s": "a", "n": 1}, {"s": "", "n": 2}, {"s": "", "n": None}]


def test_a_date_without_separators_is_not_a_unix_time(sql, name):
    bad = [{"ts": 20260131}, {"ts": 202601311230}, {"ts": 20260131123000}, {"d": 20260131}]
    good = [{"ts": ms, "d": 20484} for ms in (20_000_000, -315_619_200_000, 253_402_300_799_000)]
    insert = Insert("result", {"ts": "TIMESTAMP(3)", "d": "DATE"}, "SELECT ts, d FROM t")
    _, results, rejected = run(sql, name, bad + good, insert, "ts TIMESTAMP(3), d DATE")
    assert results == [{"ts": timestamp(it["ts"]), "d": "2026-01-31"} for it in good]
    assert [json.loads(each["body"]) for each in rejected] == bad


def test_a_failed_expression_rejects_only_its_row(sql, name):
    records = [{"n": n % 4, "ts": EPOCH_MS} for n in range(40)]
    insert = Insert("result", {"n": "INT"}, "SELECT 12 / n FROM t")
    counts, results, rejected = run(sql, name, records, insert)
    assert counts == {"read": 40, "written": 30, "failed": 10}
    assert results == [{"n": 12}, {"n": 6}, {"n": 4}] * 10
    assert len(rejected) == 10
    for each in rejected:
        assert (each["reason"], json.loads(each["body"])["n"]) == ("failed", 0)
        assert "zero" in each["error"]


def test_a_result_that_is_too_large_is_rejected(sql, name):
    insert = Insert("result", {"filler": "STRING"}, "SELECT REPEAT('x', n) FROM t")
    counts, results, rejected = run(sql, name, [{"n": 1}, {"n": 2 << 20}, {"n": 2}], insert, "n INT")
    assert counts == {"read": 3, "written": 2, "failed": 1}
    assert results == [{"filler": "x"}, {"filler": "xx"}]
    assert [(each["reason"], each["part"]) for each in rejected] == [("failed", n) for n in range(1, 18)]
    assert "".join(each["body"] for each in rejected).count("x") == 2 << 20
