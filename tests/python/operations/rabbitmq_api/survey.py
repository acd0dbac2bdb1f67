"""Creates one object of each kind in a broker, and lists the fields of its responses."""

import http.client
import json
import re
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pika

from helpers import eventually
from rawstream import RawStream

Ports = dict[str, int]

LINES = Path(__file__).with_name("routes.txt").read_text().splitlines()
KINDS = {route: kind for kind, *routes in map(str.split, LINES) if kind != "#" for route in routes}
POSTED = {
    "published": {"properties": {}, "routing_key": "", "payload": "", "payload_encoding": "string"},
    "message": {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"},
}
# The keys of these objects are data.
MAPS = {"arguments", "client_properties", "cluster_state", "readers", "writers", "value"}
MAPS |= {"ets_tables_memory"}
TYPES = {dict: "object", list: "array", str: "string", bool: "boolean", int: "integer"}


def send(
    port: int, method: str, path: str, body: object = None
) -> tuple[http.client.HTTPResponse, str]:
    login = "Basic " + b64encode(b"guest:guest").decode()
    headers = {"authorization": login, "content-type": "application/json"}
    if path.startswith("/metrics"):
        headers["accept"] = "text/plain"
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        return response, response.read().decode()


def request(port: int, method: str, path: str, body: object = None) -> tuple[int, str]:
    response, text = send(port, method, path, body)
    return response.status, text


def api(ports: Ports, method: str, path: str, body: object = None) -> Any:
    status, text = request(ports["http"], method, f"/api/{path}", body)
    assert status < 300, (path, text)
    return json.loads(text or "null")


def define(ports: Ports) -> None:
    uri = f"amqp://guest:guest@127.0.0.1:{ports['amqp']}"
    limit = {
        "pattern": "^(classic|quorum)$",
        "definition": {"max-length": 99},
        "apply-to": "queues",
    }
    federate = {"pattern": "^federated$", "definition": {"federation-upstream-set": "all"}}
    shovel = {"src-uri": uri, "src-queue": "from", "dest-uri": uri, "dest-queue": "to"}
    for path, body in {
        "vhosts/upstream": {},
        "permissions/upstream/guest": {"configure": ".*", "write": ".*", "read": ".*"},
        "users/unused": {"password": "secret", "tags": "management"},
        "topic-permissions/%2F/guest": {"exchange": "amq.topic", "write": ".*", "read": ".*"},
        "vhost-limits/%2F/max-queues": {"value": 99},
        "user-limits/guest/max-connections": {"value": 99},
        "policies/%2F/limit": limit,
        "operator-policies/%2F/limit": limit,
        "exchanges/%2F/orders": {"type": "direct", "durable": True},
        "exchanges/%2F/federated": {"type": "direct", "durable": True},
        "queues/%2F/federated": {"durable": True},
        "parameters/federation-upstream/%2F/up": {"value": {"uri": f"{uri}/upstream"}},
        "parameters/federation-upstream/%2F/down": {"value": {"uri": f"{uri}/none"}},
        "policies/%2F/federate": federate,
        "parameters/shovel/%2F/shovel": {"value": shovel},
    }.items():
        api(ports, "PUT", path, body)


@contextmanager
def populated(ports: Ports) -> Iterator[dict[str, str]]:
    """Yields the values for the placeholders of routes."""
    define(ports)
    address = pika.ConnectionParameters(
        "127.0.0.1", ports["amqp"], heartbeat=0, client_properties={"connection_name": "survey"}
    )
    with pika.BlockingConnection(address) as connection, RawStream(ports["stream"]) as stream:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.basic_qos(prefetch_count=1)
        channel.exchange_bind("orders", "amq.direct", "key")
        channel.queue_declare("exclusive", exclusive=True)
        channel.basic_consume("exclusive", print, exclusive=True)
        for kind in "classic", "quorum", "stream":
            channel.queue_declare(kind, durable=True, arguments={"x-queue-type": kind})
            channel.queue_bind(kind, "orders", "key")
            channel.basic_consume(kind, lambda *_: None)
        for _ in range(5):
            properties = pika.BasicProperties(delivery_mode=2, timestamp=1)
            channel.basic_publish("orders", "key", b"x" * 100, properties)
        channel.basic_ack(channel.basic_get("classic")[0].delivery_tag)
        stream.login().declare_publisher("stream", "writer")
        stream.publish([b"\0Su\xa0\1x"])
        stream.subscribe("stream")

        def named() -> list[str]:
            listed = api(ports, "GET", "connections")
            return [it["name"] for it in listed if it.get("user_provided_name") == "survey"]

        eventually(lambda: named() and api(ports, "GET", "stream/connections"), 60)
        yield {
            "node": api(ports, "GET", "overview")["node"],
            "port": str(ports["amqp"]),
            "connection": quote(named()[0]),
            "channel": quote(f"{named()[0]} (1)"),
            "stream": quote(api(ports, "GET", "stream/connections")[0]["name"]),
        }


def fields(value: object, path: str = "") -> Iterator[str]:
    """`PATH:TYPE` for a value and all within it. The rows of a response have no prefix."""
    yield f"{path}:{'null' if value is None else TYPES.get(type(value), 'float')}"
    if isinstance(value, list):
        for item in value:
            yield from fields(item, path and f"{path}[]")
    elif isinstance(value, dict) and path.rpartition(".")[2] not in MAPS:
        for name, item in value.items():
            yield from fields(item, f"{path}.{name}".lstrip(".").replace(" ", "_"))


def observe(ports: Ports, names: dict[str, str], route: str) -> set[str]:
    """The status and fields of a route, or the names and types of its metrics."""
    if route.startswith("/"):
        status, text = request(ports["metrics"], "GET", route)
        found = {":".join(it) for it in re.findall(r"# TYPE rabbitmq_(\S+) (\w+)", text)}
    else:
        body = POSTED.get(KINDS[route])
        path = "/api/" + route.format(**names)
        status, text = request(ports["http"], "POST" if body else "GET", path, body)
        is_json = text and KINDS[route] != "configuration"
        found = set(fields(json.loads(text))) if is_json else set()
    return found | {f"HTTP:{status}"}
