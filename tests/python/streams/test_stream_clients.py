"""The stream protocol with rstream and the JavaScript client, and with clients of AMQP."""

import asyncio

import pika
import pytest
import rstream
from proton import Described, Message, int32, symbol
from proton.reactor import Filter
from proton.utils import BlockingConnection
from rstream import AMQPMessage, CompressionType, ConsumerOffsetSpecification, OffsetType

from helpers import PATIENCE_S, Consumer
from test_node import run as run_node


@pytest.fixture
def address(stream_peer):
    port = stream_peer.ports["stream"]
    return {"host": "127.0.0.1", "port": port, "username": "guest", "password": "guest"}


@pytest.fixture
def stream(stream_peer, name):
    return stream_peer.declare(name)


class Inbox(asyncio.Queue):
    """Messages or confirms, as a callback gets them."""

    def add(self, *values):
        self.put_nowait(values)

    async def take(self, count):
        async with asyncio.timeout(PATIENCE_S):
            return [await self.get() for _ in range(count)]


async def read(address, stream, count, **options):
    """So many messages, each with its context."""
    inbox = Inbox()
    async with rstream.Consumer(**address) as consumer:
        await consumer.subscribe(stream, inbox.add, **options)
        return await inbox.take(count)


async def send(address, stream, messages, name=None, **options):
    confirms = Inbox()
    async with rstream.Producer(**address, **options) as producer:
        await producer.send_batch(stream, messages, name, confirms.add)
        assert all(status.is_confirmed for (status,) in await confirms.take(len(messages)))


def test_javascript_client(stream_peer):
    ports = {f"ISTHMUS_TEST_{name.upper()}_PORT": str(stream_peer.ports[name]) for name in ("stream", "amqp")}
    run_node("stream-protocol.test.js", ports)


def test_sub_entry_batches_take_an_offset_for_each_message(address, stream):
    async def run():
        confirms = Inbox()
        async with rstream.Producer(**address, default_batch_publishing_delay=0.01) as producer:
            for compression in (CompressionType.Gzip, CompressionType.No):
                messages = [AMQPMessage(body=b"%d" % n) for n in range(100)]
                await producer.send_sub_entry(stream, messages, compression, None, confirms.add)
                assert (await confirms.take(1))[0][0].is_confirmed
        start = ConsumerOffsetSpecification(OffsetType.OFFSET, 50)
        options = {"offset_specification": start, "decoder": rstream.amqp_decoder}
        return await read(address, stream, 150, **options)

    found = [(context.offset, message.body) for message, context in asyncio.run(run())]
    assert found == [(offset, b"%d" % (offset % 100)) for offset in range(50, 200)]


def test_duplicates_are_confirmed_and_dropped(address, stream):
    async def run():
        for ids in ([1, 2, 5], [2, 4, 5, 6]):
            messages = [rstream.RawMessage(b"%d" % id_, publishing_id=id_) for id_ in ids]
            await send(address, stream, messages, "publisher")
        return await read(address, stream, 4)

    assert [message for message, _ in asyncio.run(run())] == [b"1", b"2", b"5", b"6"]


def test_stored_offsets(address, stream):
    async def run():
        await send(address, stream, [b"a", b"b"])
        async with rstream.Consumer(**address) as consumer:
            with pytest.raises(rstream.OffsetNotFound):
                await consumer.query_offset(stream, "reader")
            for offset in (1, 0):
                await consumer.store_offset(stream, "reader", offset)
                assert await consumer.query_offset(stream, "reader") == offset

    asyncio.run(run())


def test_the_broker_filters(stream_peer, address, stream):
    async def value_of(message):
        return message.body.decode()

    async def run():
        # Filters select whole chunks, and a chunk of Isthmus spans up to 10 ms.
        for value in (b"red", b"green"):
            await send(address, stream, [AMQPMessage(body=value)], filter_value_extractor=value_of)
            await asyncio.sleep(0.02)
        await send(address, stream, [AMQPMessage(body=b"none")])
        with stream_peer.connect() as connection:
            properties = pika.BasicProperties(headers={"x-stream-filter-value": "green"})
            connection.channel().basic_publish("", stream, b"amqp", properties)
        wanted = rstream.FilterConfiguration(["green", "blue"])
        assert [c.offset for _, c in await read(address, stream, 2, filter_input=wanted)] == [1, 3]
        wanted = rstream.FilterConfiguration(["red"], match_unfiltered=True)
        assert [c.offset for _, c in await read(address, stream, 2, filter_input=wanted)] == [0, 2]

    asyncio.run(run())
    with stream_peer.connect() as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=10)
        arguments = {"x-stream-offset": "first", "x-stream-filter": "green"}
        deliveries = Consumer(channel, stream, arguments=arguments).wait_for(2)
        assert [body for _, _, body in deliveries] == [b"green", b"amqp"]


