"""History, traffic by protocol and the flow map, after known traffic from real clients."""

import contextlib

import boto3
import pytest

import mqttclient
from broker import Broker
from helpers import eventually, message_count
from test_management import ask
from test_monitoring import connect

DEVICES = 30


def get(broker, path, **login):
    answer = ask(broker, "GET", path, **login)
    assert answer.status == 200, answer
    return answer.json


def flow(broker, query="", **login):
    """The nodes by their id, and the rates of the edges by their ends."""
    answer = get(broker, f"flow/%2F?limit=50&{query}", **login)
    return ({node["id"]: node for node in answer["nodes"]},
            {(edge["from"], edge["to"]): edge["rate"] for edge in answer["edges"]})


def use_amqp(broker, stack):
    channel = stack.enter_context(connect(broker, "shop")).channel()
    channel.confirm_delivery()
    for exchange in ["events", "archive"]:
        channel.exchange_declare(exchange, "fanout")
    channel.exchange_bind("archive", "events")
    for queue in ["dead", "copies", "unused", "moved"]:
        channel.queue_declare(queue, durable=True)
    channel.queue_declare("orders", arguments={
        "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"})
    channel.queue_bind("orders", "events")
    channel.queue_bind("copies", "archive")
    bridge = {"value": {"src-queue": "copies", "dest-queue": "moved"}}
    assert ask(broker, "PUT", "parameters/shovel/%2F/mover", bridge).status == 201
    for _ in range(20):
        channel.basic_publish("events", "", b"order")
    channel.basic_reject(channel.basic_get("orders")[0].delivery_tag, requeue=False)
    eventually(lambda: message_count(channel, "moved") == 20)


def use_mqtt(broker, stack):
    def client(name):
        return stack.enter_context(mqttclient.Client(broker.ports["mqtt"], client_id=name))

    display = client("display")
    display.subscribe("plant/#")
    for number in range(DEVICES):
        client(f"sensor-{number}").publish(f"plant/{number}", b"21")
        display.receive()


def use_aws(broker):
    options = {"endpoint_url": f"http://127.0.0.1:{broker.ports['aws']}",
               "region_name": "us-east-1", "aws_access_key_id": "test",
               "aws_secret_access_key": "test"}
    sqs, sns = boto3.client("sqs", **options), boto3.client("sns", **options)
    url = sqs.create_queue(QueueName="encode")["QueueUrl"]
    # A delay makes SNS deliver through an outbox.
    sqs.create_queue(QueueName="later", Attributes={"DelaySeconds": "60"})
    topic = sns.create_topic(Name="uploads")["TopicArn"]
    for queue in ["encode", "later"]:
        sns.subscribe(TopicArn=topic, Protocol="sqs",
                      Endpoint=f"arn:aws:sqs:us-east-1:000000000000:{queue}")
    for _ in range(3):
        sns.publish(TopicArn=topic, Message="video")
    sqs.send_message(QueueUrl=url, MessageBody="direct")
    assert len(sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10)["Messages"]) == 4
    # What ended connections have sent must still count.
    sqs.close()
    sns.close()


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    """Nobody has requested statistics of it before its traffic was over."""
    with Broker(tmp_path_factory.mktemp("flow") / "data") as one, contextlib.ExitStack() as stack:
        use_amqp(one, stack)
        use_mqtt(one, stack)
        use_aws(one)
        eventually(lambda: last(one, "topics/%2F/uploads")["deliver"] == 6)
        eventually(lambda: any(end.startswith("consumer:sqs") for _, end in flow(one)[1]))
        yield one


def last(broker, path):
    return {name: values[-1] for name, values in get(broker, f"{path}/history")["series"].items()}


def test_objects_have_history_from_before_the_first_request(broker):
    for path, series, total in [("queues/%2F/orders", "publish", 20),
                                ("exchanges/%2F/events", "publish_out", 40),
                                ("topics/%2F/uploads", "publish", 3),
                                ("bridges/%2F/mover", "forwarded", 20)]:
        history = get(broker, f"{path}/history?series={series}")
        values = history["series"][series]
        assert (values[0], values[-1]) == (0, total), path
        assert history["timestamps"] == sorted(set(history["timestamps"]))
        assert ask(broker, "GET", f"{path}-missing/history").status == 404


