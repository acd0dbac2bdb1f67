"""A virtual host at its storage quota refuses its publishers, and loses nothing."""

import asyncio
import base64
import re
import time
from urllib.request import Request, urlopen

import pika
import pytest
import rstream
from botocore.exceptions import ClientError
from proton import Message, Timeout
from proton.utils import BlockingConnection

import rawopenwire
import stomp
import wire
from broker import Broker
from cluster import STABLE_LEADER, Cluster
from helpers import eventually, get_all, message_count
from mqttclient import V3, V5, Client
from test_management import ask

QUOTA = 100_000
BODY = bytes(10_000)
PERSISTENT = pika.BasicProperties(delivery_mode=2)
LIMITS = "vhost-limits/%2F"
TEXT = {"routing_key": "q", "payload": "x", "payload_encoding": "string", "properties": {}}


def connect(broker, vhost="/"):
    return pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp, vhost))


def limit(broker, value, name="max-bytes", of=LIMITS):
    assert ask(broker, "PUT", f"{of}/{name}", {"value": value}).status == 204


def fill(channel, queue, exchange="", properties=PERSISTENT):
    """Publishes until a nack; returns how many messages were confirmed."""
    for count in range(100):
        try:
            channel.basic_publish(exchange, queue, BODY, properties)
        except pika.exceptions.NackError:
            return count
    pytest.fail("the quota was never reached")


def metrics(broker):
    url = f"http://127.0.0.1:{broker.ports['http']}/metrics/detailed?family=vhost_storage_metrics&vhost=%2F"
    login = {"authorization": "Basic " + base64.b64encode(b"guest:guest").decode()}
    with urlopen(Request(url, headers=login), timeout=20) as response:
        page = response.read().decode()
    samples = re.findall(r"^isthmus_vhost_storage_(\w+)\{.*\} (\d+)", page, re.MULTILINE)
    return {name: int(value) for name, value in samples}


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with Broker(tmp_path_factory.mktemp("quota"), {"listeners.stream": "127.0.0.1:0"}) as started:
        ask(started, "PUT", "vhosts/other", {})
        ask(started, "PUT", "permissions/other/guest", dict.fromkeys(["configure", "write", "read"], ".*"))
        yield started


@pytest.fixture
def channel(broker):
    """A confirming channel, with the empty queue `q` and no quota."""
    with connect(broker) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("q", durable=True)
        yield channel
        limit(broker, -1)
        channel.queue_delete("q")


def arrives_only_after_the_quota(broker, channel, count=1):
    time.sleep(0.3)
    assert message_count(channel, "q") == 0
    limit(broker, -1)
    eventually(lambda: message_count(channel, "q") == count)


def test_a_full_host_refuses_only_its_own_publishers(broker, channel):
    limit(broker, QUOTA)
    assert fill(channel, "q") == 10
    assert metrics(broker)["blocked"] == 1 and QUOTA <= metrics(broker)["bytes"] < QUOTA * 1.02
    found = {it["kind"]: it["severity"] for it in ask(broker, "GET", "findings").json["findings"]}
    assert found["storage_quota"] == "urgent"
    assert ask(broker, "POST", "exchanges/%2F/amq.default/publish", TEXT).status == 507
    copy = {"do": "copy", "to": "q", "all": True}
    assert "storage quota" in str(ask(broker, "POST", "queues/%2F/q/messages/act", copy).json)
    with connect(broker, "other") as connection:
        other = connection.channel()
        other.confirm_delivery()
        other.queue_declare("q", exclusive=True)
        other.basic_publish("", "q", BODY)
    # The refused channel itself still consumes.
    assert len(get_all(channel, "q")) == 10
    eventually(lambda: metrics(broker)["bytes"] == 0)
    assert fill(channel, "q") == 10


def test_streams_and_delayed_messages_count_and_so_does_the_trash(broker, channel):
    limit(broker, QUOTA)
    channel.queue_declare("log", durable=True, arguments={"x-queue-type": "stream"})
    assert fill(channel, "log") == 10
    channel.queue_delete("log")
    channel.exchange_declare("later", "x-delayed-message", durable=True,
                             arguments={"x-delayed-type": "fanout"})
    later = pika.BasicProperties(delivery_mode=2, headers={"x-delay": 600_000})
    assert fill(channel, "", "later", later) == 10
    channel.exchange_delete("later")
    assert fill(channel, "q") == 10
    assert ask(broker, "DELETE", "queues/%2F/q/contents").status == 204
    assert fill(channel, "q") == 0 and metrics(broker)["trash_bytes"] >= QUOTA
    [item] = ask(broker, "GET", "trash").json
    assert ask(broker, "DELETE", f"trash/{item['id']}?permanent=true").status == 204
    assert fill(channel, "q") == 10


