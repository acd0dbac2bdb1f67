"""Messages that go to the old broker and return. It may be RabbitMQ or another Isthmus."""

import uuid
from typing import Any

import pika

from moved_streams import channel_of
from moving import NewBroker

SIGNATURE = "x-isthmus-user-signature"


def take(channel: Any, queue: str, count: int) -> list[Any]:
    """Unacknowledged deliveries."""
    deliveries = channel.consume(queue, inactivity_timeout=60)
    got = [next(deliveries) for _ in range(count)]
    channel.cancel()
    return got


def check_exchange_and_user(old: Any, new: NewBroker) -> None:
    queue, there, here = uuid.uuid4().hex, channel_of(old), channel_of(new)
    for channel in (there, here):
        channel.queue_declare(queue, durable=True)
        channel.queue_bind(queue, "amq.topic", queue)
    new.migrate("prepare", queue, "--from", f"amqp://guest@127.0.0.1:{old.amqp[1]}")
    own = {"delivery_mode": 2, "headers": {"z": 1, "a": [{"b": "c"}]}, "message_id": "m"}
    signed = pika.BasicProperties(user_id="guest", **own)
    claimed = pika.BasicProperties(headers={"isthmus-user-id": "guest"})
    for body, properties in (b"retried", signed), (b"signed", signed), (b"claimed", claimed):
        here.basic_publish("amq.topic", queue, body, properties)
    new.wait_taken(queue, "back", 3)

    # A worker retries through the delivery's address, with another body.
    method, properties, _ = there.basic_get(queue, auto_ack=True)
    assert (properties.user_id, SIGNATURE in properties.headers) == (None, True)
    there.basic_publish(method.exchange, method.routing_key, b"forged", properties)

    new.migrate("move", queue, "--detach")
    got = take(here, queue, 3)
    assert {(it.exchange, it.routing_key) for it, _, _ in got} == {("amq.topic", queue)}
    users = {body: it.user_id for _, it, body in got}
    assert users == {b"signed": "guest", b"claimed": None, b"forged": None}
    assert vars(got[0][1]) == vars(signed)

    # A retry still works after a finished rollback.
    here.basic_ack(got[-1][0].delivery_tag, multiple=True)
    new.migrate("rollback", queue, "--detach")
    new.migrate("finish", queue, "--force")
    there.basic_publish(method.exchange, method.routing_key, b"late")
    assert take(there, queue, 1)[0][2] == b"late"
