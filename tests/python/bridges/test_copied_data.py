"""A copy of a data directory starts like a restore. The directory itself never does."""

import os
import shutil
import time
from base64 import b64encode
from contextlib import closing

import pytest

from cluster import Cluster
from sites import Site, numbers, until

pytestmark = pytest.mark.single_node("it copies data directories")

GUEST = "Basic " + b64encode(b"guest:guest").decode()
# Without these files, a copy looks like a snapshot of the volume.
AS_SNAPSHOT = shutil.ignore_patterns("DIRECTORY", "isthmus.lock")


@pytest.fixture
def site(tmp_path):
    with Site(tmp_path / "data") as site:
        yield site


def is_paused(broker):
    return "\nisthmus_paused_after_restore 1" in broker.get("/metrics")[1]


def copy_of(site, **options):
    site.stop()
    copy = shutil.copytree(site.data_dir, site.data_dir.with_name("copy"), **options)
    site.start()
    return Site(copy)


class Schedule:
    def __init__(self, directory):
        self.directory = directory
        directory.mkdir()

    def names(self):
        return {path.name for path in self.directory.iterdir()}

    def make(self, site, count=1):
        """Waits for at least `count` new backups, of which one is kept, and returns the last."""

        def status():
            return site.api("GET", "backup-schedule")

        def enable(seconds):
            schedule = {"destination": str(self.directory), "interval_seconds": seconds, "keep": 1}
            site.api("PUT", "backup-schedule", schedule)

        # Names have the time in seconds.
        time.sleep(1 - time.time() % 1)
        site.api("DELETE", "backup-schedule")
        enable(1 if count > 1 else 366 * 86400)
        seen = {None}
        until(lambda: seen.add((status()["last"] or {}).get("location")) or len(seen) > count)
        enable(366 * 86400)
        last = until(status, lambda it: not it["running"])["last"]
        return last["location"].rpartition("/")[2]


def test_a_copy_sends_nothing_until_it_is_resumed(site, far, name):
    site.fill(name, numbers(3))
    site.bridge("out", src_queue=name, dest_uri=far.uri(), dest_queue=name)
    assert far.bodies(name, 3) == numbers(3)
    with copy_of(site) as copy:
        assert not is_paused(site)
        copy.publish(name, [b"drill"])
        copy.kill()
        copy.start()
        copy.wait("out", "paused")
        assert (is_paused(copy), copy.count(name), far.count(name)) == (True, 1, 0)
        copy.api("POST", "restore/resume", {})
        assert far.bodies(name, 1) == [b"drill"]
        assert not is_paused(copy.restart())


def test_the_directory_itself_is_no_copy(site, tmp_path):
    site.kill()
    assert not is_paused(site.start())
    site.stop()
    site.data_dir = site.data_dir.rename(tmp_path / "renamed")
    # As Kubernetes does for fsGroup.
    for file in site.data_dir.iterdir():
        os.chown(file, -1, os.getgid())
        file.touch()
    assert not is_paused(site.start())


def test_a_copy_of_an_earlier_release_is_recognized_by_its_lock_file(site):
    site.stop()
    (site.data_dir / "DIRECTORY").unlink()
    assert not is_paused(site.start())
    site.stop()
    (site.data_dir / "DIRECTORY").unlink()
    os.utime(site.data_dir / "isthmus.lock", (time.time() - 60,) * 2)
    site.data_dir = shutil.copytree(site.data_dir, site.data_dir.with_name("copy"))
    assert is_paused(site.start())


def test_a_resumed_copy_owns_none_of_the_originals_backups(site, tmp_path):
    schedule = Schedule(tmp_path / "backups")
    originals = schedule.make(site)
    with copy_of(site) as copy:
        assert copy.api("GET", "backup-schedule")["next_at"] is None
        copy.api("POST", "restore/resume", {})
        assert schedule.make(copy, 2) in schedule.names()
    assert originals in schedule.names() and len(schedule.names()) == 2


def test_a_snapshot_leaves_the_backups_of_a_running_original(site, tmp_path):
    schedule = Schedule(tmp_path / "backups")
    shared = schedule.make(site)
    with copy_of(site, ignore=AS_SNAPSHOT) as snapshot:
        assert not is_paused(snapshot)
        schedule.make(snapshot)
        assert shared in schedule.names(), "the first backup after a start replaces none"
        later = schedule.make(site)
        own = schedule.make(snapshot, 2)
        assert schedule.names() == {shared, later, own}


def test_retention_continues_after_a_restart(site, tmp_path):
    schedule = Schedule(tmp_path / "backups")
    schedule.make(site)
    last = schedule.make(site.restart(), 2)
    assert schedule.names() == {last}


def move_by_copying(node):
    old = node.data_dir.rename(node.data_dir.with_suffix(".old"))
    shutil.copytree(old, node.data_dir)
    shutil.rmtree(old)


@pytest.mark.heavy
def test_a_cluster_pauses_only_if_its_leader_is_a_copy(tmp_path):
    with closing(Cluster(tmp_path)) as cluster:
        cluster.start()
        moved = cluster.standby()
        moved.stop()
        move_by_copying(moved)
        record = (moved.data_dir / "DIRECTORY").read_bytes()
        cluster.heal()
        assert "is a copy" in moved.log()
        until(lambda: (moved.data_dir / "DIRECTORY").read_bytes() != record)
        leader = cluster.transfer(moved.number)
        assert not leader.api("/api/overview", user=GUEST)["paused_after_restore"]

        cluster.kill(*cluster.nodes)
        records = {}
        for node in cluster.nodes.values():
            move_by_copying(node)
            records[node] = (node.data_dir / "DIRECTORY").read_bytes()
        leader = cluster.heal()
        until(
            lambda: all((it.data_dir / "DIRECTORY").read_bytes() != records[it] for it in records)
        )
        assert all(until(lambda node=node: is_paused(node)) for node in records)
        cluster.standby().api("/api/restore/resume", {}, user=GUEST)
        until(lambda: not is_paused(leader))
        assert not cluster.transfer().api("/api/overview", user=GUEST)["paused_after_restore"]
