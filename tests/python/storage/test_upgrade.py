"""Upgrades from the releases that wrote data formats 2 and 3, with their real binaries.

ISTHMUS_OLD_BIN and ISTHMUS_OLD_BIN_3 name them. Otherwise the long form builds them from git, and the
short form is skipped.
"""

import json
from pathlib import Path
from urllib.error import HTTPError

import pika
import pytest

from broker import Broker, DidNotStart
from cluster import Cluster, Node
from helpers import eventually, get_all
from rawstomp import Stomp
from releases import release_binary_or_skip
from test_mqtt import api

RELEASES = {2: "6153206", 3: "dfe51ce2"}
DURABLE = pika.BasicProperties(delivery_mode=2)

# The limit is for the tests, not for building the old release.
pytestmark = [pytest.mark.heavy, pytest.mark.soak, pytest.mark.timeout(180, func_only=True)]


@pytest.fixture(scope="module", params=RELEASES)
def old_format(request: pytest.FixtureRequest) -> int:
    return request.param


@pytest.fixture(scope="module")
def old_binary(old_format: int) -> Path:
    return release_binary_or_skip(RELEASES[old_format])


def install(broker: Broker, program: Path | None) -> None:
    """From its next start on the broker runs `program`; with None, the release under test."""
    broker.program = program
    broker.settings |= dict.fromkeys(("listeners.aws", "listeners.awss"), "off")


def publish(broker: Broker, sent: list[bytes]) -> None:
    """Adds confirmed messages to the queue `kept`, and lets STOMP make a queue by using it."""
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        channel = connection.channel()
        channel.queue_declare("kept", durable=True)
        channel.confirm_delivery()
        for _ in range(20):
            sent.append(b"%d" % len(sent))
            channel.basic_publish("", "kept", sent[-1], DURABLE)
    with Stomp(broker.ports["stomp"]) as stomp:
        stomp.request("SEND", destination=f"/queue/used-{len(sent)}", persistent="true")


def kept(broker: Broker) -> list[bytes]:
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        return get_all(connection.channel(), "kept")


def bind_with_a_filter(node: Node) -> None:
    with node.connect() as connection:
        connection.channel().queue_bind("kept", "amq.topic", "k", {"x-jms-selector": "a = 1"})


def store_vpc_conditions(node: Node) -> list[bool]:
    """Whether a user, a topic and a queue each get a policy with a key of format 4."""
    statement = {"Effect": "Allow", "Action": "*", "Resource": "*",
                 "Condition": {"Null": {"aws:SourceVpce": "true"}}}
    attributes = {"Policy": json.dumps({"Statement": [statement | {"Principal": "*"}]})}
    queue = {"vhost": "/", "name": "guarded", "durable": True, "attributes": attributes}

    def is_stored(method: str, path: str, body: dict) -> bool:
        try:
            answer = json.dumps(api(node, method, path, body))
        except HTTPError as error:
            answer = error.read().decode()
            assert "every node of the cluster" in answer
        return "every node of the cluster" not in answer

    return [is_stored("PUT", "iam/users/guest/policies/p", {"Statement": [statement]}),
            is_stored("PUT", "topics/%2F/guarded", {"attributes": attributes}),
            is_stored("POST", "definitions", {"queues": [queue]})]


def upgrade(cluster: Cluster, number: int) -> None:
    cluster.nodes[number].stop()
    install(cluster.nodes[number], None)
    cluster.heal()


def test_cluster_is_upgraded_node_by_node(tmp_path: Path, old_binary: Path, old_format: int) -> None:
    cluster = Cluster(tmp_path)
    sent: list[bytes] = []
    try:
        cluster.lay_out()
        for node in cluster.nodes.values():
            install(node, old_binary)
        cluster.heal()
        cluster.wait_for_guest()
        publish(cluster.leader(), sent)
        for number in (1, 2):
            upgrade(cluster, number)
            new = cluster.transfer(number)
            publish(new, sent)
            if old_format == 2:
                with pytest.raises(pika.exceptions.AMQPError, match="every node of the cluster"):
                    bind_with_a_filter(new)
            assert not any(store_vpc_conditions(new))
            # The old standby comes to lead, over a log that the new release has written.
            publish(cluster.transfer(3), sent)
        # A member that is away holds the new format up, too.
        cluster.kill(3)
        publish(cluster.leader(), sent)
        assert cluster.leader().status()["format"] == old_format
        cluster.heal()
        publish(cluster.transfer(3), sent)
        upgrade(cluster, 3)
        eventually(lambda: all(node.status()["format"] == 6 for node in cluster.running), 30)
        bind_with_a_filter(cluster.leader())
        assert all(store_vpc_conditions(cluster.leader()))
        publish(cluster.leader(), sent)
        cluster.kill(1, 2, 3)
        assert kept(cluster.heal()) == sent
    finally:
        print(cluster.logs())
        cluster.close()


@pytest.mark.single_node("opens an earlier release's standalone data")
def test_data_of_a_single_node_opens_and_the_way_back_is_refused(
    tmp_path: Path, old_binary: Path
) -> None:
    broker = Broker(tmp_path / "data")
    sent: list[bytes] = []
    install(broker, old_binary)
    with broker:
        publish(broker, sent)
        broker.kill()
        install(broker, None)
        broker.start()
        assert kept(broker) == sent
        broker.stop()
        install(broker, old_binary)
        with pytest.raises(DidNotStart, match="format|newer"):
            broker.start()
