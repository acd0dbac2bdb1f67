"""Manual moves refuse what they are known to harm. A second Isthmus plays the old broker."""

import pytest

import test_switch_off
from members import Member, until
from moving import Commands
from rawstomp import Stomp
from test_switch_off import management

old, new = test_switch_off.old, test_switch_off.new

ADVICE = "isthmus migrate start"


def source(old: Member) -> list[str]:
    return ["--from", old.uri(), "--management", management(old), "--detach"]


def test_an_ordered_queue_is_consumed_at_one_broker(old: Member, new: Member) -> None:
    cli = Commands(new.ports)
    for each in (old, new):
        each.declare("ledger", x_single_active_consumer=True)
    with old.channel() as channel:
        tag = channel.basic_consume("ledger", lambda *_: None)
        request = {"from": [old.uri()], "names": ["ledger"]}
        (preview,) = new.api("POST", "migrations/%2F/preview", request)
        assert "single active consumer" in preview["error"] and ADVICE in preview["error"]
        refusal = cli.migrate("move", "--all", *source(old), status=1)
        assert f"ledger: {preview['error']}" in refusal and "1 of 3 refused" in refusal
        cli.migrate("prepare", "ledger", *source(old))
        assert "at the old broker first" in cli.migrate("move", "ledger", status=1)
        channel.basic_cancel(tag)
    cli.migrate("move", "ledger")
    with new.channel() as channel:
        channel.basic_consume("ledger", lambda *_: None)
        assert "consumers here first" in cli.migrate("rollback", "ledger", status=1)
        cli.migrate("rollback", "ledger", "--force", "--detach")
    assert cli.move("ledger")["direction"] == "back"


def test_shards_and_broadcasts_are_not_prepared(old: Member, new: Member) -> None:
    cli = Commands(new.ports)
    for each in (old, new):
        with each.channel() as channel:
            channel.exchange_declare("keys", "x-consistent-hash", durable=True)
        each.bind("orders", "keys", "1")
        each.bind("invoices", "amq.direct", "paid")
    assert "hash exchange 'keys'" in cli.migrate("prepare", "orders", "--from", old.uri(), status=1)
    with old.channel() as channel:
        channel.queue_declare("cache", exclusive=True)
        channel.queue_bind("cache", "amq.direct", "paid")
        assert "exchange 'amq.direct'" in cli.migrate("prepare", "invoices", *source(old), status=1)
        assert new.api("GET", "bridges") == []
        channel.queue_unbind("cache", "amq.direct", "paid")
        channel.queue_bind("cache", "amq.direct", "cancelled")
        cli.migrate("prepare", "invoices", *source(old))
        assert "cache: temporary queues" in cli.migrate("prepare", "--all", *source(old), status=1)
    cli.migrate("prepare", "orders", "--from", old.uri(), "--force", "--detach")


@pytest.mark.parametrize(
    ("name", "applies_to", "definition", "harm"),
    [
        ("Consumer.A.VirtualTopic.T", "queues", {"virtual_topic_selector_aware": True}, "selector-aware"),
        ("topic://alerts", "topics", {"forward_to": [{"queue": "orders"}]}, "composite"),
    ],
)
def test_virtual_destinations_only_move_here(
    old: Member, new: Member, name: str, applies_to: str, definition: dict, harm: str
) -> None:
    cli, uri = Commands(new.ports), f"tcp://guest@127.0.0.1:{old.ports['any']}"
    new.add_policy("virtual", f"^{name.removeprefix('topic://')}$", applies_to, **definition)
    assert harm in cli.migrate("prepare", name, "--from", uri, status=1)
    assert new.api("GET", "bridges") == []
    cli.migrate("move", name, "--from", uri, "--detach")
    assert harm in cli.migrate("rollback", name, status=1)


def test_a_selected_queue_is_not_taken_from_its_consumers(old: Member, new: Member) -> None:
    cli, uri = Commands(new.ports), f"tcp://guest@127.0.0.1:{old.ports['any']}"
    cli.migrate("move", "orders", "--from", uri, "--detach")
    with Stomp(new.ports["any"]) as caller:
        caller.subscribe("/queue/orders", selector="n = 1")
        assert "selectors" in cli.migrate("rollback", "orders", status=1)


def test_too_many_queues_change_nothing(old: Member, new: Member) -> None:
    queues = [{"name": f"q{n}", "vhost": "/", "durable": True} for n in range(500)]
    old.api("POST", "definitions", {"queues": queues})
    until(lambda: len(old.api("GET", "queues?columns=name")) == 502)
    refusal = Commands(new.ports).migrate("prepare", "--all", *source(old), status=1)
    assert "need 1004 bridges" in refusal and ADVICE in refusal
    assert new.api("GET", "bridges") == []
