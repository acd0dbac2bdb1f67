"""Platform applications and endpoints, and deliveries to mocks of FCM, APNs and ADM."""

import datetime
import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from botocore.client import BaseClient
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from anywhere import SHARED_SECRET, wait_for_sqs
from broker import Broker
from cluster import Cluster
from helpers import eventually
from iam import make_user
from test_mqtt import api
from wire import refused

from .objects import Queue, Topic, attribute, sns_and_sqs
from .providers import (
    EVERYTHING,
    Apns,
    Application,
    Providers,
    discarded,
    pem,
    running_apns,
    structure,
    total,
)

GRANTS = f'[{EVERYTHING}, {{users = ["kindle"], vhosts = ["/"], push = ["ADM/*"]}}]'
ADM = {"PlatformPrincipal": "client", "PlatformCredential": "s3cret&="}
APPLE_KEY = ec.generate_private_key(ec.SECP256R1())
APPLE = {
    "PlatformPrincipal": "KEY",
    "PlatformCredential": pem(APPLE_KEY),
    "ApplePlatformTeamID": "TEAM",
    "ApplePlatformBundleID": "com.example.shop",
}


@pytest.fixture(scope="module")
def mocks() -> Iterator[Providers]:
    with Providers().running() as server:
        yield server


@pytest.fixture(scope="module")
def apns(certificates: Path) -> Iterator[Apns]:
    with running_apns(certificates, APPLE_KEY) as server:
        yield server


@pytest.fixture(scope="module")
def sender(
    mocks: Providers, apns: Apns, certificates: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Broker]:
    settings = mocks.settings(GRANTS) | {
        "aws.sns.ca_file": certificates / "ca.pem",
        "aws.sns.push.providers": "fcm,apns,adm",
        "aws.sns.push.apns_url": apns.url,
        "aws.sns.push.apns_sandbox_url": f"{apns.url}/sandbox",
    }
    with Broker(tmp_path_factory.mktemp("push"), settings) as started:
        yield started
        assert not [secret for secret in ("s3cret", "PRIVATE", "dead01") if secret in started.log()]


@pytest.fixture(scope="module")
def push(sender: Broker) -> BaseClient:
    return sns_and_sqs(sender)[0]


@pytest.fixture
def fcm(push: BaseClient, mocks: Providers) -> Application:
    return Application(push, "GCM", PlatformCredential=mocks.service_account())


def attributes_of(push: BaseClient, endpoint: str) -> dict[str, str]:
    return push.get_endpoint_attributes(EndpointArn=endpoint)["Attributes"]


def options(prefix: str, **values: Any) -> dict:
    names = {f"AWS.SNS.MOBILE.{prefix}.{name}": str(value) for name, value in values.items()}
    return {"MessageAttributes": {name: attribute(value) for name, value in names.items()}}


def test_applications(push: BaseClient, mocks: Providers) -> None:
    app = Application(push, "ADM", **ADM)
    assert app.arn == f"arn:aws:sns:eu-west-1:000000000000:app/ADM/{app.name}"
    create, own = push.create_platform_application, {"PlatformApplicationArn": app.arn}
    assert create(Name=app.name, Platform="ADM", Attributes=ADM)["PlatformApplicationArn"] == app.arn
    assert push.get_platform_application_attributes(**own)["Attributes"] == {"Enabled": "true"}
    assert own | {"Attributes": {"Enabled": "true"}} in push.list_platform_applications()[
        "PlatformApplications"
    ]
    for name, platform, attributes, why in [
        (app.name, "ADM", ADM | {"PlatformCredential": "other"}, "different properties"),
        ("a b", "ADM", ADM, "must contain only characters"),
        ("a", "WNS", ADM, "WNS is not supported"),
        ("a", "ADM", {"PlatformCredential": "a"}, "provided without PlatformPrincipal"),
        ("a", "ADM", ADM | {"SuccessFeedbackRoleArn": "arn"}, "CloudWatch"),
        ("a", "GCM", {"PlatformCredential": "AAAA"}, "service account"),
        ("a", "GCM", {"PlatformCredential": mocks.service_account(project_id="../x")}, "project_id"),
        ("a", "APNS", APPLE | {"PlatformCredential": "AAAA"}, ".p8"),
    ]:
        code, text = refused(create, Name=name, Platform=platform, Attributes=attributes)
        assert code == "InvalidParameter" and why in text
    endpoint = app.endpoint()
    app.set(Enabled="false")
    assert refused(push.publish, TargetArn=endpoint, Message="a")[0] == "PlatformApplicationDisabled"
    for _ in range(2):
        push.delete_platform_application(**own)
    assert refused(app.endpoint) == ("NotFound", "PlatformApplication does not exist")
    create(Name=app.name, Platform="ADM", Attributes=ADM)
    assert push.list_endpoints_by_platform_application(**own)["Endpoints"] == []


