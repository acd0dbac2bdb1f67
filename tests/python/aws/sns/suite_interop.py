"""Other protocols, and the programs of others."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pika
from botocore.client import BaseClient

import mqttclient
import rawstomp
from broker import Broker
from helpers import Consumer
from sqs.suite_clients import KEYS, NODE_TESTS

from .objects import Queue, Topic, attribute, texts
from .servers import Hook


def test_all_protocols_meet_at_one_topic(
    broker: Broker, sqs: BaseClient, topic: Topic, hook: Hook
) -> None:
    wanted = {"region": ["eu"], "price": [{"numeric": [">", 100]}]}
    queue = topic.queue(sqs, FilterPolicy=wanted)
    topic.hook(hook, FilterPolicy=wanted)
    with (
        pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as amqp,
        rawstomp.Stomp(broker.ports["stomp"]) as stomp,
        mqttclient.Client(broker.ports["mqtt"]) as mqtt,
    ):
        channel = amqp.channel()
        channel.confirm_delivery()
        bound = channel.queue_declare("", exclusive=True).method.queue
        channel.queue_bind(
            bound, "amq.topic", topic.name, {"x-sns-filter-policy": json.dumps(wanted)}
        )
        mqtt.subscribe(topic.name)
        for price in (99, 101):
            headers = {"region": "eu", "price": price}
            channel.basic_publish(
                "amq.topic", topic.name, f"amqp {price}", pika.BasicProperties(headers=headers)
            )
            stomp.request(
                "SEND", f"stomp {price}".encode(), destination=f"/topic/{topic.name}", **headers
            )
            mqtt.publish(topic.name, f"mqtt {price}", UserProperty=list(texts(headers).items()))
            attributes = {"region": attribute("eu"), "price": attribute(str(price), "Number")}
            topic.publish(f"sns {price}", Subject="s", MessageAttributes=attributes)
        expected = ["amqp 101", "stomp 101", "mqtt 101", "sns 101"]
        got = Consumer(channel, bound)
        got.wait_for(4)
        assert [body.decode() for body in got.bodies] == expected
        assert b"sns 99" in [mqtt.receive().payload for _ in range(8)]
        channel.basic_publish(
            "amq.topic", topic.name, b"\xff", pika.BasicProperties(headers=headers)
        )
    expected.append("/w==")
    envelopes = queue.envelopes(5)
    assert [envelope["Message"] for envelope in envelopes] == expected
    assert {envelope["MessageAttributes"]["price"]["Value"] for envelope in envelopes} == {"101"}
    assert envelopes[-1]["MessageAttributes"]["Isthmus.Encoding"]["Value"] == "base64"
    assert {hook.next().json["Message"] for _ in expected} == set(expected)


def test_aws_cli(url: str, sqs: BaseClient, name: str) -> None:
    def cli(*words: str) -> str:
        command = [
            Path(sys.executable).with_name("aws"),
            "sns",
            "--endpoint-url",
            url,
            "--output",
            "text",
            *words,
        ]
        return subprocess.check_output(
            command, env=os.environ | KEYS, text=True, timeout=60
        ).strip()

    queue, arn = Queue(sqs), cli("create-topic", "--name", name)
    cli("subscribe", "--topic-arn", arn, "--protocol", "sqs", "--notification-endpoint", queue.arn)
    cli("publish", "--topic-arn", arn, "--message", "hello")
    assert queue.messages() == ["hello"]


def test_javascript_and_amazons_validator(tmp_path: Path, certificates: Path) -> None:
    # The validator fetches certificates by HTTPS only.
    settings = {
        "listeners.aws": "off",
        "listeners.awss": "127.0.0.1:0",
        "aws.sns.targets": "127.0.0.1",
        "tls.certificate": certificates / "server.pem",
        "tls.key": certificates / "server.key",
    }
    with Broker(tmp_path / "data", settings) as broker:
        environment = {
            "ISTHMUS_TEST_SQS": f"https://127.0.0.1:{broker.ports['awss']}",
            "NODE_EXTRA_CA_CERTS": str(certificates / "ca.pem"),
        }
        subprocess.run(
            ["node", "--test", "sns.test.js"],
            cwd=NODE_TESTS,
            env=os.environ | KEYS | environment,
            timeout=90,
            check=True,
        )
