"""Walks all routes that change something: none destroys stored messages by accident."""

import re
import time
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

import pika
import pytest

from broker import Broker
from helpers import eventually
from mqttclient import V3, Client
from sns.servers import Hook
from test_management import ask
from test_mqtt import api
from test_openapi import SETTINGS

COUNT = 3
UNREACHABLE = "127.0.0.1:1"
S3 = {"BucketARN": "arn:aws:s3:::events", "RoleARN": "arn:aws:iam::000000000000:role/firehose"}


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("AWS_ACCESS_KEY_ID", "test")
        patch.setenv("AWS_SECRET_ACCESS_KEY", "test")
        settings = SETTINGS | {"aws.sns.targets": "127.0.0.1"}
        with Broker(tmp_path_factory.mktemp("routes") / "data", settings) as started:
            yield started


class Host:
    """A virtual host with objects that hold messages."""

    def __init__(self, broker: Broker, name: str) -> None:
        self.broker, self.name = broker, name
        api(broker, "PUT", f"vhosts/{name}")

    def __call__(self, method: str, path: str, body: Any = None) -> Any:
        answer = self.ask(method, path, body)
        assert answer.status < 300, answer
        return answer.json

    def ask(self, method: str, path: str, body: Any = None) -> Any:
        return ask(self.broker, method, path.replace("{vhost}", self.name), body)

    def connect(self) -> pika.BlockingConnection:
        port = self.broker.ports["amqp"]
        return pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port, self.name))

    def publish(self, exchange: str, key: str, **headers: Any) -> None:
        with self.connect() as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            properties = pika.BasicProperties(delivery_mode=2, headers=headers)
            for number in range(COUNT):
                channel.basic_publish(exchange, key, b"%d" % number, properties)

    def held(self, kind: str, name: str) -> int:
        answer = self.ask("GET", f"trash-preview/{{vhost}}?kind={kind}&name={quote(name)}")
        return 0 if answer.status == 404 else answer.json["messages"]

    def trash(self) -> list[dict[str, Any]]:
        return [item for item in self("GET", "trash") if item["vhost"] == self.name]

    def losses(self) -> list[tuple[str, int]]:
        rows = [row for row in self("GET", "losses") if row["vhost"] == self.name]
        return sorted((row["reason"], row["messages"]) for row in rows)

    # Each of these creates an object with COUNT messages, and returns its kind and name.

    def queue(self, name: str = "jobs", **arguments: Any) -> tuple[str, str]:
        self("PUT", f"queues/{{vhost}}/{name}", {"durable": True, "arguments": arguments})
        self.publish("", name)
        return "queue", name

    def stream(self) -> tuple[str, str]:
        return "stream", self.queue("events", **{"x-queue-type": "stream"})[1]

    def vhost(self) -> tuple[str, str]:
        self.queue()
        return "vhost", self.name

    def exchange(self, auto_delete: bool = False, delay_ms: int = 3_600_000) -> tuple[str, str]:
        arguments = {"x-delayed-type": "direct"}
        body = {"type": "x-delayed-message", "durable": True, "arguments": arguments}
        self("PUT", "exchanges/{vhost}/later", body | {"auto_delete": auto_delete})
        self("PUT", "queues/{vhost}/due", {"durable": True})
        self("POST", "bindings/{vhost}/e/later/q/due", {"routing_key": "key"})
        self.publish("later", "key", **{"x-delay": delay_ms})
        return "exchange", "later"

    def auto_delete_exchange(self) -> tuple[str, str]:
        return self.exchange(auto_delete=True)

    def super_stream(self) -> tuple[str, str]:
        self("PUT", "stream/super-streams/{vhost}/parts", {"partitions": 2})
        self.publish("parts", "0")
        return "super_stream", "parts"

    def data_stream(self) -> tuple[str, str]:
        self("PUT", "data-streams/{vhost}/clicks", {"shards": 1})
        for number in range(COUNT):
            record = {"data": str(number), "partition_key": "key"}
            self("POST", "data-streams/{vhost}/clicks/records", record)
        return "data_stream", "clicks"

    def delivery_stream(self) -> tuple[str, str]:
        self("PUT", "delivery-streams/{vhost}/logs", {"ExtendedS3DestinationConfiguration": S3})
        for number in range(COUNT):
            self("POST", "delivery-streams/{vhost}/logs/records", {"data": str(number)})
        return "delivery_stream", "logs"

    def bridge(self) -> tuple[str, str]:
        value = {"src-exchange": "amq.topic", "src-exchange-key": "up"}
        value["dest-uri"] = f"amqp://site:secret@{UNREACHABLE}"
        self("PUT", "parameters/shovel/{vhost}/uplink", {"value": value})
        eventually(lambda: self("GET", "exchanges/{vhost}/amq.topic/bindings/source"))
        self.publish("amq.topic", "up")
        return "bridge", "uplink"

    def device(self) -> Client:
        port, user = self.broker.ports["mqtt"], f"{self.name}:guest"
        return Client(port, V3, user, client_id="pump", lasts_s=3600)

    def session(self) -> tuple[str, str]:
        with self.device() as pump:
            pump.subscribe("commands")
        self.publish("amq.topic", "commands")
        return "session", "pump"

    def subscription(self) -> tuple[str, str]:
        self("PUT", "topics/{vhost}/news", {})
        with Hook().running() as hook:
            self("POST", "topics/{vhost}/news/subscriptions", {"protocol": "http", "endpoint": hook.url})
            urllib.request.urlopen(hook.next().json["SubscribeURL"]).close()
        (created,) = self("GET", "topic-subscriptions/{vhost}")
        eventually(lambda: self.held("topic", "news") == 0)
        for number in range(COUNT):
            self("POST", "topics/{vhost}/news/publish", {"message": str(number)})
        return "subscription", f"news:{created['id']}"

    def topic(self) -> tuple[str, str]:
        self.subscription()
        return "topic", "news"


