"""The matrix of commands and rights: every operation of SQS and SNS, by every kind of caller.

An operation names the permissions that it needs, and a caller those that it has in effect. What is
refused must leave the queue or topic as it was.
"""

import base64
import json
from collections.abc import Callable
from typing import Any, NamedTuple

import pytest
from botocore import xform_name
from botocore.exceptions import ClientError

from broker import Broker
from iam import (
    FIRST,
    NO_QUEUE,
    Json,
    Signer,
    allow,
    anonymous,
    deny,
    make_role,
    make_user,
    policy,
    protect,
    restrict,
    trusting,
)
from test_mqtt import api, permit
from wire import REGION, bodies

REFUSALS = {"AccessDenied", NO_QUEUE, "ResourceNotFoundException", "MissingAuthenticationToken",
            "AuthorizationError"}
LISTS = {"ListQueues", "ListTopics", "ListSubscriptions"}
OF_ACCOUNT = LISTS | {"CreateQueue", "CreateTopic"}
EVERYTHING, NOTHING = "crw", ""
OPEN, CLOSED = allow(Principal="*"), deny(Principal="*", Condition={
    "StringNotEquals": {"aws:username": "guest"}})

Make = Callable[[Broker, str], Signer]


def user(*statements: Json, **patterns: str) -> Make:
    def make(broker: Broker, name: str) -> Signer:
        signer = make_user(broker, name, **patterns)
        if statements:
            restrict(broker, name, *statements)
        return signer
    return make


def foreign(statement: Json, may_enter: bool = True) -> Make:
    """A user of a second account."""
    def make(broker: Broker, name: str) -> Signer:
        api(broker, "PUT", f"vhosts/{name}")
        signer = make_user(broker, name, name)
        if may_enter:
            permit(broker, name)
        restrict(broker, name, statement, vhost=name)
        return signer
    return make


def role(by: Make, *statements: Json, acts_as: str | None = None, **parameters: str) -> Make:
    def make(broker: Broker, name: str) -> Signer:
        signer = by(broker, name)
        make_role(broker, name, trusting(signer.arn()), *statements, user=acts_as)
        return signer.assume(name, **parameters)
    return make


class Caller(NamedTuple):
    make: Make
    # Initials of the permissions that it has in effect.
    has: str
    # What the policies of the queues and topics say.
    resource: Json | None = None
    # Whether it may create and list, where no resource's policy counts; None if `has` says it.
    in_account: bool | None = None


OTHER = allow("s3:*")
CALLERS = {
    "all permissions": Caller(user(), EVERYTHING),
    "no configure": Caller(user(configure=""), "rw"),
    "no write": Caller(user(write=""), "cr"),
    "no read": Caller(user(read=""), "cw"),
    "other names": Caller(user(configure="^x", write="^x", read="^x"), NOTHING),
    "policies beyond permissions": Caller(user(allow(), configure="", read=""), "w", OPEN),
    "identity allows": Caller(user(allow()), EVERYTHING),
    "identity is silent": Caller(user(OTHER), NOTHING),
    "identity denies": Caller(user(allow(), deny()), NOTHING, OPEN),
    "resource allows": Caller(user(OTHER), EVERYTHING, OPEN, False),
    "resource denies": Caller(user(allow()), NOTHING, CLOSED, True),
    "session": Caller(lambda *at: user(write="")(*at).session(), "cr"),
    "session, identity is silent": Caller(lambda *at: user(OTHER)(*at).session(), NOTHING),
    "role allows": Caller(role(user(OTHER), allow()), EVERYTHING),
    "role is silent": Caller(role(user()), NOTHING),
    "role beyond permissions": Caller(role(user(write=""), allow()), "cr"),
    "role with session policy": Caller(role(user(), allow(), Policy=policy(OTHER)), NOTHING, OPEN),
    "second account, both allow": Caller(foreign(allow()), EVERYTHING, OPEN, False),
    "second account, identity alone": Caller(foreign(allow()), NOTHING),
    "second account, resource alone": Caller(foreign(OTHER), NOTHING, OPEN),
    "second account, no permissions": Caller(foreign(allow(), False), NOTHING, OPEN),
    "second account, by role": Caller(role(foreign(allow(), False), allow(), acts_as="guest"),
                                      EVERYTHING),
    "anonymous": Caller(lambda broker, _: anonymous(broker), NOTHING),
}

# For each operation: the initials of the permissions that it needs, where none means any one, and its
# parameters.
Operations = dict[str, tuple[str, Json]]