def test_amqp_without_confirms_is_blocked(broker, channel):
    limit(broker, 0)
    with connect(broker) as publisher:
        reasons = []
        publisher.add_on_connection_blocked_callback(lambda _, it: reasons.append(it.method.reason))
        publisher.channel().basic_publish("", "q", b"x")
        eventually(lambda: publisher.process_data_events(0.05) or reasons)
        assert "storage quota" in reasons[0]
        arrives_only_after_the_quota(broker, channel)


def test_amqp_1_0_gets_no_credit(broker, channel):
    limit(broker, 0)
    connection = BlockingConnection(f"amqp://guest:guest@127.0.0.1:{broker.ports['amqp']}", timeout=20)
    sender = connection.create_sender("/queues/q")
    with pytest.raises(Timeout):
        connection.wait(lambda: sender.credit > 0, timeout=0.3)
    limit(broker, -1)
    sender.send(Message("x"))
    connection.close()
    assert message_count(channel, "q") == 1


def test_mqtt_is_refused_where_it_can_be_told_and_waits_otherwise(broker, channel):
    channel.queue_bind("q", "amq.topic", "plant")
    port = broker.ports["mqtt"]
    with Client(port, V5) as new, Client(port, V3) as old:
        limit(broker, QUOTA)
        assert new.publish("state", bytes(QUOTA), retain=True) == "Success"
        assert new.publish("plant", b"x") == "Quota exceeded"
        assert new.publish("state", b"", retain=True) == "Success"
        assert metrics(broker)["blocked"] == 0
        limit(broker, 0)
        new.send("plant", b"x", 0)
        old.send("plant", b"x", 1)
        arrives_only_after_the_quota(broker, channel, 2)


def test_stomp_waits(broker, channel):
    limit(broker, 0)
    client = stomp.Connection12([("127.0.0.1", broker.ports["stomp"])], vhost="/")
    client.connect("guest", "guest", wait=True)
    client.send("/amq/queue/q", "x")
    arrives_only_after_the_quota(broker, channel)
    client.disconnect()


def test_a_stream_publisher_waits(broker, channel):
    channel.queue_declare("log", durable=True, arguments={"x-queue-type": "stream"})
    limit(broker, 0)

    async def publish():
        login = {"port": broker.ports["stream"], "username": "guest", "password": "guest"}
        async with rstream.Producer("127.0.0.1", **login) as producer:
            sending = asyncio.create_task(producer.send_wait("log", b"x", timeout=20))
            assert not (await asyncio.wait([sending], timeout=0.5))[0]
            limit(broker, -1)
            await sending

    asyncio.run(publish())
    assert metrics(broker)["bytes"] > 0
    channel.queue_delete("log")


def test_openwire_is_refused_and_keeps_consuming(broker, channel):
    with rawopenwire.OpenWire(broker.ports["any"]).login() as client:
        client.send("q")
        limit(broker, 0)
        with pytest.raises(rawopenwire.Refused, match="ResourceAllocation.*storage quota"):
            client.send("q")
        client.consume("q")
        client.ack(client.receive())
    eventually(lambda: metrics(broker)["bytes"] == 0)


