"""What a client keeps when the cluster, and not the client, ends its connection."""

import time

import pytest

import rawamqp
from cluster import STABLE_LEADER, Cluster
from helpers import eventually, message_count, queue_exists
from rawmqtt import Mqtt
from sites import Site, numbers
from test_management import ask

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(120)]

QUEUES = {"durable": True, "non-durable": False}
# More than a tunnel and an outbox hold, so that the leader stops reading from the consumer.
BACKLOG = 100
BODY = bytes(200_000)


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path, STABLE_LEADER | {"mqtt.reconnect_grace": "2s"}) as started:
        yield started


def consume(node, queue, heartbeat_s=0):
    client = rawamqp.Connection(node.amqp).login(heartbeat_s=heartbeat_s).open_channel()
    client.send(rawamqp.consume(1, queue))
    client.expect(rawamqp.BASIC_CONSUME_OK)
    return client


def consumers(channel, queue):
    return channel.queue_declare(queue, passive=True).method.consumer_count


@pytest.mark.parametrize("ending", ["stop", "kill", "pause"])
def test_auto_delete_queues_outlast_their_consumers_standby(cluster, ending):
    leader, standby = cluster.leader(), cluster.standby()
    with leader.connect() as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for queue, is_durable in QUEUES.items():
            channel.queue_declare(queue, durable=is_durable, auto_delete=True)
            for _ in range(BACKLOG):
                channel.basic_publish("", queue, BODY if is_durable else b"small")
        # In a paused standby, the second one times out before the tunnel does.
        with consume(standby, "durable"), consume(standby, "non-durable", heartbeat_s=3):
            getattr(standby, ending)()
            eventually(lambda: not any(consumers(channel, queue) for queue in QUEUES), 40)
        if ending == "pause":
            standby.resume()
        for queue in QUEUES:
            eventually(lambda queue=queue: message_count(channel, queue) == BACKLOG)
            # A client that hangs up still deletes it, also through a standby.
            with consume(cluster.standby(other_than=[standby]), queue):
                pass
            eventually(lambda queue=queue: not queue_exists(connection, queue))


def test_a_paused_standby_keeps_its_deliveries_for_the_disconnected_timeout(cluster):
    leader, standby = cluster.leader(), cluster.standby()
    queues = {"held": {"x-consumer-disconnected-timeout": 600_000}, "plain": {}}
    with leader.connect() as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for queue, arguments in queues.items():
            channel.queue_declare(queue, durable=True, arguments=arguments)
            channel.basic_publish("", queue, b"job")
        with consume(standby, "held", heartbeat_s=3), consume(standby, "plain", heartbeat_s=3):
            standby.pause()
            eventually(lambda: not any(consumers(channel, queue) for queue in queues), 40)
        standby.resume()
        eventually(lambda: message_count(channel, "plain") == 1)
        assert message_count(channel, "held") == 0


def test_a_will_waits_until_its_device_can_know_of_a_paused_standby(cluster):
    leader, standby = cluster.leader(), cluster.standby()

    def device(node, name, keep_alive_s):
        will = ("wills", name, False)
        return Mqtt(node.ports["mqtt"], client_id=name, will=will, keep_alive_s=keep_alive_s)

    with Mqtt(leader.ports["mqtt"]) as monitor:
        monitor.subscribe("wills")
        with device(standby, "unaware", 600), device(standby, "away", 4):
            standby.pause()
            paused = time.monotonic()
            # It times out after 6 s, and then has two keep alives and the grace period.
            assert monitor.receive(40).payload == b"away"
            assert time.monotonic() - paused > 14
            assert monitor.receives_nothing(2)
            assert len(ask(leader, "GET", "connections").json) == 1
            standby.resume()


def test_a_restart_keeps_the_auto_delete_queue_that_a_bridge_consumes(tmp_path):
    with Site(tmp_path / "data") as site:
        with site.channel() as channel:
            channel.queue_declare("source", durable=True, auto_delete=True)
        site.declare("full", x_max_length=0, x_overflow="reject-publish")
        site.publish("source", numbers(3))
        site.bridge("stuck", src_queue="source", dest_queue="full", src_predeclared=True)

        def source():
            return site.api("GET", "queues/%2F/source")

        eventually(lambda: source()["consumers"] == 1)
        site.restart()
        assert source()["messages"] == 3
