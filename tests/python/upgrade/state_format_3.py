"""The kinds of state that came with dfe51ce2; see state_format_2.py."""

import contextlib
import json

import boto3
import proton
import pytest
from botocore.exceptions import ClientError
from proton.reactor import Container, DurableSubscription
from proton.utils import BlockingConnection

import rawopenwire as wire
from sites import REGION, aws_client, receive, until
from state_format_2 import seen

ATTRIBUTES = {
    "s": {"DataType": "String.label", "StringValue": "größe"},
    "n": {"DataType": "Number", "StringValue": "19.5"},
    "b": {"DataType": "Binary", "BinaryValue": b"\0\xff"},
}


def policy(**statement):
    return {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement}]}


def peek(sqs, url, **options):
    answer = sqs.receive_message(
        QueueUrl=url, AttributeNames=["All"], MessageAttributeNames=["All"], **options
    )
    return answer.get("Messages", [])


def stable(messages):
    """Without what depends on the receive."""
    for message in messages:
        del message["ReceiptHandle"], message["Attributes"]["ApproximateFirstReceiveTimestamp"]
    return messages


def keys_and_iam(site, name):
    def client(service, key_id, secret, token=None):
        return boto3.Session(key_id, secret, token, REGION).client(
            service, endpoint_url=site.aws_url
        )

    site.api("PUT", f"users/{name}", {"password": name, "tags": ""})
    site.api("PUT", f"permissions/%2F/{name}", {"configure": ".*", "write": ".*", "read": ".*"})
    active, disabled = (site.api("POST", "access-keys", {"user": name}) for _ in range(2))
    site.api("PUT", f"access-keys/{disabled['id']}", {"active": False})
    site.api(
        "PUT",
        f"iam/users/{name}/policies/p",
        policy(Action=["sqs:SendMessage", "sts:*"], Resource="*"),
    )
    trust = policy(
        Action="sts:AssumeRole", Principal={"AWS": f"arn:aws:iam::000000000000:user/{name}"}
    )
    receiving = policy(Action="sqs:ReceiveMessage", Resource="*")
    site.api(
        "PUT",
        f"iam/roles/%2F/{name}",
        {"trust_policy": trust, "policies": {"p": receiving}, "user": name},
    )
    url = aws_client("sqs", site.aws_url).create_queue(QueueName=name)["QueueUrl"]

    def read():
        sqs = client("sqs", active["id"], active["secret"])
        sqs.send_message(QueueUrl=url, MessageBody="allowed")
        with pytest.raises(ClientError, match="AccessDenied"):
            peek(sqs, url)
        with pytest.raises(ClientError, match="InvalidClientTokenId"):
            peek(client("sqs", disabled["id"], disabled["secret"]), url)
        assert [each["Body"] for each in peek(client("sqs", *temporary), url)] == ["allowed"]
        return client("sts", *temporary).get_caller_identity()["Arn"], site.api(
            "GET", f"iam/roles/%2F/{name}"
        )

    session = client("sts", active["id"], active["secret"]).assume_role(
        RoleArn=f"arn:aws:iam::000000000000:role/{name}", RoleSessionName="session"
    )["Credentials"]
    temporary = session["AccessKeyId"], session["SecretAccessKey"], session["SessionToken"]
    if name.endswith("checkpoint"):
        site.api("POST", "keys/rotate", {})
    return read


def parameters(site, name):
    paths = [f"parameters/tool/%2F/{name}", f"global-parameters/{name}"]
    for path in paths:
        site.api("PUT", path, {"value": {"a": [1, None]}})
    site.api("PUT", f"vhosts/{name}", {})
    site.api("POST", f"vhosts/{name}/deletion/protection")

    def read():
        assert site.ask("DELETE", f"vhosts/{name}")[0] == 412
        got = [site.api("GET", path) for path in paths]
        assert [each["value"] for each in got] == [{"a": [1, None]}] * 2
        return got

    return read