def of_sqs(name: str, queue: str, arn: str, handle: str) -> Operations:
    url, held = {"QueueUrl": queue}, {"ReceiptHandle": handle}
    longer = held | {"VisibilityTimeout": 600}
    task = base64.b64encode(json.dumps({"taskId": "none", "sourceArn": arn}).encode()).decode()
    return {
        "CreateQueue": ("c", {"QueueName": f"{name}-new"}),
        "ListQueues": ("", {"QueueNamePrefix": name}),
        "GetQueueUrl": ("", {"QueueName": name}),
        "GetQueueAttributes": ("", url),
        "ListQueueTags": ("", url),
        "ListDeadLetterSourceQueues": ("", url),
        "ListMessageMoveTasks": ("", {"SourceArn": arn}),
        "CancelMessageMoveTask": ("r", {"TaskHandle": task}),
        "SendMessage": ("w", url | {"MessageBody": "a"}),
        "SendMessageBatch": ("w", url | {"Entries": [{"Id": "a", "MessageBody": "a"}]}),
        "ReceiveMessage": ("r", url),
        "ChangeMessageVisibility": ("r", url | longer),
        "ChangeMessageVisibilityBatch": ("r", url | {"Entries": [{"Id": "a"} | longer]}),
        "DeleteMessage": ("r", url | held),
        "DeleteMessageBatch": ("r", url | {"Entries": [{"Id": "a"} | held]}),
        "SetQueueAttributes": ("c", url | {"Attributes": {"DelaySeconds": "1"}}),
        "TagQueue": ("c", url | {"Tags": {"new": "1"}}),
        "UntagQueue": ("c", url | {"TagKeys": ["old"]}),
        "AddPermission": ("c", url | {"Label": "new", "AWSAccountIds": [FIRST], "Actions": ["*"]}),
        "RemovePermission": ("c", url | {"Label": "old"}),
        "PurgeQueue": ("r", url),
        "StartMessageMoveTask": ("rw", {"SourceArn": arn}),
        "DeleteQueue": ("c", url),
    }


def of_sns(name: str, arn: str, subscription: str, queue_arn: str) -> Operations:
    topic, tagged, own = {"TopicArn": arn}, {"ResourceArn": arn}, {"SubscriptionArn": subscription}
    entries = [{"Id": "a", "Message": "a"}]
    return {
        "CreateTopic": ("c", {"Name": f"{name}-new"}),
        "ListTopics": ("", {}),
        "ListSubscriptions": ("", {}),
        "GetTopicAttributes": ("", topic),
        "ListSubscriptionsByTopic": ("", topic),
        "GetSubscriptionAttributes": ("", own),
        "ListTagsForResource": ("", tagged),
        "Publish": ("w", topic | {"Message": "a"}),
        "PublishBatch": ("w", topic | {"PublishBatchRequestEntries": entries}),
        "Subscribe": ("rw", topic | {"Protocol": "sqs", "Endpoint": queue_arn}),
        "SetTopicAttributes": ("c", topic | {"AttributeName": "DisplayName", "AttributeValue": "a"}),
        "TagResource": ("c", tagged | {"Tags": [{"Key": "new", "Value": "1"}]}),
        "UntagResource": ("c", tagged | {"TagKeys": ["old"]}),
        "AddPermission": ("c", topic | {"Label": "new", "AWSAccountId": [FIRST],
                                        "ActionName": ["Publish"]}),
        "RemovePermission": ("c", topic | {"Label": "old"}),
        "SetSubscriptionAttributes": ("c", own | {"AttributeName": "RawMessageDelivery",
                                                  "AttributeValue": "true"}),
        "Unsubscribe": ("c", own),
        "DeleteTopic": ("c", topic),
    }


def is_served(client: Any, operation: str, parameters: Json, name: str) -> bool:
    try:
        answer = getattr(client, xform_name(operation))(**parameters)
    except ClientError as error:
        assert error.response["Error"]["Code"] in REFUSALS, error
        return "Task does not exist" in str(error)
    assert not answer.get("Failed")
    # Lists leave out what the caller may not see.
    return operation not in LISTS or name in str(answer)


def check(caller: Caller, client: Any, operations: Operations, name: str,
          state: Callable[[], Any]) -> None:
    def is_allowed(operation: str) -> bool:
        if operation in OF_ACCOUNT and caller.in_account is not None:
            return caller.in_account
        return caller.has != NOTHING and set(operations[operation][0]) <= set(caller.has)
    before = state()
    for expected in (False, True):
        assert state() == before, "a refused request has changed something"
        for operation, (_, parameters) in operations.items():
            if is_allowed(operation) == expected:
                assert is_served(client, operation, parameters, name) == expected, operation


def policy_for(caller: Caller) -> Json:
    unrelated = allow(Sid="old", Principal={"AWS": "999999999999"})
    return {"Policy": policy(unrelated, *filter(None, [caller.resource]))}


