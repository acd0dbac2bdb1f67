"""What clients notice of transfers and rolling restarts."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import boto3
import pika
import pytest
from botocore.config import Config

import rawamqp
import rawamqp10
from cluster import STABLE_LEADER, Cluster
from encrypted import publish
from helpers import Consumer
from rawmqtt import Mqtt
from rawopenwire import Message, OpenWire
from rawstomp import Stomp

pytestmark = pytest.mark.heavy

BODIES = [b"%d" % number for number in range(40)]


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path, STABLE_LEADER | {"mqtt.reconnect_grace": "8s"}) as started:
        yield started


def receive(node, count):
    """The bodies of the whole queue, and the number that are marked as redelivered."""
    with node.connect() as connection:
        channel = connection.channel()
        assert channel.queue_declare("jobs", passive=True).method.message_count == count
        got = [channel.basic_get("jobs") for _ in range(count)]
        return [body for _, _, body in got], sum(method.redelivered for method, _, _ in got)


def test_a_rolling_restart_keeps_transient_messages_and_marks_only_the_prefetch(cluster):
    channel = cluster.standby().connect().channel()
    channel.queue_declare("jobs", durable=True)
    channel.confirm_delivery()
    for body in BODIES:
        channel.basic_publish("", "jobs", body, pika.BasicProperties(delivery_mode=1))
    channel.basic_qos(prefetch_count=3)
    Consumer(channel, "jobs").wait_for(3)
    for number in (3, 2, 1):
        cluster.nodes[number].stop()
        cluster.heal()
    assert receive(cluster.standby(), len(BODIES)) == (BODIES, 3)


def prefetch_with_every_protocol(node, stack):
    """Receives a message from each client's queue without acknowledging it, and returns how it is marked."""
    port, marks = node.ports["any"], {}
    for queue in ("openwire", "transient"):
        openwire = stack.enter_context(OpenWire(port).login())
        openwire.consume(f"queue://{queue}")
        got = openwire.receive()
        marks[queue] = got.redeliveries, got.properties.get("redeliveryDelay")
    for queue, product in [("amqp10", "other"), ("qpid", "QpidJMS")]:
        amqp10 = rawamqp10.connect(port, properties={"product": product})
        stack.callback(amqp10.hang_up)
        got = amqp10.receive(amqp10.receiver(queue, 1)).message
        marks[queue] = got.first_acquirer, got.delivery_count
    stomp = stack.enter_context(Stomp(port))
    stomp.subscribe("/queue/stomp", ack="client")
    headers = stomp.read("MESSAGE").headers
    marks["stomp"] = headers.get("redelivered"), headers.get("x-delivery-count")
    amqp091 = node.connect()
    stack.callback(lambda: amqp091)  # Keeps the socket open.
    method, properties, _ = Consumer(amqp091.channel(), "amqp091").wait_for(1)[0]
    marks["amqp091"] = method.redelivered, (properties.headers or {}).get("x-delivery-count")
    return marks


@pytest.mark.parametrize("ending", ["stop", "kill"])
def test_the_end_of_a_standby_marks_a_prefetch_without_counting_it(tmp_path, ending):
    # OpenWire and Qpid JMS derive JMSRedelivered from the count. redeliveryDelay lifts the client's limit.
    expected = {"openwire": (1, 0), "transient": (1, 0), "amqp10": (False, 0), "qpid": (False, 1),
                "stomp": ("true", None), "amqp091": (True, None)}
    with Cluster(tmp_path, STABLE_LEADER | {"listeners.any": "127.0.0.1:0"}) as cluster, ExitStack() as stack:
        leader, standby = cluster.leader(), cluster.standby()
        with OpenWire(leader.ports["any"]).login() as producer:
            for queue in expected:
                producer.send(f"queue://{queue}", Message(b"job", persistent=queue != "transient"))
        first = prefetch_with_every_protocol(standby, stack)
        assert all(first[queue] != expected[queue] for queue in expected), first
        getattr(standby, ending)()
        assert prefetch_with_every_protocol(leader, stack) == expected


