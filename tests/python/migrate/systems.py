"""What the migrations of whole systems share: their ledgers' checks, and the repeated switch."""

from contextlib import contextmanager

from cutovers import kinds, wait


def wait_complete(confirmed, received):
    """Waits until `received()` has every number that the producer has confirmed so far."""
    expected = set(confirmed)
    wait(lambda: sorted(expected.difference(received())), lambda missing: not missing)


def is_ordered(received, keys=1):
    """Whether first deliveries ascend within each key, which is the remainder of a message's number."""
    first = list(dict.fromkeys(received))
    by_key = ([number for number in first if number % keys == key] for key in range(keys))
    return all(own == sorted(own) for own in by_key)


def assert_ordered(received, keys=1):
    assert is_ordered(received, keys), f"one of {keys} keys is out of order: {received}"


def duplicates(received):
    return len(received) - len(set(received))


@contextmanager
def suspended(*applications):
    """They keep their connections and unacknowledged messages, but do no work."""
    for application in applications:
        application.suspend()
    yield
    for application in applications:
        application.resume()


def switch(migration, systems, words, passing):
    """Switches brokers while the systems have backlogs. Repeats refusals of the `passing` kinds."""

    def attempt():
        systems.flow()
        with systems.backlogs(is_rollback=words[0] == "rollback"):
            result = migration.try_switch(*words)
        assert result["switched"] or kinds(result["check"]) <= passing, result
        return result

    result = wait(attempt, lambda result: result["switched"])
    print(f"{words[0]}: {result['messages']} messages in {result['pause_ms']} ms")
    assert result["messages"] > 0
    systems.flow()


def migrate_there_and_back(systems, cluster, source, migration, passing):
    """Deploys in waves to both standbys and the leader, and switches brokers three times."""
    nodes = sorted(cluster.nodes.values(), key=cluster.leads)
    migration.migrate("start", *source)
    for wave, node in enumerate(nodes):
        migration.migrate("cutover", "--dry-run", status=1)
        systems.deploy(wave, node)
        systems.flow()
    assert migration.status()["relayed_connections"] > 0
    for words in (["cutover"], ["rollback", "--all"], ["cutover"]):
        switch(migration, systems, words, passing)
        state = "serving" if words == ["cutover"] else "relaying"
        assert migration.status()["state"] == state