@pytest.fixture
def host(broker: Broker, name: str) -> Host:
    return Host(broker, name)


@dataclass
class Case:
    """A request that destroys messages. `{name}` is the object, and `{id}` the end of its name."""

    create: Callable[[Host], tuple[str, str]]
    path: str
    body: Any = None
    # The messages that it leaves.
    left: int = 0


def policy(**definition: Any) -> dict[str, Any]:
    return {"pattern": "^jobs$", "apply-to": "queues", "definition": definition}


def under_two_policies(kind: str) -> Callable[[Host], tuple[str, str]]:
    def create(host: Host) -> tuple[str, str]:
        host("PUT", f"{kind}/{{vhost}}/tight", policy(**{"max-length": 1}))
        host("PUT", f"{kind}/{{vhost}}/loose", policy(**{"max-length": 9}) | {"priority": 1})
        return host.queue()

    return create


LIMIT = policy(**{"max-length": 1})
DOCUMENT = {"policies": [LIMIT | {"name": "limit", "vhost": "{vhost}"}]}
CASES = {
    "DELETE /queues/{vhost}/{name}": [
        Case(Host.queue, "queues/{vhost}/{name}"),
        Case(Host.stream, "queues/{vhost}/{name}"),
    ],
    "DELETE /queues/{vhost}/{name}/contents": [Case(Host.queue, "queues/{vhost}/{name}/contents")],
    "DELETE /vhosts/{vhost}": [Case(Host.vhost, "vhosts/{vhost}")],
    "DELETE /exchanges/{vhost}/{name}": [Case(Host.exchange, "exchanges/{vhost}/{name}")],
    "DELETE /bindings/{vhost}/e/{source}/{kind}/{destination}/{properties}": [
        Case(Host.auto_delete_exchange, "bindings/{vhost}/e/later/q/due/key")
    ],
    "DELETE /stream/super-streams/{vhost}/{name}": [
        Case(Host.super_stream, "stream/super-streams/{vhost}/{name}")
    ],
    "DELETE /data-streams/{vhost}/{name}": [Case(Host.data_stream, "data-streams/{vhost}/{name}")],
    "DELETE /delivery-streams/{vhost}/{name}": [
        Case(Host.delivery_stream, "delivery-streams/{vhost}/{name}")
    ],
    "DELETE /shovels/vhost/{vhost}/{name}": [Case(Host.bridge, "shovels/vhost/{vhost}/{name}")],
    "DELETE /parameters/{component}/{vhost}/{name}": [
        Case(Host.bridge, "parameters/shovel/{vhost}/{name}")
    ],
    "POST /bridges/{vhost}/{name}/{action}": [Case(Host.bridge, "bridges/{vhost}/{name}/delete")],
    "DELETE /sessions/{vhost}/{client}": [Case(Host.session, "sessions/{vhost}/{name}")],
    "DELETE /topics/{vhost}/{name}": [Case(Host.topic, "topics/{vhost}/{name}")],
    "DELETE /topics/{vhost}/{name}/subscriptions/{id}": [
        Case(Host.subscription, "topics/{vhost}/news/subscriptions/{id}")
    ],
    "PUT /policies/{vhost}/{name}": [Case(Host.queue, "policies/{vhost}/limit", LIMIT, 1)],
    "PUT /operator-policies/{vhost}/{name}": [
        Case(Host.queue, "operator-policies/{vhost}/limit", LIMIT, 1)
    ],
    "DELETE /policies/{vhost}/{name}": [
        Case(under_two_policies("policies"), "policies/{vhost}/loose", left=1)
    ],
    "DELETE /operator-policies/{vhost}/{name}": [
        Case(under_two_policies("operator-policies"), "operator-policies/{vhost}/loose", left=1)
    ],
    "POST /definitions": [Case(Host.queue, "definitions", DOCUMENT, 1)],
    "POST /definitions/{vhost}": [Case(Host.queue, "definitions/{vhost}", DOCUMENT, 1)],
}
# These cut off only messages that are minutes or days old, or need a worker or a push service.
TESTED_OTHERWISE = {
    "PUT /queues/{vhost}/{name}",
    "PUT /queues/{vhost}/{name}/settings",
    "PUT /data-streams/{vhost}/{name}/settings",
    "PUT /topics/{vhost}/{name}",
    "DELETE /queries/{vhost}/{name}",
    "DELETE /sns/{vhost}/applications/{platform}/{name}",
}
ERASING = {
    "DELETE /scheduled/{vhost}": ("scheduled/{vhost}?destination=jobs", None),
    "DELETE /mqtt/retained/{vhost}": ("mqtt/retained/{vhost}?topic=%23", None),
    "DELETE /delivery-streams/{vhost}/{name}/errors": ("delivery-streams/{vhost}/logs/errors?", None),
    "POST /queues/{vhost}/{name}/messages/act": (
        "queues/{vhost}/jobs/messages/act?",
        {"do": "delete", "all": True},
    ),
}
STATED = {
    "POST /queues/{vhost}/{name}/get",
    "POST /queues/{vhost}/{name}/delete-message",
    "DELETE /scheduled/{vhost}/{id}",
    "DELETE /mqtt/retained/{vhost}/{topic}",
    "DELETE /retained/{vhost}/{exchange}/{routing_key}",
    "DELETE /sns/{vhost}/captured",
    "DELETE /trash/{id}",
    "POST /transactions/{vhost}/{user}/{xid}/commit",
    "POST /transactions/{vhost}/{user}/{xid}/rollback",
    "PUT /queries/{vhost}/{name}",
}
EACH_CASE = pytest.mark.parametrize(
    ("method", "case"),
    [pytest.param(route.split()[0], it, id=route) for route, all in CASES.items() for it in all],
)