def test_a_super_stream_with_a_single_active_consumer(address, name):
    async def key_of(message):
        return bytes(message).decode()

    async def from_the_start(_is_active, _context):
        return rstream.OffsetSpecification(OffsetType.FIRST, 0)

    async def run():
        inbox, options = Inbox(), address | {"super_stream": name}
        creation = rstream.SuperStreamCreationOption(n_partitions=3)
        async with rstream.SuperStreamProducer(
            **options,
            super_stream_creation_option=creation,
            routing_extractor=key_of,
            default_batch_publishing_delay=0.01,
        ) as producer:
            for number in range(30):
                await producer.send(b"key-%d" % number)
            async with rstream.SuperStreamConsumer(**options) as consumer:
                group = {"single-active-consumer": "true", "name": "group", "super-stream": name}
                await consumer.subscribe(
                    inbox.add, properties=group, consumer_update_listener=from_the_start
                )
                return await inbox.take(30)

    received = asyncio.run(run())
    assert {message for message, _ in received} == {b"key-%d" % number for number in range(30)}
    assert {context.stream for _, context in received} == {f"{name}-{n}" for n in range(3)}


def test_messages_from_and_to_amqp_0_9_1(stream_peer, address, stream):
    sent = AMQPMessage(
        body=b"from the stream protocol",
        properties=rstream.Properties(message_id="m1", content_type="text/plain"),
        application_properties={"region": "north"},
    )
    asyncio.run(send(address, stream, [sent]))
    with stream_peer.connect() as connection:
        channel = connection.channel()
        channel.queue_bind(stream, "amq.topic", f"{stream}.#")
        properties = pika.BasicProperties(correlation_id="c1", headers={"count": 7})
        channel.basic_publish("amq.topic", f"{stream}.eu", b"from AMQP", properties)
        channel.basic_qos(prefetch_count=10)
        consumer = Consumer(channel, stream, arguments={"x-stream-offset": "first"})
        method, got, body = consumer.wait_for(2)[0]
    assert (method.exchange, method.routing_key, body) == ("", stream, sent.body)
    assert (got.message_id, got.content_type) == ("m1", "text/plain")
    assert (got.headers["region"], got.headers["x-stream-offset"]) == ("north", 0)
    message, _ = asyncio.run(read(address, stream, 2, decoder=rstream.amqp_decoder))[1]
    assert (message.body, message.properties.correlation_id) == (b"from AMQP", b"c1")
    assert message.application_properties == {b"count": 7}
    assert message.message_annotations[b"x-exchange"] == b"amq.topic"
    assert message.message_annotations[b"x-routing-key"] == f"{stream}.eu".encode()
    assert b"x-stream-offset" not in message.message_annotations


def test_messages_from_and_to_amqp_1_0_keep_their_sections_and_types(stream_peer, address, stream):
    sent = Message(
        body={"list": [1, 2.5, symbol("s")]},
        subject="subject",
        properties={"small": int32(7)},
        annotations={symbol("x-note"): "kept"},
    )

    def check(got):
        assert (got.body, got.subject, got.annotations["x-note"]) == (sent.body, "subject", "kept")
        assert type(got.properties["small"]) is int32
        assert type(got.body["list"][2]) is symbol

    asyncio.run(send(address, stream, [bytes(sent.encode())]))
    url = f"amqp://guest:guest@127.0.0.1:{stream_peer.ports['amqp']}"
    connection = BlockingConnection(url, allowed_mechs="PLAIN", allow_insecure_mechs=True)
    try:
        connection.create_sender(f"/queues/{stream}").send(sent)
        offset = symbol("rabbitmq:stream-offset-spec")
        options = Filter({offset: Described(offset, "first")})
        check(connection.create_receiver(f"/queues/{stream}", options=options).receive(PATIENCE_S))
    finally:
        connection.close()
    got = Message()
    got.decode(asyncio.run(read(address, stream, 2))[1][0])
    check(got)
