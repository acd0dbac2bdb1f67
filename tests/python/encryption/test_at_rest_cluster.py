"""Clusters in which nodes are encrypted one by one, each with a master key of its own."""

import pytest

from at_rest import (
    KINDS,
    SMALL,
    assert_readable,
    markers_in,
    rotate,
    store_markers,
    wait_for_states,
    write_keys,
)
from cluster import STABLE_LEADER, Cluster, words
from clusterload import Load, held
from encrypted import new_key
from helpers import PATIENCE_S, eventually

# A node that joins needs a snapshot.
SETTINGS = SMALL | STABLE_LEADER | {"cluster.log_kept_bytes": "1 MiB"}
ALL_ENCRYPTED = ["encrypted"] * 3

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(300)]


def lead(cluster, node):
    """A transfer right after a restart can end in an election, which any node may win."""
    def leads():
        if (leader := cluster.leader()) is not node:
            leader.cli("transfer", node.status()["member"])
        return cluster.leader() is node

    eventually(leads, 3 * PATIENCE_S)
    return node


def restart(cluster, node):
    assert node.stop() == 0, node.log()
    cluster.heal()


def advance(load):
    confirmed = len(load.promise.confirmed)
    eventually(lambda: len(load.promise.confirmed) > confirmed + 20, 3 * PATIENCE_S)


def test_nodes_are_encrypted_and_their_keys_rotated_under_load(tmp_path):
    with Cluster(tmp_path, SETTINGS) as cluster:
        nodes = list(cluster.nodes.values())
        files = {node: tmp_path / f"{node.number}.key" for node in nodes}
        first_keys, next_keys = ({node: new_key() for node in nodes} for _ in range(2))
        store_markers(cluster.leader())
        with Load(nodes, "load", window=4, consumes=False) as load:
            for count, node in enumerate(nodes, 1):
                node.settings |= write_keys(files[node], first_keys[node])
                restart(cluster, node)
                before = wait_for_states(node, *["encrypted"] * count, *["plain"] * (3 - count))
                advance(load)

            rotate(cluster.leader(), "data")
            for node in nodes:
                write_keys(files[node], next_keys[node], first_keys[node])
            rotate(cluster.leader(), "master")
            after = wait_for_states(cluster.leader(), *ALL_ENCRYPTED)
            advance(load)
        for one, other in zip(before, after, strict=True):
            [old], [new] = one["keys"], other["keys"]
            assert old["id"] != new["id"] and old["master_key"] != new["master_key"]

        cluster.kill(*cluster.nodes)
        for node in nodes:
            assert markers_in(node.data_dir) == {}
            write_keys(files[node], next_keys[node])
        cluster.heal()
        for node in nodes:
            assert_readable(lead(cluster, node))
            numbers = held(node, "load")
            assert load.promise.confirmed <= set(numbers), "confirmed messages are lost"
            assert len(numbers) == len(set(numbers)), "a message is there twice"


def test_snapshots_pass_between_plain_and_encrypted_nodes(tmp_path):
    keys = {number: write_keys(tmp_path / f"{number}.key") for number in (1, 3)}
    with Cluster(tmp_path, SETTINGS, own_settings=keys) as cluster:
        first, plain, third = cluster.nodes.values()
        plain.settings["cluster.join_unencrypted"] = "true"
        store_markers(lead(cluster, first))
        # Each node passes on what it has received.
        for sender, receiver in (first, plain), (plain, third), (third, first):
            receiver.kill()
            receiver.wipe()
            cluster.start_nodes()
            words(receiver, "receiving a snapshot", within_s=3 * PATIENCE_S)
            words(sender, "sending a snapshot")
            cluster.wait_whole(3 * PATIENCE_S, voters=3)
            assert_readable(lead(cluster, receiver))
        wait_for_states(first, "encrypted", "plain", "encrypted")
        cluster.kill(*cluster.nodes)
        assert set(markers_in(plain.data_dir)) == set(KINDS)
        assert markers_in(first.data_dir) == markers_in(third.data_dir) == {}
