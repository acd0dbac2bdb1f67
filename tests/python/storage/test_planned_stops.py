"""What is stored although it is not persistent: on arrival if it is confirmed, or at a planned stop."""

from concurrent.futures import ThreadPoolExecutor

import pika
import pytest

import rawamqp10
from broker import Broker
from cluster import STABLE_LEADER, Cluster
from helpers import eventually, get_all, message_count, queue_exists
from rawmqtt import Mqtt
from rawstomp import Stomp
from test_cli import Cli
from test_mqtt import api

TRANSIENT = pika.BasicProperties(delivery_mode=1)
PERSISTENT = pika.BasicProperties(delivery_mode=2)
MODES = {b"none": None, b"transient": TRANSIENT, b"persistent": PERSISTENT}
MEMORY = {"pattern": "^memory$", "definition": {"transient-messages": "memory"}}
DIALECTS = {"listeners.stomp_dialect": '{ stomp = "activemq" }'}


def connect(broker):
    return pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp))


def publish_modes(channel, exchange, key):
    for body, properties in MODES.items():
        channel.basic_publish(exchange, key, body, properties)


def drain(broker, queue):
    with connect(broker) as connection:
        return get_all(connection.channel(), queue)


def send_with_amqp091(broker):
    with connect(broker) as connection:
        plain, confirming, transacted = (connection.channel() for _ in range(3))
        plain.queue_declare("jobs", durable=True)
        plain.basic_publish("", "jobs", b"lost: no confirm")
        confirming.confirm_delivery()
        confirming.basic_publish("", "jobs", b"lost: mode 1", TRANSIENT)
        confirming.basic_publish("", "jobs", b"confirmed")
        # It has several frames.
        confirming.basic_publish("", "jobs", b"large" + bytes(300_000))
        transacted.tx_select()
        transacted.basic_publish("", "jobs", b"committed")
        transacted.tx_commit()
    return [b"confirmed", b"large", b"committed"]


def send_with_stomp(port):
    with Stomp(port) as stomp:
        stomp.send("SEND", b"lost: no receipt", destination="/queue/jobs")
        stomp.request("SEND", b"lost: false", destination="/queue/jobs", persistent="false")
        stomp.request("SEND", b"receipt", destination="/queue/jobs")
        stomp.send("BEGIN", transaction="t")
        stomp.send("SEND", b"transaction", destination="/queue/jobs", transaction="t")
        stomp.request("COMMIT", transaction="t")
    return [b"receipt", b"transaction"]


def send_with_amqp10(port):
    def data(body):
        return b"\x00\x53\x75\xa0" + bytes([len(body)]) + body

    not_durable = b"\x00\x53\x70\xc0\x02\x01\x42"
    of_jms = b"\x00\x53\x72\xc1\x17\x02\xa3\x12x-opt-jms-msg-type\x51\x03"
    client = rawamqp10.connect(port)
    client.transfer(client.sender("/queues/jobs"), data(b"lost: settled"), settled=True)
    client.put("/queues/jobs", not_durable + data(b"lost: false"), of_jms + data(b"lost: JMS"))
    client.put("/queues/jobs", data(b"no header"), "proton")
    client.hang_up()
    return [b"no header", b"proton"]


def send_with_the_api(broker):
    for payload, properties in ("lost: mode 1", {"delivery_mode": 1}), ("api", {}):
        message = {"routing_key": "jobs", "payload": payload, "payload_encoding": "string"}
        api(
            broker,
            "POST",
            "exchanges/%2F/amq.default/publish",
            message | {"properties": properties},
        )
    return [b"api"]


def test_a_confirmed_message_without_a_mode_survives_a_crash(tmp_path):
    with Broker(tmp_path / "data", DIALECTS) as broker:
        kept = send_with_amqp091(broker) + send_with_the_api(broker)
        kept += send_with_stomp(broker.ports["any"]) + send_with_stomp(broker.ports["stomp"])
        kept += send_with_amqp10(broker.ports["any"])
        broker.kill()
        broker.start()
        with connect(broker) as connection:
            channel = connection.channel()
            got = [channel.basic_get("jobs")[1:] for _ in range(message_count(channel, "jobs"))]
        assert [body.rstrip(b"\0") for _, body in got] == kept
        assert [properties.delivery_mode for properties, _ in got[:3]] == [None] * 3
        assert all(properties.delivery_mode != 2 for properties, _ in got)


def test_mqtt_subscribers_get_it_with_qos_1(tmp_path):
    with Broker(tmp_path / "data") as broker, Mqtt(broker.ports["mqtt"]) as subscriber:
        assert subscriber.subscribe("events") == 1
        with connect(broker) as connection:
            plain, confirming = connection.channel(), connection.channel()
            confirming.confirm_delivery()
            publish_modes(confirming, "amq.topic", "events")
            plain.basic_publish("amq.topic", "events", b"no confirm")
        got = {message.payload: message.qos for message in (subscriber.receive() for _ in range(4))}
        assert got == {b"none": 1, b"transient": 0, b"persistent": 1, b"no confirm": 0}


