"""Conditions on organizations, VPCs and tags, and queues that need a policy for SNS."""

import subprocess
from collections.abc import Iterator
from typing import Any

import pytest

from broker import Broker, binary
from helpers import eventually
from iam import (
    FIRST,
    Signer,
    allow,
    anonymous,
    deny,
    make_role,
    make_user,
    protect,
    restrict,
    trusting,
)
from test_mqtt import api
from wire import REGION, bodies, refused

from .suite_iam import sends
from .suite_revocation import poll_during

SNS = {"Service": "sns.amazonaws.com"}


def when(operator: str, key: str, value: Any) -> dict:
    return {"Condition": {operator: {key: value}}}


@pytest.fixture(scope="module")
def migrated(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Signer]:
    """The administrator of a broker that stands in for an organization and a VPC."""
    settings = {
        "aws.organization": "o-1/r-2/ou-3",
        "aws.vpc_endpoints": "10.0.0.0/8=vpc-0/vpce-0,127.0.0.0/8=vpc-1/vpce-1",
        "aws.sns.require_queue_policy": "true",
    }
    with Broker(tmp_path_factory.mktemp("migrated"), settings) as broker:
        yield Signer(broker, "test", "test")


def subscribed(admin: Signer, name: str) -> tuple[str, str]:
    topic = admin.sns.create_topic(Name=name)["TopicArn"]
    queue = admin.sqs.create_queue(QueueName=name)["QueueUrl"]
    admin.sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=topic.replace(":sns:", ":sqs:"),
                        Attributes={"RawMessageDelivery": "true"})
    return topic, queue


def test_the_settings_give_requests_their_keys(migrated: Signer, name: str) -> None:
    queue = migrated.sqs.create_queue(QueueName=name)["QueueUrl"]
    for condition, signed, unsigned in [
        (when("StringEquals", "aws:PrincipalOrgID", "o-1"), True, False),
        (when("ForAnyValue:StringLike", "aws:PrincipalOrgPaths", "o-1/*/ou-4/*"), False, False),
        (when("StringEquals", "aws:SourceVpce", "vpce-1"), True, True),
        (when("StringEquals", "aws:SourceVpc", "vpc-0"), False, False),
        (when("IpAddress", "aws:VpcSourceIp", "127.0.0.1"), True, True),
        (when("StringEquals", "aws:RequestedRegion", REGION), True, False),
        (when("StringLike", "aws:UserAgent", "Boto3/*"), True, True),
    ]:
        protect(migrated.sqs, queue, deny("sqs:SendMessage", **condition), allow("sqs:SendMessage"))
        denied = [sends(who, queue) != "ok" for who in (migrated, anonymous(migrated.broker))]
        assert denied == [signed, unsigned], condition


def test_an_administrator_repairs_a_policy_that_needs_a_vpc(broker: Broker, queue: str) -> None:
    admin = Signer(broker, "test", "test")
    protect(admin.sqs, queue, deny(**when("StringNotEquals", "aws:SourceVpce", "vpce-1")))
    assert sends(admin, queue) == "AccessDenied"
    admin.sqs.set_queue_attributes(QueueUrl=queue, Attributes={"Policy": '{"Id": "default"}'})
    assert sends(admin, queue) == "ok"


def test_a_queue_without_a_policy_can_refuse_sns(migrated: Signer, name: str) -> None:
    topic, queue = subscribed(migrated, name)
    migrated.sns.publish(TopicArn=topic, Message="dropped")
    eventually(lambda: api(migrated.broker, "GET", f"topics/%2F/{name}")[1]["subscriptions"][0]["parked"])
    protect(migrated.sqs, queue, allow(Principal=SNS, **when("StringEquals", "aws:SourceOrgID", "o-1")))
    migrated.sns.publish(TopicArn=topic, Message="allowed")
    assert bodies(migrated.sqs.receive_message(QueueUrl=queue, WaitTimeSeconds=10)) == ["allowed"]


