"""Operator mistakes, changed addresses and tokens, recovery from a survivor, and fencing."""

import json
from pathlib import Path

import pytest

from cluster import STABLE_LEADER, Cluster, Node, words
from distant import WITHIN_S, fails, replica_of, succeeds, wait_caught_up, wait_serving
from encrypted import run
from helpers import eventually
from test_management import ask
from test_replica import (
    TOKEN,
    assert_refuses_clients,
    findings,
    long_form,
    metric,
    publish,
    take_all,
)

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(300, func_only=True)]

SETTINGS = TOKEN | {"cluster.election_timeout": "1s"}


def member_ids(node: Node) -> list[int]:
    return [member["member"] for member in node.status()["members"]]


def wait_fenced(node: Node, by: Node) -> None:
    eventually(lambda: (node.status() or {}).get("fenced_by") == by.number, WITHIN_S)
    eventually(lambda: not node.status()["serving"], WITHIN_S)
    assert_refuses_clients(node, "fenced")


def unfence(node: Node) -> None:
    # It fails until the fenced cluster has elected a leader.
    eventually(lambda: node.cli("resume", "--force")[0] == 0, WITHIN_S)


def audited(node: Node) -> list[tuple[str, str]]:
    """The cluster operations in the audit log."""
    eventually(lambda: ask(node, "GET", "activity").status == 200, WITHIN_S)
    return [
        (change["kind"], change["name"])
        for entry in ask(node, "GET", "activity").json
        if (entry["user"], entry["address"]) == ("(cluster operator)", "127.0.0.1")
        for change in entry["changes"]
    ]


def node_list(cluster: Cluster) -> str:
    return json.dumps([f"{number}@{cluster.peer_address(number)}" for number in cluster.nodes])


def test_mistakes_are_refused_and_the_cluster_scales_down(tmp_path: Path) -> None:
    with Cluster(tmp_path, SETTINGS) as cluster:
        sent: list[bytes] = []
        publish(cluster.leader(), sent, 5)
        for member in cluster.leader(), cluster.standby():
            with replica_of(cluster, member.number, 0, **{"cluster.role": "voter"}) as duplicate:
                duplicate.begin_start()
                words(cluster.leader(), f"node {member.number} is already running")
                eventually(duplicate.status, WITHIN_S)
                assert "already belongs to cluster" in fails(duplicate, "init")
                words(duplicate, "no longer tries to join")
        assert member_ids(cluster.wait_whole()) == [1, 2, 3]

        leader, dead = cluster.leader(), cluster.standby()
        other = cluster.standby(other_than=[dead])
        dead.kill()
        refusal = fails(leader, "remove", other.number)
        assert "would lose its majority" in refusal
        assert f"node {dead.number}" in refusal
        publish(cluster.leader(), sent, 5)

        dead.wipe()
        cluster.heal()
        dead.stop()
        succeeds(cluster.leader(), "remove", dead.number)
        succeeds(cluster.leader(), "remove", leader.number)
        wait_serving(other)
        leader.kill()
        assert "only voter" in fails(other, "remove", other.number)
        assert take_all(other) == sent


@pytest.mark.soak
@long_form
def test_a_refused_duplicate_replaces_the_member_only_when_restarted(tmp_path: Path) -> None:
    with Cluster(tmp_path, SETTINGS) as cluster:
        member = cluster.standby()
        with replica_of(cluster, member.number, 0, **{"cluster.role": "voter"}) as duplicate:
            duplicate.begin_start()
            words(duplicate, "no longer tries to join", within_s=WITHIN_S)
            member.kill()
            # This is logged after many rounds, in each of which it could have asked.
            words(duplicate, "waiting to join a cluster", within_s=WITHIN_S)
            assert member_ids(cluster.heal()) == [1, 2, 3]
            assert "restart this node" in fails(duplicate, "join", cluster.peer_address(1))

            member.kill()
            duplicate.restart()
            eventually(lambda: duplicate.status().get("role") == "standby", WITHIN_S)
            assert member.number not in member_ids(duplicate)


def test_changed_addresses_take_effect(tmp_path: Path) -> None:
    with Cluster(tmp_path, SETTINGS) as cluster:
        sent: list[bytes] = []
        publish(cluster.leader(), sent, 5)
        cluster.kill(1, 2, 3)
        for node in cluster.nodes.values():
            [node.peer_port] = cluster.ports.take(1)
        for node in cluster.nodes.values():
            node.settings["cluster.nodes"] = node_list(cluster)
        cluster.heal()
        publish(cluster.standby(), sent, 5)

        # The other nodes keep their stale lists.
        moved = cluster.standby()
        moved.stop()
        [moved.peer_port] = cluster.ports.take(1)
        moved.settings["cluster.nodes"] = node_list(cluster)
        words(cluster.heal(), "stored a member's new address", cluster.peer_address(moved.number))
        cluster.transfer(moved.number)
        assert take_all(cluster.standby()) == sent
        assert member_ids(moved) == [1, 2, 3]


def test_both_tokens_are_valid_during_a_rotation(tmp_path: Path) -> None:
    old, new = TOKEN["cluster.token"], "the token that replaces it"
    with Cluster(tmp_path, SETTINGS, size=1) as cluster, replica_of(cluster, delay_s=0) as replica:
        primary = cluster.nodes[1]
        assert "id" in ask(primary, "POST", "access-keys", {"user": "guest"}).json
        primary.settings |= {"cluster.token": new, "cluster.secondary_token": old}
        wait_serving(primary.restart())
        wait_caught_up(primary, replica.start())
        assert ask(primary, "GET", "keys").json["state"] == "open"
        primary.settings["cluster.token"] = old
        succeeds(primary, "status")
        primary.settings["cluster.token"] = "neither of the two"
        assert "access denied" in fails(primary, "status")


