"""Kinesis and the other protocols read each other's records."""

import asyncio

import pika
import pytest
import rstream
from proton import symbol

import mqttclient
import rawamqp10
from broker import Broker
from helpers import PATIENCE_S, Consumer
from rawstomp import Stomp

from .objects import Stream, client, shard_id
from .reading import get, put

# The last three do not fit a routing key of AMQP 0-9-1, a topic of MQTT, or a header of STOMP.
KEYS = ["truck-1", "k" * 256, "🚚" * 256, "a#b+c*\n:\0"]
BODIES = [b"record %d" % number for number in range(len(KEYS))]


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    with Broker(
        tmp_path_factory.mktemp("protocols") / "data", {"listeners.stream": "127.0.0.1:0"}
    ) as own:
        yield own


@pytest.fixture(scope="module")
def kinesis(broker):
    return client(f"http://127.0.0.1:{broker.ports['aws']}")


@pytest.fixture(scope="module")
def partition(kinesis):
    """The name of a shard's stream that has a record for each of KEYS."""
    stream = Stream(kinesis)
    for key, body in zip(KEYS, BODIES, strict=True):
        put(stream, body, key=key)
    assert records(stream) == list(zip(KEYS, BODIES, strict=True))
    return f"{stream.name}-0"


@pytest.fixture
def channel(broker):
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        yield channel


@pytest.fixture
def address(broker):
    return {
        "host": "127.0.0.1",
        "port": broker.ports["stream"],
        "username": "guest",
        "password": "guest",
    }


def records(stream, shard=0):
    return [
        (record["PartitionKey"], record["Data"]) for record in get(stream, shard=shard)["Records"]
    ]


async def take(inbox, count):
    async with asyncio.timeout(PATIENCE_S):
        return [await inbox.get() for _ in range(count)]


def test_amqp_0_9_1_reads_records(channel, partition):
    channel.basic_qos(prefetch_count=10)
    found = Consumer(channel, partition, arguments={"x-stream-offset": "first"}).wait_for(len(KEYS))
    assert [body for _, _, body in found] == BODIES
    assert [method.routing_key for method, _, _ in found] == [
        KEYS[0],
        "k" * 255,
        "🚚" * 63,
        KEYS[3],
    ]
    assert {(method.exchange, got.delivery_mode) for method, got, _ in found} == {
        (partition[:-2], 2)
    }


def test_amqp_1_0_reads_records(broker, partition):
    start = {symbol("start"): rawamqp10.Described(symbol("rabbitmq:stream-offset-spec"), "first")}
    with rawamqp10.connect(broker.ports["amqp"]) as connection:
        link = connection.receiver(f"/queues/{partition}", 10, filter=start)
        found = [connection.receive(link) for _ in KEYS]
    assert [each.body for each in found] == BODIES
    assert [each.message.annotations["x-routing-key"] for each in found] == KEYS


def test_mqtt_reads_records(broker, partition):
    replay = f"$replay/first/{partition}"
    with mqttclient.Client(broker.ports["mqtt"]) as subscriber:
        subscriber.subscribe(f"{replay}/#")
        found = [subscriber.receive() for _ in KEYS]
    assert [each.payload for each in found] == BODIES
    assert [each.topic for each in found] == [*(f"{replay}/{key}" for key in KEYS[:3]), replay]


def test_stomp_reads_records(broker, partition):
    with Stomp(broker.ports["stomp"]) as subscriber:
        subscriber.subscribe(f"/amq/queue/{partition}", **{"x-stream-offset": "first"})
        found = [subscriber.read("MESSAGE") for _ in KEYS]
    assert [each.body for each in found] == BODIES
    assert not any("\0" in value for each in found for value in each.headers.values())


def test_rstream_reads_records(address, partition):
    async def read():
        inbox = asyncio.Queue()
        async with rstream.Consumer(**address) as consumer:
            await consumer.subscribe(
                partition, lambda m, _: inbox.put_nowait(m), decoder=rstream.amqp_decoder
            )
            return await take(inbox, len(KEYS))

    assert [bytes(message.body) for message in asyncio.run(read())] == BODIES


def test_amqp_and_kinesis_send_a_key_to_the_same_shard(channel, stream):
    keys = [f"truck-{number}" for number in range(10)]
    for key in keys:
        put(stream, b"Kinesis", key=key)
        channel.basic_publish(stream.name, key, b"AMQP")
    found = records(stream, 0) + records(stream, 1)
    assert sorted(found[::2]) == [(key, b"Kinesis") for key in keys]
    assert found[1::2] == [(key, b"AMQP") for key, _ in found[::2]]


def test_messages_without_a_usable_key_get_one(broker, channel, kinesis):
    stream = Stream(kinesis)
    channel.basic_publish(stream.name, "", b"empty")
    channel.exchange_bind(stream.name, "amq.topic", f"{stream.name}.#")
    with mqttclient.Client(broker.ports["mqtt"]) as publisher:
        publisher.publish(f"{stream.name}/truck/1", b"short")
        publisher.publish(f"{stream.name}/{'é' * 300}", b"long")
    assert records(stream) == [
        (shard_id(0), b"empty"),
        (f"{stream.name}.truck.1", b"short"),
        (f"{stream.name}.{'é' * 300}"[:256], b"long"),
    ]


def test_kinesis_reads_what_rstream_writes(address, kinesis):
    stream = Stream(kinesis)

    async def write():
        confirms = asyncio.Queue()
        async with rstream.Producer(**address) as producer:
            messages = [rstream.AMQPMessage(body=b"a message"), b"plain bytes"]
            await producer.send_batch(f"{stream.name}-0", messages, None, confirms.put_nowait)
            await take(confirms, 2)

    asyncio.run(write())
    assert [body for _, body in records(stream)] == [b"a message", b"plain bytes"]
