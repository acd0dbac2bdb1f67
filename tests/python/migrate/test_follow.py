"""`migrate start`: messages follow their consumers. A second Isthmus plays RabbitMQ."""

import asyncio
import json
from contextlib import ExitStack, contextmanager

import pika
import pytest

from members import Client, Member, numbers, until
from moved_streams import stored
from moving import Commands
from rawmqtt import Mqtt


@pytest.fixture
def new(tmp_path):
    with Member(tmp_path / "new") as broker:
        yield broker


@pytest.fixture
def old(tmp_path):
    with Member(tmp_path / "old", {"listeners.stream": "127.0.0.1:0"}) as broker:
        broker.declare("orders")
        yield broker


def source(old):
    return ["--from", old.uri(), "--management", f"http://guest:guest@127.0.0.1:{old.ports['http']}"]


def add_vhost(broker, name):
    broker.api("PUT", f"vhosts/{name}", {})
    broker.api("PUT", f"permissions/{name}/guest", dict.fromkeys(("configure", "write", "read"), ".*"))
    return Client(broker.ports, name)


@contextmanager
def consuming(broker, queue="orders", **options):
    """Yields a function that returns the bodies so far."""
    got = []
    with broker.channel() as channel:
        channel.basic_consume(queue, lambda *delivery: got.append(delivery[-1]), auto_ack=True, **options)
        yield lambda: channel.connection.process_data_events(0.01) or got


def wait_row(new, name="orders", vhost="/", **fields):
    def look():
        rows = new.api("GET", "migration")["queues"]
        return next((row for row in rows if (row["vhost"], row["name"]) == (vhost, name)), {})

    return until(look, lambda row: row and fields.items() <= row.items())


def test_messages_follow_a_deployment_and_its_rollback(old, new):
    cli = Commands(new.ports)
    old.declare("parked")
    old.publish("parked", [b"dead letter"])
    assert "now 2 to this broker, and 0 to the old broker" in cli.migrate("start", *source(old), "--hold", "1s")
    with ExitStack() as at_new:
        with consuming(old) as first:
            new.publish("orders", numbers(50))
            assert until(first, lambda got: len(got) == 50) == numbers(50)
            # No observation is in between: the bridge yields by itself.
            second = at_new.enter_context(consuming(new, exclusive=True))
            new.publish("orders", numbers(50, 50))
            assert until(second, lambda got: len(got) == 50) == numbers(50, 50)
            wait_row(new, direction="none", consumers_here=1, consumers_old=1, attention=["exclusive"])
            assert "Needs the operator: orders in vhost /: it has an exclusive" in cli.migrate("status")
        old.publish("orders", numbers(50, 100))
        assert until(second, lambda got: len(got) == 100) == numbers(100, 50)

    wait_row(new, direction="none", consumers_here=0)
    new.publish("orders", numbers(50, 150))
    new.restart()
    with consuming(old) as third:
        assert until(third, lambda got: len(got) == 50) == numbers(50, 150)
        refusal = new.api("POST", "migration/finish", {})
        assert (refusal["finished"], refusal["draining"]) == (False, False)
    assert new.count("parked") == 0

    cli = Commands(new.ports)
    assert "The migration is finished" in cli.migrate("finish")
    assert new.bodies("parked", 1) == [b"dead letter"]
    assert [broker.count("orders") for broker in (old, new)] == [0, 0]
    assert new.api("GET", "bridges") == []
    assert json.loads(cli.migrate("status", "--migration", "--json"))["state"] == "finished"
    assert "switched off? yes" in cli.migrate("status", "--switch-off")


def test_later_queues_follow_until_an_operator_sets_their_direction(old, new):
    cli, shop = Commands(new.ports), add_vhost(old, "shop")
    assert "vhost 'shop' does not exist here" in cli.migrate("start", *source(old), status=1)
    assert new.api("GET", "migration") == "null"
    shop_here = add_vhost(new, "shop")
    cli.migrate("start", *source(old), "--hold", "1s")
    shop.declare("late")
    shop.publish("late", [b"1"])
    wait_row(new, "late", "shop", direction="none", messages_old=1, messages_here=0)

    until(lambda: new.ask("POST", "migrations/shop/late/resume", {})[0] == 204)
    shop_here.wait_count("late", 1)
    new.restart()
    cli, shop_here = Commands(new.ports), Client(new.ports, "shop")
    wait_row(new, "late", "shop", direction="here", manual=True, consumers_here=0)
    cli.migrate("follow", "late", "--vhost", "shop")
    wait_row(new, "late", "shop", direction="none", manual=False)
    cli.migrate("rollback", "late", "--vhost", "shop", "--detach")
    shop.wait_count("late", 1)
    assert shop_here.count("late") == 0

    changes = [change for entry in new.api("GET", "activity") for change in entry["changes"]]
    assert ("created", "migration") in [(change["action"], change["name"]) for change in changes]
    assert 'isthmus_migration_queues{direction="old"}' in new.ask("GET", "/metrics")[1]


