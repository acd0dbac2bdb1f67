"""Clients of streams that outlive a broker's kills, and replays that verify what they read."""

import asyncio
import contextlib
import itertools
import random
import threading
import time

import pika
from rstream import AMQPMessage, schema
from rstream.client import Client
from rstream.exceptions import ServerError

import rawamqp
from helpers import PATIENCE_S, eventually, message_count
from stream_peer import SETTINGS

# With the smallest cache, a segment is written after every megabyte.
SMALL = SETTINGS | {"storage.body_cache_bytes": "8 MiB"}
# A node that was away for a while needs a snapshot.
SMALL_CLUSTER = SMALL | {"cluster.log_kept_bytes": "1 MiB"}
BATCH = 10
BODY_BYTES_MEAN = 4000
FILLER = random.Random(0).randbytes(2 * BODY_BYTES_MEAN + 256)


def body(writer, number):
    """Sizes and contents differ from one message to the next."""
    size = number * 389 % (2 * BODY_BYTES_MEAN)
    return b"%d %d " % (writer, number) + FILLER[number % 256:][:size]


def identify(content):
    """The writer and the number of a body, which must be intact."""
    writer, number = map(int, content.split(b" ", 2)[:2])
    assert content == body(writer, number), (writer, number)
    return writer, number


@contextlib.contextmanager
def channel_of(broker):
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp, heartbeat=0)) as opened:
        yield opened.channel()


def declare(broker, stream, **arguments):
    named = {"x-" + key.replace("_", "-"): value for key, value in arguments.items()}
    with channel_of(broker) as channel:
        channel.queue_declare(stream, durable=True, arguments={"x-queue-type": "stream"} | named)


def length(broker, stream):
    with channel_of(broker) as channel:
        return message_count(channel, stream)


def page_bytes(broker):
    total = 0
    for file in broker.data_dir.glob("pages-*.pag"):
        with contextlib.suppress(FileNotFoundError):
            total += file.stat().st_size
    return total


class Confirming(rawamqp.Connection):
    """Publishes batches, which pika cannot do with confirms. The messages are not marked as
    persistent: a stream stores them anyway."""

    def __enter__(self):
        self.sent = 0
        try:
            self.login().open_channel()
            self.call(1, rawamqp.CONFIRM_SELECT, rawamqp.CONFIRM_SELECT_OK, b"\0")
        except BaseException:
            self.socket.close()
            raise
        return self

    def publish(self, exchange, key, messages):
        """Returns when all are confirmed."""
        waiting = set(range(self.sent + 1, self.sent + len(messages) + 1))
        self.sent += len(messages)
        self.send(b"".join(rawamqp.publish(1, exchange, key, body(*each)) for each in messages))
        while waiting:
            payload = self.expect(rawamqp.BASIC_ACK).payload
            tag, is_multiple = int.from_bytes(payload[4:12]), payload[12]
            waiting -= set(range(min(waiting), tag + 1)) if is_multiple else {tag}


def append(broker, stream, sent, megabytes):
    """Publishes about so much as writer 0, and adds it to `sent`."""
    with Confirming(broker.amqp) as connection:
        for _ in range(round(megabytes * 1e6 / BODY_BYTES_MEAN / 50)):
            messages = [(0, len(sent) + n) for n in range(50)]
            connection.publish("", stream, messages)
            sent += messages


def deliveries(channel, stream, start, inactivity_s=PATIENCE_S):
    """Offset and identity of each message; None where nothing has come for a while."""
    channel.basic_qos(prefetch_count=200)
    arguments = {"x-stream-offset": start}
    for method, properties, content in channel.consume(stream, arguments=arguments,
                                                       inactivity_timeout=inactivity_s):
        if method and method.delivery_tag % 50 == 0:
            channel.basic_ack(method.delivery_tag, multiple=True)
        yield method and (properties.headers["x-stream-offset"], identify(content))


def replay(broker, stream, end=None):
    """The messages by offset, from the oldest up to `end`; by default the stream's length."""
    with channel_of(broker) as channel:
        end = message_count(channel, stream) if end is None else end
        read = []
        for delivery in deliveries(channel, stream, "first"):
            assert delivery, f"{stream} ends with {read[-1:]}, before offset {end}"
            assert not read or delivery[0] > read[-1][0], f"{delivery} follows {read[-1]}"
            read.append(delivery)
            if delivery[0] + 1 >= end:
                return dict(read)
    raise AssertionError("the consumer was cancelled")


def with_rstream(broker, work):
    """The result of `await work(client)`. Raises ConnectionError as soon as the broker is gone."""
    async def session(client):
        await client.authenticate("/", "guest", "guest")
        return await work(client)

    async def run(port):
        client = Client("127.0.0.1", port, frame_max=1 << 20, heartbeat=60,
                        connection_closed_handler=lambda _: None)
        await client.start()
        task = asyncio.create_task(session(client))
        while client.is_connection_alive() and not task.done():
            await asyncio.wait([task], timeout=0.02)
        with contextlib.suppress(OSError, ServerError):
            await asyncio.wait_for(client.close(), 1)
        if not task.done():
            raise ConnectionError("the broker has closed the connection")
        return task.result()

    if (port := broker.ports.get("stream")) is None:
        raise ConnectionRefusedError("the broker is starting")
    return asyncio.run(run(port))