@pytest.mark.parametrize("caller", CALLERS.values(), ids=CALLERS)
def test_sqs(broker: Broker, sqs: Any, name: str, caller: Caller) -> None:
    arn, attributes = f"arn:aws:sqs:{REGION}:{FIRST}:{name}", policy_for(caller)
    queue = sqs.create_queue(QueueName=name, Attributes=attributes, tags={"old": "1"})["QueueUrl"]
    redrive = json.dumps({"deadLetterTargetArn": arn, "maxReceiveCount": 1})
    sqs.create_queue(QueueName=f"{name}-source", Attributes=attributes | {"RedrivePolicy": redrive})
    sqs.send_message_batch(QueueUrl=queue, Entries=[{"Id": id, "MessageBody": id} for id in "ab"])
    [message] = sqs.receive_message(QueueUrl=queue, VisibilityTimeout=600)["Messages"]
    operations = of_sqs(name, queue, arn, message["ReceiptHandle"])
    assert set(operations) == set(sqs.meta.service_model.operation_names)
    check(caller, caller.make(broker, name).client("sqs", f"/{FIRST}"), operations, name, lambda: [
        sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["All"])["Attributes"],
        sqs.list_queue_tags(QueueUrl=queue)["Tags"],
        sqs.list_queues(QueueNamePrefix=name)["QueueUrls"],
    ])


@pytest.fixture(scope="module")
def sns(broker: Broker) -> Any:
    return Signer(broker, "test", "test").sns


@pytest.mark.parametrize("caller", CALLERS.values(), ids=CALLERS)
def test_sns(broker: Broker, sqs: Any, sns: Any, name: str, queue: str, caller: Caller) -> None:
    attributes, queue_arn = policy_for(caller), f"arn:aws:sqs:{REGION}:{FIRST}:{name}"
    tags = [{"Key": "old", "Value": "1"}]
    arn = sns.create_topic(Name=name, Attributes=attributes, Tags=tags)["TopicArn"]
    subscription = sns.subscribe(TopicArn=arn, Protocol="sqs", Endpoint=queue_arn)["SubscriptionArn"]
    sqs.create_queue(QueueName=f"{name}-2", Attributes=attributes)
    operations = of_sns(name, arn, subscription, f"{queue_arn}-2")
    check(caller, caller.make(broker, name).client("sns", f"/{FIRST}"), operations, name, lambda: [
        sns.list_topics()["Topics"],
        sns.get_topic_attributes(TopicArn=arn)["Attributes"],
        sns.list_tags_for_resource(ResourceArn=arn)["Tags"],
        sns.get_subscription_attributes(SubscriptionArn=subscription)["Attributes"],
        sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["All"])["Attributes"],
    ])
    sns.delete_topic(TopicArn=arn)


BY_ROLE = role(user(), allow())
# Who subscribes, and what takes the right to deliver away.
REVOCATIONS: dict[str, tuple[Make, Callable[[Broker, str], Any]]] = {
    "write permission": (user(), lambda broker, name: permit(broker, name, write="")),
    "identity policy": (user(allow()), lambda broker, name: restrict(broker, name, allow("sns:*"))),
    "queue policy": (user(), lambda broker, name: protect(Signer(broker, "test", "test").sqs, name)),
    "role policy": (BY_ROLE, lambda broker, name: make_role(broker, name, trusting(FIRST))),
    "role": (BY_ROLE, lambda broker, name: api(broker, "DELETE", f"iam/roles/%2F/{name}")),
    "user, made again": (user(), lambda broker, name: [api(broker, "DELETE", f"users/{name}"),
                                                       permit(broker, name)]),
    "user of a second account": (CALLERS["second account, by role"].make,
                                 lambda broker, name: api(broker, "DELETE", f"users/{name}")),
}


@pytest.mark.parametrize("case", REVOCATIONS)
def test_deliveries(broker: Broker, sqs: Any, sns: Any, name: str, queue: str, case: str) -> None:
    make, revoke = REVOCATIONS[case]
    arn = sns.create_topic(Name=name)["TopicArn"]
    make(broker, name).sns.subscribe(
        TopicArn=arn, Protocol="sqs", Endpoint=f"arn:aws:sqs:{REGION}:{FIRST}:{name}",
        Attributes={"RawMessageDelivery": "true"})
    sns.publish(TopicArn=arn, Message="before")
    assert bodies(sqs.receive_message(QueueUrl=queue, WaitTimeSeconds=10)) == ["before"]
    revoke(broker, name)
    sns.publish(TopicArn=arn, Message="after")
    assert bodies(sqs.receive_message(QueueUrl=queue, WaitTimeSeconds=1)) == []
