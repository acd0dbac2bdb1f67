"""Brokers as the tests of bridges use them."""

import http.client
import json
import os
import time
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import boto3
import pika
from pika.adapters.blocking_connection import BlockingChannel

from broker import Broker, http_port
from helpers import Consumer, message_count
from ports import Ports

PATIENCE_S = float(os.environ.get("ISTHMUS_TEST_PATIENCE_S", "60"))
REGION = "eu-west-1"
# The access key of a new broker.
KEY = {"aws_region": REGION, "aws_access_key_id": "test", "aws_secret_access_key": "test"}
DUPLICATE = "x-isthmus-possible-duplicate"
PORTS = Ports()

Json = dict[str, Any]


def until(look: Callable[[], Any], is_done: Callable[[Any], Any] = bool, pause_s: float = 0.05) -> Any:
    """What `look` returns once `is_done` accepts it."""
    deadline = time.monotonic() + PATIENCE_S
    while not is_done(seen := look()):
        assert time.monotonic() < deadline, seen
        time.sleep(pause_s)
    return seen


def numbers(count: int) -> list[bytes]:
    return [b"%d" % n for n in range(count)]


def spelt(keys: Json) -> Json:
    """Keyword arguments as the keys of a shovel."""
    return {key.replace("_", "-"): value for key, value in keys.items()}


def aws_client(service: str, url: str | None, key: Json = KEY) -> Any:
    login = {name: value for name, value in key.items() if name != "aws_region"}
    return boto3.client(service, key["aws_region"], endpoint_url=url, **login)


def receive(sqs: Any, url: str, count: int) -> list[Json]:
    """Receives and deletes so many messages."""
    got: list[Json] = []
    deadline = time.monotonic() + PATIENCE_S
    while len(got) < count:
        assert time.monotonic() < deadline, f"{len(got)} of {count}"
        answer = sqs.receive_message(
            QueueUrl=url,
            MaxNumberOfMessages=10,
            WaitTimeSeconds=1,
            AttributeNames=["All"],
            MessageAttributeNames=["All"],
        )
        if some := answer.get("Messages"):
            handles = [
                {"Id": str(n), "ReceiptHandle": m["ReceiptHandle"]} for n, m in enumerate(some)
            ]
            sqs.delete_message_batch(QueueUrl=url, Entries=handles)
            got += some
    return got


class Got(NamedTuple):
    method: Any
    properties: pika.BasicProperties
    body: bytes

    @property
    def headers(self) -> Json:
        return self.properties.headers or {}


def assert_at_least_once(got: list[Got], count: int, repeated_max: int) -> None:
    """All numbers are there, first copies in order, and every further copy is marked."""
    seen: dict[bytes, None] = {}
    for message in got:
        assert message.body not in seen or message.headers.get(DUPLICATE), message
        seen[message.body] = None
    assert list(seen) == numbers(count)
    assert len(got) - count <= repeated_max


class Client:
    """AMQP and the management API of any broker."""

    def __init__(self, **ports: int) -> None:
        self.ports = ports

    def uri(self, scheme: str = "amqp") -> str:
        return f"{scheme}://guest:guest@127.0.0.1:{self.ports[scheme]}"

    @contextmanager
    def channel(self) -> Iterator[BlockingChannel]:
        with pika.BlockingConnection(pika.URLParameters(self.uri())) as connection:
            yield connection.channel()

    def declare(self, queue: str, **arguments: Any) -> None:
        with self.channel() as channel:
            channel.queue_declare(queue, durable=True, arguments=spelt(arguments))

    def bind(self, queue: str, exchange: str, key: str) -> None:
        self.declare(queue)
        with self.channel() as channel:
            channel.queue_bind(queue, exchange, key)

    def publish(
        self,
        key: str,
        bodies: Iterable[bytes],
        exchange: str = "",
        groups: int = 0,
        **properties: Any,
    ) -> None:
        """With `groups`, each message gets an id and the header `group`."""
        with self.channel() as channel:
            channel.tx_select()
            for n, body in enumerate(bodies):
                if groups:
                    properties |= {"message_id": str(n), "headers": {"group": n % groups}}
                channel.basic_publish(
                    exchange, key, body, pika.BasicProperties(delivery_mode=2, **properties)
                )
            channel.tx_commit()

    def fill(self, queue: str, bodies: Iterable[bytes], **options: Any) -> None:
        self.declare(queue)
        self.publish(queue, bodies, **options)

    def count(self, queue: str) -> int:
        """Ready messages; -1 if there is no such queue."""
        with self.channel() as channel:
            try:
                return message_count(channel, queue)
            except pika.exceptions.ChannelClosedByBroker:
                return -1

    def take(self, queue: str, at_least: int) -> list[Got]:
        """All messages, once there are so many."""
        count = until(lambda: self.count(queue), lambda count: count >= at_least)
        with self.channel() as channel:
            got = Consumer(channel, queue).wait_for(count, PATIENCE_S)
            channel.basic_ack(count, multiple=True)
        return [Got(*delivery) for delivery in got]

    def bodies(self, queue: str, at_least: int) -> list[bytes]:
        return [message.body for message in self.take(queue, at_least)]

    def ask(self, method: str, path: str, body: Any = None, user: str = "guest") -> tuple[int, Any]:
        """Every user's password is their name."""
        headers = {"Authorization": "Basic " + b64encode(f"{user}:{user}".encode()).decode()}
        path = path if path.startswith("/") else f"/api/{path}"
        port = http_port(self.ports, path)
        with closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()
        return response.status, json.loads(text) if text[:1] in ("{", "[") else text

    def api(self, method: str, path: str, body: Any = None) -> Any:
        status, answer = self.ask(method, path, body)
        assert status < 300, (status, answer)
        return answer

    def try_bridge(self, name: str, user: str = "guest", **keys: Any) -> tuple[int, Any]:
        return self.ask("PUT", f"parameters/shovel/%2F/{name}", {"value": spelt(keys)}, user)

    def bridge(self, name: str, **keys: Any) -> None:
        status, answer = self.try_bridge(name, **keys)
        assert status < 300, answer

    def act(self, name: str, action: str) -> Any:
        return self.api("POST", f"bridges/%2F/{name}/{action}")

    def status(self, name: str) -> Json:
        return self.api("GET", f"bridges/%2F/{name}")

    def notes(self, name: str) -> int:
        sessions = self.api("GET", "sessions")
        return next(s["notes"] for s in sessions if f"isthmus-bridge:{name}@" in s["client_id"])

    def wait(self, name: str, *states: str, **figures: int) -> Json:
        """The status, once it has one of these states and exactly these figures."""

        def is_done(status: Json) -> bool:
            has_state = not states or status["state"] in states
            return has_state and figures.items() <= (status | status["counts"]).items()

        return until(lambda: self.status(name), is_done)

    def wait_open(self, name: str) -> None:
        self.wait(name, "running", "idle")


class Site(Broker, Client):
    """An Isthmus whose ports stay the same when it is started again."""

    def __init__(self, directory: Path, settings: Json | None = None) -> None:
        ports = dict(zip(("amqp", "mqtt", "aws"), PORTS.take(3), strict=True))
        listeners = {f"listeners.{name}": f"127.0.0.1:{port}" for name, port in ports.items()}
        super().__init__(directory, listeners | {"shutdown.drain_s": 1} | (settings or {}))
        self.aws_url = f"http://127.0.0.1:{ports['aws']}"
