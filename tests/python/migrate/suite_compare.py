"""Definitions and status during a migration from real RabbitMQ and ActiveMQ."""

import json
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

import suite_move_activemq
import suite_move_rabbitmq
from chain_clients import Stomp
from cluster import Cluster
from members import Client, Member, until
from moving import Commands
from old_activemq import OldActiveMq
from with_rabbitmq import RabbitMq

pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(900)]

PATIENCE_S = 90

activemq, rabbitmq = suite_move_activemq.old, suite_move_rabbitmq.old


@pytest.fixture
def new(tmp_path: Path) -> Iterator[Member]:
    with Member(tmp_path / "new") as broker:
        yield broker


@pytest.fixture
def old(rabbitmq: RabbitMq) -> Client:
    return Client({"amqp": rabbitmq.amqp_port, "http": rabbitmq.more_ports[0]})


def source(old: Client) -> list[str]:
    management = f"http://guest@127.0.0.1:{old.ports['http']}"
    return ["--from", f"amqp://guest@127.0.0.1:{old.ports['amqp']}", "--management", management]


def wait(look, is_done=bool):
    return until(look, is_done, PATIENCE_S)


def drift(broker: Client) -> list[str]:
    (answer,) = broker.api("GET", "old-brokers")
    return [item["text"] for each in answer["drift"] for item in each["items"]]


def names(broker: Client, kind: str) -> set[str]:
    return {each["name"] for each in broker.api("GET", f"{kind}/{{vhost}}")}


def define(broker: Client, prefix: str) -> None:
    with broker.channel() as channel:
        channel.exchange_declare(f"{prefix}.events", "topic", durable=True)
        channel.exchange_declare(f"{prefix}.match", "headers", durable=True, internal=True)
        channel.exchange_bind(f"{prefix}.match", f"{prefix}.events", "a.#")
        arguments = {"x-queue-type": "quorum", "x-message-ttl": 600_000}
        channel.queue_declare(f"{prefix}.work", durable=True, arguments=arguments)
        channel.queue_bind(f"{prefix}.work", f"{prefix}.match", "", {"x-match": "all", "n": 1})
        channel.queue_declare(f"{prefix}.replies", durable=True, auto_delete=True)
        channel.queue_declare(f"{prefix}.expiring", durable=True, arguments={"x-expires": 50_000})
        channel.queue_bind(f"{prefix}.replies", f"{prefix}.events", "replies")


@pytest.mark.rabbitmq4
def test_definitions_are_copied_once_across_a_failover(old: Client, tmp_path: Path) -> None:
    old.declare("orders")
    old.bind("orders", "amq.topic", "paid")
    with Cluster(tmp_path / "cluster", {"cluster.election_timeout": "5s"}) as cluster:
        new = Client(cluster.leader().ports)
        Commands(new.ports).migrate("start", *source(old), "--hold", "2s")
        assert new.bound_keys("amq.topic") == ["paid"]
        define(old, "old")
        define(new, "new")
        for broker, other in ((old, "new"), (new, "old")):
            wait(lambda: broker.bound_keys(f"{other}.match") and broker.bound_keys(f"{other}.events"))  # noqa: B023
            broker.publish("a.b", [b"1"], f"{other}.events", headers={"n": 1})
            broker.wait_count(f"{other}.work", 1)
            assert broker.api("GET", f"queues/{{vhost}}/{other}.work")["type"] == "quorum"
            assert not names(broker, "queues") & {f"{other}.replies", f"{other}.expiring"}
        assert not [name for name in names(old, "queues") if name.startswith("bridge.")]
        assert not [name for name in names(new, "exchanges") if name.startswith("isthmus.")]
        assert drift(new) == []

        old.unbind("orders", "amq.topic", "paid")
        new.api("DELETE", "exchanges/{vhost}/old.events")
        cluster.kill(cluster.leader().number)
        new = Client(cluster.leader(PATIENCE_S).ports)
        old.api("PUT", "users/billing", {"password": "secret", "tags": ""})
        old.api("PUT", "permissions/{vhost}/billing", dict.fromkeys(("configure", "write", "read"), ".*"))
        old.add_policy("limits", "^orders$", max_length=9)
        # Once this has been copied, the new leader has seen all of the above.
        old.bind("orders", "amq.direct", "last")
        wait(lambda: new.bound_keys("amq.direct"))
        assert drift(new) == [
            "exchange 'old.events' was deleted here, but not at the old broker",
            "binding from 'amq.topic' to queue 'orders' with key 'paid' was deleted at the old broker, but not here",
            "user 'billing' exists only at the old broker",
            "policy 'limits' exists only at the old broker",
        ]
        assert (old.bound_keys("amq.topic"), new.bound_keys("amq.topic")) == ([], ["paid"])
        assert "was deleted here" in Commands(new.ports).migrate("status")
        wait(lambda: "migration_drift" in json.dumps(new.api("GET", "findings")))

        # What is gone from both brokers can be created again.
        new.unbind("orders", "amq.topic", "paid")
        old.bind("orders", "amq.direct", "later")
        wait(lambda: "later" in new.bound_keys("amq.direct"))
        new.bind("orders", "amq.topic", "paid")
        wait(lambda: old.bound_keys("amq.topic") == ["paid"])

        new.bind("orders", "amq.topic", "filtered", {"x-jms-selector": "n > 1"})
        wait(lambda: any("would ignore its filter" in text for text in drift(new)))
        assert old.bound_keys("amq.topic") == ["paid"]


