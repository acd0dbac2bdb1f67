"""Searching streams and decoding bodies in the management API."""

import base64
import gzip
import json
import uuid
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlencode

import pytest

import kpl
from broker import Broker
from test_management import ask

MIB = 1 << 20
CBOR_ID = bytes.fromhex("a1 626964 1bffffffffffffffff")
MESSAGE_PACK_ID = bytes.fromhex("81 a26964 d38000000000000000")


class Stream:
    def __init__(self, broker: Broker, kind: str = "stream") -> None:
        self.broker, self.name = broker, uuid.uuid4().hex
        self.path = f"{'streams' if kind == 'stream' else 'queues'}/%2F/{self.name}/messages"
        definition = {"durable": True, "arguments": {"x-queue-type": kind}}
        assert ask(broker, "PUT", f"queues/%2F/{self.name}", definition).status == 201

    def publish(self, body: bytes, **properties: Any) -> None:
        payload = {"payload": base64.b64encode(body).decode(), "payload_encoding": "base64"}
        message = {"routing_key": self.name, "properties": properties} | payload
        assert ask(self.broker, "POST", "exchanges/%2F/amq.default/publish", message).json["routed"]

    def page(self, **query: Any) -> dict[str, Any]:
        return ask(self.broker, "GET", f"{self.path}?{urlencode(query)}").json

    def search(self, **query: Any) -> list[int]:
        page = self.page(**query)
        rest = [] if page["next"] is None else self.search(**query | {"from": page["next"]})
        return [message["offset"] for message in page["messages"]] + rest

    def decode(self, body: bytes, **properties: Any) -> dict[str, Any] | None:
        self.publish(body, **properties)
        return self.page(decode="true")["messages"][-1].get("decoded")


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with Broker(tmp_path_factory.mktemp("search") / "data") as broker:
        yield broker


def test_search_by_text_key_selector_and_range(node: Broker) -> None:
    stream, zipped = Stream(node), gzip.compress(b"teapot " * 50)
    for n, body in enumerate([b"Teapot", b"", zipped, CBOR_ID, kpl.pack([("inner", zipped)])]):
        stream.publish(body, headers={"n": n})
    assert stream.search(text="TEAPOT", limit=1) == [0, 2, 4]
    assert stream.search(text=2**64 - 1) == [3]
    assert stream.search(text="teapot", selector="n > 0", until=4) == [2]
    assert stream.search(key="inner") == [4]
    assert stream.search(key="inn") == stream.search(until="2020-01-01T00:00:00Z") == []
    assert stream.search(key=stream.name, until="2999-01-01T00:00:00Z") == list(range(5))
    page = stream.page(text="teapot", limit=1, until=4)
    assert (page["looked_at"], page["next"], page["remaining"]) == (1, 1, 3)
    assert all("decoded" not in message for message in stream.page()["messages"])
    for name, wrong in {"until": "soon", "selector": "n >", "text": "x" * 1001}.items():
        assert stream.page(**{name: wrong})["reason"].startswith(name)


def test_formats_within_each_other_keep_integers_exact(node: Broker) -> None:
    records = [gzip.compress(CBOR_ID), MESSAGE_PACK_ID, b"[9007199254740993]", b'a"', b"\xff"]
    decoded = Stream(node, "classic").decode(kpl.pack([("k", data) for data in records]))
    assert decoded["formats"] == ["kpl", "gzip", "cbor", "message_pack"]
    expected = [{"id": 2**64 - 1}, {"id": -(2**63)}, [2**53 + 1], 'a"', "base64:/w=="]
    assert json.loads(decoded["payload"]) == [{"partition_key": "k", "data": it} for it in expected]


def test_the_types_of_cbor_and_message_pack(node: Broker) -> None:
    stream = Stream(node)
    for body, expected in {
        "9f f6 f7 f5 f93e00 f97e00 3bffffffffffffffff ff": [None, None, True, 1.5, "NaN", -(2**64)],
        "d9d9f7 bf 01 7f61616162ff 4178 c1 02 ff": {"1": "ab", "x": {"tag": 1, "value": 2}},
        "98 c0 c3 ff cc80 cd0100 d080 d1ff00 d2ffffffff": [
            None,
            True,
            -1,
            128,
            256,
            -128,
            -256,
            -1,
        ],
        "dc0003 ca3fc00000 cb4004000000000000 cfffffffffffffffff": [1.5, 2.5, 2**64 - 1],
        "df00000001 d90161 92 c5000100 da000162": {"a": ["base64:AA==", "b"]},
        "92 d40500 c7010500": [{"extension": 5, "data": "base64:AA=="}] * 2,
    }.items():
        assert json.loads(stream.decode(bytes.fromhex(body))["payload"]) == expected
    assert stream.decode(b"\x20") is None
    assert stream.decode(b"\x20", content_type="application/cbor")["payload"] == "-1"
    assert stream.decode(b"\x20", content_type="application/x-msgpack")["payload"] == "32"


def test_malformed_and_deeply_nested_bodies_are_not_decoded(node: Broker) -> None:
    stream = Stream(node)
    nested = [marker * 50_000 + b"\x00" for marker in (b"\x81", b"\x91")]
    oversized = [b"\xdd\xff\xff\xff\xff", b"\x9b" + b"\xff" * 8, b"\x91\xdb\xff\xff\xff\xff"]
    for body in *nested, *oversized, CBOR_ID + b"\x00", CBOR_ID[:-1], gzip.compress(b"cut")[:-5]:
        assert stream.decode(body) is None, body[:16]


def test_decoding_stops_at_the_size_limit(node: Broker) -> None:
    bomb = gzip.compress("€".encode() * MIB) * 20
    falses = gzip.compress(b"\x9f" + b"\xf4" * (MIB // 5) + b"\xff")
    for body in bomb, gzip.compress(bomb), falses:
        decoded = Stream(node).decode(body)
        assert (decoded["partial"], decoded["payload_encoding"]) == (True, "string")
        assert MIB // 2 < decoded["payload_bytes"] <= MIB
    assert not Stream(node).decode(gzip.compress(b"x" * MIB))["partial"]
