"""Streams through SIGKILL under load, and nodes that catch up."""

import os
import random
import time

import pytest

from broker import Broker
from cluster import Cluster
from helpers import PATIENCE_S, eventually
from streamload import SMALL, SMALL_CLUSTER, Load, append, body, declare, page_bytes, replay
from test_cluster_catch_up import last_sent
from test_stream_storage import verify

SOAK = os.environ.get("ISTHMUS_SOAK") == "1"
NODE_KILLS = 100 if SOAK else 3
LEADER_KILLS = 30 if SOAK else 1
BROKEN_TRANSFERS = 10 if SOAK else 1

pytestmark = [pytest.mark.heavy, pytest.mark.isthmus_only, pytest.mark.soak,
              pytest.mark.timeout(3600 if SOAK else 180, func_only=True)]


def lead(cluster, node):
    """A handover right after a restart can end in an ordinary election, which any node may win."""
    def leads():
        if (leader := cluster.leader()) is not node:
            leader.cli("transfer", node.number)
        return cluster.leader() is node
    eventually(leads, 3 * PATIENCE_S)
    return node


def assert_undamaged(brokers):
    for broker in brokers:
        broker.kill()
    for broker in brokers:
        code, report = verify(broker.data_dir)
        assert code == 0, report["findings"]


def test_a_killed_node_loses_and_repeats_nothing(tmp_path):
    with Broker(tmp_path / "data", SMALL) as broker:
        with Load([broker]) as load:
            for _ in range(NODE_KILLS):
                load.advance(random.randrange(50, 200))
                broker.kill()
                broker.start()
            load.advance(50)
        stored, _ = load.verify(broker)
        assert page_bytes(broker) > 0
        assert_undamaged([broker])
    print(f"{NODE_KILLS} kills, {len(stored)} messages")


def test_all_nodes_have_the_same_offsets_after_leaders_were_killed(tmp_path):
    with Cluster(tmp_path, SMALL_CLUSTER) as cluster:
        nodes = list(cluster.nodes.values())
        with Load(nodes) as load:
            # Enough for retention to begin.
            load.advance(150)
            for kill in range(LEADER_KILLS):
                load.advance(random.randrange(20, 100))
                cluster.kill(*(cluster.nodes if kill % 5 == 4 else [cluster.leader().number]))
                if cluster.running:
                    load.advance(random.randrange(20, 200))
                cluster.heal()
        first, *others = (load.verify(lead(cluster, node)) for node in nodes)
        assert others == [first, first]
        assert_undamaged(nodes)
    print(f"{LEADER_KILLS} kills, {len(first[0])} messages")


def write_while_away(cluster, node, sent):
    """Stops a node until the others have purged its part of the log. Returns the bytes it lacks."""
    cluster.wait_whole(60)
    node.stop()
    leader = cluster.leader()
    segments = [path for other in cluster.running for path in other.data_dir.glob("log-*")]
    append(leader, "s", sent, 6)
    while any(path.exists() for path in segments):
        append(leader, "s", sent, 1)
    return sum(len(body(*message)) for message in sent) - page_bytes(node)


def kill_during_transfer(node):
    """Starts a node, and kills it when a page file has arrived. Rarely, all have."""
    def files():
        return set(node.data_dir.glob("pages-*.pag"))
    before, deadline = files(), time.monotonic() + PATIENCE_S
    node.begin_start()
    while not files() - before:
        assert time.monotonic() < deadline, "no page file has arrived"
        time.sleep(0.001)
    node.kill()


def test_a_standby_gets_what_it_lacks_and_a_new_node_everything(tmp_path):
    # A busy machine must not change the leader.
    with Cluster(tmp_path, SMALL_CLUSTER | {"cluster.election_timeout": "2s"}) as cluster:
        sent = []
        declare(cluster.leader(), "s", stream_max_segment_size_bytes=1 << 20)
        append(cluster.leader(), "s", sent, 12)
        node = cluster.standby()
        eventually(lambda: page_bytes(node) > 10_000_000)
        for is_killed in [False] + [True] * BROKEN_TRANSFERS:
            lacking = write_while_away(cluster, node, sent)
            if is_killed:
                kill_during_transfer(node)
            # The nodes cut their segments at different offsets, so one may overlap.
            assert 0 < last_sent(cluster.heal(), "page_bytes") < lacking + 4_000_000
        assert replay(lead(cluster, node), "s") == dict(enumerate(sent))

        empty = cluster.standby()
        empty.kill()
        empty.wipe()
        cluster.heal()
        eventually(lambda: len(node.status()["members"]) == 3)
        cluster.transfer(empty.number)
        assert replay(empty, "s") == dict(enumerate(sent))
        assert_undamaged(cluster.running)