def amqp10_messages(site, name):
    def connect():
        return contextlib.closing(BlockingConnection(site.uri(), 20, allowed_mechs="PLAIN"))

    bodies = ["text", b"\0bytes", {"map": [1, 2.5]}]
    site.declare(name)
    with connect() as connection:
        link = connection.create_sender(f"/queues/{name}")
        for n, body in enumerate(bodies):
            link.send(
                proton.Message(
                    body,
                    durable=True,
                    id=n,
                    subject="s",
                    group_id="g",
                    properties={"p": 1.5},
                    annotations={proton.symbol("x-opt-a"): "b"},
                )
            )

    def read():
        with connect() as connection:
            link = connection.create_receiver(f"/queues/{name}", credit=10)
            got = [link.receive() for _ in bodies]
            assert [each.body for each in got] == bodies
            return [
                {
                    "id": each.id,
                    "subject": each.subject,
                    "group": each.group_id,
                    "properties": each.properties,
                    "annotations": dict(each.annotations),
                }
                for each in got
            ]

    return read


def amqp10_durable_subscription(site, name):
    @contextlib.contextmanager
    def subscribed():
        container = Container()
        container.container_id = name
        connection = BlockingConnection(site.uri(), 20, container, allowed_mechs="PLAIN")
        with contextlib.closing(connection):
            yield connection.create_receiver(
                f"topic://{name}", 10, name="s", options=DurableSubscription()
            )

    with subscribed():
        pass
    site.publish(name, [b"before"], "amq.topic")

    def read():
        site.publish(name, [b"after"], "amq.topic")
        with subscribed() as link:
            # A body is valid only as long as its message.
            messages = [link.receive(), link.receive()]
            got = [bytes(each.body) for each in messages]
        assert got == [b"before", b"after"]
        return got

    return read


def jms(site, client_id=""):
    return wire.OpenWire(site.ports["any"]).login(client_id=client_id)


def jms_durable_subscription(site, name):
    def send(body):
        with jms(site) as client:
            # That release compares strings as numbers, and an upgraded directory must too.
            for code in (4, 5, "5"):
                message = wire.Message(
                    body, properties={"code": code}, group="g", type="t", reply_to="r"
                )
                client.send(f"topic://{name}", message)

    with jms(site, name) as client:
        client.consume(f"topic://{name}", durable="s", selector="code = 5")
    send(b"before")

    def read():
        send(b"after")
        with jms(site, name) as client:
            client.consume(f"topic://{name}", durable="s", selector="code = 5")
            got = [client.receive() for _ in range(4)]
        assert [(each.content, each.properties["code"]) for each in got] == [
            (body, code) for body in (b"before", b"after") for code in (5, "5")
        ]
        # The id ends with the broker's sequence number for this delivery.
        return [vars(each) | {"id": each.id[:-8]} for each in got[:2]]

    return read


def prepared_transactions(site, name):
    ends = {f"{name}-commit": wire.COMMIT_PREPARED, f"{name}-rollback": wire.ROLLBACK}
    with jms(site) as client:
        client.consume(name)
        for branch in ends:
            xid = wire.xid(branch)
            client.send(name, wire.Message(branch.encode()))
            client.transact(xid, wire.BEGIN)
            client.ack(client.receive(), transaction=xid)
            client.send(f"{name}-out", wire.Message(branch.encode()), xid)
            client.transact(xid, wire.END)
            client.transact(xid, wire.PREPARE)

    def read():
        assert site.count(name) == site.count(f"{name}-out") == 0
        with jms(site) as client:
            recovered = client.transact(wire.NULL, wire.RECOVER).read()
            for branch, end in ends.items():
                assert branch.encode() in recovered
                client.transact(wire.xid(branch), end)
        got = [site.take(queue, 1) for queue in (f"{name}-out", name)]
        assert [[each.body.decode() for each in some] for some in got] == [
            [branch] for branch in ends
        ]
        return [seen(some) for some in got]

    return read


