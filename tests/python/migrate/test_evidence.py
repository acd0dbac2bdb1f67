"""The status of a move compares both brokers. A second Isthmus plays RabbitMQ."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from members import Member, until
from moving import Commands, NewBroker
from old_mosquitto import PersistentMosquitto, connect, mosquitto

needs_mosquitto = pytest.mark.skipif(
    not PersistentMosquitto.is_installed(), reason="needs mosquitto"
)


@pytest.fixture
def brokers(tmp_path: Path) -> Iterator[tuple[Member, Member]]:
    with Member(tmp_path / "old") as old, Member(tmp_path / "new") as new:
        for each in (old, new):
            each.declare("orders")
        yield old, new


def source(old: Member) -> list[str]:
    management = f"http://guest:guest@127.0.0.1:{old.ports['http']}"
    return ["--from", old.uri(), "--management", management]


def test_drift_keeps_the_old_broker_on(brokers: tuple[Member, Member]) -> None:
    old, new = brokers
    old.bind("orders", "amq.topic", "refunded")
    old.add_policy("limits", "^orders$", max_length=9)
    new.bind("orders", "amq.topic", "extra")
    cli = Commands(new.ports)
    missing = "binding from 'amq.topic' to queue 'orders' with key 'refunded' exists only at the old"
    assert missing in cli.migrate("move", "orders", *source(old))
    assert missing in cli.migrate("finish", "orders", status=1)
    (answer,) = new.api("GET", "old-brokers")
    assert answer["answer"] == "no"
    assert [(it["text"].split()[0], it["blocks"]) for it in answer["drift"][0]["items"]] == [
        ("binding", True),
        ("policy", True),
        ("binding", False),
    ]
    new.bind("orders", "amq.topic", "refunded")
    cli.migrate("finish", "orders")
    # No move is left, and the answer is still there.
    assert "policy 'limits' exists only at" in cli.migrate("status", "--switch-off", status=1)
    new.add_policy("limits", "^orders$", max_length=9)
    until(lambda: new.api("GET", "old-brokers")[0], lambda it: it["answer"] == "yes")
    assert "guest:guest" not in str(new.api("GET", "definitions"))


def test_a_retry_queue_keeps_a_move_running(brokers: tuple[Member, Member]) -> None:
    old, new = brokers
    old.declare("retry", x_dead_letter_exchange="", x_dead_letter_routing_key="orders")
    old.publish("retry", [b"later"], expiration="3600000")
    cli = Commands(new.ports)
    cli.migrate("move", "orders", *source(old))
    assert "queue 'retry' at the old broker has 1 message" in cli.migrate(
        "finish", "orders", status=1
    )
    old.take("retry", 1)
    cli.migrate("finish", "orders")


@needs_mosquitto
def test_messages_that_mosquitto_drops_are_reported(tmp_path: Path) -> None:
    with mosquitto(tmp_path, "max_queued_messages 30") as old, NewBroker(tmp_path / "new") as new:
        new.migrate("move", "--all", "--from", old.uri)
        assert new.move("#")["losses"] == []
        new.kill()
        with connect(old) as sender:
            for _ in range(100):
                sender.publish("plant", b"x")
        new.start()
        (loss,) = new.wait("#", lambda it: it["losses"])["losses"]
        assert "has dropped 70 messages" in loss
        assert loss in new.migrate("finish", "--all", status=1)
        assert loss in new.migrate("finish", "#")
        assert loss in new.migrate("status", "--switch-off", status=1)


@needs_mosquitto
def test_an_unrelated_session_does_not_vouch_for_a_sleeping_device(tmp_path: Path) -> None:
    with mosquitto(tmp_path) as old, NewBroker(tmp_path / "new") as new:
        with connect(old, "sleeper") as device, connect(new, "unrelated"):
            device.subscribe("commands")
        new.migrate("move", "--all", "--from", old.uri)
        assert "switched off? unknown" in new.migrate("status", "--switch-off", status=1)
