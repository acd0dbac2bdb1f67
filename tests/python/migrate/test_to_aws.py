"""The plan for SQS and SNS, and moves to SQS, which a second Isthmus serves."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import boto3
import pika
import pytest
from pika.adapters.blocking_connection import BlockingChannel

import stomp
from helpers import eventually
from moving import NewBroker, checksum

PLAN = ("plan-aws", "--region", "eu-west-1", "--duration", "0")
OPTIONS = [
    f"--option=aws-{option}"
    for option in ("region=eu-west-1", "access-key-id=test", "secret-access-key=test")
]
KEY = "x-isthmus-routing-key"
TEMPLATE = '${1 + 1} %{if true}"é\\'
LARGE = b"\xff" * 900_000

BINDINGS = {
    "all": [("events", "#", {}), ("copies", "", {})],
    "eu.orders": [("events", "eu.#", {}), ("events", "#.urgent", {}), ("jobs", "eu", {})],
    "eu-orders": [("match", "", {"x-match": "any", "kind": "a", "size": 3})],
    TEMPLATE: [("jobs", TEMPLATE, {}), ("match", "", {"kind": "a", "size": 3})],
    "wider": [("events", "eu.*", {})],
    "dead": [("dlx", "", {})],
}


def client(broker: NewBroker, service: str) -> Any:
    session = boto3.Session("test", "test", region_name="eu-west-1")
    return session.client(service, endpoint_url=f"http://127.0.0.1:{broker.ports['aws']}")


def connect(broker: NewBroker) -> BlockingChannel:
    channel = pika.BlockingConnection(
        pika.ConnectionParameters(*broker.amqp, heartbeat=0)
    ).channel()
    channel.confirm_delivery()
    return channel


def subscribe(broker: NewBroker, destination: str, headers: dict[str, str]) -> stomp.Connection12:
    connection = stomp.Connection12([("127.0.0.1", broker.ports["any"])])
    receipt = stomp.listener.WaitingListener("subscribed")
    connection.set_listener("", receipt)
    connection.connect("guest", "guest", wait=True, headers={"host": "/", "client-id": "shop"})
    connection.subscribe(destination, "1", "client", headers, receipt="subscribed")
    receipt.wait_on_receipt()
    return connection


@pytest.fixture
def new(tmp_path: Path) -> Iterator[NewBroker]:
    with NewBroker(tmp_path / "new") as broker:
        yield broker


def populate(broker: NewBroker) -> None:
    channel = connect(broker)
    kinds = {"events": "topic", "jobs": "direct", "match": "headers", "spread": "x-consistent-hash"}
    for name, kind in (kinds | {"copies": "fanout", "dlx": "fanout"}).items():
        channel.exchange_declare(name, kind, durable=True)
    dead = {"x-dead-letter-exchange": "dlx"}
    queues = {
        "work": {"x-queue-type": "quorum", "x-delivery-limit": 3} | dead,
        "serial": {"x-single-active-consumer": True} | dead,
        "wait": {"x-message-ttl": 5000} | dead,
        "large": {"x-max-priority": 5},
        "log": {"x-queue-type": "stream"},
        "n" * 200: {"x-message-ttl": 90_000},
    }
    for name in (*queues, *BINDINGS):
        channel.queue_declare(name, durable=True, arguments=queues.get(name))
        for binding in BINDINGS.get(name, []):
            channel.queue_bind(name, *binding)
    channel.exchange_bind("spread", "copies")
    channel.basic_publish("", "large", LARGE, pika.BasicProperties(delivery_mode=2))
    channel.connection.close()
    sqs, sns = client(broker, "sqs"), client(broker, "sns")
    sqs.create_queue(
        QueueName="bills.fifo", Attributes={"FifoQueue": "true", "VisibilityTimeout": "44"}
    )
    sns.subscribe(
        TopicArn=sns.create_topic(Name="bills.fifo", Attributes={"FifoTopic": "true"})["TopicArn"],
        Protocol="sqs",
        Endpoint="arn:aws:sqs:eu-west-1:000000000000:bills.fifo",
        Attributes={"FilterPolicy": '{"a":["b"]}'},
    )


def test_the_plan_says_what_each_object_becomes(new: NewBroker, tmp_path: Path) -> None:
    populate(new)
    channel = connect(new)
    subscriber = subscribe(new, "/queue/all", {"selector": "size > 2"})
    channel.basic_publish("", "work", b"x", pika.BasicProperties(headers={"x-delay": 1}))
    out = ("--out", str(tmp_path / "aws"))
    report = json.JSONDecoder().raw_decode(new.migrate(*PLAN, *out, "--json", status=2))[0]
    subscriber.disconnect()
    items = [f"{it['outcome']} {it['subject']}: {it['detail']}" for it in report["items"]]
    for expected in (
        "unsupported queue large: SQS has no priorities",
        "manual queue large: .*1 MiB",
        "manual queue large: .*base64",
        "unsupported queue all: .*size > 2",
        "unsupported queue work: .*15 minutes",
        "unsupported queue wait: .*delay queue",
        "unsupported queue log: .*stream",
        "manual queue serial: no messages were seen",
        "changed queue dead: no messages were seen",
        "manual exchange events: wider may get more",
        "unsupported exchange spread: no topic",
        "unsupported exchange copies: .*exchange spread",
    ):
        assert any(re.match(expected, item) for item in items), (expected, items)
    queues, topics = report["resources"]["queues"], report["resources"]["topics"]
    names = {queue["source"]: name for name, queue in queues.items()}
    assert set(names) == {*BINDINGS, "work", "serial", "large", "n" * 200, "bills.fifo", None}
    assert all(re.fullmatch(r"[\w-]{1,80}(\.fifo)?", name, re.ASCII) for name in queues)
    assert queues["work"]["redrive"] == {"queue": "dead", "receives": 4}
    assert queues["serial.fifo"]["redrive"]["queue"].endswith(".fifo")
    assert queues["bills.fifo"]["attributes"]["VisibilityTimeout"] == "44"
    assert queues[names["n" * 200]]["attributes"]["MessageRetentionPeriod"] == "90"
    policy = json.loads(topics["events"]["subscriptions"][names["eu.orders"]]["FilterPolicy"])
    assert sorted(policy[KEY], key=str) == [
        "eu",
        "urgent",
        {"prefix": "eu."},
        {"suffix": ".urgent"},
    ]
    assert topics["bills.fifo"]["subscriptions"]["bills.fifo"]["FilterPolicy"] == '{"a":["b"]}'
    assert not channel.basic_get("large")[0].redelivered
    assert "other content" in new.migrate(*PLAN, *out, "--prefix", "shop-", status=1)
    assert "no queue 'log'" in new.migrate(*PLAN, "--fifo", "log", status=1)
    assert "FIFO queue wait.fifo" in new.migrate(*PLAN, "--fifo=wait", "--include=wait", status=2)


def test_a_queue_moves_to_sqs_and_back(new: NewBroker, tmp_path: Path) -> None:
    channel, bodies = connect(new), [b"text", b"\xff\x00", b""]
    channel.queue_declare("orders", durable=True, arguments={"x-message-deduplication": True})
    channel.queue_bind("orders", "amq.topic", "#")
    for n, body in enumerate(bodies):
        headers = {"n": n, "x-deduplication-header": str(n)}
        sent = pika.BasicProperties(delivery_mode=2, headers=headers, message_id=str(n))
        channel.basic_publish("amq.topic", f"eu.{n}", body, sent)
    with NewBroker(tmp_path / "aws") as aws:
        sqs, name = client(aws, "sqs"), "sqs://orders"
        url = sqs.create_queue(QueueName="orders")["QueueUrl"]
        move = ("move", "orders", *OPTIONS, "--detach", "--to")
        assert "SQS: " in new.migrate(*move, url + "-missing", status=1)
        new.migrate(*move, url)
        status = new.wait(name, lambda status: status["here"] == 0)
        assert status["forward"]["stored"] == {"count": 3, "checksum": checksum(bodies)}
        assert (status["to"], status["client_count"]) == (url, 0)
        assert "finish it first" in new.migrate(*move, url + "-other", status=1)
        receive = {"QueueUrl": url, "MessageAttributeNames": ["All"], "VisibilityTimeout": 600}
        [held] = sqs.receive_message(**receive)["Messages"]
        assert held["MessageAttributes"][KEY]["StringValue"].startswith("eu.")

        new.migrate("rollback", name, "--detach")
        new.wait_taken(name, "back", 2)
        eventually(lambda: "1 messages are still in SQS" in new.migrate("finish", name, status=1))
        sqs.change_message_visibility(
            QueueUrl=url, ReceiptHandle=held["ReceiptHandle"], VisibilityTimeout=0
        )
        new.wait(name, lambda status: status["here"] == 3)
        for _ in bodies:
            method, got, body = channel.basic_get("orders")
            n = got.headers["n"]
            assert (method.exchange, method.routing_key) == ("amq.topic", f"eu.{n}")
            assert (body, got.message_id) == (bodies[n], str(n))
            assert KEY not in got.headers
        channel.close()

        new.migrate("move", name, "--detach")
        new.wait(name, lambda status: status["here"] == 0)
        again = sqs.receive_message(**receive, MaxNumberOfMessages=10)["Messages"]
        assert {it["MessageAttributes"][KEY]["StringValue"] for it in again} == {
            "eu.0",
            "eu.1",
            "eu.2",
        }
        assert "6 read, 6 written" in new.migrate("finish", "--all")
