"""What the nodes of a cluster know of each other, over the management API."""

import re
import subprocess

import pytest

from broker import binary
from cluster import STABLE_LEADER, Cluster
from helpers import eventually
from node_cli import on_node
from test_management import ask
from test_tools_rabbitmqadmin import check


@pytest.mark.heavy
def test_the_leader_knows_how_the_other_nodes_are(tmp_path):
    nearly_full = {"alarms.disk_free": "1000 TiB"}
    with Cluster(tmp_path, STABLE_LEADER, own_settings={3: nearly_full}) as cluster:
        leader = cluster.transfer(1)

        def figures():
            nodes = ask(cluster.standby(), "GET", "nodes").json
            assert sorted(node["cluster_role"] for node in nodes) == ["leader", "standby", "standby"]
            return (all(node["running"] and node.get("mem_used", 0) > 0 for node in nodes)
                    and [node["disk_free_alarm"] for node in nodes] == [False, False, True])
        eventually(figures)
        eventually(lambda: "node_short" in [
            finding["kind"] for finding in ask(leader, "GET", "findings").json["findings"]])
        assert re.search(r"^alarms +disk on this node$", on_node(cluster.nodes[3], "status")[1], re.MULTILINE)
        cluster.nodes[2].kill()
        nodes = ask(leader, "GET", "nodes").json
        check(nodes, "nodes")
        gone = next(node for node in nodes if "mem_used" not in node)
        assert gone["name"] == "isthmus-2@127.0.0.1"

        def down():
            found = ask(leader, "GET", "findings").json["findings"]
            return [one for one in found if one["kind"] == "node_away"]
        eventually(down)
        [finding] = down()
        assert (finding["severity"], finding["about"]["name"]) == ("urgent", gone["name"])
        assert "one more failure stops the cluster" in finding["reason"]

        def states():
            return re.findall(r"^(\d) .*  (.+)$", cluster.nodes[3].cli("status")[1], re.MULTILINE)
        eventually(lambda: states() == [("1", "running"), ("2", "down"), ("3", "running (disk alarm)")])


def status(node, *words):
    command = [binary(), "status", "--url", node.url, *words]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def check_transfer(cluster):
    standby = cluster.standby()
    lead = f"nodes/isthmus-{standby.number}@127.0.0.1/lead"
    ask(standby, "PUT", "users/viewer", {"password": "secret", "tags": "monitoring"})
    assert ask(standby, "POST", lead, user="viewer:secret").status == 403
    assert "the nodes are" in ask(standby, "POST", "nodes/77/lead").json["reason"]
    # Programs need the ports of the node that they connect to.
    login = ask(standby, "POST", "login", {"username": "guest", "password": "guest"}, user=None)
    ports = ask(standby, "GET", "listeners", user=None, cookie=login.headers["set-cookie"].split(";")[0]).json
    assert {"protocol": "amqp", "port": standby.amqp_port, "tls": False} in ports
    assert ask(standby, "GET", "listeners", user=None).status == 401
    assert ask(standby, "POST", lead).status == 204
    assert cluster.leader() is standby
    eventually(lambda: ask(standby, "GET", "activity").status == 200)
    entry = ask(standby, "GET", "activity").json[0]
    assert (entry["user"], entry["changes"][0]["kind"]) == ("guest", "leadership_transfer")


def check_failover(cluster):
    """Returns the new leader."""
    old = cluster.leader()
    eventually(lambda: status(old, "--check").returncode == 0)
    old.kill()
    leader = cluster.leader()

    def findings_once_running(count):
        def is_reached():
            nodes = ask(leader, "GET", "nodes")
            ask(leader, "GET", "findings")
            return nodes.status == 200 and sum(node["running"] for node in nodes.json) == count
        eventually(is_reached)
        return [one["kind"] for one in ask(leader, "GET", "findings").json["findings"]]
    assert "node_away" in findings_once_running(2)
    assert [status(leader, *words).returncode for words in ([], ["--check"])] == [0, 1]
    old.begin_start()
    assert "node_away" not in findings_once_running(3)
    old.end_start()
    return cluster.wait_whole()


def check_lost_majority(cluster, survivor):
    cluster.kill(*(node.number for node in cluster.running if node is not survivor))
    eventually(lambda: survivor.api("/health/live").get("no_majority"))
    eventually(lambda: ask(survivor, "GET", "queues").status == 503)
    refusal = ask(survivor, "GET", "queues").json["reason"]
    for text in refusal, status(survivor).stderr, survivor.cli("status")[1], on_node(survivor, "health")[1]:
        assert "cannot reach a majority" in text and "`isthmus cluster recover`" in text, text
    nodes = ask(survivor, "GET", "nodes")
    assert nodes.status == 503 or "leader" not in [node["cluster_role"] for node in nodes.json]
    # Anybody can read it.
    assert not re.search(r"\d|os error", refusal), refusal
    leader = cluster.heal()
    eventually(lambda: "advice" not in survivor.api("/health/live"))
    return leader


@pytest.mark.heavy
def test_a_transfer_a_failover_and_a_lost_majority_are_reported(tmp_path):
    with Cluster(tmp_path, {"cluster.hold": "1s"}) as cluster:
        check_transfer(cluster)
        check_lost_majority(cluster, check_failover(cluster))
        check_lost_majority(cluster, cluster.standby())
