"""Checks of what a broker holds against the ledger. Each returns the problems that it has found."""

import time

from querying import Client

from . import windows
from .clients import failures_of, start_all, stop_all
from .workload import ORDERS_STREAM

# A reader that gets none of its missing messages for this long has lost them.
SILENCE_S = 45
# The time in which a surplus message would arrive.
LINGER_S = 3


def wait_for_arrivals(due):
    """`due` has the expected messages of each tally."""
    fewest, deadline = None, None
    while missing := sum(len(tally.missing(numbers)) for tally, numbers in due.items()):
        if missing != fewest:
            fewest, deadline = missing, time.monotonic() + SILENCE_S
        if time.monotonic() > deadline:
            return
        time.sleep(0.5)
    time.sleep(LINGER_S)


def describe(title, problems):
    return [f"{title}: {len(numbers)} {kind}, first {numbers[:8]}"
            for kind, numbers in problems.items()]


def audit(title, endpoint, due, deleted=None, taken=None):
    """Reads paths from their start. `due` has the expected messages of each path, `deleted` those
    that must be gone, and `taken` those that may be gone."""
    return _read(title, endpoint, due, deleted or {}, taken or {})[1]


def audit_moves(title, endpoint, workload):
    """The JMS worker must have emptied its source, and stopped."""
    target, received = workload.jms_target, workload.tallies[workload.jms_source].arrived
    moved = target.flow
    tallies, problems = _read(title, endpoint, {target: moved.confirmed}, {}, {})
    stored = tallies[target].arrived.keys()
    print(f"{title}: {len(received):,} JMS messages were moved {len(stored):,} times, "
          f"{len(stored - moved.confirmed)} times by a commit that threw an exception")
    return problems + describe(f"{title}, {target.name}", moved.problems(received, stored))


def _read(title, endpoint, due, deleted, taken):
    tallies, readers = {}, []
    for path, numbers in due.items():
        assert numbers, f"{title}: nothing to check in {path.name}"
        tallies[path], reader = path.read(endpoint)
        tallies[path].settled |= deleted.get(path, set())
        tallies[path].taken |= taken.get(path, set())
        readers.append(reader)
    start_all(readers)
    wait_for_arrivals({tallies[path]: numbers for path, numbers in due.items()})
    stop_all(readers)
    print(f"{title}: {sum(map(len, due.values())):,} messages checked on {len(due)} paths")
    return tallies, [f"{title}, {failure}" for failure in failures_of(readers)] + [
        problem for path, numbers in due.items()
        for problem in describe(f"{title}, {path.name}", tallies[path].problems(numbers))]


def audit_windows(title, broker):
    """The source stream must be idle, and have passed its own audit."""
    client = Client(broker)
    client.wait_caught_up(windows.QUERY, may_fail=True)
    expected = windows.expected_rows(client.bodies(ORDERS_STREAM))
    rows = client.read(windows.QUERY)
    assert expected, f"{title}: no window has closed"
    print(f"{title}: {len(expected):,} SQL windows checked")
    if rows == expected:
        return []
    wrong = [pair for pair in zip(rows, expected, strict=False) if pair[0] != pair[1]]
    return [f"{title}: {len(rows)} SQL windows for {len(expected)} expected, first wrong {wrong[:2]}"]