@pytest.mark.soak
@long_form
def test_a_token_rotation_keeps_full_redundancy(tmp_path: Path) -> None:
    old, new = TOKEN["cluster.token"], "the token that replaces it"
    with Cluster(tmp_path, TOKEN | STABLE_LEADER) as cluster:
        sent: list[bytes] = []
        assert "id" in ask(cluster.leader(), "POST", "access-keys", {"user": "guest"}).json
        for token, secondary in (old, new), (new, old), (new, ""):
            for node in cluster.nodes.values():
                node.settings |= {"cluster.token": token, "cluster.secondary_token": secondary}
                node.restart()
                cluster.wait_whole(WITHIN_S)
                publish(cluster.standby(), sent, 1)
                assert ask(cluster.leader(), "GET", "keys").json["state"] == "open"
        assert take_all(cluster.leader()) == sent


def test_a_survivor_recovers_the_cluster_and_fences_the_old_members(tmp_path: Path) -> None:
    with Cluster(tmp_path, SETTINGS) as cluster:
        sent: list[bytes] = []
        leader, survivor = cluster.leader(), cluster.standby()
        other = cluster.standby(other_than=[survivor])
        other.kill()
        assert "a majority of the voters is running" in fails(survivor, "recover", "--yes")
        publish(leader, sent, 10)
        leader.kill()
        eventually(lambda: "confirmed after it are lost" in fails(survivor, "recover"), WITHIN_S)
        assert "recovered: this node leads" in succeeds(survivor, "recover", "--yes")
        assert audited(survivor) == [("cluster_recovery", f"node {survivor.number}")]
        for expected in "resumed", "nothing is paused":
            code, printed = run("resume-outgoing", "--url", survivor.url)
            assert (code, expected in printed) == (0, True), printed
        publish(survivor, sent, 5)

        cluster.start_nodes()
        for node in leader, other:
            wait_fenced(node, by=survivor)
        assert "is fenced" in fails(other, "recover", "--yes")
        eventually(lambda: "the fence is stored" in leader.log() + other.log(), WITHIN_S)
        unfence(other)
        assert audited(other) == [("cluster_fence", f"node {survivor.number}")]
        assert take_all(cluster.leader(among=[leader, other])) == sent[:10]

        for node in leader, other:
            node.kill()
            node.wipe()
        cluster.heal()
        assert take_all(cluster.transfer(other.number)) == sent


def test_a_former_replica_recovers_with_its_old_configuration(tmp_path: Path) -> None:
    with Cluster(tmp_path, TOKEN, size=1) as cluster, replica_of(cluster, delay_s=0) as replica:
        sent: list[bytes] = []
        other = cluster.nodes[1]
        wait_caught_up(other, replica.start())
        other.kill()
        succeeds(replica, "promote", "--yes")
        other.wipe()
        other.settings["cluster.nodes"] = replica.settings["cluster.nodes"]
        other.start()
        eventually(lambda: sum(one["voter"] for one in replica.status()["members"]) == 2, WITHIN_S)
        publish(replica, sent, 5)
        other.kill()
        eventually(lambda: "confirm it with --yes" in fails(replica, "recover"), WITHIN_S)
        succeeds(replica, "recover", "--yes")
        assert take_all(replica) == sent


def test_a_promotion_fences_the_old_primary_but_a_drill_does_not(tmp_path: Path) -> None:
    with Cluster(tmp_path, TOKEN, size=1) as cluster, replica_of(cluster, delay_s=0) as replica:
        primary = cluster.nodes[1]
        wait_caught_up(primary, replica.start())
        assert "is not fenced" in succeeds(replica, "promote", "--yes", "--force")
        assert audited(replica) == [("replica_promotion", "node 9")]
        # A node asks for a successor before it serves clients.
        wait_serving(primary.restart())
        publish(primary, [], 1)
        replica.kill()
        replica.wipe()
        wait_caught_up(primary, replica.start())

        primary.kill()
        succeeds(replica, "promote", "--yes")
        eventually(
            lambda: ask(replica, "GET", "activity/status").json.get("pending") == 0, WITHIN_S
        )
        replica.settings["cluster.token"] = "the token of another deployment"
        replica.restart()
        wait_serving(primary.start())
        publish(primary, [], 1)
        replica.settings |= TOKEN
        wait_serving(replica.restart())
        assert audited(replica) == [("replica_promotion", "node 9")]
        wait_fenced(primary, by=replica)
        words(primary, "the fence is stored")
        assert "the cluster is fenced" in succeeds(primary, "status")
        eventually(lambda: metric(primary, "isthmus_cluster_fenced") == 1, WITHIN_S)
        eventually(lambda: "old_cluster_running" in findings(replica), WITHIN_S)
        backup = ("backup", "--url", primary.url, tmp_path / "backup")
        code, printed = run(*backup)
        assert (code, "its cluster is fenced" in printed) == (1, True), printed
        assert run(*backup, "--allow-stale")[0] == 0

        replica.stop()
        wait_fenced(primary.restart(), by=replica)
        assert "resume --force" in fails(primary, "resume")
        unfence(primary)
        replica.start()
        wait_serving(primary.restart())
        publish(primary, [], 1)
        assert member_ids(primary) == [1]
