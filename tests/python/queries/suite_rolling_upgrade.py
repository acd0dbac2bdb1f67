"""A query that the upgrade pauses loses no input in a cluster that still has nodes with 0.5.0."""

import contextlib
import time

import pytest

from cluster import Cluster, words
from helpers import eventually
from querying import Client, sql_binary, sql_settings
from releases import release_binary, release_worker
from suite_upgrade import AVERAGE, send_values, with_values

pytestmark = pytest.mark.soak_only

RETENTION_S = 5


@pytest.fixture
def cluster(tmp_path):
    """Node 1 leads, and a legacy query has an open window with two records."""
    settings = sql_settings(program=release_worker())
    with contextlib.closing(Cluster(tmp_path, settings, program=release_binary())) as cluster:
        cluster.start()
        client = Client(cluster.transfer(1))
        limits = {"x-queue-type": "stream", "x-max-age": f"{RETENTION_S}s"}
        client.api("PUT", "queues/%2F/mean.in", {"durable": True, "arguments": limits})
        client.create(client.create_stream("mean"), with_values("mean", AVERAGE), semantics="legacy")
        send_values(client, "mean", (1, 500), (2, 500))
        client.wait_caught_up("mean")
        yield cluster
        print(cluster.logs())


def upgrade(cluster, *numbers):
    for node in map(cluster.nodes.get, numbers):
        node.stop()
        node.program, node.settings["sql.program"] = None, sql_binary()
        node.start()
        cluster.wait_whole()


def assert_nothing_is_missed(cluster):
    client = Client(cluster.leader())
    client.wait_state("mean", "paused")
    client.resume("mean")
    send_values(client, "mean", (1_001, 0))
    assert client.wait_caught_up("mean")["counts"]["missed"] == 0
    assert client.read("mean") == [{"n": 10.0}]


@pytest.mark.parametrize("upgraded", [[3], [3, 2]], ids=["minority", "majority"])
def test_leadership_returns_to_the_old_release_before_retention_is_due(cluster, upgraded):
    upgrade(cluster, *upgraded)
    # The stream is then empty, so retention is not due during the pause.
    eventually(lambda: Client(cluster.leader()).length("mean.in") == 0)
    send_values(Client(cluster.transfer(3)), "mean", *[(3, 0)] * 98)
    words(cluster.nodes[3], "a node with release 0.5 leads for as long as it can")
    cluster.leader(among=[node for node in cluster.running if node.number not in upgraded])
    time.sleep(2 * RETENTION_S)
    assert {node.status()["format"] for node in cluster.running} == {6}
    upgrade(cluster, *(number for number in (2, 1) if number not in upgraded))
    cluster.wait_for_format()
    assert_nothing_is_missed(cluster)


def test_the_format_switches_without_an_absent_node_when_retention_is_due(cluster):
    upgrade(cluster, 3, 2)
    old = cluster.nodes[1]
    old.stop()
    send_values(Client(cluster.leader()), "mean", *[(3, 0)] * 98)
    words(cluster.leader(), "switching to the new data format")
    cluster.wait_for_format()
    old.start()
    time.sleep(2 * RETENTION_S)
    assert cluster.leader().cli("transfer", 1)[0] != 0
    upgrade(cluster, 1)
    cluster.transfer(1)
    assert_nothing_is_missed(cluster)
