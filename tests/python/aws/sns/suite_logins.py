"""Web hooks with a user name and password in their URL."""

import hashlib
import ssl
from base64 import b64encode
from collections.abc import Callable
from urllib.request import parse_http_list, parse_keqv_list

import pytest
from botocore.client import BaseClient
from botocore.exceptions import ClientError

from broker import Broker
from iam import make_user
from test_mqtt import api

from .servers import Hook, HookHandler


def is_basic(authorization: str) -> bool:
    return authorization == "Basic " + b64encode(b"shop:hook/secret").decode()


def is_digest(authorization: str) -> bool:
    def md5(*parts: str) -> str:
        return hashlib.md5(":".join(parts).encode()).hexdigest()

    given = parse_keqv_list(parse_http_list(authorization.removeprefix("Digest ")))
    secret, request = md5("shop", "a, b", "hook/secret"), md5("POST", "/in?a=1")
    response = md5(secret, "n", given["nc"], given["cnonce"], "auth", request)
    expected = {"username": "shop", "uri": "/in?a=1", "opaque": "o", "response": response}
    return expected.items() <= given.items()


@pytest.mark.parametrize(
    ("challenge", "is_right"),
    [
        ('Basic realm="shop"', is_basic),
        ('Basic realm="shop", Digest realm="a, b", nonce="n", qop="auth", opaque="o"', is_digest),
    ],
)
def test_login_answers_a_challenge(
    sns: BaseClient, tls: ssl.SSLContext, challenge: str, is_right: Callable[[str], bool]
) -> None:
    class Challenging(HookHandler):
        def end_headers(self) -> None:
            self.send_header("www-authenticate", challenge)
            super().end_headers()

    with Hook(tls=tls).running() as hook:
        hook.RequestHandlerClass = Challenging
        hook.answer = lambda request: 200 if "authorization" in request.headers else 401
        topic = sns.create_topic(Name=f"login-{hook.port}")["TopicArn"]
        url = hook.url.replace("://", "://shop:hook%2Fsecret@") + "/in?a=1"
        sns.subscribe(TopicArn=topic, Protocol="https", Endpoint=url)
        first, second = hook.received.get(timeout=30), hook.received.get(timeout=30)
    assert "authorization" not in first.headers
    assert is_right(second.headers["authorization"])
    assert (second.body, second.headers["host"]) == (first.body, f"127.0.0.1:{hook.port}")


def test_password_is_masked(broker: Broker, sns: BaseClient, tls: ssl.SSLContext) -> None:
    subscriber, other = (make_user(broker, name).sns for name in ("with-login", "without-login"))
    with Hook(tls=tls).running() as hook:
        hook.answer = lambda _: 401
        topic = sns.create_topic(Name="masked")["TopicArn"]
        url = hook.url.replace("://", "://shop:hook-secret@")
        masked = url.replace("hook-secret", "****")
        subscribe = {"TopicArn": topic, "Protocol": "https", "ReturnSubscriptionArn": True}
        arn = subscriber.subscribe(**subscribe, Endpoint=url)["SubscriptionArn"]
        hook.received.get(timeout=30)
    (listed,) = sns.list_subscriptions_by_topic(TopicArn=topic)["Subscriptions"]
    assert listed["Endpoint"] == masked
    for client, shown in ((subscriber, url), (other, masked), (sns, url)):
        attributes = client.get_subscription_attributes(SubscriptionArn=arn)["Attributes"]
        assert attributes["Endpoint"] == shown
    managed = str(api(broker, "GET", "topics/%2F/masked"))
    assert masked in managed
    assert "hook-secret" not in managed + broker.log() + broker.get("/metrics")[1]
    with pytest.raises(ClientError, match="with the password"):
        sns.subscribe(**subscribe, Endpoint=masked)
