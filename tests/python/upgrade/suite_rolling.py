"""A released cluster is upgraded as docs/guides/upgrading.md describes, under load."""

import contextlib
import re
from functools import partial

import pytest

import backlog
from archive import NEWEST_FORMAT
from broker import DidNotStart
from cluster import STABLE_LEADER, Cluster, words
from destinations import Destinations
from load_clients import ActiveMq, Bridged, Paho, Pika, Proton, Sns, Sqs, StompPy, Transacted
from members import Mesh
from releases import release_binary
from sites import Client, until
from state import Connector, for_each
from state_converted import HeldByShovel, LambdaConsumer, MixedPolicy
from traffic import Traffic
from versions import disable_flags

pytestmark = pytest.mark.soak_only

BACKLOG = backlog.bodies(60_000)
OLD_FORMAT = 6


@pytest.fixture
def cluster(tmp_path):
    """It runs the previous release, with all behaviour flags disabled."""
    settings = (
        backlog.SETTINGS | STABLE_LEADER | {"cluster.token": "a token of sixteen bytes or more"}
    )
    with contextlib.closing(Cluster(tmp_path, settings, program=release_binary())) as cluster:
        cluster.lay_out()
        for node in cluster.nodes.values():
            names = ("mqtt", "stomp", "any", "aws")
            for name, port in zip(names, cluster.ports.take(len(names)), strict=True):
                node.settings[f"listeners.{name}"] = f"127.0.0.1:{port}"
            node.admin = Client(amqp=node.amqp_port, http=node.http_port)
        cluster.heal()
        cluster.wait_for_guest()
        cluster.wait_for_format()
        disable_flags(cluster.leader().admin)
        yield cluster


@pytest.fixture
def destinations():
    with Destinations(0) as server:
        yield server


def to_convert(cluster, destinations, group):
    """Definitions with waiting messages, which are lost unless the upgrade converts them."""
    site = Connector(cluster.leader().ports, destinations)
    kinds = {"policy": MixedPolicy, "shovel": HeldByShovel, "function": LambdaConsumer}
    return [kind(site, f"{name}-{group}") for name, kind in kinds.items()]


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
    """An upgraded node leads, and so converts. Then all nodes return to the old release."""
    *standbys, old_leader = leader_last(cluster)
    for node in standbys:
        restart_with(None, node, traffic)
    words(cluster.transfer(standbys[0].number), "upgrade:")
    traffic.wait_for_progress()
    cluster.transfer(old_leader.number)
    traffic.wait_for_progress()
    for node in standbys:
        restart_with(release_binary(), node, traffic)
    # Its log has the entries that it wrote with the new release.
    cluster.transfer(standbys[0].number)
    traffic.wait_for_progress()


def test_a_mixed_cluster_puts_non_durable_queues_into_the_trash(cluster):
    *standbys, old_leader = leader_last(cluster)
    upgraded = standbys[0]
    assert upgraded.stop() == 0, upgraded.log()
    upgraded.program = None
    cluster.heal()
    with cluster.transfer(upgraded.number).connect() as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for queue in "jobs", "plain":
            channel.queue_declare(queue, durable=queue == "jobs")
            channel.basic_publish("", queue, b"no delivery mode")
    with cluster.transfer(old_leader.number).connect() as connection:
        (item,) = old_leader.admin.ask("GET", "trash")[1]
        assert old_leader.admin.ask("POST", f"trash/{item['id']}/restore", {})[0] == 200
        got = [connection.channel().basic_get(queue)[2] for queue in ("jobs", "plain")]
        assert got == [b"no delivery mode"] * 2
    assert formats(cluster) == {OLD_FORMAT}


def upgrade(cluster, node):
    assert node.stop() == 0, node.log()
    node.program = None
    cluster.heal()


def test_passwords_are_encrypted_only_after_the_format_switch(cluster):
    *standbys, old_leader = leader_last(cluster)
    uri, path = old_leader.admin.uri(), "parameters/shovel/%2F/{}".format
    old_leader.admin.bridge("old", src_queue="a", dest_uri=uri, dest_queue="b")
    upgrade(cluster, standbys[0])
    upgraded = cluster.transfer(standbys[0].number).admin
    upgraded.bridge("new", src_queue="c", dest_uri=uri, dest_queue="d")
    assert ":guest@" not in str(upgraded.api("GET", "parameters"))
    # The other nodes could not run it.
    to_api = {"src-queue": "e", "dest-protocol": "http", "dest-uri": "http://127.0.0.1:1/"}
    assert "cannot be stored yet" in str(upgraded.try_bridge("api", **to_api))
    imported = {"component": "shovel", "vhost": "/", "name": "api", "value": to_api}
    upgraded.ask("POST", "definitions", {"parameters": [imported]})
    assert upgraded.ask("GET", path("api"))[0] == 404
    cluster.transfer(old_leader.number)
    assert old_leader.admin.api("GET", path("new"))["value"]["dest-uri"] == uri
    for node in standbys[1], old_leader:
        upgrade(cluster, node)
    until(lambda: formats(cluster), lambda seen: seen == {NEWEST_FORMAT})
    leader = cluster.leader()
    # Only an encrypted definition has the mask.
    until(lambda: sum(it.read_bytes().count(b":********@") for it in leader.data_dir.glob("log-*")) >= 2)
    for name, source, target in ("old", "a", "b"), ("new", "c", "d"):
        assert leader.admin.api("GET", path(name))["value"]["dest-uri"] == uri
        leader.admin.act(name, "restart")
        leader.admin.publish(source, [b"m"])
        assert leader.admin.bodies(target, 1) == [b"m"]


