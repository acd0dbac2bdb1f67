"""Topics and queues as the tests handle them."""

import base64
import json
import urllib.request
import uuid
from typing import Any

from botocore.client import BaseClient
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding

from broker import Broker
from test_mqtt import api
from wire import connect

from .servers import Hook


def texts(attributes: dict[str, Any]) -> dict[str, str]:
    return {k: v if isinstance(v, str) else json.dumps(v) for k, v in attributes.items()}


def new_name(is_fifo: bool) -> str:
    return f"n{uuid.uuid4().hex[:12]}{'.fifo' if is_fifo else ''}"


class Queue:
    def __init__(self, sqs: BaseClient, name: str = "", **attributes: Any) -> None:
        self.sqs, self.name = sqs, name or new_name("FifoQueue" in attributes)
        self.url = sqs.create_queue(QueueName=self.name, Attributes=texts(attributes))["QueueUrl"]
        self.arn = f"arn:aws:sqs:eu-west-1:{self.url.split('/')[-2]}:{self.name}"
        self.as_redrive = {"deadLetterTargetArn": self.arn}

    def set(self, **attributes: Any) -> None:
        self.sqs.set_queue_attributes(QueueUrl=self.url, Attributes=texts(attributes))

    def take(self, count: int = 0) -> list[dict]:
        """Waits for `count` messages, and removes them with all others that are there."""
        taken: list[dict] = []
        while found := self.sqs.receive_message(
            QueueUrl=self.url,
            MaxNumberOfMessages=10,
            WaitTimeSeconds=20 * (len(taken) < count),
            AttributeNames=["All"],
            MessageAttributeNames=["All"],
        ).get("Messages"):
            taken += found
            entries = [{"Id": m["MessageId"], "ReceiptHandle": m["ReceiptHandle"]} for m in found]
            self.sqs.delete_message_batch(QueueUrl=self.url, Entries=entries)
        return taken

    def envelopes(self, count: int = 0) -> list[dict]:
        return [json.loads(message["Body"]) for message in self.take(count)]

    def messages(self, count: int = 0) -> list[str]:
        return [envelope["Message"] for envelope in self.envelopes(count)]


class Topic:
    def __init__(self, sns: BaseClient, name: str = "", **attributes: Any) -> None:
        self.sns, self.name = sns, name or new_name("FifoTopic" in attributes)
        self.arn = sns.create_topic(Name=self.name, Attributes=texts(attributes))["TopicArn"]

    def set(self, name: str, value: Any) -> None:
        self.sns.set_topic_attributes(
            TopicArn=self.arn, **texts({"AttributeName": name, "AttributeValue": value})
        )

    def publish(self, message: str, **parameters: Any) -> dict:
        return self.sns.publish(TopicArn=self.arn, Message=message, **parameters)

    def subscribe(self, endpoint: str, protocol: str = "sqs", **attributes: Any) -> str:
        return self.sns.subscribe(
            TopicArn=self.arn, Protocol=protocol, Endpoint=endpoint, Attributes=texts(attributes)
        )["SubscriptionArn"]

    def queue(self, sqs: BaseClient, **attributes: Any) -> Queue:
        """Subscribes a new queue."""
        queue = Queue(sqs)
        self.subscribe(queue.arn, **attributes)
        return queue

    def hook(self, hook: Hook, **attributes: Any) -> None:
        """Subscribes a web hook, which confirms."""
        self.subscribe(hook.url, hook.url.split(":")[0], **attributes)
        fetch(hook.next().json["SubscribeURL"])

    def status(self, broker: Broker) -> dict:
        """What the management API says of its only subscription."""
        [only] = api(broker, "GET", f"topics/%2F/{self.name}")[1]["subscriptions"]
        return only


def sns_and_sqs(broker: Broker) -> list[BaseClient]:
    """Clients that keep working after a restart of the broker."""
    broker.settings["listeners.aws"] = address = f"127.0.0.1:{broker.ports['aws']}"
    return [connect(f"http://{address}", service=service) for service in ("sns", "sqs")]


def discard_undeliverable(broker: Broker) -> None:
    """Asks for discarding what SNS would park."""
    policy = {"pattern": r"^amq\.parked\.amq\.sns\.", "definition": {"undeliverable": "discard"}}
    assert api(broker, "PUT", "policies/%2F/discard", policy)[0] < 300


def retries(count: int, delay_s: int = 1, at_once: int = 0) -> dict:
    policy = {"numRetries": count, "numNoDelayRetries": at_once}
    return {"healthyRetryPolicy": policy | {"minDelayTarget": delay_s, "maxDelayTarget": delay_s}}


def attribute(value: str, kind: str = "String") -> dict[str, str]:
    return {"DataType": kind, "StringValue": value}


def fetch(url: str) -> bytes:
    """Follows a link, as from a page of web mail."""
    request = urllib.request.Request(url, headers={"sec-fetch-site": "cross-site"})
    with urllib.request.urlopen(request, timeout=20) as answer:
        return answer.read()


def verify(envelope: dict) -> None:
    """Raises unless the signature is valid by Amazon's description."""
    own = ["Subject"] if envelope["Type"] == "Notification" else ["SubscribeURL", "Token"]
    names = sorted(["Message", "MessageId", "Timestamp", "TopicArn", "Type", *own])
    text = "".join(f"{name}\n{envelope[name]}\n" for name in names if name in envelope)
    key = x509.load_pem_x509_certificate(fetch(envelope["SigningCertURL"])).public_key()
    digest = {"1": hashes.SHA1, "2": hashes.SHA256}[envelope["SignatureVersion"]]()
    key.verify(base64.b64decode(envelope["Signature"]), text.encode(), padding.PKCS1v15(), digest)
