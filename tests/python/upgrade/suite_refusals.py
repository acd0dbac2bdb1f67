"""A node that cannot join its cluster says so, and the previous release still opens its data."""

import json
import subprocess

import pytest

from archive import unpacked
from helpers import eventually
from releases import release_binary, release_worker
from versions import assert_kept

pytestmark = pytest.mark.soak_only


def stored_by(node):
    """As the previous release sees it. That fails if it finds damage or a newer format."""
    command = [release_binary(), "storage", "inspect", "--json", node.data_dir]
    report = json.loads(subprocess.check_output(command))
    return report["format"], report["queues"]


def test_a_node_cannot_join_a_cluster_that_is_still_in_format_5(tmp_path):
    with unpacked("format-5-cluster", tmp_path) as deployment:
        cluster, (*peers, upgraded) = deployment.cluster, deployment.nodes
        before = stored_by(upgraded)
        for node in deployment.nodes:
            node.settings["sql.program"] = release_worker()
        for node in peers:
            node.program = release_binary()
        cluster.start_nodes(*(node.number for node in peers))
        # The absent member holds the format back.
        assert cluster.leader().status()["format"] == 5

        upgraded.begin_start()
        eventually(lambda: "cannot join" in upgraded.log(), 60)
        assert any("ERROR" in line and "cannot join" in line for line in upgraded.output)
        upgraded.stop()
        assert stored_by(upgraded) == before

        upgraded.program = release_binary()
        cluster.heal()
        deployment.connect(cluster.transfer(upgraded.number))
        assert_kept(deployment.manifest.views, deployment.read())
