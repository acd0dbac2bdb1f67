"""The kinds of state that came with release 0.2."""

import contextlib
import json

import proton
import pytest
from botocore.exceptions import ClientError
from proton.reactor import Container, DurableSubscription
from proton.utils import BlockingConnection

import rawopenwire as wire
from destinations import UNDELIVERED
from sites import REGION, receive, until
from state import State, seen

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


class KeysAndIam(State):
    def store(self):
        site, name = self.site, self.name
        site.create_user(name)
        active, disabled = (site.api("POST", "access-keys", {"user": name}) for _ in range(2))
        site.api("PUT", f"access-keys/{disabled['id']}", {"active": False})
        sending = policy(Action=["sqs:SendMessage", "sts:*"], Resource="*")
        site.api("PUT", f"iam/users/{name}/policies/p", sending)
        user = {"AWS": f"arn:aws:iam::000000000000:user/{name}"}
        role = {
            "trust_policy": policy(Action="sts:AssumeRole", Principal=user),
            "policies": {"p": policy(Action="sqs:ReceiveMessage", Resource="*")},
            "user": name,
        }
        site.api("PUT", f"iam/roles/%2F/{name}", role)
        session = site.aws("sts", active["id"], active["secret"]).assume_role(
            RoleArn=f"arn:aws:iam::000000000000:role/{name}", RoleSessionName="session"
        )["Credentials"]
        return {
            "url": site.aws("sqs").create_queue(QueueName=name)["QueueUrl"],
            "active": [active["id"], active["secret"]],
            "disabled": [disabled["id"], disabled["secret"]],
            "session": [session[key] for key in ("AccessKeyId", "SecretAccessKey", "SessionToken")],
        }

    def read(self):
        site, url, session = self.site, self.notes["url"], self.notes["session"]
        sqs = site.aws("sqs", *self.notes["active"])
        sqs.send_message(QueueUrl=url, MessageBody="allowed")
        with pytest.raises(ClientError, match="AccessDenied"):
            peek(sqs, url)
        with pytest.raises(ClientError, match="InvalidClientTokenId"):
            peek(site.aws("sqs", *self.notes["disabled"]), url)
        assert [each["Body"] for each in peek(site.aws("sqs", *session), url)] == ["allowed"]
        identity = site.aws("sts", *session).get_caller_identity()["Arn"]
        return identity, site.api("GET", f"iam/roles/%2F/{self.name}")


class Parameters(State):
    PATHS = ("parameters/tool/%2F", "global-parameters")

    def store(self):
        for path in self.PATHS:
            self.site.api("PUT", f"{path}/{self.name}", {"value": {"a": [1, None]}})
        self.site.api("PUT", f"vhosts/{self.name}", {})
        self.site.api("POST", f"vhosts/{self.name}/deletion/protection")

    def read(self):
        assert self.site.ask("DELETE", f"vhosts/{self.name}")[0] == 412
        got = [self.site.api("GET", f"{path}/{self.name}") for path in self.PATHS]
        assert [each["value"] for each in got] == [{"a": [1, None]}] * 2
        return got


class Amqp10Messages(State):
    BODIES = ("text", b"\0bytes", {"map": [1, 2.5]})

    def connect(self):
        return contextlib.closing(BlockingConnection(self.site.uri(), 60, allowed_mechs="PLAIN"))

    def store(self):
        self.site.declare(self.name)
        with self.connect() as connection:
            link = connection.create_sender(f"/queues/{self.name}")
            for n, body in enumerate(self.BODIES):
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

    def read(self):
        with self.connect() as connection:
            link = connection.create_receiver(f"/queues/{self.name}", credit=10)
            got = [link.receive() for _ in self.BODIES]
            assert tuple(each.body for each in got) == self.BODIES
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


class Amqp10DurableSubscription(State):
    @contextlib.contextmanager
    def subscribed(self):
        container = Container()
        container.container_id = self.name
        connection = BlockingConnection(self.site.uri(), 60, container, allowed_mechs="PLAIN")
        with contextlib.closing(connection):
            yield connection.create_receiver(
                f"topic://{self.name}", 10, name="s", options=DurableSubscription()
            )

    def store(self):
        with self.subscribed():
            pass
        self.site.publish(self.name, [b"before"], "amq.topic")

    def read(self):
        self.site.publish(self.name, [b"after"], "amq.topic")
        with self.subscribed() as link:
            # A body is valid only as long as its message.
            messages = [link.receive(), link.receive()]
            assert [bytes(each.body) for each in messages] == [b"before", b"after"]


def jms(site, client_id=""):
    return wire.OpenWire(site.ports["any"]).login(client_id=client_id)