async def declare_named(client, stream, name):
    """Returns a function that publishes messages with their numbers as publishing ids, and waits for
    their confirms."""
    answers = asyncio.Queue()
    client.add_handler(schema.PublishConfirm, answers.put_nowait)
    client.add_handler(schema.PublishError, answers.put_nowait)
    await client.declare_publisher(stream, name, 0)

    async def publish(numbers):
        await client.publish([schema.Message(n, None, bytes(AMQPMessage(body=body(0, n))))
                              for n in numbers], 0)
        waiting = set(numbers)
        while waiting:
            answer = await asyncio.wait_for(answers.get(), PATIENCE_S)
            if isinstance(answer, schema.PublishError):
                raise ConnectionError(answer)
            waiting -= set(answer.publishing_ids)
    return publish


class Load:
    """Clients that reconnect to any of the brokers.

    Two writers publish to the streams `all` and `recent` at once, and never repeat a message. A
    named publisher repeats its last batches to `named` on each connection. A reader follows `all`.
    """

    RECENT_BYTES = 1_000_000
    PAUSE_S = 0.02

    def __init__(self, brokers):
        self.brokers = brokers
        self.confirmed = {1: [], 2: []}
        self.numbers = {writer: itertools.count() for writer in self.confirmed}
        self.named = 0
        self.seen = []
        self.errors = []
        self.stopping = threading.Event()
        clients = [(self.write, 1), (self.write, 2), (self.write_named,), (self.follow,)]
        self.threads = [threading.Thread(target=self.persist, args=client, daemon=True)
                        for client in clients]

    def __enter__(self):
        declare(self.brokers[0], "all")
        declare(self.brokers[0], "named")
        declare(self.brokers[0], "recent", max_length_bytes=self.RECENT_BYTES)
        with channel_of(self.brokers[0]) as channel:
            for stream in ("all", "recent"):
                channel.queue_bind(stream, "amq.fanout")
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join(PATIENCE_S)
        assert not self.errors and not any(thread.is_alive() for thread in self.threads), self.errors

    def persist(self, client, *arguments):
        while not self.stopping.is_set():
            try:
                client(random.choice(self.brokers), *arguments)
            # KeyError: a broker that is starting has no ports yet.
            except (OSError, KeyError, ServerError, pika.exceptions.AMQPError):
                time.sleep(self.PAUSE_S)
            except Exception as error:  # noqa: BLE001 (the test fails with it)
                self.errors.append(error)
                return

    def write(self, broker, writer):
        # The raw client asserts that it gets what it expects.
        with contextlib.suppress(AssertionError), Confirming(broker.amqp) as connection:
            while not self.stopping.wait(self.PAUSE_S):
                messages = [(writer, n) for n in itertools.islice(self.numbers[writer], BATCH)]
                connection.publish("amq.fanout", "", messages)
                self.confirmed[writer] += messages
        time.sleep(self.PAUSE_S)

    def write_named(self, broker):
        async def work(client):
            publish = await declare_named(client, "named", "publisher")
            for first in itertools.count(max(0, self.named - 2 * BATCH), BATCH):
                await publish(range(first, first + BATCH))
                self.named = max(self.named, first + BATCH)
                if self.stopping.is_set():
                    return
                await asyncio.sleep(self.PAUSE_S)
        with_rstream(broker, work)

    def follow(self, broker):
        with channel_of(broker) as channel:
            for delivery in deliveries(channel, "all", len(self.seen), inactivity_s=0.1):
                if self.stopping.is_set():
                    return
                if delivery:
                    assert delivery[0] == len(self.seen), f"{delivery} after {len(self.seen)}"
                    self.seen.append(delivery[1])

    def advance(self, messages):
        """Waits until each client has got so many messages further."""
        def counts():
            assert not self.errors, self.errors
            return [*map(len, self.confirmed.values()), self.named, len(self.seen)]
        before = counts()
        eventually(lambda: all(now >= then + messages
                               for now, then in zip(counts(), before, strict=True)), 3 * PATIENCE_S)

    def verify(self, broker):
        """Checks the streams after the load has ended, and returns their contents."""
        stored = replay(broker, "all")
        assert list(stored) == list(range(len(stored)))
        messages = list(stored.values())
        assert messages[:len(self.seen)] == self.seen
        for writer, confirmed in self.confirmed.items():
            own = [message for message in messages if message[0] == writer]
            assert own == sorted(set(own)), "repeated or out of order"
            assert not set(confirmed) - set(own), "confirmed, but lost"

        named = replay(broker, "named")
        assert len(named) >= self.named
        assert named == {n: (0, n) for n in range(len(named))}

        def is_trimmed():
            recent = replay(broker, "recent", end=len(stored))
            assert recent.items() <= stored.items()
            size = sum(len(body(*message)) for message in recent.values())
            assert size > 0.9 * self.RECENT_BYTES
            # A trim can overtake the replay.
            return size < 1.1 * self.RECENT_BYTES and len(recent) == len(stored) - min(recent)
        eventually(is_trimmed)
        return stored, named
