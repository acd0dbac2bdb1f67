"""Nodes come and go under load: nothing confirmed is lost, and who lost its data is a new member."""

import base64
import json
import os
import time

import pika
import pytest

from broker import DidNotStart
from cluster import Cluster
from clusterload import Load, held
from helpers import eventually
from timing import time_limit

SOAK = os.environ.get("ISTHMUS_SOAK") == "1"
ROUNDS = 50 if SOAK else 2
JOINED_WITHIN_S = 30
# So little log is kept that whoever is away for a while must be sent a snapshot.
SMALL = {"storage.segment_bytes": "4 MiB", "storage.checkpoint_after_bytes": "4 MiB",
         "cluster.log_kept_bytes": "1 MiB"}

GUEST = "Basic " + base64.b64encode(b"guest:guest").decode()
PERSISTENT = pika.BasicProperties(delivery_mode=2)

pytestmark = [pytest.mark.heavy, pytest.mark.soak, pytest.mark.timeout(3600 if SOAK else 180)]


@pytest.fixture
def cluster(tmp_path):
    """Three nodes that keep little log."""
    with Cluster(tmp_path, SMALL) as cluster:
        yield cluster


def segments(node):
    """The numbers of the log's files."""
    names = [file.stem for file in node.data_dir.glob("log-*.seg")]
    return sorted(int(name.removeprefix("log-"), 16) for name in names)


def forget(cluster, queue, megabytes=12):
    """Publishes large messages, until the leader's log has forgotten all that it had before."""
    last = segments(cluster.leader())[-1]
    fill(cluster.leader(), queue, megabytes)
    eventually(lambda: segments(cluster.leader())[0] > last, JOINED_WITHIN_S)


def remove_queue(cluster, queue):
    """Removes a queue and what is in it."""
    connection = cluster.leader().connect()
    connection.channel().queue_delete(queue)
    connection.close()


def fill(node, queue, megabytes):
    """Publishes large messages, so that the log goes on by so much."""
    connection = node.connect()
    channel = connection.channel()
    channel.queue_declare(queue, durable=True)
    channel.confirm_delivery()
    body = os.urandom(256 << 10)
    for number in range(4 * megabytes):
        channel.basic_publish("", queue, number.to_bytes(8, "big") + body, PERSISTENT)
    connection.close()


def voters(cluster):
    """Who votes, as the leader says."""
    return {m["member"] for m in cluster.leader().status()["members"] if m["voter"]}


def test_wiped_nodes_come_back_as_others(cluster):
    with Load(cluster.nodes.values(), "wiped", consumes=False) as load:
        seen = voters(cluster)
        for turn in range(ROUNDS):
            node = cluster.leader() if turn % 2 else cluster.standby()
            before = node.status()["member"]
            cluster.kill(node.number)
            node.wipe()
            forget(cluster, f"ballast.{turn}")
            cluster.start_nodes(node.number)
            eventually(lambda: (node.status() or {}).get("member") in voters(cluster),
                       JOINED_WITHIN_S)
            after = node.status()["member"]
            assert after not in seen, f"{after} has been a member before"
            assert after % 65536 == node.number
            seen.add(after)
            assert "receiving a snapshot" in node.log(), "it came by the log alone"
            eventually(lambda: len(voters(cluster)) == 3, JOINED_WITHIN_S)
            cluster.wait_whole(JOINED_WITHIN_S, voters=3)
            remove_queue(cluster, f"ballast.{turn}")
        load.stop()
    check_everywhere(cluster, "wiped", load)


def check_everywhere(cluster, queue, load):
    """Every node that votes has all that was confirmed."""
    found = {}
    for node in cluster.running:
        leader = cluster.transfer(node.number)
        found[node.number] = held(leader, queue)
        lost = load.promise.confirmed - set(found[node.number])
        assert not lost, f"node {node.number}: {len(lost)} lost: {sorted(lost)[:10]}"
    first, *others = found.values()
    assert all(each == first for each in others), "nodes hold different things"