def test_deliveries_follow_the_tags_of_the_queue(broker: Broker, name: str) -> None:
    admin = Signer(broker, "test", "test")
    topic, queue = subscribed(admin, name)
    protect(admin.sqs, queue, allow(Principal=SNS, **when("StringEquals", "aws:ResourceTag/open", "1")))
    admin.sqs.tag_queue(QueueUrl=queue, Tags={"open": "1"})
    admin.sns.publish(TopicArn=topic, Message="open")
    admin.sqs.untag_queue(QueueUrl=queue, TagKeys=["open"])
    admin.sns.publish(TopicArn=topic, Message="closed")
    eventually(lambda: api(broker, "GET", f"topics/%2F/{name}")[1]["subscriptions"][0]["parked"])
    assert bodies(admin.sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=10)) == ["open"]


def test_a_new_tag_ends_a_long_poll(broker: Broker, sqs: Any, queue: str, name: str) -> None:
    user = make_user(broker, name)
    restrict(broker, name, allow(**when("Null", "aws:ResourceTag/closed", "true")))
    told = refused(poll_during, broker, user.sqs, queue,
                   lambda: sqs.tag_queue(QueueUrl=queue, Tags={"closed": ""}))
    assert told[0] == "AccessDenied"


def test_tags_of_users_and_roles(broker: Broker, sqs: Any, queue: str, name: str) -> None:
    def update(kind: str, *options: str) -> None:
        url = f"http://127.0.0.1:{broker.ports['http']}"
        subprocess.run([binary(), "iam", "--url", url, f"{kind}s", "update", name, *options], check=True,
                       capture_output=True, timeout=60)

    user = make_user(broker, name)
    own_team = allow("sqs:*", **when("StringEquals", "aws:ResourceTag/team", "${aws:PrincipalTag/team}"))
    restrict(broker, name, own_team, allow("sts:AssumeRole"))
    make_role(broker, name, trusting(FIRST), own_team)
    role = user.assume(name)
    update("user", "--tag", "team=blue")
    update("role", "--tag", "team=red")
    for team, expected in ("blue", ["ok", "AccessDenied"]), ("red", ["AccessDenied", "ok"]):
        sqs.tag_queue(QueueUrl=queue, Tags={"Team": team})
        assert [sends(user, queue), sends(role, queue)] == expected
    exported = api(broker, "GET", "definitions")[1]
    [entry] = [each for each in exported["iam_roles"] if each["name"] == name]
    update("role", "--untag", "team")
    assert sends(role, queue) == "AccessDenied"
    api(broker, "POST", "definitions", {"iam_roles": [entry]})
    assert sends(role, queue) == "ok"


def test_tags_in_requests(broker: Broker, name: str) -> None:
    user = make_user(broker, name)
    restrict(broker, name, allow(**when("StringEquals", "aws:ResourceTag/team", "blue")),
             deny(**when("StringEquals", "aws:RequestTag/stage", "prod")),
             deny(**when("ForAnyValue:StringNotEquals", "aws:TagKeys", ["team", "stage"])))
    sqs, sns, blue = user.sqs, user.sns, {"team": "blue"}

    def pairs(tags: dict[str, str]) -> list[dict]:
        return [{"Key": key, "Value": value} for key, value in tags.items()]

    for tags in {}, blue | {"stage": "prod"}, blue | {"owner": "a"}:
        assert refused(sqs.create_queue, QueueName=name, tags=tags)[0] == "AccessDenied"
        assert refused(sns.create_topic, Name=name, Tags=pairs(tags))[0] == "AuthorizationError"
    queue = sqs.create_queue(QueueName=name, tags=blue)["QueueUrl"]
    topic = sns.create_topic(Name=name, Tags=pairs(blue))["TopicArn"]
    assert sqs.create_queue(QueueName=name)["QueueUrl"] == queue
    sqs.tag_queue(QueueUrl=queue, Tags={"stage": "test"})
    sns.publish(TopicArn=topic, Message="a")
    assert refused(sqs.tag_queue, QueueUrl=queue, Tags={"stage": "prod"})[0] == "AccessDenied"
    assert refused(sqs.untag_queue, QueueUrl=queue, TagKeys=["owner"])[0] == "AccessDenied"
    assert refused(sns.untag_resource, ResourceArn=topic, TagKeys=["owner"])[0] == "AuthorizationError"
    sns.untag_resource(ResourceArn=topic, TagKeys=["team"])
    assert refused(sns.publish, TopicArn=topic, Message="a")[0] == "AuthorizationError"
    # Tags in the request do not stand in for those of what exists.
    assert refused(sns.create_topic, Name=name, Tags=pairs(blue))[0] == "AuthorizationError"