def sqs_leases(site, name):
    sqs = aws_client("sqs", site.aws_url)
    dead = sqs.create_queue(QueueName=f"{name}-dead")["QueueUrl"]
    redrive = {
        "deadLetterTargetArn": f"arn:aws:sqs:{REGION}:000000000000:{name}-dead",
        "maxReceiveCount": 2,
    }
    attributes = {
        "VisibilityTimeout": "3600",
        "MessageRetentionPeriod": "86400",
        "RedrivePolicy": json.dumps(redrive),
        "Policy": json.dumps(policy(Principal="*", Action="sqs:SendMessage", Resource="*")),
    }
    url = sqs.create_queue(QueueName=name, Attributes=attributes, tags={"team": "a"})["QueueUrl"]
    held = {}
    for body in ("deleted", "released", "hidden"):
        sqs.send_message(QueueUrl=url, MessageBody=body, MessageAttributes=ATTRIBUTES)
        [held[body]] = peek(sqs, url)
    sqs.send_message(QueueUrl=url, MessageBody="delayed", DelaySeconds=900)
    # The receives above do not wait for the log; this send does.
    sqs.send_message(QueueUrl=url, MessageBody="waiting", MessageAttributes=ATTRIBUTES)

    def read():
        described = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]
        # upgrading.md lists this change.
        del described["SqsManagedSseEnabled"]
        waiting = peek(sqs, url, MaxNumberOfMessages=10)
        assert [each["Body"] for each in waiting] == ["waiting"]
        sqs.delete_message(QueueUrl=url, ReceiptHandle=held["deleted"]["ReceiptHandle"])
        sqs.change_message_visibility(
            QueueUrl=url, ReceiptHandle=held["released"]["ReceiptHandle"], VisibilityTimeout=0
        )
        [again] = peek(sqs, url, VisibilityTimeout=0, WaitTimeSeconds=5)
        assert (again["MessageId"], again["Attributes"]["ApproximateReceiveCount"]) == (
            held["released"]["MessageId"],
            "2",
        )
        assert peek(sqs, url, WaitTimeSeconds=1) == []
        assert [each["Body"] for each in receive(sqs, dead, 1)] == ["released"]
        counts = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]
        assert [
            counts[f"ApproximateNumberOfMessages{each}"] for each in ("", "NotVisible", "Delayed")
        ] == ["0", "2", "1"]
        return (
            described,
            sqs.list_queue_tags(QueueUrl=url)["Tags"],
            again["Attributes"],
            stable(waiting),
        )

    return read


def sqs_fifo_groups(site, name):
    sqs = aws_client("sqs", site.aws_url)
    attributes = {
        "FifoQueue": "true",
        "ContentBasedDeduplication": "true",
        "VisibilityTimeout": "3600",
    }
    url = sqs.create_queue(QueueName=f"{name}.fifo", Attributes=attributes)["QueueUrl"]

    def send(body):
        return sqs.send_message(QueueUrl=url, MessageBody=body, MessageGroupId=body[0])

    first = send("a1")
    [held] = peek(sqs, url)
    sent = [send(body) for body in ("a2", "b1", "b2")]

    def read():
        send("a1")
        assert (
            int(send("a3")["SequenceNumber"])
            > int(sent[-1]["SequenceNumber"])
            > int(first["SequenceNumber"])
        )
        free = receive(sqs, url, 2)
        assert peek(sqs, url) == []
        sqs.delete_message(QueueUrl=url, ReceiptHandle=held["ReceiptHandle"])
        blocked = receive(sqs, url, 2)
        assert [each["Body"] for each in free + blocked] == ["b1", "b2", "a2", "a3"]
        assert blocked[0]["MessageId"] == sent[0]["MessageId"]
        return stable(free + blocked[:1])

    return read