def routes(broker: Broker, rule: str) -> set[str]:
    paths = api(broker, "GET", "openapi.json")[1]["paths"]
    return {
        f"{method.upper()} {path}"
        for path, methods in paths.items()
        for method, operation in methods.items()
        if method not in ("get", "parameters") and operation["x-stored-messages"] == rule
    }


def send(host: Host, method: str, case: Case, query: str = "") -> tuple[str, str]:
    kind, name = case.create(host)
    eventually(lambda: host.held(kind, name) == COUNT)
    path = case.path.replace("{name}", name).replace("{id}", name.rpartition(":")[2])
    body = case.body
    if body is DOCUMENT:
        body = {"policies": [it | {"vhost": host.name} for it in body["policies"]]}
    host(method, path + query, body)
    eventually(lambda: host.held(kind, name) == case.left)
    return kind, name


def test_every_route_that_destroys_messages_has_a_case(broker: Broker) -> None:
    assert routes(broker, "trash") == CASES.keys() | TESTED_OTHERWISE
    assert routes(broker, "needs-permanent") == ERASING.keys()
    assert routes(broker, "stated") == STATED


@EACH_CASE
def test_its_messages_can_be_restored(host: Host, method: str, case: Case) -> None:
    kind, name = send(host, method, case)
    eventually(lambda: [item["messages"] for item in host.trash()] == [COUNT - case.left])
    (item,) = host.trash()
    assert (item["kind"], item["queue"], item["user"]) == (kind, name, "guest")
    if case.left:
        assert item["operation"] == "limit"
        for policies in "policies", "operator-policies":
            for it in host("GET", f"{policies}/{{vhost}}"):
                host("DELETE", f"{policies}/{{vhost}}/{it['name']}")
    assert host("POST", f"trash/{item['id']}/restore", {})["left_out"] == []
    eventually(lambda: host.held(kind, name) == COUNT)
    eventually(lambda: host.trash() == [])
    assert host.losses() == []


