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


@pytest.mark.heavy
def test_the_check_fails_as_soon_as_a_node_is_shown_as_down(tmp_path):
    with Cluster(tmp_path) as cluster:
        leader = cluster.leader()

        def status(node, *words):
            command = [binary(), "status", "--url", f"http://127.0.0.1:{node.http_port}", *words]
            return subprocess.run(command, capture_output=True, text=True, check=False)
        eventually(lambda: status(leader, "--check").returncode == 0)
        leader.kill()
        leader = cluster.leader()
        eventually(lambda: " down " in status(leader).stdout)
        assert [status(leader, *words).returncode for words in ([], ["--check"])] == [0, 1]
