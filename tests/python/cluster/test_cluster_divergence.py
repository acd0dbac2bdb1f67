"""A member's data directory outside of its cluster, and leaders with another history."""

import shutil

import pika
import pytest

from at_rest import write_keys
from broker import Broker, DidNotStart
from cluster import STABLE_LEADER, Cluster, words
from distant import replica_of, wait_caught_up
from encrypted import files_of, peek, publish, run

pytestmark = pytest.mark.heavy

SETTINGS = STABLE_LEADER | {"storage.segment_bytes": "1 MiB"}
BODIES = [b"invoice %d" % number for number in range(30)]


class Forced(Broker):
    def command(self):
        return [*super().command(), "--force-standalone"]


def refusal(broker):
    with pytest.raises(DidNotStart) as refused, broker:
        pass
    assert broker.end_stop() == 1
    return refused.value.output


def test_no_member_starts_without_its_configuration(tmp_path):
    with Cluster(tmp_path, SETTINGS | {"cluster.token": "t" * 16}) as cluster:
        publish(cluster.leader(), "invoices", *BODIES)
        cluster.kill(*cluster.nodes)
        for node in cluster.nodes.values():
            before = files_of(node.data_dir)
            assert f"belongs to node {node.number} of cluster" in refusal(Broker(node.data_dir))
            assert "without [cluster]" in refusal(Forced(node.data_dir, node.settings))
            after = files_of(node.data_dir)
            assert [str(name) for name in after if after[name] != before.get(name)] == ["isthmus.lock"]
        cluster.heal()
        assert peek(cluster.leader(), "invoices") == BODIES
        node.kill()
        (node.data_dir / "MEMBER").write_bytes(b"damaged")
        assert "MEMBER" in refusal(Broker(node.data_dir))


def test_the_only_member_starts_standalone_until_it_has_a_replica(tmp_path):
    with Cluster(tmp_path, SETTINGS, size=1) as cluster, replica_of(cluster, delay_s=0) as replica:
        node = cluster.leader()
        node.stop()
        with Broker(node.data_dir) as standalone:
            publish(standalone, "invoices", *BODIES)
        cluster.heal()
        assert peek(cluster.leader(), "invoices") == BODIES
        wait_caught_up(node, replica.start())
        replica.restart().stop()
        node.stop()
        assert "belongs to node 1 of cluster" in refusal(Broker(node.data_dir))
        assert "disaster-recovery replica" in refusal(Forced(replica.data_dir))


@pytest.mark.parametrize("is_encrypted", [False, True])
def test_a_converted_member_keeps_its_messages_and_starts_a_new_cluster(tmp_path, is_encrypted):
    secrets = {"cluster.token": "t" * 16} | (write_keys(tmp_path / "key") if is_encrypted else {})
    with Cluster(tmp_path, SETTINGS | secrets, size=2) as old:
        node = old.standby()
        publish(old.leader(), "invoices", *BODIES)
        old.kill(*old.nodes)
        assert "--force-standalone" in refusal(Broker(node.data_dir, secrets))
        for kind in Forced, Broker:
            with kind(node.data_dir, secrets) as standalone:
                assert peek(standalone, "invoices") == BODIES
                assert "\nisthmus_paused_after_restore 1" in standalone.get("/metrics")[1]
        assert "messages from a standalone broker" in refusal(node)
    shutil.copytree(node.data_dir, tmp_path / "new/node-1")
    with Cluster(tmp_path / "new", SETTINGS | secrets, size=1) as new:
        new.add_node(2)
        new.heal()
        assert peek(new.transfer(2), "invoices") == BODIES


@pytest.mark.parametrize("later", [0, 60], ids=["shorter log", "longer log"])
def test_a_node_stops_when_the_others_were_rolled_back(tmp_path, later):
    with Cluster(tmp_path, SETTINGS) as cluster:
        intact = cluster.leader()
        others = [node for node in cluster.running if node is not intact]
        for node in others:
            node.pause()
            shutil.copytree(node.data_dir, tmp_path / f"snapshot-{node.number}")
            node.resume()
        publish(intact, "invoices", *BODIES)
        cluster.wait_whole()
        cluster.kill(*cluster.nodes)
        for node in others:
            node.wipe()
            (tmp_path / f"snapshot-{node.number}").rename(node.data_dir)
            node.start()
        publish(cluster.leader(), "refunds", *[b"refund"] * later)
        for _ in range(2):
            intact.begin_start()
            assert intact.end_stop() == 1, intact.log()
            assert "logs have diverged" in intact.output[-1]
        assert cluster.running == others
        assert "invoices" in run("storage", "inspect", intact.data_dir)[1]
        with Forced(intact.data_dir) as standalone:
            assert peek(standalone, "invoices") == BODIES
        intact.wipe()
        cluster.heal()


def test_a_reverted_primary_refuses_clients_and_names_its_replica(tmp_path):
    with Cluster(tmp_path, SETTINGS, size=1) as cluster, replica_of(cluster, delay_s=0) as replica:
        node = cluster.leader()
        wait_caught_up(node, replica.start())
        node.pause()
        shutil.copytree(node.data_dir, tmp_path / "snapshot")
        node.resume()
        publish(node, "invoices", *BODIES)
        wait_caught_up(node, replica)
        node.kill()
        node.wipe()
        (tmp_path / "snapshot").rename(node.data_dir)
        node.start()
        words(node, f"data was reverted: the replica, node {replica.number}")
        assert replica.end_stop() == 1
        with pytest.raises(pika.exceptions.AMQPError):
            node.restart().connect()
