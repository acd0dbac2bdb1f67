"""One queue that clients of all five protocols share: every pair, there and back."""

import itertools
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import proton
import proton.utils
import pytest

import interop
import rawopenwire as wire
from broker import Broker
from helpers import PATIENCE_S, Consumer, eventually
from mqttclient import V5, Client
from test_mqtt import api

Pairs = list[tuple[str, Any]]

PROTOCOLS = ["JMS", "AMQP 0-9-1", "AMQP 1.0", "MQTT 5.0", "STOMP 1.2"]
USER = interop.USER_PROPERTY
MS = 1_700_000_000_000


def row(value: Any, *names: str) -> Pairs:
    return [(name, value) for name in names]


# Each property as each of the protocols has it.
PROPERTIES = [
    row(
        "m-1",
        "properties.isthmus-message-id",
        "message-id",
        "message-id",
        USER + "isthmus-message-id",
        "amqp-message-id",
    ),
    [
        *row("c-1", "correlation_id", "correlation-id", "correlation-id"),
        ("Correlation Data", b"c-1"),
        ("correlation-id", "c-1"),
    ],
    [
        ("reply_to", "queue://answers"),
        ("reply-to", "answers"),
        ("reply-to", "/queues/answers"),
        ("Response Topic", "answers"),
        ("reply-to", "/reply-queue/answers"),
    ],
    [
        ("persistent", True),
        ("delivery-mode", 2),
        ("durable", True),
        ("QoS", 1),
        ("persistent", "true"),
    ],
    [
        *row(7, "priority", "priority"),
        ("priority", proton.ubyte(7)),
        *row("7", USER + "isthmus-priority", "priority"),
    ],
    row("greeting", "type", "type", "subject", USER + "isthmus-type", "type"),
    [
        *row("image/png", "properties.JMS_AMQP_ContentType", "content-type"),
        ("content-type", proton.symbol("image/png")),
        *row("image/png", "Content Type", "content-type"),
    ],
    [
        ("timestamp", MS),
        ("timestamp", MS // 1000),
        ("creation-time", proton.timestamp(MS)),
        *row(str(MS), USER + "isthmus-timestamp", "timestamp"),
    ],
    row(
        "g-1",
        "group",
        "headers.isthmus-group-id",
        "group-id",
        USER + "isthmus-group-id",
        "JMSXGroupID",
    ),
    row(
        "shop",
        "properties.isthmus-app-id",
        "app-id",
        "application.isthmus-app-id",
        USER + "isthmus-app-id",
        "app-id",
    ),
    row(
        "blü",
        "properties.tenant",
        "headers.tenant",
        "application.tenant",
        USER + "tenant",
        "tenant",
    ),
]
SAID = {protocol: [each[at] for each in PROPERTIES] for at, protocol in enumerate(PROTOCOLS)}


class Jms:
    """OpenWire, like the speakers of `interop`. Names of properties begin with `properties.`."""

    def __init__(self, broker: Broker) -> None:
        self.client = wire.OpenWire(broker.ports["any"]).login()

    def send(self, key: str, pairs: Pairs, body: bytes) -> None:
        fields = {name: value for name, value in pairs if "." not in name}
        properties = {name.partition(".")[2]: value for name, value in pairs if "." in name}
        self.client.send(f"topic://{key}", wire.Message(body, properties=properties, **fields))

    def receive(self) -> interop.Message:
        got = self.client.receive()
        self.client.ack(got)
        pairs = [pair for pair in vars(got).items() if pair[0] not in ("content", "properties")]
        pairs += [(f"properties.{name}", value) for name, value in got.properties.items()]
        return interop.Message("", pairs, got.content)

    def close(self) -> None:
        self.client.close()


def speaker(broker: Broker, protocol: str) -> Any:
    return Jms(broker) if protocol == "JMS" else interop.speaker(broker, protocol)


# MQTT clients consume only from the queue of a group, so the others join them there.
KEY, FILTER, QUEUE = "pairs", "$share/all/pairs", "mqtt-shared-all/pairs"


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with Broker(tmp_path_factory.mktemp("pairs") / "data") as broker:
        with Client(broker.ports["mqtt"], V5, client_id="holder", lasts_s=3600) as holder:
            assert holder.subscribe(FILTER) == 1
        yield broker


def carry(broker: Broker, sender: str, receiver: str, message: interop.Message) -> interop.Message:
    """Sends a message through the queue."""

    def has_no(what: str) -> bool:
        return api(broker, "GET", "queues/%2F/" + QUEUE.replace("/", "%2F"))[1][what] == 0

    eventually(lambda: has_no("consumers"))
    with closing(speaker(broker, sender)) as one, closing(speaker(broker, receiver)) as other:
        one.send(KEY, message.pairs, message.body)
        match receiver:
            case "JMS":
                other.client.consume(QUEUE)
            case "AMQP 0-9-1":
                other.consumer = Consumer(other.channel, QUEUE, auto_ack=True)
            case "AMQP 1.0":
                other.link = other.client.receiver(QUEUE, 1, {"snd_settle_mode": 1})
            case "MQTT 5.0":
                other.client.subscribe(FILTER)
            case "STOMP 1.2":
                other.client.subscribe(f"/amq/queue/{QUEUE}")
        got = other.receive()
        eventually(lambda: has_no("messages"))
        return got


@pytest.mark.parametrize("one, other", list(itertools.product(PROTOCOLS, repeat=2)))
def test_properties_arrive_and_come_back(broker: Broker, one: str, other: str) -> None:
    message = interop.Message("", SAID[one], bytes(range(256)))
    for sender, receiver in ((one, other), (other, one)):
        message = carry(broker, sender, receiver, message)
        pairs = SAID[receiver]
        if (sender, receiver) == ("JMS", "AMQP 1.0"):
            pairs = [(key, "queue://answers" if key == "reply-to" else it) for key, it in pairs]
        assert [pair for pair in pairs if pair not in message.pairs] == [], message.pairs
        assert message.body == bytes(range(256))


@pytest.fixture
def amqp10(broker: Broker) -> Iterator[proton.utils.BlockingConnection]:
    url = f"amqp://guest:guest@127.0.0.1:{broker.ports['amqp']}"
    with closing(
        proton.utils.BlockingConnection(url, PATIENCE_S, allow_insecure_mechs=True)
    ) as connection:
        yield connection


ORDER = {"item": "tea", "count": 3, "price": 1.5, "paid": True}


@pytest.mark.parametrize("replies", ["temp-queue://ID:1", "temp-topic://ID:1"])
def test_jms_asks_amqp10_with_a_map(
    broker: Broker, amqp10: proton.utils.BlockingConnection, name: str, replies: str
) -> None:
    with wire.OpenWire(broker.ports["any"]).login() as jms:
        jms.create(replies)
        jms.consume(replies)
        jms.send(name, wire.Message(wire.table(ORDER), wire.MAP, reply_to=replies))
        request = amqp10.create_receiver(name).receive()
        assert request.body == ORDER
        reply = proton.Message({"left": proton.short(2)}, correlation_id=request.id)
        amqp10.create_sender(request.reply_to).send(reply)
        got = jms.receive()
        assert (got.kind, got.content) == (wire.MAP, wire.i32(1) + wire.utf("left") + b"\4\0\2")
        assert got.correlation_id.startswith(jms.id)


def test_amqp10_asks_jms_with_a_map(
    broker: Broker, amqp10: proton.utils.BlockingConnection, name: str
) -> None:
    replies = amqp10.create_receiver(None, dynamic=True)
    amqp10.create_sender(name).send(proton.Message(ORDER, reply_to=replies.remote_source.address))
    with wire.OpenWire(broker.ports["any"]).login() as jms:
        jms.consume(name)
        request = jms.receive()
        assert (request.kind, request.content) == (wire.MAP, wire.table(ORDER))
        jms.send(request.reply_to, wire.Message(wire.value("done") + wire.value(1), wire.STREAM))
    assert replies.receive().body == ["done", 1]