def test_endpoints(push: BaseClient, fcm: Application) -> None:
    arn = fcm.endpoint("one", CustomUserData="u")
    assert fcm.endpoint("one", Attributes={"CustomUserData": "u"}) == arn
    assert refused(fcm.endpoint, "one")[1] == (
        f"Invalid parameter: Token Reason: Endpoint {arn} already exists with the same Token, "
        "but different attributes."
    )
    push.set_endpoint_attributes(EndpointArn=arn, Attributes={"Token": "two", "Enabled": "False"})
    assert attributes_of(push, arn) == {"Token": "two", "Enabled": "false", "CustomUserData": "u"}
    assert fcm.endpoint("two", CustomUserData="u") == arn != fcm.endpoint("one")
    assert refused(push.publish, TargetArn=arn, Message="a") == (
        "EndpointDisabled",
        "Endpoint is disabled",
    )
    assert "2048 bytes" in refused(fcm.endpoint, "three", CustomUserData="a" * 2049)[1]
    for _ in range(2):
        push.delete_endpoint(EndpointArn=arn)
    assert refused(attributes_of, push, arn) == ("NotFound", "Endpoint does not exist")
    assert "No endpoint found" in refused(push.publish, TargetArn=arn, Message="a")[1]
    assert "does not exist" in refused(Topic(push).subscribe, arn, "application")[1]


def test_a_grant_covers_its_applications(sender: Broker, fcm: Application) -> None:
    kindle, endpoint = make_user(sender, "kindle").sns, fcm.endpoint()
    for attempt in [
        lambda: kindle.publish(TargetArn=endpoint, Message="a"),
        lambda: attributes_of(kindle, endpoint),
        lambda: Topic(kindle).subscribe(endpoint, "application"),
        lambda: kindle.delete_platform_application(PlatformApplicationArn=fcm.arn),
    ]:
        assert refused(attempt)[0] == "AuthorizationError"
    own = Application(kindle, "ADM", **ADM)
    listed = [
        one["PlatformApplicationArn"]
        for one in kindle.list_platform_applications()["PlatformApplications"]
    ]
    assert own.arn in listed and fcm.arn not in listed


def test_fcm(push: BaseClient, mocks: Providers, fcm: Application) -> None:
    endpoint, exchanges = fcm.endpoint(), len(mocks.access_tokens)
    push.publish(TargetArn=endpoint, Message="plain")
    assert mocks.next().json == {"message": {"token": "device", "data": {"default": "plain"}}}
    legacy = {"notification": {"title": "t"}, "data": {"n": 1}, "time_to_live": 9000}
    push.publish(TargetArn=endpoint, **structure(GCM=legacy), **options("FCM", TTL=100))
    message = mocks.next().json["message"]
    assert (message["notification"], message["data"]) == ({"title": "t"}, {"n": "1"})
    assert 90 <= int(message["android"]["ttl"].removesuffix("s")) <= 100
    assert len(mocks.access_tokens) == exchanges + 1
    mocks.access_tokens.clear()
    v1 = {"validate_only": True, "message": {"token": "other", "android": {"priority": "high"}}}
    push.publish(TargetArn=endpoint, **structure(GCM={"fcmV1Message": v1}))
    assert mocks.next().json == v1 | {"message": v1["message"] | {"token": "device"}}
    for payload in ["text", {}, {"fcmV1Message": {"message": {"topic": "all"}}}]:
        why = refused(push.publish, TargetArn=endpoint, **structure(GCM=payload))[1]
        assert "Invalid notification for protocol GCM" in why
    assert "No default" in refused(push.publish, TargetArn=endpoint, **structure(APNS={}))[1]


