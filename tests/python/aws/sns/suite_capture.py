"""`aws.sns.capture`: SMS, push and mail go to queues that only the management API shows."""

import json
import subprocess
from collections.abc import Iterator

import pika
import pytest

from broker import Broker, binary
from helpers import channel_closes, eventually
from iam import make_user
from test_mqtt import api, permit
from wire import refused

from .objects import Topic, fetch, sns_and_sqs
from .providers import Application, open_as, total

NUMBER = "+15555550123"
QUEUE = "amq.sns.mobile.captured-sms"


@pytest.fixture
def capturing(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    settings = {
        "aws.sns.capture": "true",
        "aws.sns.grants": '[{users = ["tester"], vhosts = ["/"], read_captured = true}]',
    }
    with Broker(tmp_path_factory.mktemp("capture"), settings) as started:
        yield started


def captured(broker: Broker, channel: str, count: int) -> list[dict]:
    def items() -> list[dict]:
        return api(broker, "GET", f"sns/%2F/captured?channel={channel}")[1]["items"]

    eventually(lambda: len(items()) == count)
    return items()


def cli(broker: Broker, *words: str) -> str:
    command = [binary(), *words, "--url", f"http://127.0.0.1:{broker.ports['http']}"]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def test_every_channel_is_captured(capturing: Broker) -> None:
    sns = sns_and_sqs(capturing)[0]
    topic, endpoint = Topic(sns), Application(sns, "GCM", PlatformCredential="any").endpoint()
    topic.subscribe("ops@example.com", "email")
    [confirmation] = captured(capturing, "mail", 1)
    fetch(confirmation["text"].split()[-1])
    topic.subscribe(NUMBER, "sms")
    topic.subscribe(endpoint, "application")
    sent = topic.publish("hello", Subject="Hi")["MessageId"]
    mail = captured(capturing, "mail", 2)[0]
    assert (mail["to"], mail["attributes"]) == ("ops@example.com", {"Subject": "Hi"})
    [push] = captured(capturing, "push", 1)
    assert push["to"] == endpoint
    assert json.loads(push["text"]) == {"message": {"token": "device", "data": {"default": "hello"}}}
    captured(capturing, "sms", 1)
    capturing.restart()
    [sms] = captured(capturing, "sms", 1)
    assert (sms["message_id"], sms["to"], sms["text"]) == (sent, NUMBER, "hello")
    assert NUMBER in cli(capturing, "captured")
    cli(capturing, "captured", "purge")
    assert api(capturing, "GET", "sns/%2F/captured")[1]["items"] == []


def test_the_queues_are_bounded(capturing: Broker) -> None:
    topic = Topic(sns_and_sqs(capturing)[0])
    topic.subscribe("ops@example.com", "email-json")
    fetch(json.loads(captured(capturing, "mail", 1)[0]["text"])["SubscribeURL"])
    for number in range(20):
        topic.publish(f"{number:02}" * 125_000)
    eventually(lambda: total(capturing, "captured_total") == 21)
    assert '"191919' in captured(capturing, "mail", 16)[0]["text"]


def test_only_administrators_and_granted_users_read(capturing: Broker) -> None:
    sns = sns_and_sqs(capturing)[0]
    plain = make_user(capturing, "plain")
    assert refused(plain.sns.publish, PhoneNumber=NUMBER, Message="a")[0] == "AuthorizationError"
    permit(capturing, "tester")
    for user in ["plain", "tester"]:
        api(capturing, "PUT", f"users/{user}", {"password": "secret", "tags": "monitoring"})
    with open_as(capturing, "plain", "trace/%2F?payload=true&seconds=1") as trace:
        sns.publish(PhoneNumber=NUMBER, Message="one-time password")
        assert b"one-time" not in trace.read()
    forged = {"routing_key": QUEUE, "payload": '{"text": "forged"}', "properties": {}}
    api(capturing, "POST", "exchanges/%2F/amq.default/publish", forged)
    assert captured(capturing, "sms", 1)[0]["text"] == "one-time password"
    assert b"one-time" in open_as(capturing, "tester", "sns/%2F/captured").read()
    get = {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}
    assert open_as(capturing, "plain", "sns/%2F/captured").status == 403
    assert open_as(capturing, "plain", f"queues/%2F/{QUEUE}/get", get).status == 403
    assert open_as(capturing, "plain", f"queues/%2F/{QUEUE}/messages").status == 403
    policy = {"pattern": ".*", "definition": {"message-ttl": 0, "dead-letter-exchange": "amq.fanout"}}
    api(capturing, "PUT", "policies/%2F/all", policy)
    sns.publish(PhoneNumber=NUMBER, Message="no policy applies")
    captured(capturing, "sms", 2)
    login = pika.PlainCredentials("plain", "secret")
    parameters = pika.ConnectionParameters("127.0.0.1", capturing.ports["amqp"], credentials=login)
    with pika.BlockingConnection(parameters) as connection:
        with channel_closes(403):
            connection.channel().basic_get(QUEUE)
        with channel_closes(403):
            connection.channel().queue_bind(QUEUE, "amq.topic", "#")


def test_the_command_line(capturing: Broker) -> None:
    cli(capturing, "push", "create", "GCM", "shop", "-a", "PlatformCredential=any")
    arn = cli(capturing, "push", "create-endpoint", "GCM", "shop", "device").strip()
    of_endpoint = ["GCM", "shop", arn.split("/")[-1]]
    cli(capturing, "push", "update-endpoint", *of_endpoint, "-a", "Enabled=false")
    assert cli(capturing, "push", "endpoints", "GCM", "shop").split()[-3:] == ["false", "-", "device"]
    cli(capturing, "push", "delete-endpoint", *of_endpoint)
    assert "app/GCM/shop" in cli(capturing, "push")
    cli(capturing, "push", "delete", "GCM", "shop")
    assert "shop" not in cli(capturing, "push")
    cli(capturing, "sms", "update", "-a", "DefaultSenderID=Shop")
    assert "Shop" in cli(capturing, "sms")
    cli(capturing, "sms", "opt-out", NUMBER)
    assert NUMBER in cli(capturing, "sms", "opt-outs")
    cli(capturing, "sms", "opt-in", NUMBER)
    assert NUMBER not in cli(capturing, "sms", "opt-outs")