def test_queues_with_limits_have_no_hold_time(old, new):
    old.declare("expiring", x_message_ttl=60_000)
    old.declare("capped")
    old.add_policy("cap", "^capped$", max_length=100)
    until(lambda: old.api("GET", "queues/{vhost}/capped")["effective_policy_definition"])
    Commands(new.ports).migrate("start", *source(old), "--hold", "1h")
    with consuming(new), consuming(new, "expiring"), consuming(new, "capped"):
        wait_row(new, "expiring", direction="here")
        wait_row(new, "capped", direction="here")
        wait_row(new, direction="none", consumers_here=1)


def test_non_durable_definitions_are_copied_again_after_a_restart_but_not_after_a_deletion(old, new):
    def wait_bound(broker):
        for exchange in ("logs", "alerts"):
            broker.wait_bound(exchange, "a")
        until(lambda: broker.bound_keys("amq.direct"))

    with old.channel() as channel:
        channel.exchange_declare("logs")
        channel.exchange_declare("alerts", auto_delete=True)
        channel.queue_declare("scratch")
        for queue, exchange in (("orders", "logs"), ("orders", "alerts"), ("scratch", "amq.direct")):
            channel.queue_bind(queue, exchange, "a")
    Commands(new.ports).migrate("start", *source(old), "--hold", "1s")
    wait_bound(new)
    for broker in (new, old):
        broker.restart()
        wait_bound(broker)
        # An application's own declarations must match the copies.
        with broker.channel() as channel:
            channel.exchange_declare("alerts", auto_delete=True)
            channel.queue_declare("scratch")
    with consuming(old, "scratch") as got:
        new.publish("a", [b"1"], "amq.direct")
        assert until(got) == [b"1"]

    old.api("DELETE", "queues/{vhost}/scratch")
    until(lambda: "'scratch' was deleted at the old broker" in Commands(new.ports).migrate("status"))
    old.bind("orders", "amq.topic", "later")
    new.wait_bound("amq.topic", "later")
    assert old.count("scratch") is None


def test_a_migration_is_not_abandoned_with_delayed_messages(old, new):
    cli = Commands(new.ports)
    cli.migrate("start", *source(old))
    with new.channel() as channel:
        arguments = {"x-delayed-type": "fanout"}
        channel.exchange_declare("delayed", "x-delayed-message", durable=True, arguments=arguments)
        channel.exchange_bind("amq.fanout", "delayed")
    new.bind("orders", "amq.fanout")
    cli.migrate("rollback", "--all")
    new.publish("", [b"late"], "delayed", headers={"x-delay": 6000})
    assert "scheduled messages may still arrive" in cli.migrate("finish", status=1)
    old.wait_count("orders", 1)
    until(lambda: new.ask("POST", "migration/finish", {})[0] == 200)


def test_a_migration_is_not_abandoned_with_clients_or_messages_here(old, new):
    cli = Commands(new.ports)
    old.declare("events", x_queue_type="stream")
    old.publish("events", numbers(10))
    cli.migrate("start", *source(old))
    until(lambda: new.api("GET", "queues/{vhost}/events").get("messages") == 10)
    cli.migrate("rollback", "--all")
    with Mqtt(new.ports["mqtt"], client_id="device", lasts_s=3600) as device:
        device.subscribe("alerts")
        assert "still connected to this broker (guest at" in cli.migrate("finish", status=1)
    delay = {"x_dead_letter_exchange": "", "x_dead_letter_routing_key": "orders"}
    new.declare("delay", x_message_ttl=6000, x_expires=16_000, **delay)
    new.publish("delay", [b"late"])
    new.publish("alerts", [b"unread"], "amq.topic")
    new.publish("events", [b"new"])
    refusal = until(lambda: cli.migrate("finish", status=1), lambda text: "connected" not in text)
    assert all(f"1 in '{name}" in refusal for name in ("delay", "events", "mqtt-subscription-device"))
    assert "a retry queue here" in cli.migrate("finish", "orders", status=1)
    old.wait_count("orders", 1)
    new.api("DELETE", "queues/{vhost}/events")
    Mqtt(new.ports["mqtt"], client_id="device").disconnect()
    until(lambda: new.ask("POST", "migration/finish", {})[0] == 200)


def test_expiring_queues_are_copied_unless_they_are_temporary(old, new):
    old.declare("minutes", x_expires=1_800_000)
    old.declare("unused", x_expires=50_000)
    old.declare("delay", x_expires=1_800_000, x_message_ttl=1_000_000, x_dead_letter_exchange="")
    old.declare("seconds", x_expires=5000)
    old.bind("seconds", "amq.fanout")
    with consuming(old, "seconds") as got:
        until(lambda: old.api("GET", "queues/{vhost}/seconds")["consumers"])
        Commands(new.ports).migrate("start", *source(old))
        assert [new.count(name) for name in ("minutes", "unused", "delay")] == [0, None, None]
        new.publish("", [b"1"], "amq.fanout")
        assert until(got) == [b"1"]
        # As if the copy had expired.
        new.api("DELETE", "queues/{vhost}/seconds")
        until(lambda: new.bound_keys("amq.fanout"))
        new.publish("", [b"2"], "amq.fanout")
        assert until(got, lambda bodies: len(bodies) == 2) == [b"1", b"2"]


