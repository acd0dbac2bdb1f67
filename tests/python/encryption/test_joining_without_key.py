"""A node without a master key joins a fully encrypted cluster only if the operator allows it."""

import pytest

from at_rest import wait_for_states, write_keys
from cluster import STABLE_LEADER, Cluster, stranger, words
from helpers import eventually

pytestmark = pytest.mark.heavy


def has_joined(cluster, node):
    members = cluster.leader().status()["members"]
    return any(each["node"] == node.number and (each["voter"] or each["replica"]) for each in members)


@pytest.mark.parametrize("role", ["voter", "replica"])
def test_a_node_without_a_key_needs_permission(tmp_path, role):
    keyless = {"encryption.key_file": None, "cluster.role": role}
    with (Cluster(tmp_path, STABLE_LEADER | write_keys(tmp_path / "key")) as cluster,
          stranger(cluster, tmp_path, **keyless) as node):
        # A member that is down must not open the cluster.
        cluster.standby().kill()
        node.begin_start()
        words(cluster.leader(), "WARN", "has no master key")
        words(node, "cluster.join_unencrypted", within_s=40)
        assert not has_joined(cluster, node) and not list(node.data_dir.glob("log-*"))
        node.stop()
        node.settings["cluster.join_unencrypted"] = "true"
        node.start()
        eventually(lambda: has_joined(cluster, node), 30)


def test_a_node_is_decrypted_and_then_others_join_without_a_key(tmp_path):
    keyless = {"encryption.key_file": None}
    with (Cluster(tmp_path, STABLE_LEADER | write_keys(tmp_path / "key")) as cluster,
          stranger(cluster, tmp_path, **keyless) as node):
        standby = cluster.standby()
        states = ["plain" if each is standby else "encrypted" for each in cluster.running]
        for step in {"encryption.decrypt": "true"}, keyless | {"encryption.decrypt": None}:
            standby.settings |= step
            standby.restart()
            wait_for_states(cluster.wait_whole(), *states)
        node.start()
        eventually(lambda: has_joined(cluster, node), 30)
