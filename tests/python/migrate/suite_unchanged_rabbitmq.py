"""Consumers get from a moved queue what RabbitMQ 4 (RABBITMQ_PREFIX) gives them from its twin."""

import asyncio
import json
import threading
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from pathlib import Path
from typing import Any, Self

import pika
import proton
import pytest
import rstream
from proton.reactor import Filter
from proton.utils import BlockingConnection

from helpers import eventually
from members import Client
from moved_streams import channel_of, check_stream_move, login
from moving import MARKER, NewBroker
from relay import Relay
from round_trips import check_exchange_and_user
from with_rabbitmq import PREFIX, RabbitMq

pytestmark = [
    pytest.mark.soak_only,
    pytest.mark.rabbitmq4_only,
    pytest.mark.timeout(600),
    pytest.mark.skipif(not PREFIX, reason="needs RabbitMQ 4"),
]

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
# Nothing in these shows their protocol.
SHARED: list[dict[str, Any]] = [
    {"group_id": "g"},
    {"properties": {"bytes": b"text", "long": 1, "short": proton.short(2)}},
    {"id": uuid.UUID(int=7), "creation_time": 1700000000, "properties": {"a": "b"}},
]
FIELDS = ("body", "subject", "group_id", "creation_time", "id", "properties", "durable")
PERMISSIONS = ("configure", "read", "write")
QUORUM = {"x-queue-type": "quorum"}
STREAM, FIRST = {"x-queue-type": "stream"}, {"x-stream-offset": "first"}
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
        (properties.headers or {}).pop("x-delivery-count", None)
        got.append(vars(properties) | {"body": body})
    channel.cancel()
    if not arguments:
        channel.basic_ack(method.delivery_tag, multiple=True)
    channel.connection.close()
    return got


class Unsequenced(proton.Message):
    """Omits the `group-sequence` of 0 that Proton, unlike other clients, adds to the group g."""

    def encode(self) -> bytes:
        return bytes(super().encode()).replace(b"\xa1\x01g\x43", b"\xa1\x01g\x40")


def send(broker: Any, queue: str, **fields: Any) -> None:
    connection = connect(broker)
    connection.create_sender(f"/queues/{queue}").send(Unsequenced(durable=True, **fields))
    connection.close()


def receive(broker: Any, queue: str, count: int, is_stream: bool = False) -> list[dict[str, Any]]:
    """Reads over AMQP 1.0, with the types of the application properties."""
    connection, got, name = connect(broker), [], proton.symbol("rabbitmq:stream-offset-spec")
    start = Filter({name: proton.Described(name, "first")}) if is_stream else None
    receiver = connection.create_receiver(f"/queues/{queue}", credit=0, options=start)
    for _ in range(count):
        message = receiver.receive(60)
        message.body = copied(message.body)
        properties = (message.properties or {}).items()
        message.properties = {key: (type(it), copied(it)) for key, it in properties}
        got.append({field: getattr(message, field) for field in FIELDS})
        receiver.accept()
    receiver.close()
    connection.close()
    return got


def copied(value: Any) -> Any:
    return bytes(value) if isinstance(value, memoryview) else value


def take_mixed(broker: Any, queue: str) -> list[dict[str, Any]]:
    """Reads each message in its publisher's protocol."""
    return [it for _ in 2 * AMQP10 for it in take(broker, queue, 3) + receive(broker, queue, 1)]


