"""Nexmark's queries agree with DuckDB, also while jobs, workers and a cluster's leader are killed."""

import os
import signal
import time
from collections import Counter
from contextlib import ExitStack
from random import Random

import pytest

import nexmark
import nexmark_events
from cluster import Cluster
from helpers import eventually
from oracle import assert_same
from querying import WAIT_S, Client, sql_settings, table
from sql_workers import Worker, send_signal
from targets import BOUNDED, NEVER_IDLE, create_targets, read_targets

SOAK = os.environ.get("ISTHMUS_SOAK") == "1"
KILLS = ("jobs", "worker", "leader") * (7 if SOAK else 1)
EVENTS = 13_000 if SOAK else 2400
INSERTS = nexmark.inserts()


def script(client, prefix, stream, options, inserts):
    source = table("events", nexmark.declaration(), stream, options)
    return source + nexmark.views() + create_targets(client, prefix, inserts)


def assert_q12_adds_up(rows, events):
    counted = Counter()
    for row in rows:
        counted[row["bidder"]] += row["bids"]
    assert counted == Counter(event["bid"]["bidder"] for event in events if "bid" in event)
    assert len({(row["bidder"], row["starts"]) for row in rows}) == len(rows)


def test_all_queries_agree_with_duckdb(sql, name):
    events = nexmark_events.events(1, 2400)
    stream = sql.create_stream(f"{name}.events", events)
    sql.run(name, script(sql, name, stream, BOUNDED, [*INSERTS, nexmark.q12()]))
    assert_same(INSERTS, read_targets(sql, name, INSERTS), nexmark.expected(events))
    assert_q12_adds_up(sql.read(f"{name}.q12"), events)


class Site:
    """Three nodes and two workers."""

    def __init__(self, stack, directory):
        self.cluster = stack.enter_context(Cluster(directory, sql_settings(local_worker=False)))
        self.client = Client(self.cluster.leader())
        urls = [node.url for node in self.cluster.nodes.values()]
        self.workers = [stack.enter_context(Worker(self.client, name, urls=urls))
                        for name in ("first", "second")]

    def kill(self, what, query):
        """Kills what runs the query, and starts it again."""
        if what == "leader":
            self.cluster.kill(self.client.broker.number)
            self.cluster.leader()
            self.client.broker = self.cluster.heal()
            return
        worker = next(each for each in self.workers if each.name == query["worker"])
        jobs = worker.jobs()
        assert jobs
        if what == "jobs":
            send_signal(jobs, signal.SIGKILL)
        else:
            worker.kill()
            worker.start()


@pytest.mark.heavy
@pytest.mark.soak
@pytest.mark.timeout(1200 if SOAK else 180)
def test_kills_change_no_result(tmp_path):
    random, events = Random(2), nexmark_events.events(2, EVENTS)
    queries = {
        "stateless": [each for each in INSERTS if each.name in nexmark.STATELESS],
        "windows": [each for each in INSERTS if each.name not in nexmark.STATELESS],
        "clock": [nexmark.q12(seconds=1)],
    }
    with ExitStack() as stack:
        site = Site(stack, tmp_path)
        client = site.client
        client.create_stream("events")
        for name, inserts in queries.items():
            client.create(name, script(client, "killed", "events", NEVER_IDLE, inserts))

        def catch_up():
            return {name: client.wait_caught_up(name, may_fail=True) for name in queries}

        size = EVENTS // (2 * len(KILLS) + 1)
        for number, what in enumerate(KILLS):
            # The first burst shows that every query runs again. The second is being processed.
            client.publish("events", events[2 * number * size:][:size])
            victim = catch_up()[list(queries)[(1 + number // 3) % 3]]
            client.publish("events", events[(2 * number + 1) * size:][:size])
            time.sleep(random.uniform(0, 0.1))
            site.kill(what, victim)
        client.publish("events", [*events[2 * len(KILLS) * size:], nexmark_events.LAST])
        ended = catch_up()
        bids = sum("bid" in event for event in events)
        eventually(lambda: sum(row["bids"] for row in client.read("killed.q12")) >= bids, WAIT_S)

        for query in ended.values():
            counts = query["counts"]
            assert counts == dict.fromkeys(counts, 0) | {"read": EVENTS + 1, "written": counts["written"]}
        actual = read_targets(client, "killed", INSERTS)
        assert_same(INSERTS, actual, nexmark.expected(events))
        assert_q12_adds_up(client.read("killed.q12"), events)

        client.create("undisturbed", script(client, "undisturbed", "events", BOUNDED, INSERTS))
        client.wait_state("undisturbed", "finished", within_s=2 * WAIT_S)
        for insert in INSERTS:
            assert (sorted(client.bodies(f"killed.{insert.name}"))
                    == sorted(client.bodies(f"undisturbed.{insert.name}"))), insert.name
        print(f"{len(KILLS)} kills, {EVENTS} events, {sum(map(len, actual.values()))} rows")