def test_aws_clients_are_throttled(broker, channel):
    url = f"http://127.0.0.1:{broker.ports['aws']}"
    sqs, sns, kinesis = (wire.connect(url, service=name) for name in ("sqs", "sns", "kinesis"))
    queue, topic = sqs.get_queue_url(QueueName="q")["QueueUrl"], sns.create_topic(Name="t")["TopicArn"]
    kinesis.create_stream(StreamName="shards", ShardCount=1)
    sqs.send_message(QueueUrl=queue, MessageBody="x")
    limit(broker, 0)
    for call in (lambda: sqs.send_message(QueueUrl=queue, MessageBody="x"),
                 lambda: sns.publish(TopicArn=topic, Message="x"),
                 lambda: kinesis.put_record(StreamName="shards", Data=b"x", PartitionKey="k")):
        with pytest.raises(ClientError, match="storage quota"):
            call()
    [message] = sqs.receive_message(QueueUrl=queue)["Messages"]
    sqs.delete_message(QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"])
    assert metrics(broker)["bytes"] == 0


def test_a_bridge_holds_its_messages(broker, channel):
    limit(broker, 0)
    with connect(broker, "other") as connection:
        source = connection.channel()
        source.queue_declare("out", durable=True)
        source.basic_publish("", "out", b"x", PERSISTENT)
        ends = {"src-uri": "amqp:///other", "src-queue": "out", "dest-uri": "amqp://", "dest-queue": "q"}
        assert ask(broker, "PUT", "parameters/shovel/other/in", {"value": ends}).status == 201
        eventually(lambda: "storage quota" in str(ask(broker, "GET", "bridges").json))
        arrives_only_after_the_quota(broker, channel)
    ask(broker, "DELETE", "parameters/shovel/other/in")


def test_a_bridge_between_two_queues_drains_its_full_host(broker, channel):
    limit(broker, QUOTA)
    count = fill(channel, "q")
    channel.queue_declare("next", durable=True)
    ends = {"src-uri": "amqp://", "src-queue": "q", "dest-uri": "amqp://", "dest-queue": "next"}
    assert ask(broker, "PUT", "parameters/shovel/%2F/on", {"value": ends}).status == 201
    eventually(lambda: message_count(channel, "next") == count)
    ask(broker, "DELETE", "parameters/shovel/%2F/on")
    channel.queue_delete("next")


def test_a_retry_loop_with_copies_stops_near_the_quota(broker, channel):
    limit(broker, QUOTA)
    channel.exchange_declare("again", "fanout")
    channel.queue_declare("wait", durable=True, arguments={"x-message-ttl": 10, "x-dead-letter-exchange": "again"})
    channel.queue_declare("audit", durable=True)
    for queue in "q", "audit":
        channel.queue_bind(queue, "again")
    channel.basic_publish("", "q", BODY, PERSISTENT)
    ends = {"src-uri": "amqp://", "src-queue": "q", "dest-uri": "amqp://", "dest-queue": "wait", "hops": 0}
    assert ask(broker, "PUT", "parameters/shovel/%2F/loop", {"value": ends}).status == 201
    eventually(lambda: "storage quota" in str(ask(broker, "GET", "bridges").json))
    assert message_count(channel, "audit") * len(BODY) < 1.5 * QUOTA
    ask(broker, "DELETE", "parameters/shovel/%2F/loop")
    channel.exchange_delete("again")
    for queue in "wait", "audit":
        channel.queue_delete(queue)


@pytest.mark.parametrize("of", [LIMITS, "user-limits/guest"])
def test_rate_limits_apply_to_every_route_that_publishes(broker, channel, of):
    ask(broker, "PUT", "topics/%2F/t", {})
    ask(broker, "PUT", "data-streams/%2F/shards", {"shards": 1})
    routes = {"exchanges/%2F/amq.default/publish": TEXT, "queues/%2F/q/send": {"body": "x"},
              "topics/%2F/t/publish": {"message": "x"}, "data-streams/%2F/shards/records": {"data": "x", "partition_key": "k"}}
    limit(broker, 0, "max-publishes-per-second", of)
    answers = [ask(broker, "POST", *route) for route in routes.items()]
    assert [(it.status, it.headers["retry-after"]) for it in answers] == [(429, "1")] * len(routes)
    limit(broker, -1, "max-publishes-per-second", of)
    assert [ask(broker, "POST", *route).status for route in routes.items()] == [200] * len(routes)
    ask(broker, "DELETE", "data-streams/%2F/shards?permanent=true")


@pytest.mark.heavy
def test_the_quota_holds_through_a_standby_and_a_failover(tmp_path):
    with Cluster(tmp_path, STABLE_LEADER) as cluster:
        leader, standby = cluster.leader(), cluster.standby()
        limit(standby, QUOTA)
        with standby.connect() as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare("q", durable=True)
            assert fill(channel, "q") == 10
        leader.kill()
        cluster.leader(60)
        with cluster.standby().connect() as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            assert fill(channel, "q") == 0
            assert len(get_all(channel, "q")) == 10
            eventually(lambda: metrics(cluster.leader())["bytes"] == 0)
            assert fill(channel, "q") == 10
