"""A publish to more queues than one slice is stored once, and is atomic across a kill."""

from pathlib import Path

import pika

import rawamqp
from broker import Broker
from helpers import eventually, get_all, message_count
from streamload import channel_of
from topology import IS_PRODUCTION

QUEUES = [f"device-{number}" for number in range(1200)]
# On both sides of the slice boundary.
SAMPLE = [QUEUES[number] for number in (0, 1, 999, 1000, 1199)]
BODIES = [f"<body {number}>".encode().ljust(50_000) for number in range(30)]
CONFIRMED = 8
PERSISTENT = pika.BasicProperties(delivery_mode=2)


def create_queues(broker: Broker) -> None:
    connection = rawamqp.Connection(broker.amqp).login().open_channel()
    connection.send(b"".join(rawamqp.queue_declare(1, name, durable=True) for name in QUEUES))
    for _ in QUEUES:
        connection.expect(rawamqp.QUEUE_DECLARE_OK)
    connection.socket.close()
    with channel_of(broker) as channel:
        for name in QUEUES:
            channel.queue_bind(name, "amq.fanout")


def test_wide_fan_out_is_stored_once_and_survives_a_kill(tmp_path: Path) -> None:
    with Broker(tmp_path / "data", {"storage.body_cache_bytes": "8 MiB"}) as broker:
        create_queues(broker)
        with channel_of(broker) as channel:
            channel.confirm_delivery()
            for body in BODIES[:CONFIRMED]:
                channel.basic_publish("amq.fanout", "", body, PERSISTENT)
            assert message_count(channel, QUEUES[-1]) == CONFIRMED
            eventually(lambda: any(broker.data_dir.glob("*.pag")))
            # Different routing keys make each message a fan-out of its own.
            publisher = rawamqp.Connection(broker.amqp).login().open_channel()
            for key, body in enumerate(BODIES[CONFIRMED:]):
                publisher.send(rawamqp.publish(1, "amq.fanout", str(key), body, rawamqp.PERSISTENT))
            eventually(lambda: message_count(channel, QUEUES[0]) > CONFIRMED + 8)
        broker.kill()
        publisher.socket.close()

        pages = b"".join(path.read_bytes() for path in broker.data_dir.glob("*.pag"))
        # The production topology is encrypted.
        assert pages.count(BODIES[0]) == (0 if IS_PRODUCTION else 1)
        assert len(pages) < len(QUEUES) * len(BODIES[0]) / 10

        broker.start()
        with channel_of(broker) as channel:
            channel.confirm_delivery()
            channel.basic_publish("amq.fanout", "", b"last", PERSISTENT)
            (count,) = {message_count(channel, name) for name in QUEUES}
            assert count - 1 > CONFIRMED + 8
            for name in SAMPLE:
                assert get_all(channel, name) == [*BODIES[: count - 1], b"last"]