def test_a_node_that_was_alone_brings_its_messages(tmp_path):
    cluster = Cluster(tmp_path)
    cluster.lay_out()
    first = cluster.nodes[1]
    together = {key: first.settings.pop(key) for key in ("cluster.node", "cluster.nodes")}
    try:
        first.start()
        fill(first, "alone", megabytes=2)
        assert first.stop() == 0
        for refused in (together, {"cluster.node": 2, "cluster.nodes": f'["2@{first.url[7:]}"]'}):
            first.settings.update(refused)
            with pytest.raises(DidNotStart, match="start it as node 1, with only that node"):
                first.start()
        alone = json.dumps([f"1@{cluster.peer_address(1)}"])
        first.settings.update({"cluster.node": 1, "cluster.nodes": alone})
        cluster.start_nodes(1)
        cluster.start_nodes(2, 3)
        cluster.wait_whole(JOINED_WITHIN_S)
        assert first.stop() == 0
        first.settings.update(together)
        cluster.start_nodes(1)
        cluster.wait_whole(JOINED_WITHIN_S, voters=3)
        assert len(held(cluster.transfer(2), "alone")) == 8
    finally:
        cluster.close()


def test_a_backup_of_a_cluster_begins_another_one(cluster, tmp_path):
    fill(cluster.leader(), "kept", megabytes=1)
    copy = tmp_path / "copy"
    cluster.leader().api("/api/backup", {"directory": str(copy)}, timeout_s=30, user=GUEST)
    for node in cluster.nodes.values():
        node.kill()
        node.wipe()
    first = cluster.nodes[1]
    copy.rename(first.data_dir)
    together = first.settings["cluster.nodes"]
    first.settings["cluster.nodes"] = json.dumps([f"1@{cluster.peer_address(1)}"])
    cluster.start_nodes(1)
    assert len(voters(cluster)) == 1
    first.settings["cluster.nodes"] = together
    cluster.start_nodes(2, 3)
    cluster.wait_whole(JOINED_WITHIN_S)
    assert len(held(cluster.transfer(2), "kept")) == 4


def test_a_node_that_was_removed_says_so_and_stops(cluster):
    for node in (cluster.standby(), cluster.leader()):
        # One goes while it runs, one is started again.
        member, runs = node.status()["member"], node is cluster.leader()
        if not runs:
            assert node.stop() == 0
        code, printed = cluster.leader().cli("remove", member)
        assert code == 0, printed
        if not runs:
            node.start()
        eventually(lambda: not node.is_running, JOINED_WITHIN_S)
        assert node.end_stop() == 0
        assert "this node was removed from its cluster" in node.log()
        node.wipe()
        cluster.start_nodes(node.number)
        cluster.wait_whole(JOINED_WITHIN_S, voters=3)


def test_a_node_that_was_away_is_sent_a_snapshot(cluster):
    with Load(cluster.nodes.values(), "away", consumes=False) as load:
        node = cluster.standby()
        member = node.status()["member"]
        cluster.kill(node.number)
        forget(cluster, "ballast")
        cluster.start_nodes(node.number)
        cluster.wait_whole(JOINED_WITHIN_S)
        assert node.status()["member"] == member, "it has its data, and is who it was"
        assert "receiving a snapshot" in node.log(), "it came by the log alone"
        load.stop()
    check_everywhere(cluster, "away", load)


