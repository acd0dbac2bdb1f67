"""OpenTofu applies a plan to moto, and SNS then routes as the exchanges do."""

import contextlib
import json
from pathlib import Path
from typing import Any

import pika
import pytest

import test_to_aws
import test_to_aws_routing
from aws_account import Account
from helpers import get_all
from moving import NewBroker
from rawstomp import Stomp
from test_mqtt import api
from test_to_aws import BINDINGS, KEY, LARGE, OPTIONS, PLAN, TEMPLATE, client, connect, populate
from test_to_aws_traffic import traffic

pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(1800)]

new = test_to_aws.new

ROUTING_KEYS = ("", "eu", "eu.a", "eu.a.b", "europe", "urgent", "a.urgent", "insurgent", TEMPLATE)
HEADERS = ({}, {"kind": "a"}, {"kind": "b", "size": 3}, {"kind": "a", "size": 3}, {"size": 4})


def drain(sqs: Any, url: str) -> list[bytes]:
    bodies = []
    while batch := sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10).get("Messages"):
        for message in batch:
            bodies.append(message["Body"].encode())
            sqs.delete_message(QueueUrl=url, ReceiptHandle=message["ReceiptHandle"])
    return bodies


def compare_routing(broker: NewBroker, account: Account) -> None:
    channel = connect(broker)
    cases = [(name, key, {}) for name in ("events", "jobs", "dlx") for key in ROUTING_KEYS]
    for exchange, key, headers in cases + [("match", "", headers) for headers in HEADERS]:
        body = f"{exchange} {key} {headers}"
        channel.basic_publish(exchange, key, body, pika.BasicProperties(headers=headers))
        attributes = {
            name: {"DataType": "Number" if name == "size" else "String", "StringValue": str(value)}
            for name, value in (headers | {KEY: key}).items()
            if value
        }
        arn = account.outputs["topics"][exchange]
        account.sns.publish(TopicArn=arn, Message=body, MessageAttributes=attributes)
    for queue in BINDINGS:
        here = get_all(channel, queue)
        extra = [b"events eu.a.b {}"] if queue == "wider" else []
        assert here
        assert sorted(drain(account.sqs, account.queue_url(queue))) == sorted(here + extra), queue


@pytest.mark.parametrize("seed", range(1, 40))
def test_generated_topologies(new: NewBroker, seed: int) -> None:
    test_to_aws_routing.compare(new, seed)


def check_policies(account: Account) -> None:
    """moto cannot enforce them: it takes batch requests for actions of their own."""
    names = {it["url"].rpartition("/")[2] for it in account.outputs["moves"]["queues"].values()}
    receiving = ["ReceiveMessage", "DeleteMessage", "ChangeMessageVisibility"]
    for policy, actions in {"move-1": ["SendMessage"], "rollback-1": receiving}.items():
        version = account.iam.get_policy_version(
            PolicyArn=account.outputs["policies"][policy], VersionId="v1"
        )
        queues, _bucket = version["PolicyVersion"]["Document"]["Statement"]
        assert set(queues["Action"]) == {f"sqs:{it}" for it in ("GetQueueAttributes", *actions)}
        assert {arn.rpartition(":")[2] for arn in queues["Resource"]} == names