class JmsDurableSubscription(State):
    def send(self, body):
        with jms(self.site) as client:
            for code in (4, 5):
                message = wire.Message(
                    body, properties={"code": code}, group="g", type="t", reply_to="r"
                )
                client.send(f"topic://{self.name}", message)

    def store(self):
        with jms(self.site, self.name) as client:
            client.consume(f"topic://{self.name}", durable="s", selector="code = 5")
        self.send(b"before")

    def read(self):
        self.send(b"after")
        with jms(self.site, self.name) as client:
            client.consume(f"topic://{self.name}", durable="s", selector="code = 5")
            got = [client.receive(), client.receive()]
        assert [(each.content, each.properties["code"]) for each in got] == [
            (b"before", 5),
            (b"after", 5),
        ]
        # The id ends with the broker's sequence number for this delivery.
        return vars(got[0]) | {"id": got[0].id[:-8]}


class PreparedTransactions(State):
    @property
    def ends(self):
        return {f"{self.name}-commit": wire.COMMIT_PREPARED, f"{self.name}-rollback": wire.ROLLBACK}

    def store(self):
        with jms(self.site) as client:
            client.consume(self.name)
            for branch in self.ends:
                xid = wire.xid(branch)
                client.send(self.name, wire.Message(branch.encode()))
                client.transact(xid, wire.BEGIN)
                client.ack(client.receive(), transaction=xid)
                client.send(f"{self.name}-out", wire.Message(branch.encode()), xid)
                client.transact(xid, wire.END)
                client.transact(xid, wire.PREPARE)

    def read(self):
        assert self.site.count(self.name) == self.site.count(f"{self.name}-out") == 0
        with jms(self.site) as client:
            recovered = client.transact(wire.NULL, wire.RECOVER).read()
            for branch, end in self.ends.items():
                assert branch.encode() in recovered
                client.transact(wire.xid(branch), end)
        got = [self.site.take(queue, 1) for queue in (f"{self.name}-out", self.name)]
        assert [[each.body.decode() for each in some] for some in got] == [
            [branch] for branch in self.ends
        ]
        return [seen(some) for some in got]


class SqsLeases(State):
    def store(self):
        sqs = self.site.aws("sqs")
        dead = sqs.create_queue(QueueName=f"{self.name}-dead")["QueueUrl"]
        redrive = {
            "deadLetterTargetArn": f"arn:aws:sqs:{REGION}:000000000000:{self.name}-dead",
            "maxReceiveCount": 2,
        }
        attributes = {
            "VisibilityTimeout": "3600",
            "MessageRetentionPeriod": "86400",
            "RedrivePolicy": json.dumps(redrive),
            "Policy": json.dumps(policy(Principal="*", Action="sqs:SendMessage", Resource="*")),
        }
        url = sqs.create_queue(QueueName=self.name, Attributes=attributes, tags={"team": "a"})[
            "QueueUrl"
        ]
        held = {}
        for body in ("deleted", "released", "hidden"):
            sqs.send_message(QueueUrl=url, MessageBody=body, MessageAttributes=ATTRIBUTES)
            [held[body]] = peek(sqs, url)
        sqs.send_message(QueueUrl=url, MessageBody="delayed", DelaySeconds=900)
        # The receives above do not wait for the log; this send does.
        sqs.send_message(QueueUrl=url, MessageBody="waiting", MessageAttributes=ATTRIBUTES)
        held = {
            body: {key: each[key] for key in ("MessageId", "ReceiptHandle")}
            for body, each in held.items()
        }
        return url, dead, held

    def read(self):
        sqs, (url, dead, held) = self.site.aws("sqs"), self.notes
        described = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]
        # Release 0.2 reported encryption that it did not have.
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

    def read_later(self):
        got = receive(self.site.aws("sqs"), self.notes[0], 3)
        assert sorted(each["Body"] for each in got) == ["delayed", "hidden", "waiting"]


class SqsFifoGroups(State):
    @staticmethod
    def send(sqs, url, body):
        sent = sqs.send_message(QueueUrl=url, MessageBody=body, MessageGroupId=body[0])
        return {"id": sent["MessageId"], "sequence": int(sent["SequenceNumber"])}

    def store(self):
        sqs = self.site.aws("sqs")
        attributes = {
            "FifoQueue": "true",
            "ContentBasedDeduplication": "true",
            "VisibilityTimeout": "3600",
        }
        url = sqs.create_queue(QueueName=f"{self.name}.fifo", Attributes=attributes)["QueueUrl"]
        self.send(sqs, url, "a1")
        [held] = peek(sqs, url)
        sent = [self.send(sqs, url, body) for body in ("a2", "b1", "b2")]
        return url, held["ReceiptHandle"], sent

    def read(self):
        sqs, (url, handle, sent) = self.site.aws("sqs"), self.notes
        self.send(sqs, url, "a1")
        assert self.send(sqs, url, "a3")["sequence"] > sent[-1]["sequence"]
        free = receive(sqs, url, 2)
        assert peek(sqs, url) == []
        sqs.delete_message(QueueUrl=url, ReceiptHandle=handle)
        blocked = receive(sqs, url, 2)
        assert [each["Body"] for each in free + blocked] == ["b1", "b2", "a2", "a3"]
        assert blocked[0]["MessageId"] == sent[0]["id"]
        return stable(free + blocked[:1])