@pytest.mark.rabbitmq4
def test_single_moves_report_what_rabbitmq_still_has(old: Client, new: Member) -> None:
    for broker in (old, new):
        broker.declare("held", x_single_active_consumer=True)
        broker.declare("events", x_queue_type="stream")
        broker.declare("retry")
        broker.bind("held", "amq.direct", "again")
    old.publish("held", [b"1", b"2", b"3"])
    old.publish("events", [b"1", b"2"])
    cli = Commands(new.ports)
    with old.channel() as channel:
        channel.basic_qos(prefetch_count=1)
        channel.basic_consume("held", lambda *_: None)
        cli.migrate("move", "held", "events", *source(old), "--detach")
        held = cli.wait("held", lambda it: "the move receives none" in str(it["warnings"]))
        assert (held["state"], held["left"]) == ("moving", 2)
    new.wait_count("held", 3)
    cli.wait_idle("events")
    cli.migrate("finish", "events")

    for broker in (old, new):
        broker.add_policy("retry", "^retry$", dead_letter_exchange="amq.direct", dead_letter_routing_key="again")
    old.publish("retry", [b"later"])
    cli.wait("held", lambda it: "queue 'retry' at the old broker has 1" in str(it["warnings"]))
    assert "may return to it" in cli.migrate("finish", "held", status=1)
    old.take("retry", 1)
    cli.migrate("finish", "held")
    wait(lambda: new.api("GET", "old-brokers")[0], lambda it: it["answer"] == "yes")
    old.publish("events", [b"3"])
    wait(lambda: "1 message that its finished move did not copy" in str(new.api("GET", "old-brokers")))


def test_queues_are_copied_between_activemq_and_isthmus(activemq: OldActiveMq, new: Member) -> None:
    def old_queues() -> str:
        return str(activemq.read("Queues"))

    management = activemq.jolokia.replace("//", "//admin@")
    cli, client = Commands(new.ports), Stomp(activemq.stomp_port, None)
    cli.migrate("start", "--from", activemq.url, "--management", management, password="admin")
    new.declare("Consumer.new.VirtualTopic.orders")
    client.connection.send("/queue/Consumer.old.VirtualTopic.orders", "x", receipt="r")
    client.confirm()
    client.close()
    wait(lambda: "Consumer.new.VirtualTopic.orders" in old_queues())
    wait(lambda: "Consumer.old.VirtualTopic.orders" in names(new, "queues"))
    assert "bridge." not in old_queues()
    new.api("DELETE", "queues/{vhost}/Consumer.old.VirtualTopic.orders")
    time.sleep(15)
    assert drift(new) == [
        "queue 'Consumer.old.VirtualTopic.orders' was deleted here, but not at the old broker"
    ]
