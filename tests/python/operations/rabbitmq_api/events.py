"""Causes events of `amq.rabbitmq.event`, and collects them."""

from typing import Any

import pika
from pika.adapters.blocking_connection import BlockingChannel

from .survey import Ports, api

EXCHANGE = "amq.rabbitmq.event"
KEYS = ["connection.*", "consumer.*", "queue.*", "user.*", "user.tags.*", "user.password.*"]
# Only the types of these can be compared.
VARYING = {"pid", "channel", "owner_pid", "node", "leader", "members", "client_properties"}
VARYING |= {"port", "peer_port", "connected_at", "timestamp_in_ms"}


def connect(ports: Ports, user: str = "guest", vhost: str = "/") -> pika.BlockingConnection:
    login = pika.PlainCredentials(user, user)
    return pika.BlockingConnection(
        pika.ConnectionParameters("127.0.0.1", ports["amqp"], vhost, login)
    )


def receive(channel: BlockingChannel, last: str) -> list[dict[str, Any]]:
    """The events in the queue `events`, up to the first with the key `last`."""
    events = []
    for method, properties, body in channel.consume("events", True, inactivity_timeout=60):
        assert method, f"no {last} after {events}"
        assert (method.exchange, properties.delivery_mode, body) == (EXCHANGE, 2, b"")
        assert properties.timestamp == properties.headers["timestamp_in_ms"] // 1000
        events.append({"key": method.routing_key, **properties.headers})
        if method.routing_key == last:
            break
    return events


def comparable(event: dict[str, Any]) -> dict[str, Any]:
    varying = VARYING | ({"name"} if event["key"].startswith("connection") else set())
    return {name: type(it).__name__ if name in varying else it for name, it in event.items()}


def observe_events(ports: Ports) -> list[dict[str, Any]]:
    api(ports, "PUT", "vhosts/shop", {})
    api(ports, "PUT", "permissions/shop/guest", {"configure": ".*", "write": ".*", "read": ".*"})
    with connect(ports) as connection:
        watcher = connection.channel()
        watcher.exchange_declare(EXCHANGE, passive=True)
        watcher.queue_declare("events", exclusive=True)
        for key in KEYS:
            watcher.queue_bind("events", EXCHANGE, key)
        receive(watcher, "consumer.created")
        with connect(ports, vhost="shop") as client:
            events = receive(watcher, "connection.created")
            channel = client.channel()
            channel.basic_qos(prefetch_count=7)
            channel.queue_declare("jobs", durable=True)
            channel.basic_cancel(channel.basic_consume("jobs", print, consumer_tag="worker"))
            events += receive(watcher, "consumer.deleted")
            channel.queue_delete("jobs")
            events += receive(watcher, "queue.deleted")
        events += receive(watcher, "connection.closed")
        quorum = {"durable": True, "arguments": {"x-queue-type": "quorum"}}
        api(ports, "PUT", "queues/shop/orders", quorum)
        api(ports, "PUT", "users/billing", {"password": "first", "tags": "management"})
        api(ports, "PUT", "users/billing", {"password": "second", "tags": "monitoring"})
        api(ports, "DELETE", "users/billing")
        events += receive(watcher, "user.deleted")
    return [comparable(event) for event in events]
