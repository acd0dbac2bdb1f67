"""Seeded JMS messages for tests/clients/java/Generated.java, and what other protocols must get of them."""

import base64
import itertools
import json
import random
import re
import struct
from collections.abc import Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass
from typing import Any

import boto3

import interop
import rawamqp10
from broker import Broker
from helpers import Consumer

# A Java type and a value.
Typed = tuple[str, Any]

KINDS = ["Text", "Bytes", "Object", "Map", "Stream"]
# Short and long encodings, the Java client's buffers, the broker's copy limit, frames and batches.
BOUNDARIES = [1, 256, 1028, 2056, 4096, 8191, 32768, 65536, 131072, 272 << 10]
CHARACTERS = 'ab :\\"\r\n\t<&%é€'
CONTROL = re.compile(r"[\x00-\x1f]")
# The Java client misreads these in the values of maps and properties, with ActiveMQ too.
SPECIAL = "\0😀"
NAMES = ["a b", "a:b", "a.b", "a\\n", "line\nbreak", "é€😀", "9", "Case", "case", "n" * 255]
# What precedes the length of a serialised byte[].
SERIALISED = bytes.fromhex("aced0005757200025b42acf317f8060854e00200007870")
STREAM_RESET = b"\x79"


@dataclass
class Sample:
    """One message. A body that is not a map has its positions as keys."""

    kind: str
    compressed: bool
    body: dict[str, Typed]
    properties: dict[str, Typed]

    def line(self) -> str:
        lists = (
            ",".join(f"{_word(name)}:{kind}:{_word(value)}" for name, (kind, value) in each.items())
            for each in (self.body, self.properties)
        )
        return " ".join([self.kind, str(self.compressed), *lists]) + "\n"

    def has_body(self, got: Any) -> bool:
        values = {name: value for name, (_, value) in self.body.items()}
        if self.kind in ("Map", "Stream"):
            sent = values if self.kind == "Map" else list(values.values())
            if not isinstance(got, bytes):
                return got == sent
            as_json = json.dumps(sent, default=lambda data: base64.b64encode(data).decode())
            return json.loads(got) == json.loads(as_json)
        sent = values.get("0", b"")
        if self.kind == "Object":
            sent = SERIALISED + struct.pack(">i", len(sent)) + sent + STREAM_RESET
        return _bytes(got) == _bytes(sent)

    def check(self, body: Any, headers: dict[str, Any], is_mqtt: bool = False) -> None:
        assert self.has_body(body), (self.kind, self.compressed, self.properties["size"])
        for name, (kind, value) in self.properties.items():
            if is_mqtt:
                # Clients may close the connection for a control character, so they get spaces.
                name = CONTROL.sub(" ", name)
                value = CONTROL.sub(" ", value) if kind == "string" else value
            got = headers[name]
            # MQTT, STOMP and SQS carry numbers as text.
            is_spelled = isinstance(got, str) and kind != "string"
            assert (json.loads(got) if is_spelled else got) == value, name


def _bytes(value: str | bytes) -> bytes:
    return value.encode() if isinstance(value, str) else value


def _word(value: Any) -> str:
    value = value.encode("utf-16-be", "surrogatepass") if isinstance(value, str) else value
    return value.hex() if isinstance(value, bytes) else str(value)


def _text(rng: random.Random, size: int, characters: str) -> Typed:
    """Text of exactly `size` bytes in UTF-8."""
    text = "".join(rng.choices(characters, k=size // 4))
    return "string", text + "x" * (size - len(text.encode()))


def _value(rng: random.Random) -> Typed:
    kind, bits = rng.choice([("byte", 7), ("short", 15), ("int", 31), ("long", 63)])
    return rng.choice(
        [
            (kind, rng.choice([-(2**bits), -1, 0, 2**bits - 1])),
            ("boolean", rng.random() < 0.5),
            (rng.choice(["float", "double"]), rng.randint(-999, 999) / 4),
            ("string", rng.choice(["", " padded ", "5", "true"])),
            _text(rng, rng.choice([20, 255, 256, 8190, 8191]), CHARACTERS),
        ]
    )


def _body(rng: random.Random, kind: str, size: int) -> dict[str, Typed]:
    data = "bytes", rng.choice([rng.randbytes(size), bytes(size)])
    if kind in ("Map", "Stream"):
        large = rng.choice([data, _text(rng, size, CHARACTERS)])
        return dict(zip(rng.sample(NAMES, 4), [_value(rng), large, _value(rng), _value(rng)]))
    return {"0": _text(rng, size, CHARACTERS + SPECIAL) if kind == "Text" else data} if kind else {}


def generate(seed: int, run: str) -> list[Sample]:
    """Every body type, compressed and not, empty and near every boundary."""
    rng, samples = random.Random(seed), []
    shapes = [("", 0), *itertools.product(KINDS, [0, *BOUNDARIES])]
    for (kind, boundary), compressed in itertools.product(shapes, [False, True]):
        size = boundary and boundary + rng.randint(-1, 1)
        properties = {name: _value(rng) for name in rng.sample(NAMES, 3)}
        properties |= {"run": ("string", run), "size": ("int", size)}
        samples.append(Sample(kind, compressed, _body(rng, kind, size), properties))
    rng.shuffle(samples)
    return samples


Received = Iterator[tuple[Any, dict[str, Any]]]


def _from_speaker(speaker: Any, prefix: str) -> Received:
    with closing(speaker):
        while True:
            got = speaker.receive()
            yield got.body, {name.removeprefix(prefix): value for name, value in got.pairs}


def _from_amqp10(broker: Broker, queue: str) -> Received:
    with rawamqp10.connect(broker.ports["amqp"]) as client:
        link = client.receiver(queue, 1000, {"snd_settle_mode": 1})
        while True:
            message = client.receive(link).message
            yield rawamqp10.plain(message.body), message.properties


def _sqs_headers(attributes: dict[str, Any]) -> Iterable[tuple[str, Any]]:
    more = json.loads(attributes.pop("Isthmus.More", {}).get("StringValue", "{}"))
    for name, attribute in (attributes | more).items():
        yield name, attribute["StringValue"]


def _from_sqs(broker: Broker, queue: str) -> Received:
    endpoint = f"http://127.0.0.1:{broker.ports['aws']}"
    keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
    with closing(boto3.client("sqs", "us-east-1", endpoint_url=endpoint, **keys)) as sqs:
        url = sqs.get_queue_url(QueueName=queue)["QueueUrl"]
        options = {"MessageAttributeNames": ["All"], "VisibilityTimeout": 600, "WaitTimeSeconds": 9}
        while True:
            [message] = sqs.receive_message(QueueUrl=url, **options)["Messages"]
            headers = dict(_sqs_headers(message["MessageAttributes"]))
            decode = base64.b64decode if "Isthmus.Encoding" in headers else str.encode
            yield decode(message["Body"]), headers


def subscribe(broker: Broker, protocol: str, name: str) -> Received:
    """The bodies and headers that arrive at the queue `name`; for MQTT, at that topic."""
    if protocol == "SQS":
        return _from_sqs(broker, name)
    if protocol == "AMQP 1.0":
        return _from_amqp10(broker, name)
    speaker = interop.speaker(broker, protocol)
    if protocol == "AMQP 0-9-1":
        speaker.consumer = Consumer(speaker.channel, name, auto_ack=True)
        return _from_speaker(speaker, "headers.")
    if protocol == "MQTT 5.0":
        speaker.listen(name)
        return _from_speaker(speaker, interop.USER_PROPERTY)
    speaker.client.subscribe(f"/amq/queue/{name}")
    return _from_speaker(speaker, "")
