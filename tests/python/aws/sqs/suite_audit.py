"""Every change of an access policy is in the audit log."""

import pytest

from helpers import eventually
from iam import FIRST, allow, deny, make_role, make_user, policy, protect, restrict, trusting
from test_mqtt import api

PUBLIC = policy(allow(Principal="*"))


def recorded(broker, kind, name):
    """User and action of each change, oldest first."""
    return [(activity["user"], change["action"])
            for activity in reversed(api(broker, "GET", "activity")[1])
            for change in activity["changes"] if (change["kind"], change["name"]) == (kind, name)]


def logged(broker, kind, name):
    return [line for line in broker.output if f'kind="{kind}"' in line and name in line]


@pytest.mark.parametrize("durable", [True, False])
def test_queue_policies(broker, name, durable):
    api(broker, "PUT", f"queues/%2F/{name}", {"durable": durable})
    sqs = make_user(broker, name).sqs
    queue = sqs.get_queue_url(QueueName=name)["QueueUrl"]
    protect(sqs, queue, allow("sqs:PurgeQueue"))
    sqs.add_permission(QueueUrl=queue, Label="a", AWSAccountIds=[FIRST], Actions=["SendMessage"])
    sqs.remove_permission(QueueUrl=queue, Label="a")
    sqs.set_queue_attributes(QueueUrl=queue, Attributes={"DelaySeconds": "1"})
    sqs.set_queue_attributes(QueueUrl=queue, Attributes={"Policy": ""})
    assert recorded(broker, "queue_access_policy", name) == [
        (name, action) for action in ("created", "changed", "changed", "deleted")]
    assert recorded(broker, "queue", name).count((name, "changed")) == 5
    eventually(lambda: len(logged(broker, "queue_access_policy", name)) == 4)
    assert "sqs:PurgeQueue" in logged(broker, "queue_access_policy", name)[0]


def test_topic_policies(broker, name):
    sns = make_user(broker, name).sns
    topic = sns.create_topic(Name=name, Attributes={"Policy": PUBLIC})["TopicArn"]
    sns.add_permission(TopicArn=topic, Label="a", AWSAccountId=[FIRST], ActionName=["Publish"])
    sns.remove_permission(TopicArn=topic, Label="a")
    for attribute, value in [("DisplayName", "a"), ("Policy", policy(deny(Principal="*")))]:
        sns.set_topic_attributes(TopicArn=topic, AttributeName=attribute, AttributeValue=value)
    assert recorded(broker, "topic_access_policy", name) == [
        (name, "created"), *[(name, "changed")] * 3]


def test_identity_policies_and_roles(broker, name):
    make_user(broker, name)
    for statement in (allow(), deny()):
        restrict(broker, name, statement)
        make_role(broker, name, trusting(FIRST), statement)
    for kind, path in [("identity_policy", "users"), ("role", "roles/%2F")]:
        api(broker, "DELETE", f"iam/{path}/{name}")
        assert recorded(broker, kind, name) == [
            ("guest", action) for action in ("created", "changed", "deleted")]


def test_every_policy_of_a_large_import_is_logged(broker, name):
    queues = [{"vhost": "/", "name": f"{name}-{n}", "durable": True, "attributes": {"Policy": PUBLIC}}
              for n in range(110)]
    api(broker, "POST", "definitions", {"queues": queues})
    eventually(lambda: len(logged(broker, "queue_access_policy", name)) == len(queues))
