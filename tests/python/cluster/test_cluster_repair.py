"""Nodes repair damaged data from their peers, without an operator or a restart."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pika
import pytest

from broker import Broker, DidNotStart, binary
from cluster import STABLE_LEADER, Cluster, Node, words
from clusterload import held
from distant import replica_of, wait_caught_up
from faults import flip_bit
from helpers import eventually
from test_cluster_damage import PERSISTENT, SMALL, verify
from test_replica import encrypted, findings, metric

WITHIN_S = 60
BACKLOG = list(range(300))
# The first record header of a log segment.
FIRST_RECORD = 4096

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(240)]


def publish(node: Node, queue: str, numbers: list[int]) -> None:
    with node.connect() as connection:
        channel = connection.channel()
        channel.queue_declare(queue, durable=True)
        channel.tx_select()
        for number in numbers:
            channel.basic_publish("", queue, number.to_bytes(8, "big").ljust(16 << 10), PERSISTENT)
            if number % 20 == 19 or number == numbers[-1]:
                channel.tx_commit()


@pytest.fixture
def cluster(tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Three nodes with a paged backlog. The first is encrypted."""
    settings = SMALL | {"cluster.join_unencrypted": "true"} | getattr(request, "param", {})
    with Cluster(tmp_path, settings, own_settings={1: encrypted(tmp_path / "key")}) as cluster:
        publish(cluster.leader(), "backlog", BACKLOG)
        eventually(
            lambda: all(any(node.data_dir.glob("*.ckp")) for node in cluster.running), WITHIN_S
        )
        cluster.wait_whole(WITHIN_S)
        yield cluster


def oldest(node: Node, pattern: str) -> Path:
    return min(node.data_dir.glob(pattern))


def wait_repaired(node: Node) -> None:
    words(node, "the damaged data has been repaired", within_s=WITHIN_S)
    eventually(lambda: metric(node, "isthmus_cluster_damaged") == 0, WITHIN_S)
    assert metric(node, "isthmus_cluster_repairs_total") >= 1
    assert not list(node.data_dir.glob("damaged-*"))


def assert_intact(cluster: Cluster, node: Node) -> None:
    """The node serves the whole backlog from its own files, and they verify. Stops it."""
    eventually(lambda: cluster.leader().cli("transfer", node.number)[0] == 0, WITHIN_S)
    assert held(cluster.leader(among=[node]), "backlog") == BACKLOG
    assert node.stop() == 0
    is_damaged, printed = verify(node)
    assert not is_damaged, printed


def test_a_leader_repairs_a_page_that_a_consumer_needs(cluster: Cluster) -> None:
    leader = cluster.leader()
    flip_bit(oldest(leader, "*.pag"))
    with pytest.raises(pika.exceptions.AMQPConnectionError):
        held(leader, "backlog")
    wait_repaired(leader)
    assert_intact(cluster, leader)


def test_a_node_without_a_checkpoint_completes_the_majority(cluster: Cluster) -> None:
    node = cluster.nodes[1]
    cluster.kill(1, 2, 3)
    checkpoint = max(node.data_dir.glob("*.ckp"))
    flip_bit(checkpoint)
    flip_bit(node.data_dir / "FORMAT")
    pages = set(node.data_dir.glob("*.pag"))
    node.start()
    assert metric(node, "isthmus_cluster_damaged") == 1
    with pytest.raises(OSError, match="503") as refused:
        node.get("/health/ready")
    assert "damaged" in refused.value.read().decode()
    assert all(file.exists() for file in (checkpoint, *pages))
    cluster.start_nodes(2)
    wait_repaired(node)
    publish(cluster.leader(WITHIN_S), "later", [1])
    assert_intact(cluster, node)


def test_a_node_with_a_damaged_log_elects_nobody_who_lacks_its_entries(cluster: Cluster) -> None:
    behind = cluster.standby()
    cluster.kill(behind.number)
    publish(cluster.leader(), "later", [1, 2, 3])
    leader, node = cluster.leader(), cluster.standby()
    cluster.kill(leader.number, node.number)
    segments = list(node.data_dir.glob("log-*.seg"))
    for segment in segments:
        flip_bit(segment, FIRST_RECORD)
    # The vote floor and the old files must survive a crash.
    node.start().kill()
    standalone = Broker(node.data_dir, cluster.own_settings.get(node.number))
    with pytest.raises(DidNotStart, match="quarantined"):
        standalone.start()
    key = ["--key-file", cluster.directory / "key"] if node.number == 1 else []
    salvage = [
        binary(),
        "storage",
        "salvage",
        "--json",
        *key,
        node.data_dir,
        cluster.directory / "new",
    ]
    report = json.loads(subprocess.run(salvage, stdout=subprocess.PIPE, check=False).stdout)
    assert any(queue["name"] == "backlog" and queue["kept"] > 0 for queue in report["queues"])
    cluster.start_nodes(node.number, behind.number)
    words(node, "not repaired yet", "must come from a leader", within_s=WITHIN_S)
    assert "was elected" not in behind.log() + node.log()
    assert all(file.with_name(f"damaged-{file.name}").exists() for file in segments)
    cluster.start_nodes(leader.number)
    wait_repaired(node)
    assert held(cluster.leader(WITHIN_S), "later") == [1, 2, 3]
    assert_intact(cluster, node)