def test_apns_with_a_signing_key(push: BaseClient, apns: Apns) -> None:
    app = Application(push, "APNS", **APPLE)
    assert "hexadecimal" in refused(app.endpoint, "../other")[1]
    endpoint = app.endpoint("AB01")
    push.publish(TargetArn=endpoint, Message="hi", **options("APNS", TTL=60, COLLAPSE_ID="café"))
    first = apns.next()
    assert (first["status"], json.loads(first["body"])) == (200, {"aps": {"alert": "hi"}})
    names = [":path", "apns-topic", "apns-push-type", "apns-collapse-id"]
    sent = [first["headers"][n].encode("latin-1").decode() for n in names]
    assert sent == ["/3/device/ab01", "com.example.shop", "alert", "café"]
    assert 0 < int(first["headers"]["apns-expiration"]) - time.time() <= 61
    push.publish(TargetArn=endpoint, **structure(APNS={"aps": {"content-available": 1}}))
    second = apns.next()
    assert (second["status"], second["headers"]["apns-push-type"]) == (200, "background")
    assert second["headers"]["authorization"] == first["headers"]["authorization"]
    assert "too long" in refused(push.publish, TargetArn=endpoint, Message="a" * 4096)[1]
    unknown = options("APNS", OTHER="a")
    assert "OTHER" in refused(push.publish, TargetArn=endpoint, Message="a", **unknown)[1]
    voip = Application(push, "APNS_VOIP_SANDBOX", **APPLE).endpoint("cd")
    push.publish(TargetArn=voip, **structure(APNS="{}", APNS_VOIP_SANDBOX={"call": 1}))
    call = apns.next()
    expected = ["/sandbox/3/device/cd", "com.example.shop.voip", "voip"]
    assert ([call["headers"][n] for n in names[:3]], call["body"]) == (expected, '{"call": 1}')


def test_apns_with_a_certificate(push: BaseClient, apns: Apns) -> None:
    key, start = ec.generate_private_key(ec.SECP256R1()), datetime.datetime(2020, 1, 1)
    name = x509.Name([x509.NameAttribute(x509.NameOID.USER_ID, "com.example.mac")])
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, start, start.replace(2099))
    certificate = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    app = Application(
        push, "MACOS", PlatformPrincipal=certificate.decode(), PlatformCredential=pem(key)
    )
    shown = push.get_platform_application_attributes(PlatformApplicationArn=app.arn)["Attributes"]
    assert shown["AppleCertificateExpiryDate"] == "2099-01-01T00:00:00Z"
    assert "private key" in refused(app.set, PlatformCredential=pem(APPLE_KEY))[1]
    push.publish(TargetArn=app.endpoint("ef"), Message="hi")
    got = apns.next()
    assert (got["status"], got["subject"]) == (200, {"UID": "com.example.mac"})
    assert got["headers"]["apns-topic"] == "com.example.mac"
    assert "authorization" not in got["headers"]


def test_adm_replaces_a_token(push: BaseClient, mocks: Providers) -> None:
    app = Application(push, "ADM", **ADM)
    endpoint = app.endpoint("old/id?a#b")
    push.publish(TargetArn=endpoint, **structure(ADM={"data": {"n": 1}}), **options("ADM", TTL=30))
    request = mocks.next()
    assert request.path == "/messaging/registrations/old%2Fid%3Fa%23b/messages"
    assert request.json == {"data": {"n": "1"}, "expiresAfter": 60}
    eventually(lambda: attributes_of(push, endpoint)["Token"] == "new/id?a#b")


def test_a_topic_reaches_every_platform_and_dead_tokens_are_disabled(
    sender: Broker, push: BaseClient, mocks: Providers, apns: Apns, fcm: Application
) -> None:
    topic, dead = Topic(push), Queue(sns_and_sqs(sender)[1])
    apps = [fcm, Application(push, "ADM", **ADM), Application(push, "APNS", **APPLE)]
    endpoints = [app.endpoint("dead01") for app in apps]
    for endpoint in endpoints:
        topic.subscribe(endpoint, "application", RedrivePolicy=dead.as_redrive)
    payloads = {"GCM": {"data": {"for": "fcm"}}, "APNS": {"aps": {"badge": 1}}}
    push.publish(TopicArn=topic.arn, **structure(default="all", **payloads))
    assert json.loads(apns.next()["body"]) == payloads["APNS"]
    to_adm, to_fcm = sorted([mocks.next(), mocks.next()], key=lambda request: request.path)
    assert to_adm.json == {"data": {"default": "all"}}
    assert to_fcm.json["message"]["data"] == {"for": "fcm"}
    assert len(dead.take(3)) == 3
    assert [attributes_of(push, endpoint)["Enabled"] for endpoint in endpoints] == ["false"] * 3
    topic.publish("again")
    assert dead.messages(3) == ["again"] * 3
    assert mocks.received.empty() and apns.received.empty()


