"""Seeded messages that are hard to pass on unchanged."""

import random
from dataclasses import dataclass, field

# Length prefixes, frame sizes and buffers change at these sizes.
BOUNDARIES = [1, 128, 256, 1024, 4096, 16384, 32768, 65536, 131064]
PLAIN_NAMES = ["a", "A", "trace_id", "x-custom", "with.dot", "n" * 200]
AWKWARD_NAMES = ["with space", "with:colon", "back\\slash", "ünï😀", "AWS.own", "two..dots", "1"]
TEXTS = [
    "plain", " padded ", "a:b", "back\\slash\\n", "line\nbreak\r\n\tat Main.java", "ünï 日本 😀",
    '"<&>\'', "007", "true", "1e3", "%2F+", "${routing_key}", "v" * 255, "v" * 256, "é" * 3000,
]  # fmt: skip
TYPED = [True, False, 0, -1, 255, 2**31 - 1, 2**31, -(2**63), 2**63 - 1, b"\0\xff\n", b"text"]


@dataclass
class Message:
    """The body is bytes, a string, a map or a list."""

    correlation_id: str
    body: object
    headers: dict
    compressed: bool = field(default=False, compare=False)


def body(rng, kind, size):
    if kind is bytes:
        return rng.choice([b"\xff" + rng.randbytes(size), b"\0" * size, b"\n\0\xce" * size])[:size]
    if kind is str:
        start = rng.choice(TEXTS).encode()[:size].decode(errors="ignore")
        return start + "x" * (size - len(start.encode()))
    values = [*rng.sample(TEXTS, 3), True, -(2**40), 1.5]
    return values if kind is list else dict(zip(rng.sample(AWKWARD_NAMES, 6), values, strict=True))


def messages(seed, sender, count):
    """What the protocol of `sender` can express, with each of its body types in turn."""
    rng = random.Random(f"{seed} {sender.name}")
    names = PLAIN_NAMES + AWKWARD_NAMES * (not sender.is_aws)
    values = TEXTS + TYPED * sender.has_types + [""] * (not sender.is_aws)
    for number in range(count):
        size = max(rng.choice(BOUNDARIES) + rng.randint(-1, 1), sender.is_aws)
        chosen = rng.sample(names, rng.randint(0, len(names)))
        yield Message(
            f"{sender.name} {number}",
            body(rng, sender.bodies[number % len(sender.bodies)], size),
            {name: rng.choice(values) for name in chosen},
            compressed=rng.random() < 0.5,
        )
