"""Leaders that make no progress step down, and health checks say why clients are not served."""

import base64
import json
import os
import re
import socket
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pika
import pytest

from broker import Broker
from cluster import Cluster, Node, words
from faults import Shim, ShimmedCluster
from helpers import eventually, get_all
from partition import Link, PeerProxy

SETTINGS = {"cluster.election_timeout": "1s"}
PATIENCE_S = 60
PERSISTENT = pika.BasicProperties(delivery_mode=2)
GUEST = {"authorization": "Basic " + base64.b64encode(b"guest:guest").decode()}

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(240, func_only=True)]
long_form = pytest.mark.skipif(os.environ.get("ISTHMUS_SOAK") != "1", reason="a long form only")


def get(node: Broker, path: str) -> dict:
    request = urllib.request.Request(f"http://127.0.0.1:{node.ports['http']}{path}", None, GUEST)
    try:
        response = urllib.request.urlopen(request, timeout=20)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return json.load(response)


def wait_ready(node: Broker) -> None:
    eventually(lambda: get(node, "/health/ready")["status"] == "ready", PATIENCE_S)


def wait_unready(node: Broker, reason: str) -> None:
    def is_reported() -> bool:
        report = get(node, "/health/ready")
        return report["status"] == "unavailable" and reason in report.get("reason", "")

    eventually(is_reported, PATIENCE_S)


def wait_finding(node: Broker, kind: str) -> None:
    def kinds() -> list[str]:
        return [finding["kind"] for finding in get(node, "/api/findings").get("findings", [])]

    eventually(lambda: kind in kinds(), PATIENCE_S)


def is_critical(node: Node) -> bool:
    return get(node, "/api/health/checks/node-is-quorum-critical")["status"] == "failed"


def metric(node: Broker, name: str) -> float:
    return float(re.search(rf"^{name}\S* (\S+)", node.get("/metrics")[1], re.MULTILINE)[1])