def test_events(sender: Broker, push: BaseClient, mocks: Providers, fcm: Application) -> None:
    topic = Topic(push)
    queue = topic.queue(sns_and_sqs(sender)[1])
    kinds = ["EndpointCreated", "EndpointUpdated", "DeliveryFailure", "EndpointDeleted"]
    assert "existing" in refused(fcm.set, EventEndpointCreated=f"{topic.arn}x")[1]
    kindle = make_user(sender, "kindle", write="^$").sns
    denied = refused(Application, kindle, "ADM", EventEndpointCreated=topic.arn, **ADM)
    assert denied[0] == "AuthorizationError"
    fcm.set(**{f"Event{kind}": topic.arn for kind in kinds})
    endpoint = fcm.endpoint("dead01")
    sent = push.publish(TargetArn=endpoint, Message="a")["MessageId"]
    mocks.next()
    events = queue.messages(3)
    push.delete_endpoint(EndpointArn=endpoint)
    events = [json.loads(event) for event in events + queue.messages(1)]
    assert [event["EventType"] for event in events] == kinds
    assert {(event["EndpointArn"], event["Resource"]) for event in events} == {(endpoint, fcm.arn)}
    assert (events[2]["FailureType"], events[2]["MessageId"]) == ("InvalidPlatformToken", sent)


def test_a_slow_provider_does_not_hold_up_another(
    sender: Broker, push: BaseClient, mocks: Providers, apns: Apns, fcm: Application
) -> None:
    slow, quick = fcm.endpoint(), Application(push, "APNS", **APPLE).endpoint("ab")
    before = total(sender, "push_sent_total")
    mocks.fcm_may_answer.clear()
    try:
        for endpoint in [slow] * 40 + [quick]:
            push.publish(TargetArn=endpoint, Message="a")
        assert apns.next()["status"] == 200
        eventually(lambda: total(sender, "push_sent_total") == before + 1)
    finally:
        mocks.fcm_may_answer.set()
    assert len([mocks.next() for _ in range(40)]) == 40
    eventually(lambda: total(sender, "push_sent_total") == before + 41)


def test_credentials_are_encrypted_and_survive_rotations(tmp_path: Path, mocks: Providers) -> None:
    with Broker(tmp_path / "data", mocks.settings(GRANTS)) as broker:
        push = sns_and_sqs(broker)[0]
        good, wrong = (Application(push, "ADM", **ADM) for _ in range(2))
        wrong.set(PlatformCredential="wrong")
        eventually(lambda: api(broker, "GET", "keys")[1]["state"] == "open")
        for _ in range(3):
            api(broker, "POST", "keys/rotate", {})
        broker.restart()
        for app in [good, wrong]:
            push.publish(TargetArn=app.endpoint(), Message="a")
        assert mocks.next().json == {"data": {"default": "a"}}
        eventually(lambda: total(broker, "delivery_failures_total") == 1)
        findings = api(broker, "GET", "findings")[1]["findings"]
        [finding] = [one for one in findings if one["kind"] == "provider_credentials"]
        assert wrong.name in finding["title"] and "invalid_client" in finding["reason"]
        push.delete_platform_application(PlatformApplicationArn=wrong.arn)
        eventually(lambda: discarded(broker, "unsubscribed") == 1)
        for path in ["definitions", "sns/%2F/applications", "activity"]:
            assert "s3cret" not in json.dumps(api(broker, "GET", path)[1])
    files = [path for path in broker.data_dir.rglob("*") if path.is_file()]
    assert not [path for path in files if b"s3cret" in path.read_bytes()]


