"""The same SQL gives the same results in Apache Flink. Installs Flink, and needs a JDK 17."""

import json
import os
from datetime import datetime

import pytest

import flink_peer
import nexmark
import nexmark_events
import random_events
import random_queries
from dialects import FLINK, TIME
from oracle import assert_same
from querying import table
from random_cases import Case
from targets import BOUNDED, create_targets, read_targets

pytestmark = pytest.mark.timeout(600)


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
    inserts = [each for each in random_queries.inserts(seed, FLINK) if "SUM(DISTINCT" not in each.select]
    expected = flink_results(tmp_path, theirs, inserts)
    assert any(expected.values())
    assert_same(inserts, read_targets(sql, name, inserts), expected)