@pytest.mark.soak
def test_two_damaged_nodes_wait_for_the_third(cluster: Cluster) -> None:
    first, second, _ = cluster.nodes.values()
    cluster.kill(1, 2, 3)
    flip_bit(oldest(first, "*.pag"))
    oldest(second, "*.pag").unlink()
    cluster.start_nodes(1, 2)
    words(first, "not repaired yet", "its data is damaged", within_s=WITHIN_S)
    cluster.start_nodes(3)
    wait_repaired(first)
    wait_repaired(second)
    assert_intact(cluster, second)
    second.start()
    assert_intact(cluster, first)


@pytest.mark.soak
@pytest.mark.parametrize("cluster", [{"storage.scrub_interval": "1m"}], indirect=True)
def test_a_standby_acknowledges_entries_while_its_repair_is_blocked(cluster: Cluster) -> None:
    leader, node = cluster.leader(), cluster.standby()
    cluster.kill(cluster.standby([node]).number)
    # A directory has the name of a file that the snapshot needs.
    obstacle = node.data_dir / oldest(leader, "*.pag").name
    damaged = oldest(node, "*.pag")
    obstacle.mkdir()
    flip_bit(damaged)
    eventually(lambda: "node_damaged" in findings(leader), 2 * WITHIN_S)
    publish(leader, "later", BACKLOG)
    assert metric(node, "isthmus_cluster_damaged") == 1
    obstacle.rmdir()
    wait_repaired(node)
    eventually(lambda: "node_damaged" not in findings(leader), WITHIN_S)
    assert held(cluster.transfer(node.number), "later") == BACKLOG
    assert_intact(cluster, node)


@pytest.mark.soak
@pytest.mark.parametrize("cluster", [{"cluster.log_kept_bytes": "256 MiB"}], indirect=True)
def test_a_leader_survives_an_old_entry_that_it_cannot_send(cluster: Cluster) -> None:
    behind = cluster.standby()
    cluster.kill(behind.number)
    # More than the end of the log that is kept in memory.
    publish(cluster.leader(), "later", list(range(2600)))
    leader = cluster.leader()
    flip_bit(sorted(leader.data_dir.glob("log-*.seg"))[8])
    cluster.start_nodes(behind.number)
    cluster.wait_whole(WITHIN_S)
    wait_repaired(leader)
    assert_intact(cluster, leader)


@pytest.mark.soak
def test_a_node_that_lost_its_vote_must_rejoin(cluster: Cluster) -> None:
    node = cluster.standby()
    node.kill()
    (node.data_dir / "state").unlink()
    with pytest.raises(DidNotStart, match="vote is missing"):
        node.start()
    assert not list(node.data_dir.glob("damaged-*"))
    node.wipe()
    cluster.heal()
    assert held(cluster.transfer(node.number), "backlog") == BACKLOG


@pytest.mark.soak
@pytest.mark.parametrize("cluster", [STABLE_LEADER], indirect=True)
def test_a_log_whose_end_is_unknown_is_refilled_without_an_election(cluster: Cluster) -> None:
    node, term = cluster.standby(), cluster.leader().status()["term"]
    node.kill()
    flip_bit(max(node.data_dir.glob("log-*.seg")), 20)
    wait_repaired(node.start())
    assert node.status()["term"] == term
    assert_intact(cluster, node)


@pytest.mark.soak
def test_a_replica_repairs_files_that_it_shares_with_the_primary(tmp_path: Path) -> None:
    with Cluster(tmp_path, SMALL, size=1) as cluster, replica_of(cluster, 2) as replica:
        publish(cluster.leader(), "backlog", BACKLOG * 2)
        wait_caught_up(cluster.leader(), replica.start())
        eventually((replica.data_dir / "cluster-position").exists, WITHIN_S)
        for pattern in ("*.pag", "log-*.seg"):
            assert replica.stop() == 0
            flip_bit(oldest(replica, pattern), 100)
            wait_repaired(replica.start())
        assert replica.stop() == 0
        is_damaged, printed = verify(replica)
        assert not is_damaged, printed
