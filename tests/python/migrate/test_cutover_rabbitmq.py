"""Cutovers from a real RabbitMQ: what moves when, and each refusal."""

import asyncio
from contextlib import contextmanager

import pika
import pytest

from cutovers import Migration, OldRabbitMq, kinds, source_of, wait
from members import Member, numbers
from moved_streams import stored
from rawmqtt import Mqtt

pytestmark = [pytest.mark.migration_peers, pytest.mark.rabbitmq4, pytest.mark.timeout(300)]

ALL = dict.fromkeys(("configure", "write", "read"), ".*")


@pytest.fixture(scope="session")
def shared_rabbitmq(tmp_path_factory):
    with OldRabbitMq(tmp_path_factory.mktemp("rabbitmq"), protocols=("mqtt", "stream")) as old:
        yield old


@pytest.fixture
def old(shared_rabbitmq):
    old = shared_rabbitmq
    old.declare("orders")
    yield old
    for vhost in old.api("GET", "vhosts"):
        old.api("DELETE", f"vhosts/{vhost['name'].replace('/', '%2F')}")
    for user in ("billing", "former", "operator"):
        old.ask("DELETE", f"users/{user}")
    old.api("PUT", "vhosts/{vhost}", {})


@pytest.fixture
def new(tmp_path):
    with Member(tmp_path / "new") as broker:
        yield broker


@pytest.fixture
def migration(old, new):
    migration = Migration(new.ports)
    migration.migrate("start", *source_of(old))
    return migration


@contextmanager
def idle_consumer(broker, queue):
    """It holds one unacknowledged message. Its channel shows whether it is still connected."""
    with broker.channel() as channel:
        channel.basic_qos(prefetch_count=1)
        channel.basic_consume(queue, lambda *_: None)
        yield channel


def test_a_direct_client_prevents_the_cutover_without_a_pause(old, new, migration):
    with new.channel() as relayed, old.channel():
        migration.wait_obstacles("client")
        assert "guest" in migration.migrate("cutover", status=1)
        assert "guest" in migration.migrate("finish", status=1)
        relayed.queue_declare("orders", passive=True)
    assert migration.status()["state"] == "relaying"


def test_a_client_that_has_just_connected_directly_prevents_the_cutover(old, migration):
    with old.channel():
        result = migration.api("POST", "migration/cutover", {})
        assert (result["switched"], kinds(result["check"])) == (False, {"client"})


def test_a_backlog_that_exceeds_the_pause_limit_can_follow_later(old, new, migration):
    count = 2000
    old.publish("orders", numbers(count))
    migration.wait_obstacles("pause", max_pause_seconds=1)
    migration.refusal("pause", "cutover", "--max-pause", "1s")
    assert (old.count("orders"), migration.stored("orders")) == (count, 0)
    result = migration.cut_over("--later", "orders")
    assert result["messages"] == 0
    migration.migrate("finish")
    assert (old.count("orders"), new.count("orders")) == (0, count)
    assert new.bodies("orders", 100) == numbers(100)


def test_an_mqtt_session_is_left_behind_only_if_that_is_accepted(new, migration):
    with Mqtt(new.ports["mqtt"], version=4, client_id="pump", lasts_s=3600) as device:
        device.subscribe("commands")
    migration.wait_obstacles("loss")
    assert "pump" in migration.refusal("loss", "cutover", "--force")
    accepted = migration.cut_over("--accept-loss")["check"]["accepted"]
    assert any("pump" in obstacle["text"] for obstacle in accepted)


def test_users_and_policies_that_differ_prevent_the_cutover(old, new, migration):
    def add_user(broker):
        broker.api("PUT", "users/billing", {"password": "billing", "tags": ""})
        broker.api("PUT", "permissions/{vhost}/billing", ALL)

    add_user(old)
    old.add_policy("limits", "^orders$", max_length=9)
    texts = migration.refusal("drift", "cutover")
    assert "'billing'" in texts and "'limits'" in texts
    add_user(new)
    assert "'billing'" not in migration.refusal("drift", "cutover")
    migration.cut_over("--force")


