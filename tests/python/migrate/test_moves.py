"""Moves between two brokers, of which one plays the old broker. The suites use the real ones."""

import json

import pika
import pytest

from moving import NewBroker, checksum, taken

BODIES = [f"order {number}".encode() for number in range(1500)]


@pytest.fixture
def new(tmp_path):
    with NewBroker(tmp_path / "new") as broker:
        yield broker


def channel_of(broker, queue):
    channel = pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)).channel()
    channel.queue_declare(queue, durable=True)
    return channel


def read(broker, queue):
    channel, received = channel_of(broker, queue), []
    for method, properties, body in channel.consume(queue, inactivity_timeout=5):
        received.append((method.routing_key, properties.message_id, properties.headers["n"], body))
        if len(received) == len(BODIES):
            channel.connection.close()
            return received


@pytest.mark.parametrize(("scheme", "listener"), [("amqp", "amqp"), ("tcp", "any")])
def test_a_queue_moves_and_goes_back(isthmus, new, scheme, listener):
    queue = f"moved.{scheme}"
    channel = channel_of(isthmus, queue)
    channel.queue_bind(queue, "amq.topic", f"{queue}.#")
    exchange, key = ("amq.topic", f"{queue}.eu") if scheme == "amqp" else ("", queue)
    for number, body in enumerate(BODIES):
        properties = pika.BasicProperties(delivery_mode=2, message_id=f"ID:{number}", headers={"n": number})
        channel.basic_publish(exchange, key, body, properties)
    channel.connection.close()
    expected = [(key, f"ID:{number}", number, body) for number, body in enumerate(BODIES)]
    channel_of(new, queue).connection.close()
    source = f"{scheme}://guest@127.0.0.1:{isthmus.ports[listener]}"

    assert "the old broker" in new.migrate("move", queue, "--from", source, password="x", status=1)
    itself = f"{scheme}://guest@localhost:{new.ports[listener]}"
    assert "Isthmus itself" in new.migrate("move", queue, "--from", itself, status=1)
    new.migrate("move", queue, "--from", source, "--detach")
    new.wait_taken(queue, "forward", len(BODIES))
    new.run("bridges", "pause", f"move.{queue}")
    new.wait(queue, lambda move: "paused" in new.run("bridges"))
    new.crash()
    totals = {"count": len(BODIES), "checksum": checksum(BODIES)}
    move = new.wait(queue, taken)
    assert (move["forward"]["taken"], move["forward"]["stored"]) == (totals, totals)
    assert "paused" in new.migrate("finish", queue, status=1)
    assert read(new, queue) == expected

    assert "both brokers" in new.migrate("rollback", queue, status=1)
    new.migrate("move", queue, "--detach")
    new.migrate("rollback", queue, "--detach")
    assert new.wait_taken(queue, "back", len(BODIES))["back"]["stored"] == totals
    assert read(isthmus, queue) == expected
    assert totals["checksum"] in new.migrate("finish", queue, "--force")
    assert json.loads(new.run("bridges", "--json")) == []


def test_only_administrators_move(new, monkeypatch):
    monkeypatch.setenv("ISTHMUS_NEW_PASSWORD", "a long password")
    new.run("users", "create", "planner", "--tags", "policymaker")
    new.run("permissions", "create", "planner", "--configure", ".*", "--write", ".*", "--read", ".*")
    monkeypatch.setenv("ISTHMUS_USER", "planner")
    monkeypatch.setenv("ISTHMUS_PASSWORD", "a long password")
    assert "administrator" in new.migrate("move", "q", "--from", "amqp://127.0.0.1:1", status=1)
    bridge = {"migration": "q", "src-queue": "q", "dest-queue": "r"}
    assert "only administrators" in new.run("bridges", "create", "b", json.dumps(bridge), status=1)
