"""Prepared moves, previews and the switch-off answer. A second Isthmus plays RabbitMQ."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from chain_clients import Stomp
from members import Member, until
from moving import Commands


@pytest.fixture
def new(tmp_path: Path) -> Iterator[Member]:
    with Member(tmp_path / "new") as broker:
        yield broker


@pytest.fixture
def old(tmp_path: Path, new: Member) -> Iterator[Member]:
    with Member(tmp_path / "old") as broker:
        for each in (broker, new):
            each.declare("orders")
            each.declare("invoices")
        yield broker


def management(broker: Member) -> str:
    return f"http://guest:guest@127.0.0.1:{broker.ports['http']}"


def test_a_service_moves_before_its_consumer(old: Member, new: Member) -> None:
    cli, source = (
        Commands(new.ports),
        ["--from", old.uri(), "--management", management(old), "--detach"],
    )
    cli.migrate("move", "orders", *source)
    with old.channel() as channel:
        channel.basic_consume("invoices", lambda *_: None)
        new.publish("invoices", [b"1"])
        cli.wait("orders", lambda move: move["stranded"] == ["invoices"])
        channel.queue_declare("replies", auto_delete=True)
        channel.basic_consume("replies", lambda *_: None)
        until(lambda: "invoices, replies: consumers at the old broker" in cli.migrate("status"))
    old.publish("invoices", [b"0"])
    cli.migrate("prepare", "--all", *source)
    assert old.bodies("invoices", 2) == [b"0", b"1"]
    new.restart()
    cli = Commands(new.ports)
    cli.wait("invoices", lambda move: move["state"] == "prepared")
    assert cli.move("orders")["direction"] == "forward"
    old.publish("invoices", [b"2"])
    cli.migrate("move", "invoices", "--detach")
    new.wait_count("invoices", 1)
    cli.migrate("rollback", "invoices", "--detach")
    assert old.bodies("invoices", 1) == [b"2"]
    cli.wait("invoices", lambda move: move["state"] == "rolled back")


def test_finishing_everything_waits_for_the_whole_broker(old: Member, new: Member, tmp_path: Path) -> None:
    def answer() -> dict:
        return new.api("GET", "old-brokers")[0]

    cli = Commands(new.ports)
    cli.migrate("move", "orders", "--from", old.uri())
    assert answer()["answer"] == "unknown"
    assert "--management" in cli.migrate("finish", "--all", status=1)
    move = ["move", "orders", "--from", old.uri(), "--detach", "--management"]
    assert "Isthmus itself" in cli.migrate(*move, management(new), status=1)
    with Member(tmp_path / "other") as other:
        other.declare("orders")
        cli.migrate(*move, management(other))
        assert "no connection of a move" in cli.migrate("status", "--switch-off", status=1)
    cli.migrate("move", "orders", "--from", old.uri(), "--management", management(old), "--detach")
    old.api("PUT", "vhosts/shop", {})
    old.api("PUT", "permissions/shop/guest", {"configure": ".*", "write": ".*", "read": ".*"})
    old.api("PUT", "queues/shop/orders", {"durable": True})
    message = {
        "routing_key": "orders",
        "payload": "x",
        "payload_encoding": "string",
        "properties": {},
    }
    old.api("POST", "exchanges/shop/amq.default/publish", message)
    with old.channel():
        checks = {"clients", "backlogs", "moves"}
        until(answer, lambda it: {each["check"] for each in it["blockers"]} == checks)
        refusal = cli.migrate("finish", "--all", status=1)
    assert "Pika" in refusal
    assert "queue 'orders' in vhost 'shop' has 1 message and no move" in refusal
    assert "queue 'orders' exists only at the old broker" in refusal
    old.api("DELETE", "vhosts/shop")
    until(answer, lambda it: it["answer"] == "yes")
    assert "Not checked" in cli.migrate("status", "--switch-off")
    cli.migrate("finish", "--all")
    assert new.api("GET", "bridges") == []


def test_a_preview_changes_nothing(old: Member, new: Member) -> None:
    old.publish("orders", [b"1", b"2"])
    old.declare("missing")
    old.api("PUT", "queues/%2F/exports", {"durable": True, "auto_delete": True})
    request = {"from": [old.uri()], "management": management(old), "all": True}

    def preview() -> dict:
        return {each["name"]: each for each in new.api("POST", "migrations/%2F/preview", request)}

    found = until(preview, lambda it: "exports" in it and it["orders"]["messages"] == 2)
    assert found["orders"]["error"] is None
    assert "migrate apply" in found["missing"]["error"]
    assert "auto-delete" in found["exports"]["skipped"]
    assert (new.api("GET", "bridges"), old.count("orders")) == ([], 2)


def test_a_drained_bridge_reports_scheduled_messages(new: Member) -> None:
    cli, client = Commands(new.ports), Stomp(new.ports["any"], None)
    client.connection.send("/queue/later", "x", AMQ_SCHEDULED_DELAY=3_600_000, receipt="r")
    client.confirm()
    client.close()
    cli.run("bridges", "create", "onward", json.dumps({"src-queue": "later", "dest-queue": "next"}))
    cli.run("bridges", "drain", "onward")
    until(lambda: new.api("GET", "bridges")[0]["state"] == "drained")
    assert "scheduled messages may still arrive" in cli.run("bridges")