def test_missing_permissions_on_rollback_exchanges_are_reported(old, new):
    def permit(user, write):
        old.api("PUT", f"users/{user}", {"password": user, "tags": ""})
        old.api("PUT", f"permissions/{{vhost}}/{user}", {"configure": ".*", "write": write, "read": ".*"})

    cli, warning = Commands(new.ports), "shop: these RabbitMQ users have no write permission"
    permit("shop", "^shop")
    permit("reader", "^$")
    as_reader = ["--from", old.uri().replace("guest", "reader"), *source(old)[2:]]
    assert "user 'reader' cannot forward" in cli.migrate("start", *as_reader, "--dry-run")
    assert f"Warning: {warning}" in cli.migrate("start", *source(old), "--hold", "1s")
    with pika.BlockingConnection(pika.URLParameters(old.uri().replace("guest", "shop"))) as worker:
        worker.channel().basic_consume("orders", lambda *_: None)
        until(lambda: warning in cli.migrate("status"))
        permit("shop", r"^shop|^isthmus\.rollback\.")
        until(lambda: warning not in cli.migrate("status"))


def test_a_migration_does_not_finish_before_stored_offsets_are_decided(old, new):
    cli = Commands(new.ports)
    old.declare("events", x_queue_type="stream")
    old.publish("events", numbers(10))
    until(lambda: asyncio.run(stored(old.ports["any"], "events", 5)) == 5)
    assert "--stream-consumer" in cli.migrate("start", *source(old))
    wait_row(new, "events", direction="here")
    result = new.api("POST", "migration/finish", {})
    assert not result["finished"]
    assert "leave them behind" in str(result["switch_off"]["unchecked"])
    cli.migrate("move", "events", "--stream-consumer", "billing", *source(old))
    until(lambda: asyncio.run(stored(new.ports["any"], "events")) == 5)
    cli.migrate("finish")
    assert new.api("GET", "queues/{vhost}/events")["messages"] == 10


def test_moves_stay_within_the_connection_limit(old, new):
    cli = Commands(new.ports)
    old.api("PUT", "vhost-limits/{vhost}/max-connections", {"value": 2})
    assert "has a connection limit of 2" in cli.migrate("start", *source(old), status=1)
    old.api("PUT", "vhost-limits/{vhost}/max-connections", {"value": 4})
    cli.migrate("start", *source(old))
    old.api("PUT", "queues/{vhost}/late", {"durable": True})
    until(lambda: wait_row(new, "late")["problem"], lambda text: "connection limit of 4" in str(text))
    assert [move["name"] for move in new.api("GET", "migrations")] == ["orders"]


def test_a_migration_continues_with_its_nodes_in_any_order(old, new):
    cli, other = Commands(new.ports), ["--from", old.uri(old.ports["any"])]
    assert "while this management URL is down" in cli.migrate("start", *source(old), *other)
    before = new.api("GET", "migration")
    cli.migrate("start", *other, *source(old), "--hold", "5s")
    after = new.api("GET", "migration")
    assert (after["from"], after["hold_seconds"]) == (before["from"], 5)


def test_a_migration_is_checked_before_it_starts(old, new, tmp_path):
    cli = Commands(new.ports)
    named = ["--from", old.uri() + "/shop", *source(old)[2:]]
    assert "all of RabbitMQ's virtual hosts" in cli.migrate("start", *named, status=1)
    assert "Isthmus itself" in cli.migrate("start", *source(new), status=1)
    assert "Isthmus itself" in cli.migrate("start", *source(old)[:2], *source(new)[2:], status=1)
    with Member(tmp_path / "other") as other:
        other.api("PUT", "cluster-name", {"name": "staging"})
        mixed = cli.migrate("start", *source(old)[:2], *source(other)[2:], "--dry-run")
        assert "another broker: its cluster is 'staging'" in mixed
    preview = cli.migrate("start", *source(old), "--dry-run")
    assert "another broker" not in preview
    assert "queues: 1," in preview
    assert "If publishers set a shorter time to live" in preview
    queues = [{"vhost": "/", "name": f"q{n}", "durable": True} for n in range(500)]
    old.api("POST", "definitions", {"queues": queues})
    until(lambda: len(old.api("GET", "queues")) == 501)
    assert "need 1002 bridges, and this broker has room for 1000" in cli.migrate("start", *source(old), status=1)
    assert (new.api("GET", "migration"), new.api("GET", "queues")) == ("null", [])

    new.api("PUT", "users/planner", {"password": "planner", "tags": "policymaker,monitoring"})
    for path in ("migration", "migration/preview", "migration/finish"):
        assert new.ask("POST", path, {}, user="planner")[0] in (401, 403)
