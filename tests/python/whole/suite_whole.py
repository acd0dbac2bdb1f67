"""Every feature under load through every fault, checked by an independent ledger.

ISTHMUS_SOAK_SECONDS sets the duration of the faults; each kind happens at least once.
ISTHMUS_FAULTS selects kinds by name, separated by commas; `half_broken` is a group of them.
ISTHMUS_SEED repeats their order and the messages, but not the timing.
"""

import os
import random
import time
from collections import Counter

import pytest

from distant import succeeds, wait_serving
from encrypted import files_with, run
from firehose.soak_kills import KEY

from .audits import audit, audit_moves, audit_windows, describe, wait_for_arrivals
from .clients import Endpoint, failures_of, start_all, stop_all
from .deployment import WITHIN_S, Deployment
from .faults import Faults
from .ledger import PLAINTEXT
from .resources import Resources
from .workload import Kind, Workload

DURATION_S = int(os.environ.get("ISTHMUS_SOAK_SECONDS", "1800"))
SEED = int(os.environ.get("ISTHMUS_SEED") or random.randrange(10**6))
SELECTED = os.environ.get("ISTHMUS_FAULTS", "").replace(",", " ").split()
DISK_MIB = 600 + DURATION_S // 3
# Far below the publishers' rates, which faults and a busy machine reduce.
LEAST_MESSAGES_PER_S = 2


@pytest.fixture
def deployment(tmp_path, monkeypatch):
    # Firehose's credentials for MinIO.
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", KEY)
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", KEY)
    print(f"ISTHMUS_SEED={SEED}, logs in {tmp_path}")
    with Deployment(tmp_path, DISK_MIB) as deployed:
        monkeypatch.setenv("AWS_CA_BUNDLE", str(deployed.ca))
        yield deployed.start()
        deployed.save_logs(deployed.brokers.values())


@pytest.fixture
def workload(deployment):
    created = Workload(deployment, SEED)
    clients = created.publishers + created.readers
    start_all(clients)
    yield created
    for client in clients:
        client.stopping.set()
    (deployment.directory / "retries.log").write_text("".join(
        f"{client.name}: {count} times {error}\n"
        for client in clients for error, count in client.retried.copy().items()))


def recover(deployment, workload):
    """Waits until all nodes are back, the survivor leads, and every path delivers again."""
    for name, broker in deployment.brokers.items():
        assert broker.process.poll() is None, f"{name} has ended:\n{''.join(broker.output[-20:])}"
    deployment.lead(deployment.survivor)
    workload.wait_for_progress(WITHIN_S)


def inject_faults(deployment, workload, faults):
    resources = Resources({"leader": deployment.survivor, "peer": deployment.peer})
    injected, pending, shown, started = Counter(), [], set(), time.monotonic()
    recover(deployment, workload)
    while time.monotonic() - started < DURATION_S or len(injected) < len(faults.kinds):
        pending = pending or faults.shuffled()
        fault, began = pending.pop(), time.monotonic()
        print(f"{began - started:5.0f} s {fault.__name__}", end="", flush=True)
        fault()
        repaired = time.monotonic()
        recover(deployment, workload)
        injected[fault.__name__] += 1
        resources.sample()
        print(f" for {repaired - began:.0f} s, all paths deliver {time.monotonic() - repaired:.0f} s "
              f"later; {resources.latest()}")
        # The final audit reports these too; here they stand next to the fault that caused them.
        for path, tally in workload.tallies.items():
            for problem in set(describe(path.name, tally.problems(None))) - shown:
                print(f"        {problem}")
                shown.add(problem)
    print(f"{injected.total()} faults in {time.monotonic() - started:.0f} s: {dict(injected)}")
    return resources.problems()


def confirmed_in(workload, *kinds):
    return {path: set(filter(path.selects, path.flow.confirmed.copy()))
            for path in workload.paths if path.kind in kinds}


def audit_each_voter(deployment, workload):
    stop_all(workload.publishers)
    due, problems = confirmed_in(workload, Kind.STREAM), []
    for node in deployment.voters:
        problems += audit(f"node {node.number}", Endpoint(deployment.lead(node)), due)
    start_all(workload.publishers)
    return problems


def switch_to_replica(deployment, workload):
    """A planned switchover under load, which may lose nothing on any path."""
    replica = deployment.replica
    workload.wait_for_progress(WITHIN_S)
    succeeds(deployment.cluster.leader(), "drain")
    assert "no confirmed persistent message is missing" in succeeds(replica, "promote", "--yes")
    wait_serving(replica)
    deployment.cluster.kill(*deployment.cluster.nodes)
    deployment.endpoint.point_to(replica)
    code, printed = run("resume-outgoing", "--url", replica.url)
    assert code == 0, printed
    workload.wait_for_progress(WITHIN_S)


def audit_deliveries(workload):
    stop_all(workload.publishers)
    due = {tally: tally.due() for tally in workload.tallies.values()}
    wait_for_arrivals(due)
    stop_all(workload.readers)
    problems = failures_of(workload.publishers + workload.readers)
    for path, tally in workload.tallies.items():
        print(f"{path.name:24} {len(due[tally]):7,} confirmed {len(tally.arrived):7,} arrived "
              f"{tally.redeliveries:5,} redelivered")
        problems += describe(path.name, tally.problems(due[tally]))
        if len(due[tally]) < LEAST_MESSAGES_PER_S * DURATION_S:
            problems.append(f"{path.name}: only {len(due[tally])} messages were confirmed")
    print(f"{sum(len(flow.confirmed) for flow in workload.flows):,} messages confirmed, "
          f"{sum(flow.confirmed_bytes for flow in workload.flows) / 1e6:.0f} MB")
    return problems


@pytest.mark.timeout(DURATION_S + 1800)
def test_nothing_confirmed_is_lost_or_changed(deployment, workload):
    faults, problems = Faults(deployment, workload, SEED, SELECTED), []

    def report(found):
        # At once, because a later step may raise.
        for problem in found:
            print(f"PROBLEM: {problem}")
        problems.extend(found)

    report(inject_faults(deployment, workload, faults))
    faults.kill_everything()
    recover(deployment, workload)
    report(audit_each_voter(deployment, workload))

    switch_to_replica(deployment, workload)
    report(audit_deliveries(workload))
    stored = confirmed_in(workload, Kind.BACKLOG, Kind.STREAM, Kind.BUCKET)
    del stored[workload.jms_target]
    report(audit("promoted replica", deployment.endpoint, stored))
    report(audit_moves("promoted replica", deployment.endpoint, workload))
    report(audit_windows("promoted replica", deployment.replica))

    for title, backup in zip(("first backup", "last backup"), faults.backups, strict=False):
        report(backup.restore_and_audit(title))
    directories = [broker.data_dir for broker in deployment.brokers.values()]
    report([f"plaintext in {directory / name}"
            for directory in directories + [backup.directory for backup in faults.backups]
            for name in files_with(directory, PLAINTEXT)])
    assert problems == []
