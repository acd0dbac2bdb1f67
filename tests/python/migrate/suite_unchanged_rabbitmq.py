"""Consumers get from a moved queue what RabbitMQ 4 (RABBITMQ_PREFIX) gives them from its twin."""

import asyncio
import uuid
from collections.abc import Iterator
from decimal import Decimal
from pathlib import Path
from typing import Any

import pika
import proton
import pytest
import rstream
from proton.utils import BlockingConnection

from helpers import eventually
from moved_streams import channel_of, check_stream_move, login
from moving import MARKER, NewBroker
from with_rabbitmq import PREFIX, RabbitMq

pytestmark = [pytest.mark.timeout(600), pytest.mark.skipif(not PREFIX, reason="needs RabbitMQ 4")]

CONFIG = """management.tcp.ip = 127.0.0.1
management.tcp.port = {0}
stream.listeners.tcp.1 = 127.0.0.1:{1}
stream.advertised_host = localhost
"""
AMQP10: list[dict[str, Any]] = [
    {"body": "text", "subject": "created", "group_id": "g", "creation_time": 1700000000.5},
    {"body": b"same", "inferred": True, "subject": "only this shows its protocol"},
    {"body": {"a": [1, 2]}, "id": proton.ulong(7), "properties": {"u": uuid.UUID(int=5)}},
]
FIELDS = ("body", "subject", "group_id", "creation_time", "id", "properties", "durable")
QUORUM = {"x-queue-type": "quorum"}
SINGLE = {"x-single-active-consumer": True}


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RabbitMq]:
    plugins = ("rabbitmq_management", "rabbitmq_stream")
    server = RabbitMq(tmp_path_factory.mktemp("old"), config=CONFIG, plugins=plugins, more_ports=2)
    yield server.start()
    server.stop()


@pytest.fixture
def new(tmp_path: Path) -> Iterator[NewBroker]:
    with NewBroker(tmp_path / "new") as broker:
        yield broker


def source(old: RabbitMq) -> tuple[str, ...]:
    management = f"http://guest@127.0.0.1:{old.more_ports[0]}"
    return "--from", f"amqp://guest@127.0.0.1:{old.amqp_port}", "--management", management


def declare(arguments: dict[str, Any], *brokers: Any) -> str:
    name = uuid.uuid4().hex
    for broker in brokers:
        channel_of(broker).queue_declare(name, durable=True, arguments=arguments)
    return name


def connect(broker: Any) -> BlockingConnection:
    url = f"amqp://guest:guest@127.0.0.1:{broker.amqp[1]}"
    return BlockingConnection(url, allowed_mechs="PLAIN", allow_insecure_mechs=True)


def publish(channel: Any, queue: str, **headers: Any) -> None:
    properties = pika.BasicProperties(
        delivery_mode=2, headers=headers, type="t", app_id="shop", reply_to="a b", timestamp=5
    )
    channel.basic_publish("", queue, b"same", properties)


def take(broker: Any, queue: str, count: int, **arguments: Any) -> list[dict[str, Any]]:
    channel, got = channel_of(broker), []
    channel.basic_qos(prefetch_count=count)
    deliveries = channel.consume(queue, inactivity_timeout=60, arguments=arguments)
    for _ in range(count):
        method, properties, body = next(deliveries)
        properties.headers.pop("x-delivery-count", None)
        got.append(vars(properties) | {"body": body})
    channel.cancel()
    if not arguments:
        channel.basic_ack(method.delivery_tag, multiple=True)
    channel.connection.close()
    return got


def take_mixed(broker: Any, queue: str) -> list[dict[str, Any]]:
    """Reads each message in its publisher's protocol."""
    got = []
    for _ in 2 * AMQP10:
        got += take(broker, queue, 3)
        connection = connect(broker)
        receiver = connection.create_receiver(f"/queues/{queue}", credit=0)
        message = receiver.receive(60)
        if isinstance(message.body, memoryview):
            message.body = bytes(message.body)
        got.append({name: getattr(message, name) for name in FIELDS})
        receiver.accept()
        receiver.close()
        connection.close()
    return got


@pytest.mark.parametrize(
    ("arguments", "goes_back"),
    [
        ({}, False),
        ({}, True),
        (QUORUM, False),
        (QUORUM | {"x-delivery-limit": -1}, False),
        (SINGLE, False),
    ],
)
def test_both_protocols_in_one_queue(
    old: RabbitMq, new: NewBroker, arguments: dict[str, Any], goes_back: bool
) -> None:
    moved, twin, channel = declare(arguments, old, new), declare({}, old), channel_of(old)
    for queue in (moved, twin):
        sender = connect(old).create_sender(f"/queues/{queue}")
        for turn, fields in enumerate(2 * AMQP10):
            for number in range(3):
                publish(channel, queue, nested={"n": [turn, number]})
            sender.send(proton.Message(durable=True, **fields))
        sender.connection.close()
    new.migrate("move", moved, "--detach", *source(old))
    marked = new.wait(moved, lambda it: it["here"] == 24 and it["left"] == 0)["forward"]["marked"]
    assert marked == 0 or arguments.items() >= SINGLE.items()
    if goes_back:
        new.migrate("rollback", moved)
    got = take_mixed(old if goes_back else new, moved)
    for each in got:
        each.get("headers", {}).pop(MARKER, None)
    assert got == take_mixed(old, twin)