@EACH_CASE
def test_it_keeps_nothing_if_it_is_permanent(host: Host, method: str, case: Case) -> None:
    send(host, method, case, "?permanent=true")
    assert (host.trash(), host.losses()) == ([], [])


@pytest.mark.parametrize("route", ERASING)
def test_what_the_trash_cannot_keep_needs_the_intention(host: Host, route: str) -> None:
    host.queue()
    host.delivery_stream()
    method, (path, body) = route.split()[0], ERASING[route]
    for query in "", "&permanent=false":
        refusal = host.ask(method, path + query, body)
        assert refusal.status == 412 and "permanent=true" in refusal.json["reason"]
    assert host.held("queue", "jobs") == COUNT
    assert host.ask(method, f"{path}&permanent=maybe", body).status == 400
    host(method, f"{path}&permanent=true", body)


def test_the_other_routes_leave_messages_alone(tmp_path: Path) -> None:
    with Broker(tmp_path / "data") as broker:
        host = Host(broker, "shop")
        objects = [host.queue(), host.stream(), host.exchange(), host.bridge(), host.session()]
        for route in sorted(routes(broker, "untouched")):
            method, path = route.split()
            for _, name in objects:
                filled = re.sub(r"\{(?!vhost)\w+\}", name, path[1:])
                assert host.ask(method, filled, {}).status != 500, route
        assert [host.held(*it) for it in objects] == [COUNT] * len(objects)
        assert (host.trash(), host.losses()) == ([], [])


def test_without_room_compatible_requests_record_a_loss_and_others_are_refused(tmp_path) -> None:
    with Broker(tmp_path / "data", {"alarms.disk_free": "1 MiB", "trash.bytes_max": "1 KiB"}) as broker:
        host = Host(broker, "shop")
        host.session()
        host.queue()
        host.stream()
        for exchange, key in ("", "jobs"), ("", "events"), ("amq.topic", "commands"):
            host.publish(exchange, key, padding="x" * 1000)
        refusal = host.ask("DELETE", "sessions/{vhost}/pump")
        assert refusal.status == 412 and "exceed trash.bytes_max" in refusal.json["reason"]
        for path in "queues/{vhost}/events", "vhosts/{vhost}":
            assert host.ask("DELETE", f"{path}?permanent=false").status == 412
        assert host.held("vhost", "") == 6 * COUNT
        host("DELETE", "queues/{vhost}/jobs/contents")
        assert host.losses() == [("not_in_trash", 2 * COUNT)]
        host("DELETE", "vhosts/{vhost}")
        assert (host.trash(), host.losses()) == ([], [("not_in_trash", 2 * COUNT)] * 3)


def test_a_delay_ends_at_its_original_time(host: Host) -> None:
    published = time.monotonic()
    host.exchange(delay_ms=4000)
    host("DELETE", "exchanges/{vhost}/later")
    time.sleep(max(0, published + 4.5 - time.monotonic()))
    assert host.held("queue", "due") == 0
    host("POST", f"trash/{host.trash()[0]['id']}/restore", {})
    eventually(lambda: host.held("queue", "due") == COUNT, 3)


def test_a_restored_session_has_its_subscriptions_and_backlog(host: Host) -> None:
    host.session()
    host("DELETE", "sessions/{vhost}/pump")
    host("POST", f"trash/{host.trash()[0]['id']}/restore", {})
    host.publish("amq.topic", "commands")
    with host.device() as pump:
        assert pump.session_present
        assert [pump.receive().payload for _ in range(2 * COUNT)] == [b"0", b"1", b"2"] * 2


def test_a_permanent_purge_erases_parked_messages(host: Host) -> None:
    host.queue(**{"x-dead-letter-exchange": "missing"})
    host("POST", "queues/{vhost}/jobs/get", {"count": 1, "ackmode": "reject_requeue_false"})
    eventually(lambda: host.held("queue", "amq.parked.jobs") == 1)
    host("DELETE", "queues/{vhost}/jobs/contents")
    assert host.held("queue", "amq.parked.jobs") == 1
    host("DELETE", "queues/{vhost}/jobs/contents?permanent=true")
    assert host.held("queue", "amq.parked.jobs") == 0


def test_retained_messages_that_go_with_a_virtual_host_are_a_loss(host: Host) -> None:
    with host.device() as pump:
        pump.publish("status", b"on", retain=True)
    assert "1 retained message" in host.ask("DELETE", "vhosts/{vhost}?permanent=false").json["reason"]
    host("DELETE", "vhosts/{vhost}")
    eventually(lambda: host.losses() == [("not_in_trash", 1)])
