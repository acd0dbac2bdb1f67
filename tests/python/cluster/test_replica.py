"""Disaster-recovery replicas: following the primary, promotion, and the way back."""

import json
import re
import subprocess
import time

import pika
import pytest

from broker import Broker, DidNotStart, binary
from cluster import STABLE_LEADER, Cluster, words
from clusterload import Load, held
from distant import WITHIN_S, fails, replica_of, seen_by, succeeds, wait_caught_up, wait_serving
from helpers import eventually, get_all
from test_cluster_members import PERSISTENT, SMALL, SOAK
from test_management import ask

TOKEN = {"cluster.token": "the same secret at both sites"}

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(240, func_only=True)]
long_form = pytest.mark.skipif(not SOAK, reason="a long form only")


def publish(node, sent, count, size=8):
    with pika.BlockingConnection(pika.ConnectionParameters(*node.amqp)) as connection:
        channel = connection.channel()
        channel.queue_declare("kept", durable=True)
        channel.confirm_delivery()
        for _ in range(count):
            sent.append((b"%8d" % len(sent)).ljust(size))
            channel.basic_publish("", "kept", sent[-1], PERSISTENT)


def take_all(node):
    with pika.BlockingConnection(pika.ConnectionParameters(*node.amqp)) as connection:
        return get_all(connection.channel(), "kept")


def assert_refuses_clients(node, reason):
    with pytest.raises(pika.exceptions.AMQPConnectionError, match=f"320.*{reason}"):
        node.connect()
    answer = ask(node, "GET", "queues")
    assert answer.status == 503 and reason in answer.json["reason"]


def assert_does_not_start(node, reason):
    with pytest.raises(DidNotStart, match=reason):
        node.start()


def encrypted(path):
    subprocess.run([binary(), "encryption", "generate-key", path], check=True, capture_output=True)
    return {"encryption.key_file": path}


def findings(leader):
    return {finding["kind"] for finding in ask(leader, "GET", "findings").json["findings"]}


def metric(node, name):
    found = re.search(rf"^{re.escape(name)} (\S+)$", node.get("/metrics")[1], re.MULTILINE)
    return found and float(found[1])


def switch(primary, replica):
    assert f"node {replica.number}" in succeeds(primary, "drain")
    assert "no confirmed persistent message is missing" in succeeds(replica, "promote", "--yes")


def test_a_switchover_keeps_transient_messages_and_names_what_is_lost(tmp_path):
    sent = [b"%d" % number for number in range(50)]
    with Cluster(tmp_path, size=1) as cluster, replica_of(cluster) as replica:
        primary = cluster.nodes[1]
        wait_caught_up(primary, replica.start())
        channel = pika.BlockingConnection(pika.ConnectionParameters(*primary.amqp)).channel()
        channel.queue_declare("kept", durable=True)
        channel.confirm_delivery()
        for body in sent:
            channel.basic_publish("", "kept", body, pika.BasicProperties(delivery_mode=1))
        assert channel.basic_get("kept")[2] == sent[0]
        said = [succeeds(primary, "drain"), succeeds(replica, "promote", "--yes")]
        assert take_all(replica) == sent
        assert all("exclusive queues" in text for text in said)


def test_two_machines_switch_over_and_back(tmp_path):
    own_key = encrypted(tmp_path / "primary.key")
    cluster = Cluster(tmp_path, TOKEN, size=1, own_settings={1: own_key})
    sent = []
    with Broker(tmp_path / "node-1", own_key) as standalone:
        publish(standalone, sent, 20)
        access_key = ask(standalone, "POST", "access-keys", {"user": "guest"}).json["id"]
        standalone.stop()
    with cluster, replica_of(cluster, 2, **encrypted(tmp_path / "replica.key")) as replica:
        first = cluster.nodes[1]
        assert "no replica is following" in fails(first, "drain")
        # This encrypts the standalone broker's key ring with the token now, not a second later.
        assert "id" in ask(first, "POST", "access-keys", {"user": "guest"}).json
        wait_caught_up(first, replica.start())
        assert_refuses_clients(replica, "disaster-recovery replica")
        assert "replica node 2: lag 0.0 s, 0 bytes" in succeeds(first, "status")
        assert ask(replica, "POST", "backup", {"directory": str(tmp_path / "backup")}).status == 200
        backed_up = list(sent)
        assert "--yes" in fails(replica, "promote")
        assert "node 1 of the old site is still running" in fails(replica, "promote", "--yes")
        assert "not a replica" in fails(first, "promote", "--yes")

        succeeds(first, "drain")
        assert_refuses_clients(first, "drained")
        for node in first, replica:
            backup = {"directory": str(tmp_path / f"drained-{node.number}")}
            assert ask(node, "POST", "backup", backup).status == 200
        # The replica misses the end of the drain.
        with replica.link.outage():
            eventually(lambda: seen_by(first, replica)["silent_ms"] >= 2000, WITHIN_S)
            assert "may have been promoted" in fails(first, "resume")
            succeeds(first, "resume", "--force")
            publish(first, sent, 1)
            assert replica.status()["drain"] == "complete"
            assert "has data that this replica lacks" in fails(replica, "promote", "--yes")
        wait_caught_up(first, replica)
        with Load([first], "load", consumes=False) as load:
            switch(first, replica)
        assert load.promise.confirmed <= set(held(replica, "load"))
        assert replica.status()["cluster"] != first.status()["cluster"]
        assert ask(replica, "GET", "overview").json["paused_after_restore"]
        assert "key_ring_locked" not in findings(replica)
        assert ask(replica, "GET", "keys").json["state"] == "open"
        assert access_key in json.dumps(ask(replica, "GET", "access-keys").json)
        publish(replica, sent, 20)

        # The old site stays drained, and cannot return with its data.
        assert_refuses_clients(first.restart(), "drained")
        first.stop()
        nodes = json.dumps([f"1@{cluster.peer_address(1)}", f"2@{replica.address}"])
        first.settings |= {"cluster.role": "replica", "cluster.nodes": nodes}
        assert_does_not_start(first, "a replica starts with an empty directory")
        first.wipe()
        wait_caught_up(replica, first.start())
        switch(replica, first)
        # Its configuration still says "replica".
        wait_serving(first.restart())
        assert take_all(first) == sent
    with Broker(tmp_path / "backup", {"encryption.key_file": tmp_path / "replica.key"}) as restored:
        assert take_all(restored) == backed_up


