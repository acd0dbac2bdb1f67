"""Backups under load, and their restore into a new cluster."""

import shutil
import time
from contextlib import closing

from cluster import Cluster
from encrypted import key_file, run
from members import until

from .audits import audit, audit_windows
from .clients import Endpoint, start_all, stop_all
from .deployment import WITHIN_S, cluster_settings
from .windows import QUERY
from .workload import LOCAL_BRIDGE, Kind


class Backup:
    """A backup of the leader, and what the ledger says that it contains."""

    def __init__(self, deployment, workload, directory):
        self.directory = directory
        # Without readers the queues fill, and it is certain what has left them.
        stop_all(workload.readers)
        paths = [path for path in workload.paths if _is_in_backup(path)]
        until(lambda: all(_due(path, workload) for path in paths), within_s=WITHIN_S)
        time.sleep(2)
        self.due = {path: _due(path, workload) for path in paths}
        self.deleted = {path: set(tally.settled) for path, tally in workload.tallies.items()}
        self.taken = {path: set(tally.arrived) for path, tally in workload.tallies.items()}
        leader = deployment.cluster.leader()
        self.master_key = deployment.master_keys[leader]
        _succeeds("backup", "--url", leader.url, directory)
        start_all(workload.readers)

    def restore_and_audit(self, title):
        """Follows "Restore into a cluster" of the manual, and reads from a node that joined."""
        directory = self.directory.with_name(f"{self.directory.name}-restored")
        directory.mkdir()
        keys = {1: [self.master_key], 2: [], 3: []}
        own = {number: {"encryption.key_file": key_file(directory / f"{number}.key", *key)}
               for number, key in keys.items()}
        with closing(Cluster(directory, cluster_settings(), own_settings=own)) as cluster:
            cluster.lay_out()
            first = cluster.nodes[1]
            shutil.copytree(self.directory, first.data_dir)
            _succeeds("--set", f"encryption.key_file={own[1]['encryption.key_file']}",
                      "storage", "verify", first.data_dir)
            first.settings["cluster.nodes"] = f"1@{cluster.peer_address(1)}"
            cluster.start_nodes(1)
            cluster.start_nodes(2, 3)
            cluster.wait_whole(WITHIN_S)
            first.kill()
            leader = cluster.wait_whole(WITHIN_S, voters=3)
            # What would reach the peer or S3 stays paused.
            _succeeds("bridges", "resume", LOCAL_BRIDGE, "--url", leader.url)
            _succeeds("queries", "resume", QUERY, "--url", leader.url)
            problems = audit(title, Endpoint(leader), self.due, self.deleted, self.taken)
            problems += audit_windows(title, leader)
        if not problems:
            shutil.rmtree(directory)
        return problems


def _is_in_backup(path):
    if path.starts_at_peer:
        return path.kind is Kind.STREAM
    return not path.ends_at_peer and path.kind is not Kind.BUCKET


def _due(path, workload):
    if path.kind is Kind.BACKLOG:
        return path.flow.confirmed.copy()
    tally = workload.tallies[path]
    if path.starts_at_peer:
        return set(tally.arrived)
    return tally.due() - tally.arrived.keys() if path.kind is Kind.QUEUE else tally.due()


def _succeeds(*words):
    code, printed = run(*words)
    assert code == 0, printed