def test_opentofu_applies_the_plan(
    new: NewBroker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    populate(new)
    with contextlib.closing(Account(tmp_path / "aws")) as account:
        print(new.migrate(*PLAN, "--out", str(account.folder), status=2))
        account.tofu("fmt", "-check", "-diff")
        account.apply()
        compare_routing(new, account)
        check_policies(account)
        work = account.sqs.get_queue_attributes(
            QueueUrl=account.queue_url("work"), AttributeNames=["All"]
        )
        assert json.loads(work["Attributes"]["RedrivePolicy"])["maxReceiveCount"] == 4

        config = tmp_path / "isthmus.toml"
        config.write_text(f'{account.outputs["grant"]}endpoints = ["{account.url}"]\n')
        monkeypatch.setenv("ISTHMUS_CONFIG", str(config))
        monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
            monkeypatch.setenv(name, "test")
        new.crash()
        channel, bodies = connect(new), [b"%d" % n for n in range(25)]
        for body in bodies:
            channel.basic_publish("", "serial", body)
        new.migrate("move", "--all", "--to", account.moves, f"--option=aws-endpoint={account.url}")
        for name, count in {"sqs://large": 1, "sqs://serial": len(bodies)}.items():
            new.wait_taken(name, "forward", count)
            new.migrate("rollback", name)
            new.wait_taken(name, "back", count)
        assert get_all(channel, "large") == [LARGE]
        new.migrate("move", "sqs://serial")
        new.wait_taken("sqs://serial", "forward", 2 * len(bodies))
        received: list[bytes] = []
        # A long poll that the rollback has left behind hides messages for 30 s.
        new.wait(
            "sqs://serial",
            lambda _: (
                received.extend(drain(account.sqs, account.queue_url("serial")))
                or len(received) >= len(bodies)
            ),
            300,
        )
        assert received == bodies
        new.migrate("finish", "--all")

        new.migrate(*PLAN, "--out", str(account.folder), "--fifo=work", "--force", status=2)
        assert "prevent_destroy" in account.tofu("plan", "-refresh=false", status=1)


def test_both_legs_share_a_queue(new: NewBroker, tmp_path: Path) -> None:
    with NewBroker(tmp_path / "old") as old, NewBroker(tmp_path / "aws") as aws:
        sqs, producer = client(aws, "sqs"), connect(old)
        url = sqs.create_queue(QueueName="orders")["QueueUrl"]
        for channel in (producer, connect(new)):
            channel.queue_declare("orders", durable=True)
        new.migrate("move", "orders", "--from", f"amqp://guest@127.0.0.1:{old.ports['amqp']}")
        new.migrate("move", "orders", "--to", url, *OPTIONS)
        producer.basic_publish("", "orders", b"small")
        new.wait_taken("sqs://orders", "forward", 1)
        assert "still fills" in new.migrate("finish", "sqs://orders", status=1)
        producer.basic_publish("", "orders", LARGE)
        new.wait_taken("sqs://orders", "forward", 2)
        assert "did not move" in new.migrate("finish", "sqs://orders", status=1)
        assert "roll it back first" in new.migrate("rollback", "orders", status=1)
        new.migrate("rollback", "--all")
        new.wait_taken("orders", "back", 1)
        assert get_all(producer, "orders") == [b"small"]
        assert "resume it first" in new.migrate("move", "sqs://orders", status=1)


def test_finish_waits_for_messages_that_are_not_due(new: NewBroker, tmp_path: Path) -> None:
    with NewBroker(tmp_path / "aws") as aws, Stomp(new.ports["any"]) as producer:
        sqs = client(aws, "sqs")
        to, source = (sqs.create_queue(QueueName=name)["QueueUrl"] for name in ("out", "in"))
        for name in ("out", "in"):
            connect(new).queue_declare(name, durable=True)
        producer.write(
            b"SEND\ndestination:/queue/out\nAMQ_SCHEDULED_CRON:0 0 1 1 *\nreceipt:r\n\n\0"
        )
        producer.read("RECEIPT")
        new.migrate("move", "out", "--to", to, *OPTIONS)
        assert "scheduled messages" in new.migrate("finish", "sqs://out", status=1)
        sqs.send_message(QueueUrl=source, MessageBody="later", DelaySeconds=900)
        new.migrate("move", "in", "--from", source.removesuffix("/in"), *OPTIONS)
        assert "still in SQS" in new.migrate("finish", "in", status=1)


def test_finish_names_the_direction_of_a_prepared_move(new: NewBroker, tmp_path: Path) -> None:
    with NewBroker(tmp_path / "old") as old:
        for channel in (connect(old), here := connect(new)):
            channel.queue_declare("orders", durable=True)
        new.migrate("prepare", "orders", "--from", f"amqp://guest@127.0.0.1:{old.ports['amqp']}")
        here.basic_consume("orders", print)
        assert "has consumers here" in new.migrate("finish", "orders", status=1)
        here.close()
        assert "stays at the old broker" in new.migrate("finish", "orders")


@pytest.mark.parametrize("protocol", ["stomp", "jms"])
def test_a_durable_subscription_moves(new: NewBroker, tmp_path: Path, protocol: str) -> None:
    options = OPTIONS.copy()
    if protocol == "stomp":
        headers = {"activemq.subscriptionName": "large", "selector": "size > 2"}
        test_to_aws.subscribe(new, "/topic/prices", headers).disconnect()
        options += ["--option=filter=size > 2", "--option=unselected=drop"]
    else:
        name = "jms-subscription-shop:large"
        api(new, "PUT", "users/shop", {"password": "secret", "tags": ""})
        api(
            new,
            "PUT",
            "permissions/%2F/shop",
            dict.fromkeys(("configure", "write", "read"), "^jms-"),
        )
        body = {"durable": True, "arguments": {"x-jms-user": "shop"}}
        api(new, "PUT", f"queues/%2F/{name}", body)
        binding = {"routing_key": "prices", "arguments": {"x-jms-selector": "size > 2"}}
        api(new, "POST", f"bindings/%2F/e/amq.topic/q/{name}", binding)
    channel = connect(new)
    for size in (1, 3):
        sent = pika.BasicProperties(delivery_mode=2, headers={"size": size})
        channel.basic_publish("amq.topic", "prices", str(size), sent)
    report = json.JSONDecoder().raw_decode(new.migrate(*PLAN, "--json", status=2))[0]
    assert any("selector" in item["detail"] for item in report["items"]), report
    [(name, queue)] = [it for it in report["resources"]["queues"].items() if it[1]["source"]]
    assert queue["options"] == ({"dest-jms": True} if protocol == "jms" else {})
    with NewBroker(tmp_path / "aws") as aws:
        sqs = client(aws, "sqs")
        url = sqs.create_queue(QueueName=name)["QueueUrl"]
        new.migrate("move", queue["source"], "--to", url, *options)
        new.wait(f"sqs://{queue['source']}", lambda status: status["here"] == 0)
        assert drain(sqs, url) == [b"3"]
        channel.basic_publish("amq.topic", "prices", "4", sent)
        new.wait_taken(f"sqs://{queue['source']}", "forward", 2)
        new.migrate("rollback", "--all")
        new.wait(f"sqs://{queue['source']}", lambda status: status["here"] == 1)


def test_a_move_inspects_a_queue_that_consumers_keep_empty(new: NewBroker, tmp_path: Path) -> None:
    sent = {"headers": {"NServiceBus.MessageId": "1"}}
    with NewBroker(tmp_path / "aws") as aws, traffic(new, "busy", sent):
        url = client(aws, "sqs").create_queue(QueueName="busy")["QueueUrl"]
        assert "NServiceBus" in new.migrate("move", "busy", "--to", url, *OPTIONS, status=1)