def test_quotas_teams_and_pruning_wait_for_the_format_switch(cluster):
    def prune(admin, *queues):
        document = {"vhosts": [{"name": "/"}], "queues": [{"vhost": "/", "name": name} for name in queues]}
        preview = admin.api("POST", "definitions-preview?prune=true", document)["pruning"]
        return admin.ask("POST", f"definitions?prune=true&preview-id={preview['id']}", document)[0]

    quota = "PUT", "vhost-limits/%2F/max-bytes", {"value": 1 << 30}
    team_user = "PUT", "users/default~app", {"password": "secret", "tags": [], "team": "/"}
    *standbys, old_leader = leader_last(cluster)
    for name in "named", "unnamed":
        old_leader.admin.api("PUT", f"queues/%2F/{name}", {"durable": True})
    upgrade(cluster, standbys[0])
    upgraded = cluster.transfer(standbys[0].number).admin
    for request in quota, team_user:
        assert "cannot be stored yet" in str(upgraded.ask(*request))
    assert prune(upgraded) == 412
    upgraded.api("POST", "definitions", {"queues": [{"vhost": "/", "name": "mixed"}]})
    cluster.transfer(old_leader.number).admin.api("GET", "queues/%2F/mixed")
    for node in standbys[1], old_leader:
        upgrade(cluster, node)
    until(lambda: formats(cluster), lambda seen: seen == {NEWEST_FORMAT})
    admin = cluster.leader().admin
    for request in quota, team_user:
        admin.api(*request)
    assert (prune(admin, "named"), prune(admin)) == (204, 204)
    assert {queue["name"] for queue in admin.api("GET", "queues")} == {"unnamed", "mixed"}


def test_a_bridge_with_a_literal_template_waits_for_its_operator(cluster):
    *standbys, old_leader = leader_last(cluster)
    literal = "${header.to}"
    old_leader.admin.bridge("to-name", src_queue="a", dest_queue=literal)
    old_leader.admin.bridge("from-name", src_queue="${b}", dest_queue="c")
    for name in "to-name", "from-name":
        old_leader.admin.wait_open(name)
    upgrade(cluster, standbys[0])
    upgraded = cluster.transfer(standbys[0].number).admin
    upgraded.wait("to-name", "paused")
    assert "cannot be stored yet" in str(upgraded.ask("POST", "bridges/%2F/to-name/resume"))
    for node in standbys[1], old_leader:
        upgrade(cluster, node)
    until(lambda: formats(cluster), lambda seen: seen == {NEWEST_FORMAT})
    admin = cluster.leader().admin
    assert "cannot contain ${" in str(admin.ask("POST", "bridges/%2F/from-name/resume"))
    admin.wait("to-name", "paused")
    admin.declare("eu")
    admin.publish("a", [b"m"], headers={"to": "eu"})
    admin.act("to-name", "resume")
    assert (admin.bodies("eu", 1), admin.count(literal)) == ([b"m"], 0)


def test_confirmed_messages_without_a_mode_cross_a_mixed_mesh(tmp_path):
    mesh = Mesh(tmp_path, ["old", "new"], exchanges=r"^amq\.topic$")
    mesh["old"].program = release_binary()
    with mesh:
        for member in mesh:
            member.declare("copies")
            member.bind("copies", "amq.topic", "copies")
        for member in mesh:
            until(partial(member.bound_keys, "amq.topic"), lambda keys: keys.count("copies") == 2)
        for name, member in mesh.members.items():
            member.publish("copies", [name.encode()], "amq.topic", delivery_mode=None)
        for member in mesh:
            assert sorted(member.bodies("copies", 2)) == [b"new", b"old"]
            assert member.ask("GET", "mqtt/retained/%2F")[1] == []


def assert_old_release_refuses(node):
    assert node.stop() == 0, node.log()
    node.program = release_binary()
    with pytest.raises(DidNotStart, match=r"format|newer"):
        node.start()
    node.program = None
    node.start()


@pytest.mark.parametrize("rolls_back_first", [False, True], ids=["direct", "after_a_rollback"])
def test_nothing_confirmed_is_lost_or_changed(cluster, destinations, rolls_back_first):
    def read_converted(group):
        for_each(to_convert(cluster, destinations, group), lambda state: state.read())

    backlog.fill(cluster.leader().admin, BACKLOG, [node.data_dir for node in cluster.running])
    for group in ("rolled-back", "upgraded"):
        for_each(to_convert(cluster, destinations, group), lambda state: state.store())
    traffic, taken = start_traffic(cluster), []
    try:
        with traffic.running("consume"):
            with traffic.running("publish"):
                traffic.wait_for_progress()
                if rolls_back_first:
                    roll_back(cluster, traffic)
                    read_converted("rolled-back")
                for node in leader_last(cluster):
                    assert formats(cluster) == {OLD_FORMAT}
                    taken += backlog.take(node.admin, len(BACKLOG) // 6)
                    restart_with(None, node, traffic)
                until(lambda: formats(cluster), lambda seen: seen == {NEWEST_FORMAT})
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
    assert cluster.leader().admin.count("backlog") == 0
    read_converted("upgraded")
    for node in leader_last(cluster):
        assert_old_release_refuses(node)
        cluster.wait_whole()