class SnsSubscriptions(State):
    def store(self):
        sqs, sns = self.site.aws("sqs"), self.site.aws("sns")
        arn = sns.create_topic(
            Name=self.name, Attributes={"DisplayName": "d"}, Tags=[{"Key": "k", "Value": "v"}]
        )["TopicArn"]
        kinds = {
            "envelope": {},
            "raw": {"RawMessageDelivery": "true", "FilterPolicy": '{"n": [{"numeric": [">", 5]}]}'},
        }
        urls, subscriptions = {}, []
        for kind, attributes in kinds.items():
            urls[kind] = sqs.create_queue(QueueName=f"{self.name}-{kind}")["QueueUrl"]
            endpoint = f"{arn.replace(':sns:', ':sqs:')}-{kind}"
            subscriptions.append(
                sns.subscribe(
                    TopicArn=arn, Protocol="sqs", Endpoint=endpoint, Attributes=attributes
                )
            )
        sns.publish(TopicArn=arn, Message="before", Subject="s", MessageAttributes=ATTRIBUTES)
        return arn, urls, [each["SubscriptionArn"] for each in subscriptions]

    def read(self):
        sqs, sns = self.site.aws("sqs"), self.site.aws("sns")
        arn, urls, subscriptions = self.notes
        sns.publish(TopicArn=arn, Message="filtered")
        sns.publish(TopicArn=arn, Message="after", MessageAttributes=ATTRIBUTES)
        raw, wrapped = receive(sqs, urls["raw"], 2), receive(sqs, urls["envelope"], 3)
        assert [each["Body"] for each in raw] == ["before", "after"]
        assert [json.loads(each["Body"])["Message"] for each in wrapped] == [
            "before",
            "filtered",
            "after",
        ]
        # An envelope is signed when it is received, unless `signed-envelopes` was disabled.
        fields = json.loads(wrapped[0].pop("Body")).items()
        del wrapped[0]["MD5OfBody"]
        return {
            "envelope": {key: value for key, value in fields if not key.startswith("Sign")},
            "messages": stable([raw[0], wrapped[0]]),
            "topic": sns.get_topic_attributes(TopicArn=arn)["Attributes"],
            "tags": sns.list_tags_for_resource(ResourceArn=arn)["Tags"],
            "subscriptions": [
                sns.get_subscription_attributes(SubscriptionArn=each)["Attributes"]
                for each in subscriptions
            ],
        }


class SnsWebhookOutbox(State):
    def received(self, kind):
        return [
            each for each in self.site.destinations.documents(self.name) if each["Type"] == kind
        ]

    def store(self):
        sns = self.site.aws("sns")
        arn = sns.create_topic(Name=self.name)["TopicArn"]
        retries = {"minDelayTarget": 3, "maxDelayTarget": 3, "numRetries": 100}
        sns.subscribe(
            TopicArn=arn,
            Protocol="http",
            Endpoint=f"{self.site.destinations.url}/{self.name}",
            Attributes={"DeliveryPolicy": json.dumps({"healthyRetryPolicy": retries})},
        )
        [confirmation] = until(lambda: self.received("SubscriptionConfirmation"))
        sns.confirm_subscription(TopicArn=arn, Token=confirmation["Token"])
        return sns.publish(TopicArn=arn, Message=UNDELIVERED)["MessageId"]

    def read(self):
        got = until(lambda: self.received("Notification"))[0]
        assert (got["Message"], got["MessageId"]) == (UNDELIVERED, self.notes)
        return got


class Bridges(State):
    def store(self):
        self.site.bridge(
            self.name,
            src_exchange="amq.topic",
            src_exchange_key=self.name,
            dest_queue=self.name,
            set_headers={"by": "bridge"},
        )
        self.site.bridge(f"{self.name}-paused", src_queue=self.name, dest_queue=f"{self.name}-out")
        self.site.wait_open(self.name)
        self.site.wait_open(f"{self.name}-paused")
        self.site.act(f"{self.name}-paused", "pause")
        self.site.wait(f"{self.name}-paused", "paused")
        self.site.publish(self.name, [b"before"], "amq.topic", message_id="m")
        until(lambda: self.site.count(self.name))

    def read(self):
        self.site.wait(f"{self.name}-paused", "paused")
        self.site.publish(self.name, [b"after"], "amq.topic")
        until(lambda: self.site.count(self.name) == 2)
        self.site.act(f"{self.name}-paused", "resume")
        got = self.site.take(f"{self.name}-out", 2)
        assert [(each.body, each.headers["by"]) for each in got] == [
            (b"before", "bridge"),
            (b"after", "bridge"),
        ]
        # Since 0.5, a bridge also records where it sent the message.
        del got[0].headers["x-isthmus-path"]
        return seen(got[:1])


KINDS = [
    KeysAndIam,
    Parameters,
    Amqp10Messages,
    Amqp10DurableSubscription,
    JmsDurableSubscription,
    PreparedTransactions,
    SqsLeases,
    SqsFifoGroups,
    SnsSubscriptions,
    SnsWebhookOutbox,
    Bridges,
]