def test_a_transfer_waits_for_an_open_transaction(cluster):
    leader, standby = cluster.leader(), cluster.standby()
    publish(leader, "jobs", b"request")
    # pika raises an error for a successful commit if it reads the connection's close with it.
    client = rawamqp.Connection(("127.0.0.1", standby.ports["amqp"])).login().open_channel()
    with client, ThreadPoolExecutor() as pool:
        client.call(1, rawamqp.TX_SELECT, rawamqp.TX_SELECT_OK)
        client.call(1, rawamqp.BASIC_GET, rawamqp.BASIC_GET_OK, b"\0\0\4jobs\0")
        assert [client.receive().kind for _ in range(2)] == [rawamqp.HEADER, rawamqp.BODY]
        client.send(rawamqp.settle(1, rawamqp.BASIC_ACK, 1) + rawamqp.publish(1, "", "jobs", b"result"))
        transfer = pool.submit(cluster.transfer, standby.number)
        time.sleep(0.2)
        client.call(1, rawamqp.TX_COMMIT, rawamqp.TX_COMMIT_OK)
        assert receive(transfer.result(), 1) == ([b"result"], 0)


def test_a_transfer_ends_long_polls_without_an_error(tmp_path):
    def poll_twice(node):
        sqs = boto3.Session("test", "test", region_name="us-east-1").client(
            "sqs",
            endpoint_url=f"http://127.0.0.1:{node.ports['aws']}",
            config=Config(retries={"total_max_attempts": 1}),
        )
        url = sqs.create_queue(QueueName="idle")["QueueUrl"]
        polling.wait(20)
        return [sqs.receive_message(QueueUrl=url, WaitTimeSeconds=s).get("Messages") for s in (20, 1)]

    settings = STABLE_LEADER | {"listeners.aws": "127.0.0.1:0"}
    with Cluster(tmp_path, settings) as cluster, ThreadPoolExecutor() as pool:
        polling = threading.Barrier(4)
        polls = [pool.submit(poll_twice, node) for node in cluster.nodes.values()]
        polling.wait(20)
        time.sleep(1)
        cluster.transfer(cluster.standby().number)
        assert [poll.result(15) for poll in polls] == [[None, None]] * 3


def test_a_commit_interval_spaces_commits_and_loses_nothing_in_a_transfer(tmp_path):
    with Cluster(tmp_path, STABLE_LEADER | {"storage.commit_interval": "10ms"}) as cluster:
        standby = cluster.standby()
        with standby.connect() as connection:
            channel = connection.channel()
            channel.queue_declare("jobs", durable=True)
            channel.confirm_delivery()
            began = time.monotonic()
            for body in BODIES:
                channel.basic_publish("", "jobs", body, pika.BasicProperties(delivery_mode=2))
            assert time.monotonic() - began >= 0.01 * (len(BODIES) - 1)
        assert receive(cluster.transfer(standby.number), len(BODIES)) == (BODIES, 0)


def test_a_crash_marks_only_the_head_of_a_backlog(cluster):
    backlog = BODIES * 20
    publish(cluster.leader(), "jobs", *backlog)
    cluster.kill(cluster.leader().number)
    assert receive(cluster.leader(), len(backlog)) == (backlog, 256)


@pytest.mark.parametrize("ending", ["stop", "kill"])
def test_only_devices_that_stay_away_after_a_standby_ends_get_their_will(cluster, ending):
    def device(node, name):
        client_id = "" if name == "no ID" else name
        return Mqtt(node.ports["mqtt"], client_id=client_id, will=("wills", name, False))

    leader, standby = cluster.leader(), cluster.standby()
    monitor = Mqtt(leader.ports["mqtt"])
    with monitor, device(standby, "back"), device(standby, "no ID"), device(standby, "away"):
        monitor.subscribe("wills")
        device(standby, "failed").socket.close()
        assert monitor.receive(6).payload == b"failed"
        getattr(standby, ending)()
        assert monitor.receives_nothing(1)
        with device(leader, "back"), device(leader, "no ID"):
            assert monitor.receive(30).payload == b"away"
            assert monitor.receives_nothing(1)