def test_lists_have_samples(broker):
    ranges = "lengths_age=60&lengths_incr=1&msg_rates_age=60&msg_rates_incr=1"

    def newest(kind, name, details):
        rows = get(broker, f"{kind}/%2F?page=1&name={name}&{ranges}")["items"]
        return details(rows[0])["samples"][0]["sample"]

    eventually(lambda: newest("queues", "orders", lambda row: row["messages_details"]) == 19)
    eventually(lambda: newest(
        "exchanges", "events", lambda row: row["message_stats"]["publish_in_details"]) == 20)
    assert ask(broker, "GET", "queues?lengths_age=9999&lengths_incr=1").status == 400


def test_each_message_counts_for_one_protocol(broker):
    traffic = {one["protocol"]: one for one in get(broker, "traffic")}
    counts = {name: (one["received"], one["delivered"]) for name, one in traffic.items()}
    assert counts == {"amqp091": (20, 1), "mqtt": (DEVICES, DEVICES), "sqs": (1, 4), "sns": (3, 6),
                      "bridge": (20, 20), "amqp10": (0, 0), "stomp": (0, 0), "openwire": (0, 0), "stream": (0, 0),
                      "kinesis": (0, 0), "firehose": (0, 0), "federation": (0, 0), "http": (0, 0)}
    assert traffic["mqtt"]["connections"] == DEVICES + 1
    eventually(lambda: last(broker, "traffic")["sns_delivered"] == 6)
    sample = f'isthmus_protocol_received_total{{protocol="mqtt"}} {DEVICES}'
    eventually(lambda: sample in broker.get("/metrics")[1])


def test_the_map_groups_clients_and_folds_internal_queues(broker):
    nodes, edges = flow(broker)
    shop, sensors = "producer:amqp091:application:shop", "producer:mqtt:application:sensor-"
    bridge_in, bridge_out = 'bridge:3:"/":mover', 'bridge:0:"/":mover'
    assert set(edges) == {
        (shop, "exchange:events"), ("exchange:events", "queue:orders"),
        ("exchange:events", "exchange:archive"), ("exchange:archive", "queue:copies"),
        ("queue:copies", bridge_in), (bridge_out, "queue:moved"), ("queue:orders", "queue:dead"),
        ("queue:orders", "consumer:amqp091:application:shop"),
        (sensors, "exchange:amq.topic"), ("exchange:amq.topic", "consumer:mqtt:application:display"),
        ("producer:sns:user:guest", "topic:uploads"), ("topic:uploads", "queue:encode"),
        ("topic:uploads", "queue:later"), ("producer:sqs:user:guest", "queue:encode"),
        ("queue:encode", "consumer:sqs:user:guest")}
    assert edges["exchange:events", "exchange:archive"] is None, "it is not measured"
    assert (nodes[sensors]["name"], nodes[sensors]["count"]) == ("sensor-*", DEVICES)
    assert nodes["queue:orders"]["messages"] == 19


def test_the_map_is_narrowed_and_limited(broker):
    assert "queue:unused" not in flow(broker)[0]
    assert "queue:unused" in flow(broker, "idle=true")[0]
    assert set(flow(broker, "name=UNUSED")[0]) == {"queue:unused"}
    assert set(flow(broker, "focus=queue:later")[0]) == {
        "producer:sns:user:guest", "topic:uploads", "queue:later"}
    queues = [node for node in get(broker, "flow/%2F?limit=2")["nodes"] if node["column"] == 2]
    assert [node["count"] for node in queues if node["kind"] == "more"] == [4]
    assert len(queues) == 3
    for query in ["focus=orders", "limit=0"]:
        assert ask(broker, "GET", f"flow/%2F?{query}").status == 400


def test_users_see_only_their_virtual_hosts_and_their_own_clients(broker):
    login = {"user": "viewer:a good password"}
    ask(broker, "PUT", "users/viewer", {"password": "a good password", "tags": "management"})
    for path in ["flow/%2F", "exchanges/%2F/events/history", "topics/%2F/uploads/history",
                 "bridges/%2F/mover/history"]:
        assert ask(broker, "GET", path, **login).status in (401, 403), path
    ask(broker, "PUT", "permissions/%2F/viewer", {"configure": "", "write": "", "read": ".*"})
    nodes, edges = flow(broker, **login)
    clients = [node for node in nodes.values() if node["kind"] in ("producer", "consumer")]
    assert ("producer:mqtt:protocol:", "exchange:amq.topic") in edges
    assert all(node["name"] == "" and "connection" not in node for node in clients)
