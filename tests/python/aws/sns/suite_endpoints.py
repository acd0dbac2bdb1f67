"""Web hooks, e-mail and Lambda."""

import base64
import json
import re
import ssl
import threading
import time
from pathlib import Path
from urllib.error import HTTPError

import pytest
from botocore.client import BaseClient

from broker import Broker
from helpers import eventually
from namespace import has_namespaces
from test_mqtt import api
from wire import connect, refused

from .objects import Queue, Topic, attribute, fetch, retries, verify
from .servers import Hook, Relay


def test_a_slow_web_hook_is_given_up_and_holds_up_nothing(topic: Topic, hook: Hook) -> None:
    topic.hook(hook, DeliveryPolicy=retries(1, at_once=1))
    over = threading.Event()
    hook.answer = lambda _: over.wait(60) and 200
    topic.publish("slow")
    first = hook.next()
    hook.answer = lambda _: 200
    topic.publish("quick")
    assert hook.next().json["Message"] == "quick"
    again = hook.next()
    over.set()
    assert again.body == first.body
    assert again.at - first.at > 10


@pytest.mark.parametrize("version", ["1", "2"])
def test_the_life_of_a_web_hook(broker: Broker, sns: BaseClient, hook: Hook, version: str) -> None:
    def listed() -> list[str]:
        return [
            s["SubscriptionArn"]
            for s in sns.list_subscriptions_by_topic(TopicArn=topic.arn)["Subscriptions"]
        ]

    topic = Topic(sns, SignatureVersion=version)
    assert topic.subscribe(f"{hook.url}/a?b=c", "http") == "pending confirmation"
    asked = hook.next()
    assert (asked.path, asked.headers["x-amz-sns-subscription-arn"]) == ("/a?b=c", None)
    assert listed() == ["PendingConfirmation"]
    topic.publish("too early")
    forged = "AAAA" + asked.json["Token"][4:]
    assert (
        refused(sns.confirm_subscription, TopicArn=topic.arn, Token=forged)[0] == "InvalidParameter"
    )
    for _ in range(2):
        fetch(asked.json["SubscribeURL"])
    sent = topic.publish("é", Subject="s")
    got = hook.next()
    assert (got.json["Message"], got.json["SignatureVersion"]) == ("é", version)
    assert got.headers["x-amz-sns-message-id"] == sent["MessageId"]
    assert got.headers["content-type"] == "text/plain; charset=UTF-8"
    assert listed() == [got.headers["x-amz-sns-subscription-arn"]]

    with pytest.raises(HTTPError, match="403"):
        fetch(got.json["UnsubscribeURL"].split("&Token")[0])
    fetch(got.json["UnsubscribeURL"])
    ended = hook.next()
    assert (ended.json["Type"], listed()) == ("UnsubscribeConfirmation", [])
    eventually(lambda: "(unsubscribe link)" in str(api(broker, "GET", "activity")[1]))
    topic.publish("too late")
    sns.confirm_subscription(
        TopicArn=topic.arn, Token=ended.json["Token"], AuthenticateOnUnsubscribe="true"
    )
    with pytest.raises(HTTPError, match="403"):
        fetch(got.json["UnsubscribeURL"])
    topic.publish("back")
    assert hook.next().json["Message"] == "back"
    for request in (asked, got, ended):
        assert request.headers["x-amz-sns-message-type"] == request.json["Type"]
        verify(request.json)


def test_https_raw_and_throttled(topic: Topic, tls: ssl.SSLContext) -> None:
    policy = {
        "requestPolicy": {"headerContentType": "application/json"},
        "throttlePolicy": {"maxReceivesPerSecond": 5},
    }
    with Hook(tls=tls).running() as hook:
        topic.hook(hook, RawMessageDelivery=True, DeliveryPolicy=policy)
        began = time.monotonic()
        for _ in range(4):
            topic.publish('{"default":"d","http":"h","https":"[]"}', MessageStructure="json")
        *_, last = [hook.next() for _ in range(4)]
    assert (last.body, last.headers["x-amz-sns-rawdelivery"]) == ("[]", "true")
    assert last.headers["content-type"] == "application/json"
    assert last.at - began >= 0.6


@pytest.mark.parametrize(("status", "attempts"), [(500, 3), (429, 3), (404, 1), (307, 1)])
def test_failures_end_in_the_dead_letter_queue(
    broker: Broker, sqs: BaseClient, topic: Topic, hook: Hook, status: int, attempts: int
) -> None:
    dead = Queue(sqs)
    topic.hook(hook, DeliveryPolicy=retries(2, at_once=1), RedrivePolicy=dead.as_redrive)
    hook.answer = lambda _: status
    topic.publish("a")
    [letter] = dead.envelopes(1)
    tried = list(hook.received.queue)
    sent = [(one.path, json.loads(re.sub('&Token=[^"]+', "", one.body))) for one in tried]
    assert sent == [("/", letter)] * attempts, "a dead letter has all but the token"
    assert attempts == 1 or tried[2].at - tried[1].at > 0.9
    eventually(lambda: topic.status(broker)["dead_lettered"] == 1)
    assert str(status) in topic.status(broker)["problem"]