@pytest.mark.parametrize("arguments", [{}, QUORUM])
def test_headers_that_rabbitmq_cannot_convert(
    old: RabbitMq, new: NewBroker, arguments: dict[str, Any]
) -> None:
    queue, channel = declare(arguments, old, new), channel_of(old)
    prices = [Decimal(n) / 4 if n in (5, 6, 7, 30) else n for n in range(40)]
    for price in prices:
        publish(channel, queue, price=price)
    new.migrate("move", queue, "--detach", *source(old))
    assert [it["headers"]["price"] for it in take(new, queue, 40)] == prices


@pytest.mark.parametrize("arguments", [QUORUM, QUORUM | SINGLE])
def test_redeliveries_keep_their_order(
    old: RabbitMq, new: NewBroker, arguments: dict[str, Any]
) -> None:
    queue, channel = declare(arguments, old, new), channel_of(old)
    sender = connect(old).create_sender(f"/queues/{queue}")
    sender.send(proton.Message(body="text", durable=True, properties={"n": 0}))
    for number in range(1, 100):
        publish(channel, queue, n=number)
    channel.basic_qos(prefetch_count=20)
    deliveries = channel.consume(queue)
    for _ in range(20):
        next(deliveries)
    channel.connection.close()
    new.migrate("move", queue, "--detach", *source(old))
    assert [it["headers"]["n"] for it in take(new, queue, 100)] == list(range(100))


def test_a_low_delivery_limit_needs_the_protocol(old: RabbitMq, new: NewBroker) -> None:
    queue = declare(QUORUM | {"x-delivery-limit": 0}, old, new)
    publish(channel_of(old), queue, n=1)
    assert "migration-protocol" in new.migrate("move", queue, *source(old), status=1)
    new.migrate("move", queue, *source(old), "--option", "migration-protocol=amqp091")
    assert take(new, queue, 1)[0]["headers"] == {"n": 1}


def test_dead_letters_keep_their_history(old: RabbitMq, new: NewBroker) -> None:
    dead, channel = declare({}, old, new), channel_of(old)
    to_dead = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": dead}
    work = declare(to_dead | {"x-message-ttl": 0}, old)
    publish(channel, work, n=1)
    new.migrate("move", dead, "--detach", *source(old))
    headers = take(new, dead, 1)[0]["headers"]
    assert (headers["x-death"][0]["queue"], MARKER in headers) == (work, False)


def test_a_stream_keeps_timestamps_and_positions(old: RabbitMq, new: NewBroker) -> None:
    check_stream_move(old, old.more_ports[1], new, *source(old))


@pytest.mark.parametrize("knows_port", [True, False])
def test_a_stream_of_amqp091_messages(old: RabbitMq, new: NewBroker, knows_port: bool) -> None:
    stream, first = declare({"x-queue-type": "stream"}, old, new), {"x-stream-offset": "first"}
    for number in range(5):
        publish(channel_of(old), stream, n=number, **{"x-nested": {"a": [True, "b"]}})
    new.migrate("move", stream, "--detach", *source(old)[: 4 if knows_port else 2])
    assert take(new, stream, 5, **first) == take(old, stream, 5, **first)


def test_filter_values_need_their_property(old: RabbitMq, new: NewBroker) -> None:
    stream = declare({"x-queue-type": "stream"}, old, new)

    async def region(message: rstream.AMQPMessage) -> str:
        return message.application_properties["region"]

    async def fill() -> None:
        async with rstream.Producer(
            **login(old.more_ports[1]), filter_value_extractor=region
        ) as producer:
            for name in ("us", "eu"):
                message = rstream.AMQPMessage(
                    body=name.encode(), application_properties={"region": name}
                )
                await producer.send_wait(stream, message)

    asyncio.run(fill())
    new.migrate("move", stream, "--detach", *source(old))
    new.wait(stream, lambda move: "filter values" in (move["reason"] or ""))
    option = "--option=migration-stream-filter-property=region"
    new.migrate("move", stream, "--detach", *source(old), option)
    wanted = {"x-stream-offset": "first", "x-stream-filter": "eu"}
    assert take(new, stream, 1, **wanted)[0]["body"] == b"eu"


def test_all_leaves_retry_queues_behind(old: RabbitMq, new: NewBroker) -> None:
    dead_letters, channel = {"x-dead-letter-exchange": "amq.fanout"}, channel_of(old)
    waits = declare(dead_letters | {"x-message-ttl": 600_000}, old, new)
    backs_off, works = declare(dead_letters, old, new), declare(dead_letters, old, new)
    channel.basic_publish("", backs_off, b"later", pika.BasicProperties(expiration="600000"))
    publish(channel, works, n=1)
    declare({}, old)  # It is missing here, so the command fails and shows all its output.
    output = new.migrate("move", "--all", "--detach", *source(old), status=1)
    assert all(f"{name}: " in output for name in (waits, backs_off))
    assert output.count("retry queue") == 2
    new.wait(works, lambda move: move["here"] == 1)
    eventually(lambda: channel.queue_declare(backs_off, passive=True).method.message_count == 1)