@pytest.mark.parametrize(
    ("arguments", "goes_back"),
    [
        ({}, False),
        ({}, True),
        (QUORUM, False),
        (QUORUM | {"x-delivery-limit": -1}, False),
        (SINGLE, False),
        (QUORUM | SINGLE, False),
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
    assert marked == 0
    if goes_back:
        new.migrate("rollback", moved)
    assert take_mixed(old if goes_back else new, moved) == take_mixed(old, twin)


@pytest.mark.parametrize(
    ("arguments", "goes_back"), [({}, False), ({}, True), (QUORUM, False), (STREAM, False)]
)
def test_shared_fields_reach_consumers_of_both_protocols(
    old: RabbitMq, new: NewBroker, arguments: dict[str, Any], goes_back: bool
) -> None:
    moved, twin, channel = declare(arguments, old, new), declare(arguments, old), channel_of(old)
    copies = declare({}, new)
    for queue in (moved, twin):
        for _ in range(2):
            for fields in SHARED:
                send(old, queue, body=b"same", inferred=True, **fields)
            publish(channel, queue, n=1, **({} if goes_back else {"CC": [copies]}))
    count = len(SHARED) + 1
    new.migrate("move", moved, "--detach", *source(old))
    new.wait_taken(moved, "forward", 2 * count)
    if goes_back:
        new.migrate("rollback", moved)
    else:
        new.crash()
    broker, start = old if goes_back else new, FIRST if arguments == STREAM else {}
    assert receive(broker, moved, count, bool(start)) == receive(old, twin, count, bool(start))
    got = take(broker, moved, count, **start)
    if goes_back:
        del got[1]["headers"]["x-amqp-1.0-app-properties"]
    assert got == take(old, twin, count, **start)
    assert channel_of(new).queue_declare(copies, passive=True).method.message_count == 0


def test_unusual_amqp091_properties(old: RabbitMq, new: NewBroker) -> None:
    moved, twin, channel = declare({}, old, new), declare({}, old), channel_of(old)
    unusual: list[dict[str, Any]] = [
        {"app_id": "shop", "headers": {}, "user_id": "guest"},
        {"timestamp": 1_700_000_000_123_456_789, "headers": {"table": {"a": 1}}},
        {"timestamp": 1_700_000_000_123_456, "message_id": "", "app_id": ""},
        {"message_id": f"urn:uuid:{str(uuid.uuid4()).upper()}", "correlation_id": b"\xff"},
        {"message_id": f"urn:uuid:{str(uuid.uuid4()).upper()}", "cluster_id": "c"},
        {"headers": {"long": "x" * 5000, "bytes": b"a", "x-n": -(2**40), "none": None}},
        {"content_type": "é", "expiration": "600000", "priority": 0},
    ]
    for queue in (moved, twin):
        for fields in unusual:
            channel.basic_publish("", queue, b"", pika.BasicProperties(**fields))
    new.migrate("move", moved, "--detach", *source(old))
    assert take(new, moved, len(unusual)) == take(old, twin, len(unusual))


@pytest.mark.parametrize("arguments", [{}, QUORUM])
def test_neighbours_of_decimals(old: RabbitMq, new: NewBroker, arguments: dict[str, Any]) -> None:
    moved, twin, channel = declare(arguments, old, new), declare({}, old), channel_of(old)
    neighbours = [*AMQP10[:2], {"body": b"same", "inferred": True, **SHARED[0]}]
    for queue in (moved, twin):
        for turn, fields in enumerate(2 * neighbours):
            publish(channel, queue, nested={"n": turn})
            publish(channel, queue, price=Decimal("1.5"))
            publish(channel, queue, **{"x-prices": [Decimal(turn)]})
            send(old, queue, **fields)
    new.migrate("move", moved, "--detach", *source(old))
    new.wait_taken(moved, "forward", 24)
    got = take_mixed(new, moved)
    for each in got:
        each.get("headers", {}).pop(MARKER, None)
    assert got == take_mixed(old, twin)


@pytest.mark.parametrize(
    ("arguments", "wrong", "right"),
    [(QUORUM | SINGLE, "auto", "amqp091"), (QUORUM, "amqp10", "auto"), (QUORUM, "amqp091", "auto")],
)
def test_unreadable_messages_stay_at_the_source(
    old: RabbitMq, new: NewBroker, arguments: dict[str, Any], wrong: str, right: str
) -> None:
    queue, channel = declare(arguments, old, new), channel_of(old)
    for price in (Decimal(1), 2, Decimal(3)):
        if wrong == "amqp091":
            send(old, queue, **AMQP10[2])
        else:
            publish(channel, queue, price=price)
    command = ("move", queue, *source(old), "--option")
    assert "migration-protocol" in new.migrate(*command, f"migration-protocol={wrong}", status=1)
    assert new.move(queue)["refused"]
    assert "migration-protocol" in new.migrate("finish", queue, status=1)
    new.migrate(*command, f"migration-protocol={right}")
    new.wait(queue, lambda move: move["here"] == 3)


@pytest.mark.parametrize(
    ("arguments", "price"), [({}, Decimal(1)), (QUORUM, Decimal(1)), (QUORUM | SINGLE, 1)]
)
def test_full_rounds_keep_the_order(
    old: RabbitMq, new: NewBroker, arguments: dict[str, Any], price: Any
) -> None:
    queue, channel = declare(arguments, old, new), channel_of(old)
    sender = connect(old).create_sender(f"/queues/{queue}")
    for number in range(1500):
        if number % 97 == 50:
            sender.send(proton.Message(body="text", durable=True, properties={"n": number}))
        else:
            publish(channel, queue, n=number, price=price if number % 211 == 200 else 0)
    new.migrate("move", queue, "--detach", *source(old))
    got = take(new, queue, 1500)
    assert [it["headers"]["n"] for it in got] == list(range(1500))
    assert {it["body"] for it in got} == {b"same", b"text"}


def test_a_last_delivery_is_set_aside(old: RabbitMq, new: NewBroker) -> None:
    queue, channel = declare(QUORUM | {"x-delivery-limit": 5}, old, new), channel_of(old)
    publish(channel, queue, n=0, nested={"a": 1})
    for _ in range(5):
        method, _, _ = next(channel.consume(queue))
        channel.cancel()
        channel.basic_nack(method.delivery_tag)
    publish(channel, queue, n=1)
    new.migrate("move", queue, "--detach", *source(old))
    aside = new.wait_taken(queue, "forward", 2)["forward"]["dead_letter_queue"]
    assert take(new, queue, 1)[0]["headers"] == {"n": 1}
    assert aside in new.migrate("status")
    assert "delivery limit" in take(new, aside, 1)[0]["headers"]["x-isthmus-error"]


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


@pytest.fixture(scope="module")
def old3(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RabbitMq]:
    server = RabbitMq(tmp_path_factory.mktemp("old3"), plugins=(), prefix=None)
    yield server.start()
    server.stop()


@pytest.mark.parametrize(
    ("server", "protocol", "limit", "losses"),
    [
        ("old", "auto", None, 6),
        ("old", "auto", 5, 2),
        ("old", "amqp091", 5, 3),
        ("old", "amqp10", 5, 3),
        ("old3", "auto", 5, 3),
    ],
)
def test_lost_connections_stop_before_the_delivery_limit(
    request: pytest.FixtureRequest, server: str, protocol: str, limit: int | None, losses: int
) -> None:
    old, new = request.getfixturevalue(server), request.getfixturevalue("new")
    arguments = QUORUM | ({"x-delivery-limit": limit} if limit else {})
    queue, here = declare(arguments, old), channel_of(new)
    bounded = arguments | {"x-max-length": 3, "x-overflow": "reject-publish"}
    here.queue_declare(queue, durable=True, arguments=bounded)
    with pytest.raises(pika.exceptions.NackError):
        for _ in range(5):
            publish(here, queue)
    for number in range(3):
        publish(channel_of(old), queue, n=number)

    def holds_messages() -> bool:
        return json.loads(new.run("bridges", "list", "--json"))[0]["in_flight"] > 0

    with Relay(old.amqp_port) as relay:
        uri = f"amqp://guest@127.0.0.1:{relay.port}"
        command = ("move", queue, "--detach", "--from", uri)
        command += ("--option", f"migration-protocol={protocol}")
        new.migrate(*command)
        for _ in range(losses):
            new.wait(queue, lambda _: holds_messages())
            with relay.outage():
                new.wait(queue, lambda _: not holds_messages())
        assert f"delivery limit of {limit or 20}" in new.move(queue)["reason"]
        assert new.move(queue)["refused"]
        new.crash()
        new.wait(queue, lambda move: move["refused"])
        assert f"delivery limit of {limit or 20}" in new.move(queue)["reason"]
        there = channel_of(old)
        eventually(lambda: there.queue_declare(queue, passive=True).method.message_count == 3)
        channel_of(new).queue_purge(queue)
        new.migrate(*command)
        assert sorted(it["headers"]["n"] for it in take(new, queue, 3)) == [0, 1, 2]


def test_crashes_stop_a_move_before_the_delivery_limit(old: RabbitMq, new: NewBroker) -> None:
    arguments = QUORUM | {"x-delivery-limit": 6}
    queue, here = declare(arguments, old), channel_of(new)
    bounded = arguments | {"x-max-length": 3, "x-overflow": "reject-publish"}
    here.queue_declare(queue, durable=True, arguments=bounded)
    with pytest.raises(pika.exceptions.NackError):
        for _ in range(5):
            publish(here, queue)
    publish(channel_of(old), queue, n=1)
    command = ("move", queue, "--detach", "--from", f"amqp://guest@127.0.0.1:{old.amqp_port}")
    new.migrate(*command)
    for _ in range(8):
        # The move stores its state once per second.
        time.sleep(3)
        new.crash()
    new.wait(queue, lambda move: move["refused"])
    channel_of(new).queue_purge(queue)
    new.migrate(*command)
    assert take(new, queue, 1)[0]["headers"]["n"] == 1


@pytest.mark.parametrize("protocol", ["auto", "amqp091"])
def test_outages_between_messages_do_not_stop_a_move(
    old: RabbitMq, new: NewBroker, protocol: str
) -> None:
    queue = declare(QUORUM | {"x-delivery-limit": 5}, old, new)
    with Relay(old.amqp_port) as relay:
        uri, option = f"amqp://guest@127.0.0.1:{relay.port}", f"migration-protocol={protocol}"
        new.migrate("move", queue, "--detach", "--from", uri, "--option", option)
        for number in range(4):
            new.wait_idle(queue)
            with relay.outage():
                publish(channel_of(old), queue, n=number)
            assert take(new, queue, 1)[0]["headers"]["n"] == number


@pytest.mark.parametrize("arguments", [{}, QUORUM])
def test_a_similar_message_is_not_mistaken_for_one_that_was_consumed(
    old: RabbitMq, new: NewBroker, arguments: dict[str, Any]
) -> None:
    queue, channel = declare(arguments, old, new), channel_of(old)
    channel.basic_publish("", queue, b"same")
    send(old, queue, **AMQP10[1])

    def wait_for_backlog(count: int) -> None:
        deadline = time.monotonic() + 60
        while channel.queue_declare(queue, passive=True).method.message_count != count:
            assert time.monotonic() < deadline
            time.sleep(0.02)

    # The delay leaves time to take the first message between its two reads.
    with Relay(old.amqp_port, delay_s=0.2) as relay, ThreadPoolExecutor() as pool:
        uri = f"amqp://guest@127.0.0.1:{relay.port}"
        started = pool.submit(new.migrate, "move", queue, "--detach", "--from", uri)
        wait_for_backlog(1)
        wait_for_backlog(2)
        assert channel.basic_get(queue, auto_ack=True)[0].redelivered
        started.result()
        assert receive(new, queue, 1)[0]["subject"] == AMQP10[1]["subject"]


@pytest.mark.parametrize("arguments", [{}, QUORUM])
def test_the_status_warns_of_competing_consumers(
    old: RabbitMq, new: NewBroker, arguments: dict[str, Any]
) -> None:
    queue, channel = declare(arguments, old, new), channel_of(old)
    publish(channel, queue, n=1)
    new.migrate("move", queue, "--detach", *source(old)[:2])
    assert not new.wait_taken(queue, "forward", 1)["warnings"]
    channel.basic_consume(queue, lambda *_: None)
    new.wait(queue, lambda move: move["warnings"])
    assert "can arrive converted" in new.migrate("status")
    channel.connection.close()
    new.wait(queue, lambda move: not move["warnings"])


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


class Worker(threading.Thread):
    """Consumes over AMQP 0-9-1 during a `with` block, and collects the headers."""

    def __init__(self, broker: Any, queue: str, prefetch: int = 5, pause_s: float = 0) -> None:
        super().__init__()
        self.channel, self.pause_s, self.is_done = channel_of(broker), pause_s, False
        self.got: list[dict[str, Any]] = []
        self.channel.basic_qos(prefetch_count=prefetch)
        self.channel.basic_consume(queue, self.handle)

    def handle(self, channel: Any, method: Any, properties: Any, _: bytes) -> None:
        time.sleep(self.pause_s)
        self.got.append(properties.headers)
        channel.basic_ack(method.delivery_tag)

    def run(self) -> None:
        while not self.is_done:
            self.channel.connection.process_data_events(0.1)
        # RabbitMQ answers this after it has applied the acknowledgements.
        self.channel.stop_consuming()
        self.channel.connection.close()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.is_done = True
        self.join()


def fill(broker: Any, queue: str, count: int) -> None:
    channel = channel_of(broker).connection.channel()
    channel.tx_select()
    for number in range(count):
        publish(channel, queue, n=number)
    channel.tx_commit()


def test_a_competing_consumer_causes_no_duplicates(old: RabbitMq, new: NewBroker) -> None:
    queue, count = declare(QUORUM, old, new), 6000
    fill(old, queue, count)
    with Worker(old, queue, pause_s=0.01) as straggler:
        new.migrate("move", queue, "--detach", *source(old))
        new.wait(queue, lambda move: move["here"] + len(straggler.got) >= count, 300)
    here = new.wait_idle(queue)["here"]
    moved = [it["headers"] for it in take(new, queue, here)]
    assert sorted(it["n"] for it in straggler.got + moved) == list(range(count))


def test_pauses_cause_no_duplicates(old: RabbitMq, new: NewBroker) -> None:
    """With a delivery limit below 5, the move runs only if it reads each message once."""
    queue, count = declare(QUORUM | {"x-delivery-limit": 4}, old), 20_000
    channel_of(new).queue_declare(queue, durable=True, arguments=QUORUM | {"x-delivery-limit": 4})
    fill(old, queue, count)
    with Worker(new, queue, prefetch=1000) as worker:
        new.migrate("move", queue, "--detach", *source(old), "--option=src-prefetch-count=200")
        for turn in range(1, 6):
            new.wait_taken(queue, "forward", 1000 * turn)
            new.run("bridges", "pause", f"move.{queue}")
            new.wait(queue, lambda _: "paused" in new.run("bridges"))
            new.run("bridges", "resume", f"move.{queue}")
        new.wait(queue, lambda _: len(worker.got) >= count, 300)
        marked = new.wait_idle(queue)["forward"]["marked"]
    assert sorted(it["n"] for it in worker.got) == list(range(count))
    assert marked < 200, "prefetched messages were returned"
    print(f"{marked} marked")


def test_a_consumer_of_another_protocol_ends_the_single_read(old: RabbitMq, new: NewBroker) -> None:
    queue = declare(QUORUM, old, new)
    with Worker(new, queue):
        new.migrate("move", queue, *source(old))
    connection = connect(new)
    receiver = connection.create_receiver(f"/queues/{queue}", credit=1)
    new.wait(queue, lambda _: "both versions" in new.run("bridges", "list", "--json"))
    send(old, queue, **AMQP10[1])
    assert receiver.receive(60).subject == AMQP10[1]["subject"]


def test_a_returned_message_has_its_exchange_and_user(old: RabbitMq, new: NewBroker) -> None:
    check_exchange_and_user(old, new)


def test_an_impersonator_keeps_the_user_at_rabbitmq(old: RabbitMq, new: NewBroker) -> None:
    api, everything = Client({"http": old.more_ports[0]}).api, dict.fromkeys(PERMISSIONS, ".*")
    api("PUT", "users/mover", {"password": "guest", "tags": "impersonator"})
    api("PUT", "permissions/%2F/mover", everything)
    queue = declare({}, old, new)
    new.migrate("prepare", queue, "--from", f"amqp://mover@127.0.0.1:{old.amqp_port}")
    channel_of(new).basic_publish("", queue, b"", pika.BasicProperties(user_id="guest"))
    (got,) = take(old, queue, 1)
    assert (got["user_id"], got["headers"]) == ("guest", None)


def test_deaths_at_both_brokers_add_up(old: RabbitMq, new: NewBroker) -> None:
    queue = uuid.uuid4().hex
    again = {"x-dead-letter-exchange": "amq.direct"}
    for broker in (old, new):
        channel = channel_of(broker)
        channel.queue_declare(queue, durable=True, arguments=again)
        channel.queue_bind(queue, "amq.direct", queue)

    def reject_twice(broker: Any) -> None:
        channel = channel_of(broker)
        for _ in range(2):
            method, _, _ = next(channel.consume(queue, inactivity_timeout=60))
            channel.cancel()
            channel.basic_reject(method.delivery_tag, requeue=False)
        channel.connection.close()

    channel_of(new).basic_publish("amq.direct", queue, b"", pika.BasicProperties(delivery_mode=2))
    reject_twice(new)
    new.migrate("prepare", queue, *source(old))
    reject_twice(old)
    new.migrate("move", queue, "--detach")
    headers = take(new, queue, 1)[0]["headers"]
    assert [(it["count"], it["exchange"]) for it in headers["x-death"]] == [(4, "amq.direct")]
    assert "isthmus" not in str(headers)
