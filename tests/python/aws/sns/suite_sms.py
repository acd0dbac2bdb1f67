"""SMS through a mock of an HTTP gateway, and through another broker in the role of Amazon SNS."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import parse_qsl

import pytest
from botocore.client import BaseClient

from broker import Broker, DidNotStart, binary
from helpers import eventually
from iam import allow, make_user, restrict
from test_mqtt import api
from wire import refused

from .objects import Queue, Topic, attribute, sns_and_sqs
from .providers import EVERYTHING, Providers, discarded, structure, total

NUMBER = "+15555550123"
GRANTS = f"""[{EVERYTHING},
  {{users = ["us-*"], vhosts = ["/"], sms = ["+1*"], open_topics = ["open-*"]}}]"""


@pytest.fixture(scope="module")
def gateway() -> Iterator[Providers]:
    with Providers().running() as server:
        yield server


@pytest.fixture(scope="module")
def sender(gateway: Providers, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with Broker(tmp_path_factory.mktemp("sms"), gateway.settings(GRANTS)) as started:
        yield started
        assert "55555501" not in started.log()


@pytest.fixture(scope="module")
def sms(sender: Broker) -> BaseClient:
    return sns_and_sqs(sender)[0]


def test_without_a_provider_the_error_names_the_settings(sns: BaseClient, topic: Topic) -> None:
    for code, text in [
        refused(sns.publish, PhoneNumber=NUMBER, Message="a"),
        refused(topic.subscribe, NUMBER, "sms"),
    ]:
        assert code == "InvalidParameter"
        assert "aws.sns.sms.gateway" in text and "aws.sns.capture" in text


def test_a_direct_publish_has_the_defaults_or_its_attributes(
    sms: BaseClient, gateway: Providers
) -> None:
    defaults = {"DefaultSenderID": "Shop", "DefaultSMSType": "Transactional"}
    sms.set_sms_attributes(attributes=defaults)
    assert sms.get_sms_attributes()["attributes"] == defaults
    assert list(sms.get_sms_attributes(attributes=["DefaultSMSType"])["attributes"]) == [
        "DefaultSMSType"
    ]
    text = '"$to" & <b> 😀'
    sent = sms.publish(PhoneNumber=NUMBER[1:], Message=text)["MessageId"]
    expected = {"id": sent, "to": NUMBER, "from": "Shop", "text": text, "type": "Transactional"}
    assert gateway.next().json == expected
    own = {
        "AWS.MM.SMS.OriginationNumber": attribute("+15555550100"),
        "AWS.SNS.SMS.SMSType": attribute("Promotional"),
    }
    sms.publish(PhoneNumber=NUMBER, MessageAttributes=own, **structure(default="a", sms="b"))
    got = gateway.next().json
    assert (got["text"], got["from"], got["type"]) == ("b", "+15555550100", "Promotional")
    sms.set_sms_attributes(attributes=dict.fromkeys(defaults, ""))
    assert sms.get_sms_attributes()["attributes"] == {}


def test_what_cannot_be_honoured_is_refused(sms: BaseClient) -> None:
    assert refused(sms.publish, PhoneNumber="+1a234", Message="a") == (
        "InvalidParameter",
        "Invalid parameter: PhoneNumber Reason: +1a234 is not valid to publish to",
    )
    assert refused(Topic(sms).subscribe, "NAA+1555", "sms")[1] == "Invalid SMS endpoint: NAA+1555"
    assert "1600" in refused(sms.publish, PhoneNumber=NUMBER, Message="a" * 1601)[1]
    for name, value in [("MaxPrice", "0.5"), ("SenderID", "12345"), ("Other", "a")]:
        attributes = {f"AWS.SNS.SMS.{name}": attribute(value)}
        why = refused(sms.publish, PhoneNumber=NUMBER, Message="a", MessageAttributes=attributes)
        assert name in why[1]
    for name in ["MonthlySpendLimit", "UsageReportS3Bucket", "DefaultSMSType", "Other"]:
        assert refused(sms.set_sms_attributes, attributes={name: "1"})[1].startswith(name)


def test_the_account_is_out_of_the_sandbox(sms: BaseClient) -> None:
    assert sms.get_sms_sandbox_account_status()["IsInSandbox"] is False
    assert sms.list_sms_sandbox_phone_numbers()["PhoneNumbers"] == []
    assert sms.list_origination_numbers()["PhoneNumbers"] == []
    number = {"PhoneNumber": NUMBER}
    assert refused(sms.create_sms_sandbox_phone_number, **number)[0] == "UserError"
    assert refused(sms.delete_sms_sandbox_phone_number, **number)[0] == "ResourceNotFound"
    verify = sms.verify_sms_sandbox_phone_number
    assert refused(verify, OneTimePassword="12345", **number)[0] == "ResourceNotFound"


def test_opt_outs(sender: Broker, sms: BaseClient, gateway: Providers) -> None:
    by_operator, by_gateway = "+15555550198", "+15555550199"
    opt_out = {"phone_number": by_operator, "opted_out": True}
    api(sender, "POST", "sns/%2F/sms/opt-outs", opt_out)
    before = discarded(sender, "opted_out")
    for number in [by_operator, by_gateway]:
        sms.publish(PhoneNumber=number, Message="a")
    eventually(lambda: discarded(sender, "opted_out") == before + 2)
    assert gateway.next().json["to"] == by_gateway and gateway.received.empty()
    assert sms.list_phone_numbers_opted_out()["phoneNumbers"] == [by_operator, by_gateway]
    sms.opt_in_phone_number(phoneNumber=by_operator)
    assert not sms.check_if_phone_number_is_opted_out(phoneNumber=by_operator)["isOptedOut"]
    api(sender, "POST", "sns/%2F/sms/opt-outs", opt_out)
    assert "30 days" in refused(sms.opt_in_phone_number, phoneNumber=by_operator)[1]
    assert sms.check_if_phone_number_is_opted_out(phoneNumber=by_operator)["isOptedOut"]
    assert "sms_opt_out" in sender.log()


def test_permissions_are_no_grant(sender: Broker, sms: BaseClient, gateway: Providers) -> None:
    plain, granted = make_user(sender, "plain").sns, make_user(sender, "us-shop").sns
    topic = Topic(sms)
    for attempt in [
        lambda: plain.publish(PhoneNumber=NUMBER, Message="a"),
        lambda: Topic(plain, topic.name).subscribe(NUMBER, "sms"),
        lambda: plain.set_sms_attributes(attributes={"DefaultSenderID": "Bank"}),
        plain.list_phone_numbers_opted_out,
        lambda: granted.publish(PhoneNumber="+445555550123", Message="a"),
    ]:
        code, text = refused(attempt)
        assert code == "AuthorizationError" and "aws.sns.grants" in text
    granted.publish(PhoneNumber=NUMBER, Message="granted")
    assert gateway.next().json["text"] == "granted"
    restrict(sender, "us-shop", allow("sqs:*"))
    assert "sns:Publish" in refused(granted.publish, PhoneNumber=NUMBER, Message="a")[1]
    before = discarded(sender, "not_published")
    forged = {"routing_key": "amq.sns.mobile.sms", "payload": NUMBER, "properties": {}}
    api(sender, "POST", "exchanges/%2F/amq.default/publish", forged)
    eventually(lambda: discarded(sender, "not_published") == before + 1)


def test_a_publisher_needs_a_grant_unless_the_topic_is_open(
    sender: Broker, gateway: Providers
) -> None:
    granted, plain = make_user(sender, "us-alerts").sns, make_user(sender, "other").sns
    closed, opened = Topic(granted, DisplayName="Operations team"), Topic(granted, "open-alerts")
    dead = Queue(sns_and_sqs(sender)[1])
    arn = closed.subscribe(NUMBER, "sms", RedrivePolicy=dead.as_redrive)
    assert closed.subscribe("1-555-555-0123", "sms") == arn
    for user, is_shown in [(granted, True), (plain, False)]:
        [listed] = user.list_subscriptions_by_topic(TopicArn=closed.arn)["Subscriptions"]
        read = user.get_subscription_attributes(SubscriptionArn=arn)["Attributes"]
        assert listed["Endpoint"] == read["Endpoint"] == (NUMBER if is_shown else "+15***23")
    opened.subscribe(NUMBER, "sms")
    plain.publish(TopicArn=closed.arn, Message="no grant")
    for topic in [closed, opened]:
        message = {"routing_key": topic.name, "payload": "by AMQP", "properties": {}}
        api(sender, "POST", "exchanges/%2F/amq.topic/publish", message)
    assert sorted(dead.messages(2)) == ["by AMQP", "no grant"]
    assert gateway.next().json["text"] == "by AMQP"
    granted.publish(TopicArn=closed.arn, **structure(default="long", sms="short"))
    assert gateway.next().json["text"] == "Operations> short"


def test_a_form_with_a_login_and_the_rate_limit(tmp_path: Path, gateway: Providers) -> None:
    settings = gateway.settings(GRANTS) | {
        "aws.sns.sms.gateway": f"http://account:token@127.0.0.1:{gateway.port}/sms",
        "aws.sns.sms.format": "form",
        "aws.sns.sms.body": '{To = "$to", Body = "$text", From = "+15555550100"}',
        "aws.sns.sms.headers": '{x-key = "k"}',
        "aws.sns.sms.messages_per_minute": "2",
    }
    with Broker(tmp_path / "data", settings) as broker:
        sms = sns_and_sqs(broker)[0]
        sms.publish(PhoneNumber=NUMBER, Message="a&To=+1 b")
        request = gateway.next()
        fields = [("Body", "a&To=+1 b"), ("From", "+15555550100"), ("To", NUMBER)]
        assert sorted(parse_qsl(request.body)) == fields
        assert request.headers["authorization"] == "Basic YWNjb3VudDp0b2tlbg=="
        assert request.headers["x-key"] == "k"
        topic = Topic(sms)
        topic.subscribe(NUMBER, "sms")
        for text in "bcd":
            topic.publish(text)
        gateway.next()
        assert refused(sms.publish, PhoneNumber=NUMBER, Message="e")[0] == "Throttled"
        eventually(lambda: topic.status(broker)["waiting"] == 2)
        assert topic.status(broker)["failed_attempts"] == 0 and gateway.received.empty()
        assert (total(broker, "sms_sent_total"), total(broker, "sms_throttled_total")) == (2, 1)
    with pytest.raises(DidNotStart, match="unknown placeholder"):
        Broker(tmp_path / "data", settings | {"aws.sns.sms.body": '{a = "$txt"}'}).start()


def test_through_sns(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "test")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "test")
    with Broker(tmp_path / "amazon", {"aws.sns.capture": "true"}) as amazon:
        settings = {
            "aws.sns.grants": GRANTS,
            "aws.sns.sms.region": "eu-west-1",
            "aws.sns.sms.endpoint": f"http://127.0.0.1:{amazon.ports['aws']}",
            "aws.sns.sms.credentials": "environment",
        }
        with Broker(tmp_path / "data", settings) as broker:
            price = {"AWS.SNS.SMS.MaxPrice": attribute("0.5", "Number")}
            sms = sns_and_sqs(broker)[0]
            sms.publish(PhoneNumber=NUMBER, Message="a+b &c", MessageAttributes=price)
            eventually(lambda: total(broker, "sms_sent_total") == total(amazon, "captured_total") == 1)
        [got] = api(amazon, "GET", "sns/%2F/captured")[1]["items"]
        assert (got["to"], got["text"]) == (NUMBER, "a+b &c")
        assert got["attributes"] == {"AWS.SNS.SMS.MaxPrice": "0.5"}


@pytest.mark.parametrize(
    ("key", "value", "advice"),
    [
        ("grants", '[{users = ["a"], vhosts = ["/"], sms = ["+49.*"]}]', "matches nothing"),
        ("grants", '[{users = ["a"], vhosts = ["/"], push = ["FCM/shop"]}]', "matches nothing"),
        ("sms.gateway", "http://account:se/cret@127.0.0.1/sms", "percent-encode"),
    ],
)
def test_settings_that_cannot_work_are_refused(
    tmp_path: Path, key: str, value: str, advice: str
) -> None:
    (tmp_path / "isthmus.toml").write_text(
        f"aws.sns.{key} = {value if key == 'grants' else json.dumps(value)}"
    )
    command = [binary(), "check", tmp_path / "isthmus.toml"]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.returncode == 1 and advice in result.stderr and "cret" not in result.stderr
