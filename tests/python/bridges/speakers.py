"""Each protocol as a sender and receiver of generated messages, by the rules of docs/reference/interop.md.

A speaker sends to a key of `amq.topic`, and receives what is sent to the key that it listens to.
"""

import json
import struct
import zlib
from base64 import b64decode, b64encode

import proton

import interop
import rawamqp10
import rawopenwire as wire
from generated import Message
from mqttclient import V5
from sites import aws_client, receive

FROM_TEXT = {"int": int, "uint": int, "bool": json.loads, "binary": bytes.fromhex}


def as_bytes(body):
    return body.encode() if isinstance(body, str) else body


def prefixed(prefix, headers):
    return [(prefix + name, value) for name, value in headers.items()]


def within(prefix, pairs):
    return {name.removeprefix(prefix): value for name, value in pairs if name.startswith(prefix)}


def with_types(headers, prefix):
    """MQTT and STOMP have only strings, and name other types in a second header."""
    types = within(prefix, headers.items())
    return {name: FROM_TEXT.get(types.get(name), str)(text) for name, text in headers.items()}


class Speaker:
    bodies = (bytes, str)
    has_types = True
    is_aws = False

    def listen(self, key):
        self.client.listen(key)

    def close(self):
        self.client.close()


class Amqp091(Speaker):
    name = "AMQP 0-9-1"
    bodies = (bytes,)

    def __init__(self, site):
        self.client = interop.Amqp(site)

    def send(self, key, message):
        pairs = [("delivery-mode", 2), ("correlation-id", message.correlation_id)]
        self.client.send(key, pairs + prefixed("headers.", message.headers), message.body)

    def receive(self):
        got = self.client.receive()
        return Message(dict(got.pairs)["correlation-id"], got.body, within("headers.", got.pairs))


class Amqp10(Speaker):
    name = "AMQP 1.0"
    bodies = (bytes, str, dict, list)

    def __init__(self, site):
        self.client = rawamqp10.connect(site.ports["amqp"])

    def listen(self, key):
        self.link = self.client.receiver(f"topic://{key}", 10**6, {"snd_settle_mode": 1})

    def send(self, key, message):
        sent = proton.Message(message.body, durable=True, inferred=True, properties=message.headers)
        sent.correlation_id = message.correlation_id
        self.client.put(f"topic://{key}", sent)

    def receive(self):
        delivery = self.client.receive(self.link)
        got = delivery.message
        headers = rawamqp10.plain({**(got.annotations or {}), **(got.properties or {})})
        return Message(
            as_bytes(rawamqp10.plain(got.correlation_id)).decode(), delivery.body, headers
        )


class Mqtt(Speaker):
    name = "MQTT"
    has_types = False

    def __init__(self, site):
        self.client = interop.Mqtt(site, V5)

    def send(self, key, message):
        pairs = prefixed(interop.USER_PROPERTY, message.headers)
        pairs += [("Correlation Data", message.correlation_id.encode())]
        pairs += [("Payload Format Indicator", 1)] * isinstance(message.body, str)
        self.client.send(key, pairs, as_bytes(message.body))

    def receive(self):
        got = self.client.receive()
        fields = dict(got.pairs)
        body = got.body.decode() if fields.get("Payload Format Indicator") else got.body
        headers = with_types(within(interop.USER_PROPERTY, got.pairs), "isthmus-type-of:")
        return Message(fields["Correlation Data"].decode(), body, headers)


class Stomp(Speaker):
    name = "STOMP"
    has_types = False

    def __init__(self, site):
        self.client = interop.ByHand(site, "1.2")

    def send(self, key, message):
        pairs = [("persistent", "true"), ("correlation-id", message.correlation_id)]
        pairs += [("body", "text")] * isinstance(message.body, str)
        self.client.send(key, [*pairs, *message.headers.items()], as_bytes(message.body))

    def receive(self):
        got = self.client.receive()
        headers = with_types(dict(got.pairs), "isthmus-type-of-")
        body = got.body.decode() if "body" in headers else got.body
        return Message(as_bytes(headers["correlation-id"]).decode(), body, headers)


def to_java(text):
    """Java's modified UTF-8, which encodes each surrogate by itself."""
    units = (chr(unit) for (unit,) in struct.iter_unpack(">H", text.encode("utf-16-be")))
    return "".join(units).encode(errors="surrogatepass")


def from_java(data):
    return data.decode(errors="surrogatepass").encode("utf-16", "surrogatepass").decode("utf-16")