def test_internal_addresses_are_refused(broker: Broker, topic: Topic) -> None:
    with Hook(("127.0.0.2", 0)).running() as inside:
        for url, why in [
            (inside.url, "aws.sns.targets"),
            (f"http://[::ffff:127.0.0.2]:{inside.port}", "loopback"),
            (f"http://127.0.0.1@127.0.0.2:{inside.port}", "need https"),
            *((f"http://127.0.0.1:{port}", "broker itself") for port in broker.active.ports.values()),
        ]:
            assert why in refused(topic.subscribe, url, "http")[1]
        # Only the resolver knows that this number is an address.
        topic.subscribe(f"http://{0x7F000002}:{inside.port}", "http")
        eventually(lambda: "loopback" in str(topic.status(broker)["problem"]))
        assert inside.received.empty()


@pytest.mark.skipif(not has_namespaces(), reason="needs a mount namespace for its own /etc/hosts")
def test_a_name_that_changes_its_address(tmp_path: Path, hook: Hook) -> None:
    hosts = tmp_path / "hosts"
    hosts.write_text("127.0.0.1 hook.test\n")

    class WithOwnHosts(Broker):
        def command(self) -> list[str]:
            script = 'mount --bind "$0" /etc/hosts && exec "$@"'
            return ["unshare", "--mount", "sh", "-c", script, str(hosts), *super().command()]

    with (
        WithOwnHosts(tmp_path / "data", {"aws.sns.targets": "127.0.0.1"}) as broker,
        Hook(("127.0.0.2", hook.port)).running() as inside,
    ):
        topic = Topic(connect(f"http://127.0.0.1:{broker.ports['aws']}", service="sns"))
        hook.url = f"http://hook.test:{hook.port}"
        topic.hook(hook)
        hosts.write_text("127.0.0.2 hook.test\n127.0.0.1 hook.test\n")
        topic.publish("one address is allowed")
        assert hook.next().headers["host"] == f"hook.test:{hook.port}"
        hosts.write_text("127.0.0.2 hook.test\n")
        topic.publish("none is")
        eventually(lambda: topic.status(broker)["parked"] == 1)
        assert inside.received.empty()


def test_mail(sns: BaseClient, relay: Relay) -> None:
    topic = Topic(sns, DisplayName='Größe "x"')
    for _ in range(2):
        topic.subscribe("ops@example.com", "email")
    fetch(relay.next().get_content().split()[-1])
    assert base64.b64decode(relay.login) == b"\0sns\0secret"
    topic.publish("é\n.\nQUIT", Subject="Füllstand")
    mail = relay.next()
    assert (mail["to"], mail["subject"]) == ("ops@example.com", "Füllstand")
    assert mail["from"].addresses[0].display_name == 'Größe "x"'
    assert mail.get_content().splitlines()[:3] == ["é", ".", "QUIT"]
    fetch(mail.get_content().split()[-1])
    assert relay.next()["subject"] == "Unsubscribe Confirmation"
    topic.subscribe("ops@example.com", "email-json")
    fetch(json.loads(relay.next().get_content())["SubscribeURL"])
    topic.publish("a")
    verify(json.loads(relay.next().get_content()))


def test_wrong_mail_addresses(broker: Broker, topic: Topic) -> None:
    assert "Email address" in refused(topic.subscribe, "a@example.com\r\nDATA", "email")[1]
    topic.subscribe("nobody@example.com", "email")
    eventually(lambda: "no such user" in str(topic.status(broker)["problem"]))


def test_lambda(topic: Topic, functions: Hook) -> None:
    arn = topic.subscribe("arn:aws:lambda:eu-west-1:000000000000:function:resize:live", "lambda")
    statuses = [202, 503]
    functions.answer = lambda _: statuses.pop()
    topic.publish("a", MessageAttributes={"n": attribute("1", "Number")})
    first, request = functions.next(), functions.next()
    assert request.body == first.body
    assert request.path == "/2015-03-31/functions/resize/invocations?Qualifier=live"
    assert request.headers["x-amz-invocation-type"] == "Event"
    assert "/us-east-1/lambda/aws4_request" in request.headers["authorization"]
    [record] = request.json["Records"]
    assert (record["EventSource"], record["EventSubscriptionArn"]) == ("aws:sns", arn)
    assert (record["Sns"]["Message"], record["Sns"]["Subject"]) == ("a", None)
    assert record["Sns"]["MessageAttributes"] == {"n": {"Type": "String", "Value": "1"}}


def test_lambda_is_retried_while_credentials_are_refused(broker, topic, functions):
    topic.subscribe("arn:aws:lambda:eu-west-1:000000000000:function:resize", "lambda")
    statuses = [202, 409, 403]
    functions.answer = lambda _: statuses.pop()
    topic.publish("a")
    assert len({functions.next().body for _ in range(3)}) == 1
    eventually(lambda: topic.status(broker)["delivered"] == 1)


def test_mail_is_retried_while_the_relay_refuses_the_broker(broker, topic, relay, monkeypatch):
    topic.subscribe("ops@example.com", "email")
    fetch(relay.next().get_content().split()[-1])
    for command, reply in [
        (b"", "554 no service"),
        (b"MAIL", "550 unknown sender"),
        (b"RCPT", "554 5.7.1 Relay access denied"),
        (b"RCPT", "550 5.1.1 mailbox closed"),
    ]:
        assert topic.status(broker)["parked"] == 0
        monkeypatch.setattr(relay, "refusals", {command: reply.encode()})
        topic.publish(reply[:3])
        eventually(lambda reply=reply: reply[4:] in str(topic.status(broker)["problem"]))
    relay.refusals = {}
    assert sorted(relay.next().get_content()[:3] for _ in range(3)) == ["550", "554", "554"]
    assert topic.status(broker)["parked"] == 1