def test_access_and_routes_that_the_old_broker_has_lost_do_not_return(old, new):
    for user, tags in {"billing": "", "former": "", "operator": "administrator"}.items():
        old.api("PUT", f"users/{user}", {"password": user, "tags": tags})
        old.api("PUT", f"permissions/{{vhost}}/{user}", ALL)
    old.bind("orders", "amq.topic", "cancelled")
    exported = old.api("GET", "definitions")
    planned = {
        "users": [it for it in exported["users"] if it["name"] != "guest"],
        **{kind: exported[kind] for kind in ("permissions", "queues", "bindings")},
    }
    new.api("POST", "definitions", planned)
    old.api("DELETE", "users/former")
    with old.channel() as channel:
        channel.queue_unbind("orders", "amq.topic", "cancelled")
    migration = Migration(new.ports)
    migration.migrate("start", *source_of(old))
    old.api("DELETE", "users/operator")
    old.api("PUT", "users/billing", {"password": "rotated", "tags": ""})
    new.add_policy("wanted", "^orders$", max_length=9)
    texts = migration.refusal("drift", "cutover")
    for text in ("'former'", "'operator'", "'billing' differs in 'password'", "'cancelled'"):
        assert text in texts
    assert "wanted" not in texts


def test_a_backlog_above_its_length_limit_does_not_hold_the_clients(old, new, migration):
    old.declare("bounded", x_max_length=5, x_overflow="reject-publish")
    old.publish("bounded", numbers(5))
    with idle_consumer(new, "bounded") as channel:
        wait(lambda: channel.queue_declare("bounded", passive=True).method.message_count == 4)
        old.publish("bounded", numbers(1, 5))
        migration.wait_obstacles()
        assert "length limit" in migration.refusal("busy", "cutover")
    assert migration.status()["state"] == "relaying"
    migration.cut_over("--later", "bounded")
    assert new.bodies("bounded", 6) == numbers(6)


def test_a_rollback_deletes_the_auto_delete_queues_of_its_clients(new, migration):
    migration.cut_over()
    with new.channel() as channel:
        channel.queue_declare("events", auto_delete=True)
        channel.basic_consume("events", lambda *_: None)
        migration.roll_back()
    assert new.count("events") is None


def test_manual_moves_are_refused_while_the_old_broker_is_in_charge(old, migration):
    old.publish("orders", numbers(1))
    for command in ("prepare", "move"):
        assert "cutover" in migration.migrate(command, "orders", *source_of(old), status=1)
    assert old.count("orders") == 1


def test_definitions_are_those_of_the_moment_of_the_cutover(old, new):
    for broker in (old, new):
        broker.declare("orders")
        broker.declare("obsolete")
        broker.bind("orders", "amq.topic", "obsolete")
    new.declare("own")
    wait(lambda: new.api("GET", "connections") == [])
    migration = Migration(new.ports)
    migration.migrate("start", *source_of(old))
    with new.channel() as channel:
        channel.queue_delete("obsolete")
        channel.queue_unbind("orders", "amq.topic", "obsolete")
        channel.exchange_declare("match", "headers", durable=True, internal=True)
        channel.exchange_bind("match", "amq.topic", "paid")
        channel.queue_declare("paid", durable=True, arguments={"x-queue-type": "quorum"})
        channel.queue_bind("paid", "match", "", {"x-match": "all", "n": 1})
    new.publish("paid", [b"before"], "amq.topic", headers={"n": 1})
    migration.cut_over()
    new.publish("paid", [b"after"], "amq.topic", headers={"n": 1})
    assert new.bodies("paid", 2) == [b"before", b"after"]
    assert new.api("GET", "queues/{vhost}/paid")["type"] == "quorum"
    assert (new.count("obsolete"), new.count("own")) == (None, 0)
    assert new.bound_keys("amq.topic") == ["paid"]

    new.declare("refunds")
    new.bind("refunds", "amq.topic", "refunded")
    migration.roll_back()
    old.publish("refunded", [b"back"], "amq.topic")
    assert old.bodies("refunds", 1) == [b"back"]


