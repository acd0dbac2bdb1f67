"""Links dead-letter the messages that the downstream will never accept."""

import queue
import socket
from collections.abc import Iterator
from types import SimpleNamespace

import boto3
import pytest

from members import Mesh, until
from relay import Connection, Relay

FALLBACK = "federation.dead-letters"
LIMIT = 10_000


class Corrupting(Relay):
    """Gives the header `corrupt` an unknown type."""

    def _write(
        self, connection: Connection, target: socket.socket, in_flight: queue.SimpleQueue
    ) -> None:
        def send(data: bytes) -> None:
            target.sendall(data.replace(b"corruptS", b"corrupt?"))

        super()._write(connection, SimpleNamespace(sendall=send), in_flight)


@pytest.fixture(scope="module")
def mesh(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mesh]:
    """West gets `amq.direct` through the mesh, and `amq.topic` from an upstream."""
    mesh = Mesh(tmp_path_factory.mktemp("poison"), ["east", "west"], exchanges=r"^amq\.direct$")
    east, west = mesh
    west.settings["limits.message_bytes_max"] = LIMIT
    with mesh, Corrupting(east.ports["amqp"]) as relay:
        west.add_upstream("up", east.uri(relay.port))
        west.add_policy("up", r"^amq\.topic$", federation_upstream="up")
        url = f"http://127.0.0.1:{west.ports['aws']}"
        keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
        sqs = boto3.client("sqs", "eu-west-1", endpoint_url=url, **keys)
        sqs.create_queue(QueueName="inbox", Attributes={"MaximumMessageSize": "1024"})
        for exchange, key in (("amq.direct", "k"), ("amq.topic", "#")):
            west.bind("inbox", exchange, key)
            east.wait_bound(exchange, key)
        yield mesh


@pytest.mark.parametrize("exchange", ["amq.direct", "amq.topic"])
def test_links_are_exempt_from_a_queues_size_limit(mesh: Mesh, exchange: str) -> None:
    east, west = mesh
    east.publish("k", [bytes(2_000)], exchange)
    assert west.bodies("inbox", 1) == [bytes(2_000)]


@pytest.mark.parametrize("exchange", ["amq.direct", "amq.topic"])
def test_an_oversized_message(mesh: Mesh, exchange: str) -> None:
    east, west = mesh
    east.publish("k", [b"before", bytes(LIMIT + 1), b"after"], exchange, headers={"own": 1})
    assert west.bodies("inbox", 2) == [b"before", b"after"]
    west.wait_count(FALLBACK, 1)
    [dead] = west.take(FALLBACK, 1)
    assert (dead.body, dead.headers["own"]) == (bytes(LIMIT + 1), 1)
    assert "limits.message_bytes_max" in dead.headers["x-isthmus-error"]
    assert dead.headers["x-isthmus-exchange"] == exchange


def test_a_malformed_message(mesh: Mesh) -> None:
    east, west = mesh
    east.publish("k", [b"bad"], "amq.topic", headers={"corrupt": "text"})
    east.publish("k", [b"after"], "amq.topic")
    assert west.bodies("inbox", 1) == [b"after"]
    west.wait_count(FALLBACK, 1)
    [dead] = west.take(FALLBACK, 1)
    assert dead.body == b"bad"
    assert b"corrupt?" in dead.headers["x-isthmus-properties"]


def test_a_denied_key_is_poison_but_a_denied_exchange_is_an_outage(mesh: Mesh) -> None:
    east, west = mesh
    topics = {"exchange": "amq.topic", "write": "^k$", "read": ".*"}
    west.api("PUT", "topic-permissions/{vhost}/guest", topics)
    everything = {"configure": ".*", "write": ".*", "read": ".*"}
    west.api("PUT", "permissions/{vhost}/guest", everything | {"write": "^$"})
    for key in ("k", "denied", "k"):
        east.publish(key, [key.encode()], "amq.topic")
    until(lambda: west.links(upstream="up", state="refused"))
    west.api("PUT", "permissions/{vhost}/guest", everything)
    assert west.bodies("inbox", 2) == [b"k", b"k"]
    west.wait_count(FALLBACK, 1)
    assert west.bodies(FALLBACK, 1) == [b"denied"]


def test_a_link_waits_for_a_full_dead_letter_queue(mesh: Mesh) -> None:
    east, west = mesh
    west.add_policy(
        "full", r"^federation\.dead-letters$", max_length_bytes=1, overflow="reject-publish"
    )
    east.publish("k", [bytes(LIMIT + 1)], "amq.topic")
    [link] = until(lambda: west.links(upstream="up", state="full"))
    assert FALLBACK in link["error"]
    west.api("DELETE", "policies/{vhost}/full")
    assert west.bodies(FALLBACK, 1) == [bytes(LIMIT + 1)]