def test_a_replica_promoted_under_load_has_a_prefix_of_the_primary(tmp_path):
    with Cluster(tmp_path, size=1) as cluster, replica_of(cluster, delay_s=0.1) as replica:
        primary = cluster.nodes[1]
        wait_caught_up(primary, replica.start())
        with Load([primary], "load", consumes=False) as load:
            eventually(lambda: len(load.confirms) > 200, WITHIN_S)
            replicated, committed = set(load.promise.confirmed), primary.status()["committed"]
            eventually(lambda: replica.status()["committed"] >= committed, WITHIN_S)
            # The commit index reaches the replica's disk with later entries.
            for _ in range(2):
                last = primary.status()["last"]
                eventually(lambda last=last: seen_by(primary, replica)["matched"] > last, WITHIN_S)
            eventually(lambda: seen_by(primary, replica)["lag_bytes"] > 0, WITHIN_S)
            primary.kill()
        # A crash right after the request: the next start finishes the promotion.
        cluster_id = replica.api("/api/cluster/promote", {"confirm": True})["cluster"]
        replica.kill()
        wait_serving(replica.start())
        assert replica.status()["cluster"] == cluster_id
        promoted = held(replica, "load")
        assert replicated <= set(promoted)

        # The old primary returns with its data, and is fenced before it serves a client.
        words(primary.start(), "the fence is stored")
        assert "this node was elected" not in primary.log()
        succeeds(primary, "resume", "--force")
        assert held(primary, "load")[:len(promoted)] == promoted
        publish(primary, [], 5)
        assert held(replica, "load") == promoted
        assert ask(replica, "GET", "queues/%2F/kept").status == 404
        assert [member["node"] for member in replica.status()["members"]] == [9]


def test_a_stopped_replica_delays_nothing_and_catches_up_by_snapshot(tmp_path):
    settings = STABLE_LEADER | SMALL | {"cluster.replica_log_bytes": "4 MiB"}
    with Cluster(tmp_path, settings) as cluster, replica_of(cluster) as replica:
        leader, sent = cluster.leader(), []
        wait_caught_up(leader, replica.start())
        assert "it has no vote" in fails(leader, "transfer", 9)
        assert replica.get_json("/health/live")["role"] == "replica"
        replica.stop()
        standalone = Broker(replica.data_dir)
        assert_does_not_start(standalone, "belongs to a disaster-recovery replica")

        # Two of the four nodes are enough, and the log does not grow without a bound.
        absent = cluster.standby()
        absent.stop()
        for _ in range(2):
            segments = [path for node in cluster.running for path in node.data_dir.glob("log-*")]
            while any(path.exists() for path in segments):
                publish(leader, sent, 5, size=200_000)
        absent.start()
        cluster.wait_whole(WITHIN_S)
        eventually(lambda: findings(leader) & {"replica_unreachable", "node_away"} == {"replica_unreachable"},
                   WITHIN_S)
        eventually(lambda: metric(leader, 'isthmus_replica_up{node="9"}') == 0, WITHIN_S)
        assert metric(leader, 'isthmus_replica_lag_bytes{node="9"}') >= sum(map(len, sent))
        assert metric(leader, 'isthmus_replica_lag_seconds{node="9"}') > 0
        assert metric(leader, "isthmus_cluster_voters") == 3
        [node] = [node for node in ask(leader, "GET", "nodes").json if node["cluster_role"] == "replica"]
        assert not node["running"] and node["lag_seconds"] > 0

        leader = cluster.transfer()
        wait_caught_up(leader, replica.start())
        assert "receiving a snapshot" in replica.log()
        assert not seen_by(leader, replica)["voter"]
        switch(cluster.standby(), replica)
        assert take_all(replica) == sent