def use_java_strings(monkeypatch):
    """The raw OpenWire client otherwise handles only the Basic Multilingual Plane."""
    monkeypatch.setattr(wire, "utf", lambda text: wire.sized(to_java(text))[2:])
    monkeypatch.setattr(wire.Fields, "utf", lambda self: from_java(self.read(self.number("H"))))


class Jms(Speaker):
    name = "JMS"
    bodies = (bytes, str, dict, list)

    def __init__(self, site):
        self.client = wire.OpenWire(site.ports["any"]).login()

    def listen(self, key):
        self.client.consume(f"topic://{key}", prefetch=30_000)

    def send(self, key, message):
        kind, encode = {
            bytes: (wire.BYTES, bytes),
            str: (wire.TEXT, lambda text: wire.sized(to_java(text))),
            dict: (wire.MAP, wire.table),
            list: (wire.STREAM, lambda items: b"".join(map(wire.value, items))),
        }[type(message.body)]
        content = encode(message.body)
        if message.compressed and kind == wire.BYTES:
            # The Java client compresses its whole buffer, with the true length in front.
            content = wire.i32(len(content)) + zlib.compress(content + bytes(100))
        elif message.compressed:
            content = zlib.compress(content)
        sent = wire.Message(content, kind, message.headers, compressed=message.compressed)
        sent.correlation_id = message.correlation_id
        self.client.send(f"topic://{key}", sent)

    def receive(self):
        got = self.client.receive()
        content = got.content or b""
        if got.compressed and got.kind == wire.BYTES:
            content = zlib.decompress(content[4:])[: int.from_bytes(content[:4], "big")]
        elif got.compressed:
            content = zlib.decompress(content)
        body = content
        fields = wire.Fields(content)
        if got.kind == wire.TEXT:
            body = from_java(content[4:])
        elif got.kind == wire.MAP:
            body = fields.table()
        elif got.kind == wire.STREAM:
            body = []
            while fields.tell() < len(content):
                body.append(fields.value())
        return Message(got.correlation_id, body, got.properties)


def to_attribute(value):
    if isinstance(value, bytes):
        return {"DataType": "Binary", "BinaryValue": value}
    if isinstance(value, bool):
        return {"DataType": "Number.Boolean", "StringValue": str(int(value))}
    return {"DataType": "Number" if isinstance(value, int) else "String", "StringValue": str(value)}


def from_attribute(attribute):
    kind, value = attribute["DataType"], attribute.get("StringValue", attribute.get("BinaryValue"))
    if kind == "Binary":
        return value if isinstance(value, bytes) else b64decode(value)
    if kind == "Number.Boolean":
        return value == "1"
    return int(value) if kind.startswith("Number") else value


class Aws(Speaker):
    """Sends with SNS, or with SQS if it has been given a queue, and receives with SQS."""

    name = "AWS"
    bodies = (str, bytes)
    is_aws = True

    def __init__(self, site):
        self.site, self.received, self.sends_to = site, [], None
        self.client, self.sns = (aws_client(each, site.aws_url) for each in ("sqs", "sns"))

    def listen(self, key):
        self.site.bind(key, "amq.topic", key)
        self.url = self.client.get_queue_url(QueueName=key)["QueueUrl"]

    def send(self, key, message):
        body, headers = (
            message.body,
            message.headers | {"JMS_SQSCorrelationID": message.correlation_id},
        )
        if isinstance(body, bytes):
            body, headers["Isthmus.Encoding"] = b64encode(body).decode(), "base64"
        attributes = {name: to_attribute(value) for name, value in headers.items()}
        if self.sends_to:
            url = self.client.get_queue_url(QueueName=self.sends_to)["QueueUrl"]
            self.client.send_message(QueueUrl=url, MessageBody=body, MessageAttributes=attributes)
        else:
            arn = self.sns.create_topic(Name=key)["TopicArn"]
            self.sns.publish(TopicArn=arn, Message=body, MessageAttributes=attributes)

    def receive(self):
        self.received = self.received or receive(self.client, self.url, 1)
        got = self.received.pop(0)
        attributes = got["MessageAttributes"]
        if more := attributes.pop("Isthmus.More", None):
            attributes |= json.loads(more["StringValue"])
        headers = {name: from_attribute(each) for name, each in attributes.items()}
        is_base64 = headers.get("Isthmus.Encoding") == "base64"
        body = b64decode(got["Body"]) if is_base64 else got["Body"]
        return Message(as_bytes(headers["JMS_SQSCorrelationID"]).decode(), body, headers)


SPEAKERS = [Amqp091, Amqp10, Mqtt, Stomp, Jms, Aws]
