"""The same SQL gives the same results in Apache Flink. Installs Flink, and needs a JDK 17."""

import json
import os
import signal
from collections import Counter
from datetime import datetime
from random import Random

import pytest

import flink_peer
import flink_table
import nexmark
import nexmark_events
import over_queries
import random_events
from dialects import TIME
from oracle import assert_same
from querying import table
from random_cases import Case
from sql_workers import local_jobs, send_signal
from targets import BOUNDED, create_targets, read_targets

pytestmark = [pytest.mark.flink, pytest.mark.timeout(600)]


@pytest.fixture(scope="module", autouse=True)
def installed():
    flink_peer.install()


def flink_results(directory, sources, inserts):
    with flink_peer.start(directory, sources, inserts) as process:
        try:
            assert process.wait() == 0
        finally:
            process.kill()

    def parse(insert, line):
        # Flink leaves out the trailing zeros of a time.
        return {name: datetime.fromisoformat(value) if value and insert.columns[name] == TIME else value
                for name, value in json.loads(line).items()}

    results = {insert.name: [parse(insert, line) for line in flink_peer.lines(directory, insert)]
               for insert in inserts}
    print(f"{len(inserts)} queries, {sum(map(len, results.values()))} rows")
    return results


def test_the_table_of_expressions_has_flinks_results(tmp_path):
    stored, generated = flink_table.PATH.read_text(), flink_table.generate(tmp_path)
    if generated != stored:
        flink_table.PATH.write_text(generated)
        pytest.fail(f"{flink_table.PATH} was outdated and has been regenerated: review and commit it")


def test_nexmark_agrees_with_flink(sql, name, tmp_path):
    events, inserts = nexmark_events.events(3, 5000), nexmark.inserts()
    ours = table("events", nexmark.declaration(), sql.create_stream(f"{name}.events", events), BOUNDED)
    sql.run(name, ours + nexmark.views() + create_targets(sql, name, inserts))
    theirs = flink_peer.source("events", nexmark.declaration(), tmp_path, events)
    expected = flink_results(tmp_path, theirs + nexmark.views(), inserts)
    assert all(expected.values())
    assert_same(inserts, read_targets(sql, name, inserts), expected)


@pytest.mark.parametrize("seed", range(int(os.environ.get("ISTHMUS_SEEDS", "2"))))
def test_random_queries_agree_with_flink(sql, name, tmp_path, seed):
    case, ours, theirs = Case(seed), "", ""
    for source in case.sources:
        ours += source.create(sql, name, BOUNDED)
        source.publish(sql, source.events)
        theirs += flink_peer.source(source.name, random_events.declaration(source.delay_s), tmp_path,
                                    map(random_events.plain, source.events))
    sql.run(name, ours + create_targets(sql, name, case.inserts))
    # Flink 2.3 fails to plan some windows with it.
    inserts = [each for each in case.inserts if "SUM(DISTINCT" not in each.select]
    expected = flink_results(tmp_path, theirs, inserts)
    assert any(expected.values())
    assert_same(inserts, read_targets(sql, name, inserts), expected)


def test_over_agrees_with_flink_through_kills(sql, name, tmp_path):
    events, ties, inserts = random_events.events(Random(0), 1200, 2000), Counter(), over_queries.INSERTS
    for event in events:
        event["tie"] = ties[event["k"], event["ts"]]
        ties[event["k"], event["ts"]] += 1
    columns = "tie INT, p AS PROCTIME(), " + random_events.declaration(2)
    stream = sql.create_stream(f"{name}.in")
    ours = table("events", columns, stream) + "CREATE VIEW t AS SELECT * FROM events WHERE id >= 0;"
    sql.create(name, ours + create_targets(sql, name, inserts))
    for first in range(0, len(events), 300):
        # The job has committed a copy and a journal, and has more records in flight.
        for start, end in (0, 250), (250, 260), (260, 300):
            sql.wait_caught_up(name, may_fail=first > 0)
            sql.publish(stream, events[first + start:first + end])
        jobs = local_jobs(sql)
        assert jobs
        send_signal(jobs, signal.SIGKILL)
        sql.wait(name, lambda query, kills=first // 300: query["restarts"] > kills, may_fail=True)
    sql.publish(stream, [random_events.LAST])

    theirs = flink_peer.source("t", columns, tmp_path, map(random_events.plain, events))
    expected = flink_results(tmp_path, theirs, inserts)
    assert all(expected.values())
    count = sum(map(len, expected.values()))
    sql.wait(name, lambda query: query["lag"] == 0 and query["counts"]["written"] >= count, may_fail=True)
    assert_same(inserts, read_targets(sql, name, inserts), expected)