@pytest.mark.soak
@long_form
def test_a_snapshot_over_a_slow_link_is_followed_by_the_log(tmp_path):
    with Cluster(tmp_path, SMALL, size=1) as cluster, replica_of(cluster, delay_s=0.1) as replica:
        primary, sent = cluster.nodes[1], []
        publish(primary, sent, 150, size=200_000)
        replica.link.bytes_per_s = 2_000_000
        replica.start()
        words(replica, "receiving a snapshot")
        # Several times what is kept for voters.
        publish(primary, sent, 150, size=200_000)
        wait_caught_up(primary, replica, 120)
        assert replica.log().count("receiving a snapshot") == 1

        # Heartbeats take longer than their interval, but keep their connections.
        accepted = replica.link.accepted
        time.sleep(4)
        assert seen_by(primary, replica)["silent_ms"] < 3000 and replica.link.accepted <= accepted + 2
        switch(primary, replica)
        assert take_all(replica) == sent


@pytest.mark.soak
@long_form
def test_a_replica_that_is_too_slow_does_not_fill_the_leaders_disk(tmp_path):
    settings = SMALL | {"cluster.replica_log_bytes": "8 MiB"}
    with Cluster(tmp_path, settings, size=1) as cluster, replica_of(cluster) as replica:
        primary, sent = cluster.nodes[1], []
        wait_caught_up(primary, replica.start())
        replica.link.bytes_per_s = 1_000_000
        publish(primary, sent, 500, size=200_000)
        eventually(lambda: len(list(primary.data_dir.glob("log-*"))) <= 8, 20)
        replica.link.bytes_per_s = None
        wait_caught_up(primary, replica)
        assert "receiving a snapshot" in replica.log()
        switch(primary, replica)
        assert take_all(replica) == sent


@pytest.mark.soak
@long_form
def test_roles_survive_mistakes_joins_and_failovers(tmp_path):
    with Cluster(tmp_path, STABLE_LEADER) as cluster, replica_of(cluster) as replica:
        wait_caught_up(cluster.leader(), replica.start())
        with replica_of(cluster, cluster.standby().number) as impostor:
            impostor.begin_start()
            words(impostor, "is a voter of this cluster")
        replica.stop()
        replica.settings["cluster.role"] = "voter"
        assert_does_not_start(replica, "belongs to a disaster-recovery replica")
        replica.wipe()
        replica.begin_start()
        words(replica, "is a replica of this cluster")
        replica.kill()
        replica.settings["cluster.role"] = "replica"
        wait_caught_up(cluster.leader(), replica.start())
        cluster.add_node(4).start()
        cluster.wait_whole(WITHIN_S)
        # Longer than the interval at which learners ask for a vote.
        time.sleep(12)
        members = cluster.leader().status()["members"]
        assert sorted((member["node"], member["voter"]) for member in members) == [
            (1, True), (2, True), (3, True), (4, True), (9, False)]

        leader = cluster.leader()
        succeeds(leader, "drain")
        assert "resume" in fails(leader, "remove", seen_by(leader, replica)["member"])
        leader.kill()
        eventually(lambda: any(s["role"] == "leader" for s in cluster.statuses().values()), WITHIN_S)
        for node in cluster.running:
            assert_refuses_clients(node, "drained")
        succeeds(cluster.running[0], "resume", "--force")
        publish(cluster.leader(), [], 1)
        succeeds(cluster.leader(), "remove", 9)
        words(replica, "removed from its cluster", within_s=WITHIN_S)


@pytest.mark.soak
@long_form
def test_voters_join_a_promoted_replica(tmp_path):
    with Cluster(tmp_path, STABLE_LEADER, size=2) as cluster, replica_of(cluster) as replica:
        sent = []
        publish(cluster.leader(), sent, 20)
        wait_caught_up(cluster.leader(), replica.start())
        assert "not drained" in succeeds(replica, "promote", "--yes", "--force")
        cluster.kill(1, 2)
        for node in cluster.nodes.values():
            node.wipe()
            nodes = [*json.loads(node.settings["cluster.nodes"]), f"9@{replica.address}"]
            node.settings["cluster.nodes"] = json.dumps(nodes)
        replica.link.delay_s = 0
        cluster.nodes[9] = replica
        cluster.heal()
        # A node is listed as a voter before its change is complete.
        eventually(lambda: replica.log().count("a node has joined the cluster") >= 2, WITHIN_S)
        replica.kill()
        leader = cluster.leader()
        assert ask(leader, "GET", "overview").json["paused_after_restore"]
        assert take_all(leader) == sent
