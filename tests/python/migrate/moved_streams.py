"""The move of a stream, from any broker that speaks the stream protocol."""

import asyncio
from typing import Any

import pika
import rstream

from helpers import eventually
from moving import NewBroker


def channel_of(broker: Any) -> Any:
    connection = pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp, heartbeat=0))
    channel = connection.channel()
    channel.confirm_delivery()
    return channel


def login(port: int) -> dict[str, Any]:
    return {"host": "127.0.0.1", "port": port, "username": "guest", "password": "guest"}


async def append(port: int, stream: str) -> None:
    """The same six entries each time."""
    async with rstream.Producer(**login(port)) as producer:
        subject = rstream.Properties(subject="created")
        await producer.send_wait(stream, rstream.AMQPMessage(body=b"one", properties=subject))
        await producer.send_wait(stream, b"not AMQP")
        # Chunks that are closer may be delivered as one.
        await asyncio.sleep(0.05)
        batch = [rstream.AMQPMessage(body=bytes([n])) for n in range(4)]
        await producer.send_sub_entry(stream, batch, compression_type=rstream.CompressionType.Gzip)


async def read(port: int, stream: str, count: int) -> list[tuple[int, int, bytes]]:
    """Offsets, timestamps and entries."""
    got: asyncio.Queue[tuple[int, int, bytes]] = asyncio.Queue()
    async with rstream.Consumer(**login(port)) as consumer, asyncio.timeout(60):
        await consumer.subscribe(
            stream, lambda entry, at: got.put_nowait((at.offset, at.timestamp, entry))
        )
        return [await got.get() for _ in range(count)]


async def stored(port: int, stream: str, offset: int | None = None) -> int | None:
    """The offset of the consumer `billing`, after storing one."""
    async with rstream.Consumer(**login(port)) as consumer:
        if offset is not None:
            await consumer.store_offset(stream, "billing", offset)
        try:
            return await consumer.query_offset(stream, "billing")
        except rstream.OffsetNotFound:
            return None


def check_stream_move(old: Any, port: int, new: NewBroker, *words: str) -> None:
    """Entries, timestamps and a consumer's position arrive, and survive a crash."""
    stream, run = "moved.events", asyncio.run
    for broker in (old, new):
        channel_of(broker).queue_declare(stream, durable=True, arguments={"x-queue-type": "stream"})
    run(append(port, stream))
    move = ("move", stream, "--detach", *words, "--stream-consumer", "billing")
    assert "no stored offset for 'billing'" in new.migrate(*move, status=1)
    # At RabbitMQ this leaves a gap in the offsets.
    eventually(lambda: run(stored(port, stream, 2)) == 2)
    run(append(port, stream))
    new.migrate(*move)
    eventually(lambda: run(stored(new.ports["stream"], stream)) == 2)
    new.crash()
    run(append(port, stream))
    there = run(read(port, stream, 18))
    run(stored(port, stream, there[15][0]))
    eventually(lambda: run(stored(new.ports["stream"], stream)) == 15)
    new.stop()
    new.start()
    here = run(read(new.ports["stream"], stream, 18))
    assert [entry for *_, entry in here] == [entry for *_, entry in there]
    # A delivered chunk has the timestamp of its first message, and spans up to 10 ms.
    assert all(abs(a[1] - b[1]) <= 10 for a, b in zip(here, there, strict=True)), (here, there)