def sns_subscriptions(site, name):
    sqs, sns = (aws_client(each, site.aws_url) for each in ("sqs", "sns"))
    arn = sns.create_topic(
        Name=name, Attributes={"DisplayName": "d"}, Tags=[{"Key": "k", "Value": "v"}]
    )["TopicArn"]
    kinds = {
        "envelope": {},
        "raw": {"RawMessageDelivery": "true", "FilterPolicy": '{"n": [{"numeric": [">", 5]}]}'},
    }
    urls, subscriptions = {}, []
    for kind, attributes in kinds.items():
        urls[kind] = sqs.create_queue(QueueName=f"{name}-{kind}")["QueueUrl"]
        endpoint = f"{arn.replace(':sns:', ':sqs:')}-{kind}"
        subscriptions.append(
            sns.subscribe(TopicArn=arn, Protocol="sqs", Endpoint=endpoint, Attributes=attributes)
        )
    sns.publish(TopicArn=arn, Message="before", Subject="s", MessageAttributes=ATTRIBUTES)

    def read():
        sns.publish(TopicArn=arn, Message="filtered")
        sns.publish(TopicArn=arn, Message="after", MessageAttributes=ATTRIBUTES)
        raw, wrapped = receive(sqs, urls["raw"], 2), receive(sqs, urls["envelope"], 3)
        assert [each["Body"] for each in raw] == ["before", "after"]
        assert [json.loads(each["Body"])["Message"] for each in wrapped] == [
            "before",
            "filtered",
            "after",
        ]
        return {
            "messages": stable([raw[0], wrapped[0]]),
            "topic": sns.get_topic_attributes(TopicArn=arn)["Attributes"],
            "tags": sns.list_tags_for_resource(ResourceArn=arn)["Tags"],
            "subscriptions": [
                sns.get_subscription_attributes(SubscriptionArn=each["SubscriptionArn"])[
                    "Attributes"
                ]
                for each in subscriptions
            ],
        }

    return read


def sns_webhook_outbox(site, name):
    sns, hook = aws_client("sns", site.aws_url), site.webhook
    arn = sns.create_topic(Name=name)["TopicArn"]
    retries = {"healthyRetryPolicy": {"minDelayTarget": 2, "maxDelayTarget": 2, "numRetries": 100}}
    sns.subscribe(
        TopicArn=arn,
        Protocol="http",
        Endpoint=hook.url,
        Attributes={"DeliveryPolicy": json.dumps(retries)},
    )
    [confirmation] = until(lambda: hook.received(arn, "SubscriptionConfirmation"))
    sns.confirm_subscription(TopicArn=arn, Token=confirmation["Token"])
    sent = sns.publish(TopicArn=arn, Message="refused before")

    def read():
        got = until(lambda: hook.received(arn, "Notification"))[0]
        assert (got["Message"], got["MessageId"]) == ("refused before", sent["MessageId"])
        return got

    return read


def bridges(site, name):
    site.bridge(
        name,
        src_exchange="amq.topic",
        src_exchange_key=name,
        dest_queue=name,
        set_headers={"by": "bridge"},
    )
    site.bridge(f"{name}-paused", src_queue=name, dest_uri=site.uri(), dest_queue=f"{name}-out")
    site.wait_open(name)
    site.wait_open(f"{name}-paused")
    site.act(f"{name}-paused", "pause")
    site.wait(f"{name}-paused", "paused")
    site.publish(name, [b"before"], "amq.topic", message_id="m")
    until(lambda: site.count(name))

    def read():
        site.wait(f"{name}-paused", "paused")
        site.publish(name, [b"after"], "amq.topic")
        until(lambda: site.count(name) == 2)
        site.act(f"{name}-paused", "resume")
        got = site.take(f"{name}-out", 2)
        assert [(each.body, each.headers["by"]) for each in got] == [
            (b"before", "bridge"),
            (b"after", "bridge"),
        ]
        # Since 0.5, the bridge that forwards it now also records where it sent it.
        path = got[0].headers["x-isthmus-path"].split(",")
        got[0].headers["x-isthmus-path"] = ",".join(it for it in path if not it.startswith(">"))
        return seen(got[:1])

    return read


KINDS = [
    keys_and_iam,
    parameters,
    amqp10_messages,
    amqp10_durable_subscription,
    jms_durable_subscription,
    prepared_transactions,
    sqs_leases,
    sqs_fifo_groups,
    sns_subscriptions,
    sns_webhook_outbox,
    bridges,
]
