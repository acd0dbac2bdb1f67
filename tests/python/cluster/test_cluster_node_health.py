"""Health covers every node, and tests what the next failure will need."""

import contextlib
import os
import socket

import pytest

from cluster import STABLE_LEADER, Cluster, words
from faults import ShimmedCluster
from helpers import eventually
from rawmqtt import connect_packet
from test_cluster_progress import PATIENCE_S, get, is_critical, metric, wait_ready, wait_unready
from test_cluster_tls import make_certificates, tls_settings

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(240)]


def findings(node, kind):
    found = get(node, "/api/findings").get("findings", [])
    return [f"{one['title']}. {one['reason']}" for one in found if one["kind"] == kind]


def wait_for(node, kind, *parts):
    def is_reported():
        return any(all(part in text for part in parts) for text in findings(node, kind))

    eventually(is_reported, PATIENCE_S)


def with_tls(tmp_path):
    """Settings by node, with certificates that are valid for two days."""
    directory = make_certificates(tmp_path / "certificates", "node-1", "node-2", "node-3")
    return {number: tls_settings(directory, f"node-{number}") for number in (1, 2, 3)}


def test_a_standbys_files_limits_and_settings_become_findings(tmp_path):
    own = with_tls(tmp_path)
    own[2] |= {"limits.retained_bytes": "262144 KiB"}
    own[3] |= {"mqtt.queue_messages_max": 5, "limits.connections_max": 10}
    with Cluster(tmp_path, STABLE_LEADER, own_settings=own) as cluster:
        leader, standby = cluster.transfer(1), cluster.nodes[3]
        key = own[3]["cluster.key"]
        valid = key.read_text()
        key.write_text("not a key")
        with contextlib.ExitStack() as clients:
            for _ in range(10):
                clients.enter_context(standby.connect())
            wait_unready(standby, "limits.connections_max")
            wait_for(leader, "connection_limit", "on node")
            eventually(lambda: metric(standby, "isthmus_cluster_forwarded_clients") == 10)
        wait_ready(standby)
        wait_for(leader, "certificate", "node-3.pem", "on node")
        wait_for(leader, "reload_failed", "node-3.key", "on node")
        key.write_text(valid)
        wait_for(leader, "settings_differ", "change mqtt.queue_messages_max.")
        # Node 2 only spells the default differently.
        assert len(findings(leader, "settings_differ")) == 1
        eventually(lambda: not findings(leader, "reload_failed"), PATIENCE_S)


def test_a_node_that_would_form_a_second_cluster_is_reported(tmp_path):
    with Cluster(tmp_path, STABLE_LEADER) as cluster:
        cluster.transfer(1)
        node = cluster.nodes[3]
        node.stop()
        node.settings["cluster.nodes"] = f'["3@{cluster.peer_address(3)}"]'
        cluster.heal()
        wait_for(cluster.leader(), "settings_differ", "isthmus-3@", "lists only itself")
        wait_for(cluster.transfer(3), "settings_differ", "isthmus-3@", "lists only itself")
        assert len(findings(node, "settings_differ")) == 1


def test_a_replaced_member_says_why_it_is_refused(tmp_path):
    with Cluster(tmp_path, STABLE_LEADER) as cluster:
        node, old_volume = cluster.standby(), tmp_path / "old"
        node.stop()
        node.data_dir.rename(old_volume)
        cluster.start_nodes(node.number)
        cluster.wait_whole(voters=3)
        node.stop()
        node.data_dir.rename(tmp_path / "new")
        old_volume.rename(node.data_dir)
        node.start()
        words(node, "has been replaced", "empty its data directory")


def test_expired_certificates_are_noticed_while_old_connections_work(tmp_path):
    with ShimmedCluster(tmp_path, STABLE_LEADER, own_settings=with_tls(tmp_path)) as cluster:
        leader = cluster.leader()
        healthy, failing = (node for node in cluster.running if node is not leader)
        eventually(lambda: not is_critical(leader), PATIENCE_S)
        cluster.shims[failing.number].set_clock(3 * 86_400)
        wait_for(leader, "node_connect", "expired")
        wait_unready(failing, "")
        assert is_critical(leader)
        assert is_critical(healthy)
        code, printed = leader.cli("transfer", failing.number)
        assert code == 1, printed
        assert cluster.leader() is leader
        eventually(lambda: not is_critical(failing), PATIENCE_S)
        cluster.shims[failing.number].heal()
        eventually(lambda: not is_critical(leader), PATIENCE_S)
        eventually(lambda: not findings(leader, "node_connect"), PATIENCE_S)
        wait_ready(failing)


def test_a_storm_through_a_standby_uses_a_few_connections(tmp_path):
    with (
        Cluster(tmp_path, STABLE_LEADER, own_settings=with_tls(tmp_path)) as cluster,
        contextlib.ExitStack() as stack,
    ):
        leader, standby = cluster.leader(), cluster.standby()
        address = "127.0.0.1", standby.ports["mqtt"]
        devices = [
            stack.enter_context(socket.create_connection(address, PATIENCE_S)) for _ in range(600)
        ]
        for number, device in enumerate(devices):
            device.sendall(connect_packet(4, f"device-{number}"))
        assert {device.recv(4) for device in devices} == {b"\x20\x02\x00\x00"}
        assert metric(standby, "isthmus_cluster_tunnels") < 8
        assert len(os.listdir(f"/proc/{leader.process.pid}/fd")) < 200