def test_nodes_join_and_leave(cluster):
    with Load(list(cluster.nodes.values()), "grows", consumes=False) as load:
        for turn in range(ROUNDS):
            number = 4 + turn
            node = cluster.add_node(number)
            cluster.start_nodes(number)
            eventually(lambda: (node.status() or {}).get("member") in voters(cluster),
                       JOINED_WITHIN_S)
            assert len(voters(cluster)) == 4
            cluster.wait_whole(JOINED_WITHIN_S)
            if turn % 2:
                cluster.transfer(number)
            member = node.status()["member"]
            # Any node may be asked.
            code, printed = cluster.standby().cli("remove", member)
            if code != 0:
                # Who leads is asked to hand over before it goes.
                cluster.transfer()
                code, printed = cluster.standby().cli("remove", member)
            assert code == 0, printed
            eventually(lambda: member not in voters(cluster), JOINED_WITHIN_S)
            assert node.stop() == 0, node.log()
            del cluster.nodes[number]
            load.outage_s(time.monotonic())
        cluster.wait_whole()
        load.stop()
    check_everywhere(cluster, "grows", load)


def test_a_leader_that_is_removed_is_replaced(cluster):
    gone = cluster.leader()
    others = [node for node in cluster.nodes.values() if node is not gone]
    with Load(others, "removed", consumes=False) as load:
        removed_s = time.monotonic()
        code, printed = others[0].cli("remove", gone.status()["member"])
        assert code == 0, printed
        cluster.leader(among=others)
        assert load.outage_s(removed_s) < time_limit(5)
        assert gone.stop() == 0, gone.log()
        load.stop()
    numbers = held(cluster.leader(among=others), "removed")
    assert load.promise.confirmed <= set(numbers), "confirmed messages are lost"


def test_the_first_node_is_another_one_if_it_comes_back_empty_with_all_others(cluster):
    fill(cluster.leader(), "kept", 12)
    first = cluster.nodes[1]
    before = first.status()["member"]
    cluster.kill(*cluster.nodes)
    first.wipe()
    first.begin_start()
    eventually(lambda: (first.status() or {}).get("state") == "forming", 10)
    # It finds them while they read their logs.
    cluster.start_nodes(2, 3)
    first.end_start(JOINED_WITHIN_S)
    cluster.wait_whole(JOINED_WITHIN_S, voters=3)
    assert first.status()["member"] != before, "it votes as who had what it has lost"
    leader = cluster.transfer(1)
    assert len(held(leader, "kept")) == 48, "messages are lost"


def test_who_was_taken_in_by_a_leader_that_fell_asks_the_next_one(cluster):
    leader = cluster.leader()
    others = [node for node in cluster.nodes.values() if node is not leader]
    for node in others:
        node.pause()
    fourth = cluster.add_node(4)
    fourth.begin_start()
    # The leader takes it in, and can tell nobody.
    eventually(lambda: (fourth.status() or {}).get("state") == "member", 15)
    cluster.kill(leader.number)
    for node in others:
        node.resume()
    fourth.end_start(15)
    eventually(lambda: fourth.status()["member"] in voters(cluster), JOINED_WITHIN_S)


def test_an_operator_begins_and_joins(tmp_path):
    cluster = Cluster(tmp_path)
    cluster.lay_out()
    nobody, first, second = cluster.nodes.values()
    try:
        # Each knows itself and one that is not there, so none begins by itself.
        for node in first, second:
            node.settings["cluster.nodes"] = (
                f'["{nobody.number}@127.0.0.1:{nobody.peer_port}",'
                f' "{node.number}@127.0.0.1:{node.peer_port}"]')
        first.begin_start()
        eventually(lambda: (first.status() or {}).get("state") == "forming", 10)
        code, printed = first.cli("init")
        assert code == 0, printed
        first.end_start(15)
        cluster.leader(among=[first])
        code, printed = first.cli("init")
        assert code != 0 and "already" in printed, printed
        second.begin_start()
        eventually(lambda: (second.status() or {}).get("state") == "forming", 10)
        code, printed = second.cli("join", f"127.0.0.1:{first.peer_port}")
        assert code == 0, printed
        second.end_start(15)
        cluster.wait_whole(15, voters=2)
    finally:
        print(cluster.logs())
        cluster.close()
