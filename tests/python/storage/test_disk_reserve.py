"""Single brokers and clusters on disks that are really full."""

import json
import re
import urllib.error
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pika
import pytest
from pika.adapters.blocking_connection import BlockingChannel

from broker import DEFAULT_SEGMENTS, Broker
from cluster import STABLE_LEADER, Cluster, words
from encrypted import key_file, new_key, run
from faults import MIB, SmallDisk
from members import until

pytestmark = pytest.mark.heavy

Disks = Callable[[int], SmallDisk]
SETTINGS = DEFAULT_SEGMENTS | {"storage.body_cache_bytes": "16 MiB"}
GUEST = "Basic Z3Vlc3Q6Z3Vlc3Q="
WITHIN_S = 60
PERSISTENT = pika.BasicProperties(delivery_mode=2)


def body(number: int) -> bytes:
    return (b"%d" % number).ljust(MIB // 2)


def channel_of(broker: Broker, **parameters: float) -> BlockingChannel:
    address = pika.ConnectionParameters(*broker.amqp, heartbeat=0, **parameters)
    channel = pika.BlockingConnection(address).channel()
    channel.confirm_delivery()
    return channel


def publish(broker: Broker, queue: str, count: int, blocked_s: float = WITHIN_S) -> int:
    """Returns how many messages were confirmed before the publisher stayed blocked."""
    channel = channel_of(broker, blocked_connection_timeout=blocked_s)
    channel.queue_declare(queue, durable=True)
    for number in range(count):
        try:
            channel.basic_publish("", queue, body(number), PERSISTENT)
        except pika.exceptions.ConnectionBlockedTimeout:
            return number
    channel.connection.close()
    return count


def consume(broker: Broker, queue: str, count: int) -> None:
    channel = channel_of(broker)
    for number in range(count):
        method, _, received = channel.basic_get(queue)
        assert received == body(number)
        channel.basic_ack(method.delivery_tag)
    channel.connection.close()


def purge(broker: Broker, queue: str) -> None:
    url = f"http://127.0.0.1:{broker.ports['http']}"
    code, printed = run("queues", "purge", queue, "--url", url)
    assert code == 0, printed


def wait_for_metric(broker: Broker, name: str, expected: int) -> None:
    pattern = re.compile(rf"^isthmus_{re.escape(name)} (\S+)", re.MULTILINE)
    until(
        lambda: float(pattern.search(broker.get("/metrics")[1])[1]),
        lambda value: value == expected,
        WITHIN_S,
    )


@contextmanager
def cluster_on(tmp_path: Path, disks: list[SmallDisk]) -> Iterator[Cluster]:
    """Node 1 leads."""

    class OnDisks(Cluster):
        def lay_out(self) -> None:
            super().lay_out()
            for node, disk in zip(self.nodes.values(), disks, strict=True):
                node.data_dir = disk.path / "data"

    with OnDisks(tmp_path, SETTINGS | STABLE_LEADER) as cluster:
        cluster.transfer(1)
        yield cluster


@pytest.mark.parametrize("is_encrypted", [False, True])
@pytest.mark.single_node("sizes a volume for one broker; other tests fill a cluster's")
def test_a_broker_starts_delivers_and_purges_without_free_space(
    tmp_path: Path, small_disk: Disks, is_encrypted: bool
) -> None:
    disk = small_disk(96)
    key = key_file(tmp_path / "key", new_key()) if is_encrypted else None
    with Broker(disk.path / "data", SETTINGS | {"encryption.key_file": key}) as broker:
        assert (publish(broker, "backlog", 60), publish(broker, "kept", 2)) == (60, 2)
        broker.kill()
        for spare in broker.data_dir.glob("spare-*"):
            spare.unlink()
        with disk.filled() as fill:
            assert disk.free_bytes == 0
            broker.start()
            fill()
            consume(broker, "backlog", 2)
            fill()
            purge(broker, "backlog")
            wait_for_metric(broker, "disk_reserve_bytes", 6 * MIB)
            assert publish(broker, "later", 1) == 1
            consume(broker, "kept", 2)


def test_publishers_are_blocked_before_a_majority_is_full(
    tmp_path: Path, small_disk: Disks
) -> None:
    with cluster_on(tmp_path, [small_disk(size) for size in (256, 48, 48)]) as cluster:
        leader = cluster.nodes[1]
        confirmed = publish(leader, "backlog", 120, blocked_s=3)
        assert 30 < confirmed < 96
        health = leader.api("/health/ready")
        assert (health["alarms"], health["blocking_nodes"]) == (["disk"], [2, 3])
        wait_for_metric(leader, "disk_blocking_nodes", 2)
        with pytest.raises(urllib.error.HTTPError) as failed:
            leader.api("/api/health/checks/alarms", user=GUEST)
        names = [alarm["node"] for alarm in json.load(failed.value)["alarms"]]
        assert names == ["isthmus-2@127.0.0.1", "isthmus-3@127.0.0.1"]
        assert leader.api("/api/health/checks/local-alarms", user=GUEST)["status"] == "ok"
        until(
            lambda: leader.api("/api/findings", user=GUEST)["findings"],
            lambda found: any(it["kind"] == "disk_alarm" and names[1] in str(it) for it in found),
        )

        consume(leader, "backlog", confirmed)
        assert publish(leader, "later", 1) == 1
        cluster.wait_whole(WITHIN_S, voters=3)
        assert len(cluster.running) == 3


@pytest.mark.parametrize("stops", [False, True])
def test_a_leader_with_a_full_disk_stores_transient_messages(
    tmp_path: Path, small_disk: Disks, stops: bool
) -> None:
    disks = [small_disk(96) for _ in range(3)]
    with cluster_on(tmp_path, disks) as cluster:
        full, *others = cluster.nodes.values()
        channel = channel_of(full)
        channel.queue_declare("transient", durable=True)
        for _ in range(200):
            channel.basic_publish("", "transient", bytes(1000))
        with disks[0].filled():
            words(full, "the disk is full")
            if stops:
                assert full.stop() == 0
            else:
                words(full, "stepping down: full disk")
            channel = channel_of(cluster.leader(among=others))
            assert channel.queue_declare("transient", passive=True).method.message_count == 200


def test_a_message_that_no_majority_can_store_is_refused(tmp_path: Path, small_disk: Disks) -> None:
    with cluster_on(tmp_path, [small_disk(size) for size in (512, 32, 32)]) as cluster:
        leader = cluster.nodes[1]
        assert publish(leader, "kept", 2) == 2
        with pytest.raises(pika.exceptions.AMQPError, match="no disk space"):
            channel_of(leader).basic_publish("", "kept", bytes(32 * MIB), PERSISTENT)
        transaction = channel_of(leader).connection.channel()
        transaction.tx_select()
        for number in range(64):
            transaction.basic_publish("", "kept", body(number), PERSISTENT)
        with pytest.raises(pika.exceptions.AMQPError, match="no disk space"):
            transaction.tx_commit()

        consume(leader, "kept", 2)
        channel = channel_of(leader)
        channel.basic_publish("", "kept", bytes(2 * MIB), PERSISTENT)
        assert channel.queue_declare("kept", passive=True).method.message_count == 1


def test_a_survivor_reports_the_entries_that_it_had_no_space_for(
    tmp_path: Path, small_disk: Disks
) -> None:
    with cluster_on(tmp_path, [small_disk(size) for size in (512, 512, 32)]) as cluster:
        leader, full = cluster.nodes[1], cluster.nodes[3]
        channel = channel_of(leader)
        channel.queue_declare("large", durable=True)
        channel.basic_publish("", "large", bytes(32 * MIB), PERSISTENT)
        words(full, "the disk is full", within_s=WITHIN_S)
        cluster.kill(1, 2)
        until(lambda: full.cli("recover")[1], lambda text: "entries are lost" in text, WITHIN_S)


def flood(broker: Broker) -> None:
    """Publishes without waiting for confirms, until it is blocked."""
    address = pika.ConnectionParameters(*broker.amqp, heartbeat=0, blocked_connection_timeout=3)
    channel = pika.BlockingConnection(address).channel()
    channel.queue_declare("backlog", durable=True)
    with pytest.raises(pika.exceptions.ConnectionBlockedTimeout):
        for _ in range(4000):
            channel.basic_publish("", "backlog", bytes(MIB // 16), PERSISTENT)


def test_fast_publishers_leave_space_for_the_purge(tmp_path: Path, small_disk: Disks) -> None:
    with cluster_on(tmp_path, [small_disk(size) for size in (2048, 64, 64)]) as cluster:
        with ThreadPoolExecutor(4) as publishers:
            list(publishers.map(flood, [cluster.leader()] * 4))
        purge(cluster.leader(), "backlog")
        assert publish(cluster.leader(), "later", 1) == 1
        assert len(cluster.running) == 3


def test_one_full_node_blocks_nothing_and_returns_after_a_purge(
    tmp_path: Path, small_disk: Disks
) -> None:
    with cluster_on(tmp_path, [small_disk(size) for size in (2048, 2048, 48)]) as cluster:
        leader, full = cluster.nodes[1], cluster.nodes[3]
        assert (publish(leader, "backlog", 140), publish(leader, "kept", 2)) == (140, 2)
        words(full, "the disk is full")
        words(full, "receiving a snapshot failed", within_s=WITHIN_S)
        assert leader.api("/health/ready")["alarms"] == []

        purge(leader, "backlog")
        wait_for_metric(full, 'alarm{kind="disk"}', 0)
        cluster.wait_whole(WITHIN_S, voters=3)
        until(lambda: leader.cli("transfer", 3)[0] == 0, within_s=WITHIN_S)
        consume(cluster.leader(among=[full]), "kept", 2)


def test_a_cluster_starts_and_purges_without_free_space_on_any_node(
    tmp_path: Path, small_disk: Disks
) -> None:
    disks = [small_disk(64) for _ in range(3)]
    with cluster_on(tmp_path, disks) as cluster, ExitStack() as ballast:
        assert publish(cluster.leader(), "backlog", 40) == 40
        cluster.wait_whole()
        cluster.kill(1, 2, 3)
        for disk in disks:
            ballast.enter_context(disk.filled())
        cluster.start_nodes()
        leader = cluster.leader(WITHIN_S)
        consume(leader, "backlog", 2)
        purge(leader, "backlog")
        for node in cluster.nodes.values():
            wait_for_metric(node, 'alarm{kind="disk"}', 0)
        assert publish(cluster.leader(WITHIN_S), "later", 1) == 1
