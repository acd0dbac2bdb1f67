"""Late records, against a model of the rule. With one partition, lateness is deterministic."""

import json
import os
from random import Random

import pytest

import random_events
from dialects import DUCKDB, ISTHMUS, TIME, Insert, interval, timestamp
from oracle import Oracle, assert_same
from querying import table
from targets import BOUNDED, create_targets, read_targets

SEEDS = range(20 if os.environ.get("ISTHMUS_SOAK") == "1" else 1)
pytestmark = [pytest.mark.soak, pytest.mark.parametrize("seed", SEEDS)]

DELAY_S = 1
GROUPS = {"k": "STRING", "starts": TIME, "ends": TIME, "events": "BIGINT", "ids": "BIGINT"}
GROUPED = ("SELECT k, window_start, window_end, COUNT(*), SUM(id) FROM {} "
           "GROUP BY k, window_start, window_end")


@pytest.fixture
def events(seed):
    """Each has the watermark at its arrival."""
    events, newest = random_events.events(Random(seed), 400, 9000), 0
    for event in events:
        event["watermark"] = newest - DELAY_S * 1000
        newest = max(newest, event["ts"])
    return events


@pytest.fixture
def oracle(events):
    oracle = Oracle()
    oracle.load("t", random_events.COLUMNS | {"watermark": "BIGINT"}, map(random_events.plain, events))
    return oracle


@pytest.fixture
def check(sql, name, events):
    def check(insert, expected, late_ids):
        assert 0 < len(late_ids) < len(events)
        stream = sql.create_stream(f"{name}.in", events)
        source = table("t", random_events.declaration(DELAY_S), stream, BOUNDED)
        query = sql.run(name, source + create_targets(sql, name, [insert]))
        rejected = sql.read(query["rejected_stream"])
        assert sorted((each["offset"], each["reason"], each["table"], json.loads(each["body"]))
                      for each in rejected) == [
            (offset, "late", "t", event) for offset, event in enumerate(events)
            if event["id"] in late_ids
        ]
        assert query["counts"]["late"] == len(late_ids)
        assert_same([insert], read_targets(sql, name, [insert]), expected)
    return check


@pytest.mark.parametrize("windows", [
    lambda dialect: dialect.tumble("t", "ts", 3, 1),
    lambda dialect: dialect.hop("t", "ts", 1, 3),
], ids=["tumble", "hop"])
def test_a_record_counts_in_its_open_windows(events, oracle, check, windows):
    still_open = f"{windows(DUCKDB)} WHERE epoch_ms(window_end) > watermark"
    kept = {id_ for id_, in oracle.database.execute(f"SELECT id FROM {still_open}").fetchall()}
    check(Insert("result", GROUPS, GROUPED.format(windows(ISTHMUS))),
          oracle.results([Insert("result", GROUPS, GROUPED.format(still_open))]),
          {event["id"] for event in events} - kept)


def test_a_record_joins_only_open_sessions(events, check):
    gap_ms, sessions, late = 2000, [], set()
    for event in events:
        new = {"k": event["k"], "starts": event["ts"], "ends": event["ts"] + gap_ms, "events": 1,
               "ids": event["id"]}
        if new["ends"] <= event["watermark"]:
            late.add(event["id"])
            continue
        touched = [each for each in sessions
                   if each["k"] == new["k"] and each["ends"] >= event["watermark"]
                   and each["starts"] <= new["ends"] and new["starts"] <= each["ends"]]
        for each in touched:
            sessions.remove(each)
            for field, merge in (("starts", min), ("ends", max), ("events", sum), ("ids", sum)):
                new[field] = merge([new[field], each[field]])
        sessions.append(new)
    rows = [each | {"starts": timestamp(each["starts"]), "ends": timestamp(each["ends"])}
            for each in sessions]
    select = GROUPED.format(ISTHMUS.session("t", "ts", "k", gap_ms // 1000))
    check(Insert("result", GROUPS, select), {"result": rows}, late)


def test_an_interval_join_leaves_out_records_behind_the_watermark(events, oracle, check):
    def joined(source):
        return Insert("result", {"one": "BIGINT", "other": "BIGINT"},
                      f"SELECT l.id, r.id FROM {source} l FULL JOIN {source} r ON l.k = r.k "
                      f"AND r.ts BETWEEN l.ts + {interval(1)} AND l.ts + {interval(4)}")

    check(joined("t"), oracle.results([joined("(FROM t WHERE epoch_ms(ts) >= watermark)")]),
          {event["id"] for event in events if event["ts"] < event["watermark"]})
