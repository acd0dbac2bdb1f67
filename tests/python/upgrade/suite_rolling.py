"""A released cluster is upgraded as docs/guides/upgrading.md describes, under load."""

import contextlib
import re

import pytest

import backlog
from cluster import STABLE_LEADER, Cluster
from load_clients import ActiveMq, Bridged, Paho, Pika, Proton, Sns, Sqs, StompPy, Transacted
from releases import RELEASES, release_binary
from sites import Client, until
from traffic import Traffic
from versions import enabled_flags

BACKLOG = backlog.bodies(60_000)


@pytest.fixture(params=["dfe51ce2", "b81cc1e0", "9bf23afd"])
def cluster(tmp_path, request):
    settings = (
        backlog.SETTINGS | STABLE_LEADER | {"cluster.token": "a token of sixteen bytes or more"}
    )
    with contextlib.closing(Cluster(tmp_path, settings)) as cluster:
        cluster.commit = request.param
        cluster.lay_out()
        for node in cluster.nodes.values():
            node.program = release_binary(cluster.commit)
            names = ("mqtt", "stomp", "any", "aws")
            for name, port in zip(names, cluster.ports.take(len(names)), strict=True):
                node.settings[f"listeners.{name}"] = f"127.0.0.1:{port}"
            node.admin = Client(amqp=node.amqp_port, http=node.http_port)
        cluster.heal()
        cluster.wait_for_guest()
        cluster.wait_for_format()
        yield cluster


def start_traffic(cluster):
    leader, nodes = cluster.leader(), cluster.running
    key = until(
        lambda: leader.admin.ask("POST", "access-keys", {}), lambda answer: answer[0] < 300
    )[1]
    clients = [
        Pika("amqp091"),
        Proton("amqp10"),
        Paho("mqtt"),
        Paho("websocket", "any", "websockets"),
        StompPy("stomp"),
        ActiveMq("openwire", nodes),
        Bridged("bridge"),
        Transacted("transactions"),
        Sqs("sqs", key),
        Sqs("sqs.fifo", key),
        Sns("sns", key),
        Sns("sns.fifo", key),
    ]
    for client in clients:
        client.prepare(leader)
    return Traffic(clients, nodes)


def lags(node):
    _, printed = node.cli("status")
    return re.findall(r"^\s*\d+\s.*\b(?:leader|voter)\s+(\S+)", printed, re.MULTILINE) or printed


def restart_with(program, node, traffic):
    assert node.stop() == 0, node.log()
    traffic.wait_for_progress(20)
    node.program = program
    node.start()
    until(lambda: lags(node), lambda seen: seen == ["0"] * 3)
    traffic.wait_for_progress()


def leader_last(cluster):
    leader = cluster.leader()
    return sorted(cluster.running, key=lambda node: node is leader)


def formats(cluster):
    return {node.status()["format"] for node in cluster.running}


def roll_back(cluster, traffic):
    """Two nodes are upgraded, and one of them leads before both return to the old release."""
    *standbys, _ = leader_last(cluster)
    for node in standbys:
        restart_with(None, node, traffic)
    cluster.transfer(standbys[0].number)
    traffic.wait_for_progress()
    for node in reversed(standbys):
        restart_with(release_binary(cluster.commit), node, traffic)


@pytest.mark.parametrize("rolls_back_first", [False, True], ids=["direct", "after_a_rollback"])
def test_nothing_confirmed_is_lost_or_changed(cluster, rolls_back_first):
    backlog.fill(cluster.leader().admin, BACKLOG, [node.data_dir for node in cluster.running])
    flags = enabled_flags(cluster.leader().admin)
    traffic, taken = start_traffic(cluster), []
    try:
        with traffic.running("consume"):
            with traffic.running("publish"):
                traffic.wait_for_progress()
                if rolls_back_first:
                    roll_back(cluster, traffic)
                for node in leader_last(cluster):
                    assert formats(cluster) == {RELEASES[cluster.commit].data_format}
                    taken += backlog.take(node.admin, len(BACKLOG) // 6)
                    restart_with(None, node, traffic)
                until(lambda: formats(cluster), lambda seen: seen == {6})
                traffic.wait_for_progress()
                # Every node must have all the data in the new format.
                for node in leader_last(cluster):
                    cluster.transfer(node.number)
                    taken += backlog.take(node.admin, len(BACKLOG) // 6)
                    traffic.wait_for_progress()
            with contextlib.suppress(AssertionError):
                until(lambda: not any(each.missing() for each in traffic.ledgers))
    except BaseException:
        print(cluster.logs())
        raise
    finally:
        print(*(each.summary() for each in traffic.ledgers), sep="\n")
    assert {each.client.name: each.faults() for each in traffic.ledgers if each.faults()} == {}
    assert taken == BACKLOG
    admin = cluster.leader().admin
    assert admin.count("backlog") == 0
    assert enabled_flags(admin) == flags