def test_definitions_and_pages(tmp_path: Path, mocks: Providers) -> None:
    application = {"vhost": "/", "platform": "ADM", "name": "shop", "attributes": ADM}
    endpoints = [
        {"vhost": "/", "platform": "ADM", "application": "shop", "attributes": {"Token": f"t{n}"}}
        | {"id": f"00000000-0000-4000-8000-{n:012}"}
        for n in range(230)
    ]
    numbers = [f"+1555555{n:04}" for n in range(130)]
    sms = [{"vhost": "/", "attributes": {"DefaultSenderID": "Shop"}, "opted_out": numbers}]
    first = {"platform_applications": [application], "platform_endpoints": endpoints, "sms": sms}
    own = {"PlatformApplicationArn": "arn:aws:sns:us-east-1:000000000000:app/ADM/shop"}
    with Broker(tmp_path / "first", mocks.settings(GRANTS)) as broker:
        api(broker, "POST", "definitions", first)
        push = sns_and_sqs(broker)[0]
        pages = list(push.get_paginator("list_endpoints_by_platform_application").paginate(**own))
        assert [len(page["Endpoints"]) for page in pages] == [100, 100, 30]
        listed = push.get_paginator("list_phone_numbers_opted_out").paginate()
        assert listed.build_full_result()["phoneNumbers"] == numbers
        endpoint = push.create_platform_endpoint(Token="t229", **own)["EndpointArn"]
        assert endpoint == pages[2]["Endpoints"][-1]["EndpointArn"]
        topic = Topic(push)
        topic.subscribe(endpoint, "application")
        exported = api(broker, "GET", "definitions")[1]
        assert (exported["platform_endpoints"], exported["sms"]) == (endpoints, sms)
        api(broker, "POST", "definitions", exported)
        topic.publish("keeps its credentials")
        assert "/t229/" in mocks.next().path
    with Broker(tmp_path / "second", mocks.settings(GRANTS)) as broker:
        api(broker, "POST", "definitions", exported)
        [imported] = api(broker, "GET", "sns/%2F/applications")[1]["items"]
        assert "no credentials" in imported["problem"]
        api(broker, "PUT", "sns/%2F/applications/ADM/shop", {"attributes": ADM})
        sns_and_sqs(broker)[0].publish(TopicArn=topic.arn, Message="a")
        assert "/t229/" in mocks.next().path


def test_direct_publishes_are_retried_by_the_next_leader(tmp_path: Path) -> None:
    with (
        Providers().running() as mocks,
        Cluster(tmp_path, SHARED_SECRET | mocks.settings(GRANTS)) as cluster,
    ):
        wait_for_sqs(cluster)
        node = cluster.leader()
        push = sns_and_sqs(node)[0]
        endpoint = Application(push, "GCM", PlatformCredential=mocks.service_account()).endpoint()
        mocks.is_down = True
        push.publish(PhoneNumber="+15555550123", Message="text")
        for ttl_s in [5, 100]:
            push.publish(TargetArn=endpoint, Message="a", **options("GCM", TTL=ttl_s))
        eventually(lambda: total(node, "delivery_failures_total") == 3)
        assert len([mocks.next() for _ in range(3)]) == 3
        # Its commit follows those of the retries, which would otherwise wait for their leases.
        Topic(push)
        node.kill()
        mocks.is_down = False
        node = cluster.leader()
        sms, notification = sorted([mocks.next(), mocks.next()], key=lambda request: request.path)
        assert sms.json["text"] == "text"
        assert 50 <= int(notification.json["message"]["android"]["ttl"].removesuffix("s")) <= 90
        eventually(lambda: discarded(node, "expired") == 1)


def test_the_backlog_of_a_deleted_application_is_kept_in_the_trash(tmp_path: Path) -> None:
    with Providers().running() as mocks, Broker(tmp_path / "data", mocks.settings(GRANTS)) as broker:
        push = sns_and_sqs(broker)[0]
        application = Application(push, "GCM", PlatformCredential=mocks.service_account())
        endpoint, mocks.is_down = application.endpoint(), True
        for text in "a", "b":
            push.publish(TargetArn=endpoint, Message=text)
        assert api(broker, "DELETE", f"sns/%2F/applications/GCM/{application.name}")[0] == 204
        eventually(lambda: api(broker, "GET", "trash")[1])
        [item] = api(broker, "GET", "trash")[1]
        api(broker, "PUT", "queues/%2F/unsent", {"durable": True})
        restored = api(broker, "POST", f"trash/{item['id']}/restore", {"to": "unsent"})[1]
        assert (item["messages"], restored["job"]["done"]) == (2, 2)
