"""Snapshots for a standby that has fallen behind the leader's log."""

import re
import time

import pytest

from cluster import Cluster, words
from helpers import eventually, get_all
from releases import release_binary_or_skip
from test_cluster_members import PERSISTENT, SMALL

# A busy machine must not change the leader.
SETTINGS = SMALL | {"cluster.election_timeout": "3s"}

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(240, func_only=True)]


def publish(cluster, sent, megabytes):
    with cluster.leader().connect() as connection:
        channel = connection.channel()
        channel.queue_declare("q", durable=True)
        channel.confirm_delivery()
        for _ in range(megabytes * 5):
            sent.append(b"%8d" % len(sent) * 25_000)
            channel.basic_publish("", "q", sent[-1], PERSISTENT)


def fall_behind(cluster, node, sent):
    """Stops a node until the others have purged the log that it needs."""
    cluster.wait_whole(60)
    node.stop()
    for _ in range(2):
        segments = [path for other in cluster.running for path in other.data_dir.glob("log-*")]
        while any(path.exists() for path in segments):
            publish(cluster, sent, 2)


def assert_has_all(cluster, node, sent):
    node.kill()
    cluster.heal()
    # A handover right after a restart can end in an ordinary election, which any node may win.
    eventually(lambda: cluster.leader().cli("transfer", node.number)[0] == 0, 60)
    with cluster.leader(among=[node]).connect() as connection:
        assert get_all(connection.channel(), "q") == sent


def last_sent(leader, field):
    return int(re.findall(rf"sending a snapshot.* {field}=(\d+)", leader.log())[-1])


def test_a_standby_keeps_its_backlog_and_a_killed_transfer_resumes(tmp_path):
    with Cluster(tmp_path, SETTINGS) as cluster:
        sent = []
        publish(cluster, sent, 40)
        node = cluster.standby()
        fall_behind(cluster, node, sent)
        leader = cluster.heal()
        assert last_sent(leader, "page_bytes") < sum(map(len, sent)) - 20_000_000

        other = cluster.standby(other_than=[node])
        other.kill()
        other.wipe()
        other.begin_start()
        while len(list(other.data_dir.glob("pages-*"))) < 3:
            time.sleep(0.001)
        other.kill()
        was_installed = any(other.data_dir.glob("*.ckp"))
        leader = cluster.heal()
        assert was_installed or last_sent(leader, "skipped_files") >= 2
        assert_has_all(cluster, node, sent)


@pytest.mark.soak
def test_snapshots_pass_between_releases(tmp_path):
    previous = release_binary_or_skip()
    cluster, sent = Cluster(tmp_path, SETTINGS), []
    try:
        cluster.lay_out()
        # A cluster that the new release has formed would refuse the previous one.
        for node in cluster.nodes.values():
            node.program = previous
        cluster.heal()
        cluster.wait_for_guest()
        cluster.wait_for_format()
        for number in (2, 3):
            cluster.nodes[number].stop()
            cluster.nodes[number].program = None
            cluster.heal()
        for leader, standby in ((1, 2), (2, 1), (2, 3)):
            cluster.transfer(leader)
            fall_behind(cluster, cluster.nodes[standby], sent)
            assert cluster.heal().number == leader
            words(cluster.nodes[standby], "snapshot")
        cluster.kill(1)
        cluster.nodes[1].program = None
        cluster.heal()
        cluster.wait_for_format()
        fall_behind(cluster, cluster.nodes[1], sent)
        cluster.heal()
        assert_has_all(cluster, cluster.nodes[1], sent)
    finally:
        print(cluster.logs())
        cluster.close()