def test_it_stays_stored_as_a_dead_letter_and_across_a_bridge(tmp_path):
    with Broker(tmp_path / "data") as broker:
        with connect(broker) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            dead_letters = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
            channel.queue_declare("jobs", durable=True, arguments=dead_letters)
            for queue in "dead", "bridged":
                channel.queue_declare(queue, durable=True)
            channel.basic_publish("", "jobs", b"job")
        broker.restart()
        with connect(broker) as connection:
            channel = connection.channel()
            channel.basic_reject(channel.basic_get("jobs")[0].delivery_tag, requeue=False)
            eventually(lambda: message_count(channel, "dead") == 1)
        broker.kill()
        broker.start()
        uri = "amqp://guest:guest@{}:{}".format(*broker.amqp)
        shovel = {"src-queue": "dead", "dest-uri": uri, "dest-queue": "bridged"}
        api(broker, "PUT", "parameters/shovel/%2F/bridge", {"value": shovel})
        with connect(broker) as connection:
            eventually(lambda: message_count(connection.channel(), "bridged") == 1)
        broker.kill()
        broker.start()
        assert set(drain(broker, "bridged")) == {b"job"}


def test_a_clean_restart_keeps_transient_messages_and_trashes_non_durable_queues(tmp_path):
    with Broker(tmp_path / "data") as broker:
        api(broker, "PUT", "policies/%2F/memory", MEMORY)
        with connect(broker) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.exchange_declare("events", "fanout")
            for queue in "jobs", "memory", "plain":
                channel.queue_declare(queue, durable=queue != "plain")
                channel.queue_bind(queue, "events")
            publish_modes(channel, "events", "")
        for _ in range(2):
            broker.restart()
        assert (drain(broker, "jobs"), drain(broker, "memory")) == (list(MODES), [b"persistent"])
        (item,) = api(broker, "GET", "trash")[1]
        assert (item["queue"], item["user"], item["messages"]) == ("plain", "(broker)", 3)
        with connect(broker) as connection:
            assert not queue_exists(connection, "plain")
            Cli(broker, tmp_path)("trash restore plain")
            channel = connection.channel()
            channel.queue_declare("plain", durable=False)
            channel.basic_publish("events", "", b"bound")
            assert get_all(channel, "plain") == [*MODES, b"bound"]


@pytest.mark.parametrize("durable", [True, False])
@pytest.mark.parametrize("command", ["purge", "delete"])
def test_the_trash_keeps_transient_messages(isthmus, tmp_path, name, command, durable):
    cli = Cli(isthmus, tmp_path)
    with connect(isthmus) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(name, durable=durable)
        publish_modes(channel, "", name)
        preview = api(isthmus, "GET", f"queues/%2F/{name}/trash-preview?operation={command}")[1]
        assert (preview["kept"], preview["transient_messages"]) == (True, 0)
        cli(f"queues {command} {name}")
        cli(f"trash restore {name}")
        channel.queue_declare(name, durable=durable)
        assert get_all(channel, name) == list(MODES)


@pytest.mark.heavy
def test_non_durable_queues_survive_a_transfer_and_a_rolling_restart(tmp_path):
    with Cluster(tmp_path, STABLE_LEADER) as cluster:
        channel = cluster.standby().connect().channel()
        channel.confirm_delivery()
        channel.exchange_declare("events", "fanout", auto_delete=True)
        for queue in "plain", "exclusive":
            channel.queue_declare(queue, exclusive=queue == "exclusive")
            channel.queue_bind(queue, "events")
        publish_modes(channel, "events", "")
        cluster.transfer()
        with cluster.standby().connect() as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            publish_modes(channel, "events", "")
        for number in (3, 2, 1):
            cluster.nodes[number].stop()
            cluster.heal()
        standby = cluster.standby()
        exported = api(standby, "GET", "definitions")[1]["queues"]
        assert [(queue["name"], queue["durable"]) for queue in exported] == [("plain", False)]
        with standby.connect() as connection:
            channel = connection.channel()
            channel.queue_declare("plain", durable=False)
            assert get_all(channel, "plain") == [*MODES, *MODES]
            with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="406"):
                channel.queue_declare("plain", durable=True)


@pytest.mark.heavy
def test_a_leader_without_a_successor_stores_its_memory(tmp_path):
    with Cluster(tmp_path, size=1) as cluster:
        with cluster.leader().connect() as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for queue in "jobs", "plain":
                channel.queue_declare(queue, durable=queue == "jobs")
                publish_modes(channel, "", queue)
        cluster.nodes[1].stop()
        leader = cluster.heal()
        assert [drain(leader, queue) for queue in ("jobs", "plain")] == [list(MODES)] * 2


@pytest.mark.heavy
@pytest.mark.parametrize("is_together", [False, True])
def test_a_cluster_that_stops_its_leader_last_stores_its_memory(tmp_path, is_together):
    with Cluster(tmp_path, STABLE_LEADER) as cluster:
        leader = cluster.leader()
        with cluster.standby().connect() as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for queue in "jobs", "plain":
                channel.queue_declare(queue, durable=queue == "jobs")
                publish_modes(channel, "", queue)
        standbys = [node for node in cluster.nodes.values() if node is not leader]
        with ThreadPoolExecutor(2 if is_together else 1) as pool:
            list(pool.map(lambda node: node.stop(), standbys))
        leader.stop()
        leader = cluster.heal()
        assert [drain(leader, queue) for queue in ("jobs", "plain")] == [list(MODES)] * 2