def test_dead_letters_follow_the_backlogs_that_have_consumers(old, new):
    old.declare("work", x_dead_letter_exchange="", x_dead_letter_routing_key="rejected")
    old.declare("rejected")
    old.publish("work", numbers(10))
    old.publish("rejected", numbers(50))
    migration = Migration(new.ports)
    migration.migrate("start", *source_of(old))
    with idle_consumer(new, "work") as channel:
        assert migration.check()["messages_later"] == 50
        assert migration.cut_over()["messages"] == 10
        with pytest.raises(pika.exceptions.AMQPConnectionError):
            channel.queue_declare("work", passive=True)
    assert new.bodies("work", 10) == numbers(10)
    assert new.bodies("rejected", 50) == numbers(50)


def test_a_stream_moves_with_a_stored_offset(old, new, migration):
    old.declare("events", x_queue_type="stream")
    old.publish("events", numbers(1))
    with old.channel() as channel:
        channel.confirm_delivery()
        for body in numbers(9, 1):
            channel.basic_publish("", "events", body)
    wait(lambda: asyncio.run(stored(old.ports["stream"], "events", 5)) == 5)
    assert "events" in migration.refusal("loss", "cutover")
    migration.cut_over("--accept-loss", "--stream-consumer", "billing")
    assert migration.stored("events") == 10
    assert asyncio.run(stored(new.ports["any"], "events")) == 5
    migration.migrate("finish")
    assert migration.stored("events") == 10


def test_without_a_relay_clients_are_refused_until_the_cutover(old, new):
    migration = Migration(new.ports)
    migration.migrate("start", *source_of(old), "--no-relay")
    assert migration.status()["relay"] == []
    with pytest.raises(pika.exceptions.AMQPConnectionError):
        new.connect()
    old.publish("orders", numbers(5))
    migration.cut_over()
    assert new.bodies("orders", 5) == numbers(5)


@pytest.mark.parametrize("has_cutover", [False, True], ids=["relaying", "serving"])
def test_an_abandoned_migration_leaves_everything_at_the_old_broker(
    old, new, migration, has_cutover
):
    new.publish("orders", numbers(5))
    if has_cutover:
        migration.cut_over()
    new.publish("orders", numbers(5, 5))
    migration.migrate("rollback", "--all")
    assert migration.status()["rolled_back"]
    with new.channel():
        assert "relayed" in migration.migrate("finish", status=1)
    wait(lambda: migration.status()["relayed_connections"] == 0)
    with old.channel():
        migration.migrate("finish")
    assert migration.status()["state"] == "finished"
    assert migration.stored("orders") == 0
    assert old.bodies("orders", 10) == numbers(10)


@pytest.mark.parametrize("has_cutover", [False, True], ids=["relaying", "serving"])
def test_finish_moves_messages_that_the_statistics_do_not_show_yet(
    old, new, migration, has_cutover
):
    old.declare("reports", x_queue_type="quorum")
    if has_cutover:
        migration.cut_over()
    with old.channel() as channel:
        channel.confirm_delivery()
        for body in numbers(20):
            channel.basic_publish("", "reports", body)
    migration.finish()
    assert (old.count("reports"), new.count("reports")) == (0, 20)
    assert "switched off? yes" in migration.migrate("status", "--switch-off")
    assert new.api("GET", "bridges") == []
    old.publish("orders", [b"late"])
    assert "orders" in migration.migrate("status", "--switch-off", status=1)


def test_a_restart_keeps_the_broker_that_is_in_charge(old, new, migration):
    new.publish("orders", numbers(5))
    new.restart()
    migration.ports = new.ports
    new.publish("orders", numbers(5, 5))
    assert (old.count("orders"), migration.stored("orders")) == (10, 0)
    migration.cut_over()
    new.kill()
    new.start()
    new.publish("orders", numbers(5, 10))
    assert old.count("orders") == 0
    assert new.bodies("orders", 15) == numbers(15)
