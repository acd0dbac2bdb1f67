"""Seeded requests of SQS and SNS clients, and what receivers see of them."""

import json
import os
import random

SEED = os.environ.get("ISTHMUS_SEED", "1")
# Each number of attributes, from 0 to 10, occurs once in 11 messages.
COUNT = 110 if os.environ.get("ISTHMUS_SOAK") else 11
TEXTS = ["plain", " padded ", "a+b &=%2F", "line\nbreak\tend", "ünï 日本 😀", "\"<&>'\\", "007", "true"]
NUMBERS = ["19.90", "007", "-0", "1e3", "1.0", "12345678901234567890123456789012345678", "42"]
NAMES = ["price", "tags", "A", "a", "with.dot", "x-custom", "n" * 256, "0", "JMSXGroupID", "_", "z"]
MARKS = {"x-isthmus-path", "Isthmus.MessageId", "Isthmus.UserId", "Isthmus.Timestamp", "Isthmus.Type"}
SYSTEM = ["MessageGroupId", "MessageDeduplicationId", "AWSTraceHeader"]
TRACE = "Root=1-5759e988-bd862e3fe1be46a99427279%d;Sampled=1"


def attribute(value, kind="String"):
    return {"DataType": kind, "BinaryValue" if isinstance(value, bytes) else "StringValue": value}


def any_attribute(rng, name, has_binary):
    if name == "price":
        return attribute(rng.choice(NUMBERS), "Number")
    if name == "tags":
        return attribute(json.dumps(rng.sample(["a", "b", "é"], 2)), "String.Array")
    kinds = {
        "String": TEXTS,
        "String.custom": TEXTS,
        "String.int": ["5"],
        "Number": NUMBERS,
        "Number.int": ["5", "05"],
        "Number.Boolean": ["1"],
        "Number.java.lang.Double": NUMBERS,
        "Binary": [b"\0\xff\n", b"text"],
        "Binary.gif": [rng.randbytes(300)],
    }
    kind = rng.choice([kind for kind in kinds if has_binary or not kind.startswith("Binary")])
    return attribute(rng.choice(kinds[kind]), kind)


def size_of(body, attributes):
    """What counts towards AWS's limit."""
    parts = [body, *attributes, *(part for each in attributes.values() for part in each.values())]
    return sum(len(part if isinstance(part, bytes) else part.encode()) for part in parts)


def contents(label, bytes_max, has_binary=True):
    """Bodies, which begin with their number, and attributes. Two in 11 are at or near the limit."""
    rng = random.Random(f"{SEED} {label}")
    for number in range(COUNT):
        names = rng.sample(NAMES, number % 11)
        attributes = {name: any_attribute(rng, name, has_binary) for name in names}
        if number == 2:
            # Filter policies pass this one, whatever the seed.
            price, tags = attribute("19.90", "Number"), attribute('["a"]', "String.Array")
            attributes = {"price": price, "tags": tags}
        body = f"{number} {rng.choice(TEXTS)}"
        room = bytes_max - size_of(body, attributes)
        padding = {0: room - rng.randint(1, 200), 5: room}.get(number % 11, rng.randrange(5000))
        yield rng, body + "x" * padding, attributes


def sends(label, is_fifo, traces=False):
    """Arguments of SendMessage."""
    for number, (rng, body, attributes) in enumerate(contents(label, 1 << 20)):
        request = {"MessageBody": body, "MessageAttributes": attributes}
        if is_fifo or rng.random() < 0.5:
            request["MessageGroupId"] = rng.choice(["g", "!~", "g" * 128])
        if is_fifo:
            request["MessageDeduplicationId"] = f"id-{number}"
        if traces and number % 3:
            header = attribute(TRACE % (number % 3))
            request["MessageSystemAttributes"] = {"AWSTraceHeader": header}
        yield request


def publishes(label, is_fifo, is_raw):
    """Arguments of Publish. moto cannot deliver binary attributes in raw messages."""
    for number, (rng, body, attributes) in enumerate(contents(label, 256 << 10, not is_raw)):
        request = {"Message": body, "MessageAttributes": attributes}
        if number % 2:
            request["Subject"] = rng.choice(["Alarm", "ünï & <co>", "s" * 99])
        if number % 11 in (3, 10):
            texts = {"default": f"{number} default", "sqs": body, "GCM": "{}"}
            request |= {"Message": json.dumps(texts), "MessageStructure": "json"}
        if is_fifo:
            request |= {"MessageGroupId": f"g{number % 3}", "MessageDeduplicationId": f"id-{number}"}
        yield request


def seen(messages, ignored=()):
    """What does not depend on the time or the queue, by the number in each body."""
    views = {}
    for message in messages:
        view = {name: message["Attributes"].get(name) for name in SYSTEM}
        if message["Body"].startswith("{"):
            envelope = json.loads(message["Body"])
            view |= {"Subject": envelope.get("Subject"), "Outer": message.get("MessageAttributes")}
            body, attributes = envelope["Message"], envelope.get("MessageAttributes", {})
        else:
            body, attributes = message["Body"], message.get("MessageAttributes", {})
            view["MD5OfBody"] = message["MD5OfBody"]
            assert len(attributes) <= 10
            if not ignored:
                view["MD5OfMessageAttributes"] = message.get("MD5OfMessageAttributes")
        # A hash keeps the reports of failures short.
        view["Body"] = body[:40], hash(body)
        view["Attributes"] = {name: each for name, each in attributes.items() if name not in ignored}
        views[int(body.split()[0])] = view
    assert len(views) == len(messages)
    return views