def publish(node: Broker, body: bytes) -> None:
    with pika.BlockingConnection(pika.ConnectionParameters(*node.amqp)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("q", durable=True)
        channel.basic_publish("", "q", body, PERSISTENT)


@contextmanager
def publishing(node: Broker, size: int = 3_000) -> Iterator[list[bytes]]:
    """Runs a publisher that reconnects; yields the confirmed bodies."""
    confirmed, stop = [], threading.Event()

    def run() -> None:
        while not stop.wait(0.1):
            with suppress(pika.exceptions.AMQPError):
                publish(node, body := os.urandom(size))
                confirmed.append(body)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    try:
        yield confirmed
    finally:
        stop.set()
    thread.join(PATIENCE_S)


def wait_confirms(confirmed: list[bytes], count: int = 2) -> None:
    expected = len(confirmed) + count
    eventually(lambda: len(confirmed) >= expected, PATIENCE_S)


def assert_stored(cluster: Cluster, confirmed: list[bytes]) -> None:
    with cluster.leader().connect() as connection:
        assert set(confirmed) <= set(get_all(connection.channel(), "q"))


def roles(cluster: Cluster) -> list[Node]:
    """The nodes, the leader first."""
    leader = cluster.leader()
    return sorted(cluster.running, key=lambda node: node is not leader)


@contextmanager
def size_limit(*, sender: Node | None = None, receiver: Node | None = None, limit: int) -> Iterator:
    """Connections hang from their first large write on, as TCP does with a wrong MTU."""
    is_cut, stuck = PeerProxy._cut_to, set()

    def cut_to(proxy: PeerProxy, link: Link, end: socket.socket) -> bool:
        ends = (link.source, proxy.number) if end is link.node else (proxy.number, link.source)
        is_affected = ends[0] == sender.number if sender else ends[1] == receiver.number
        if is_affected and len(link.unsent[end]) > limit:
            stuck.add(end)
        return end in stuck or is_cut(proxy, link, end)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(PeerProxy, "_cut_to", cut_to)
        yield


def test_a_leader_with_a_hanging_disk_steps_down(tmp_path: Path) -> None:
    with ShimmedCluster(tmp_path, SETTINGS) as cluster:
        old, *others = roles(cluster)
        with publishing(others[0]) as confirmed:
            wait_confirms(confirmed)
            cluster.shims[old.number].hang()
            new = cluster.leader(PATIENCE_S, among=others)
            wait_confirms(confirmed)
        wait_unready(old, "disk is hanging")
        wait_finding(new, "disk_slow")
        eventually(lambda: "is not replicating" in str(get(new, "/api/findings")), PATIENCE_S)
        assert "hanging disk" in new.cli("status")[1]
        assert ["hanging disk"] in [node["problems"] for node in get(new, "/api/nodes")]
        assert all(map(is_critical, others))
        code, printed = cluster.leader().cli("transfer", old.number)
        assert code != 0 and "unhealthy (hanging disk)" in printed, printed
        cluster.shims[old.number].heal()
        wait_ready(old)
        cluster.transfer(old.number)
        assert_stored(cluster, confirmed)


@pytest.mark.soak
@long_form
@pytest.mark.parametrize(
    ("limit", "problem"), [(1_400, "large packets lost"), (20_000, "commits stalled")]
)
def test_a_leader_that_cannot_send_data_steps_down(
    tmp_path: Path, limit: int, problem: str
) -> None:
    with Cluster(tmp_path, SETTINGS, is_proxied=True) as cluster:
        old, *others = roles(cluster)
        with publishing(others[0], size=100_000) as confirmed:
            wait_confirms(confirmed)
            with size_limit(sender=old, limit=limit):
                new = cluster.leader(PATIENCE_S, among=others)
                wait_confirms(confirmed)
                if problem == "commits stalled":
                    words(old, "stepping down", problem)
                else:
                    wait_unready(old, "MTU")
                    wait_finding(new, "node_network")
                    eventually(lambda: problem in new.cli("status")[1], PATIENCE_S)
        wait_ready(old)
        assert_stored(cluster, confirmed)


@pytest.mark.soak
@long_form
def test_a_slow_leader_stays_until_the_others_are_faster(tmp_path: Path) -> None:
    with ShimmedCluster(tmp_path, {"cluster.election_timeout": "5s"}) as cluster:
        old, *others = roles(cluster)
        term = old.status()["term"]
        with publishing(old) as confirmed:
            for shim in cluster.shims.values():
                shim.delay(1.1)
            wait_finding(old, "disk_slow")
            wait_confirms(confirmed, 6)
            assert old.status()["term"] == term
            for node in others:
                cluster.shims[node.number].heal()
            cluster.leader(PATIENCE_S, among=others)
            words(old, "stepping down: slow disk")
        assert_stored(cluster, confirmed)


@pytest.mark.soak
@long_form
def test_an_unfit_node_with_the_only_complete_log_leads_and_hands_over(tmp_path: Path) -> None:
    with Cluster(tmp_path, SETTINGS) as cluster:
        old, full, behind = roles(cluster)
        behind.kill()
        publish(old, b"confirmed")
        cluster.kill(old.number, full.number)
        full.settings["alarms.disk_free"] = "1000 TiB"
        cluster.start_nodes(full.number, behind.number)
        words(full, "stepping down: disk alarm", within_s=PATIENCE_S)
        cluster.leader(PATIENCE_S, among=[behind])
        assert_stored(cluster, [b"confirmed"])


def test_nodes_that_are_behind_or_cut_off_are_not_ready(tmp_path: Path) -> None:
    with Cluster(tmp_path, SETTINGS, is_proxied=True) as cluster:
        leader, second, third = roles(cluster)
        third.kill()
        publish(leader, os.urandom(200_000))
        with size_limit(receiver=third, limit=20_000):
            third.start()
            wait_unready(third, "catching up")
            words(third, "unavailable: this node is catching up")
            assert is_critical(leader) and is_critical(second)
            eventually(lambda: not is_critical(third), PATIENCE_S)
        wait_ready(third)
        eventually(lambda: not any(map(is_critical, cluster.running)), PATIENCE_S)

        leader, second, third = roles(cluster)
        cluster.proxies[leader.number].cut_requests(third.number)
        wait_unready(third, "cannot connect to the leader")
        cluster.kill(leader.number, third.number)
        wait_unready(second, "no contact with a leader")


def test_a_single_broker_reports_its_hanging_disk(tmp_path: Path) -> None:
    broker = Broker(tmp_path / "data")
    shim = Shim(broker)
    with broker, publishing(broker) as confirmed:
        wait_confirms(confirmed)
        shim.hang()
        try:
            wait_unready(broker, "disk is hanging")
            wait_finding(broker, "disk_slow")
            wait_finding(broker, "commits_stalled")
            assert metric(broker, "isthmus_disk_pending_seconds") >= 5
        finally:
            shim.heal()
        wait_ready(broker)
        wait_confirms(confirmed)
        eventually(lambda: metric(broker, "isthmus_disk_sync_duration_seconds_sum") >= 5)
        eventually(lambda: metric(broker, "isthmus_commit_duration_seconds_sum") >= 5)
