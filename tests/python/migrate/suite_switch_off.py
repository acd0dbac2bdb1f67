"""What moves and the switch-off answer ask of the real brokers."""

from pathlib import Path

import pytest

import rawopenwire as wire
import suite_move_activemq
from members import Client, until
from moving import NewBroker
from old_activemq import OldActiveMq
from rawstomp import Stomp
from suite_move_activemq import start
from with_rabbitmq import RabbitMq

pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(900)]

old, new = suite_move_activemq.old, suite_move_activemq.new

MANAGEMENT = "management.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {0}\n"


def blockers(new: NewBroker) -> list[str]:
    (answer,) = Client(new.ports).api("GET", "old-brokers")
    assert answer["answer"] != "unknown", answer
    return [each["text"] for each in answer["blockers"]]


@pytest.mark.rabbitmq4
@pytest.mark.parametrize(
    "setting",
    [
        "collect_statistics_interval = 600000",
        "management_agent.disable_metrics_collector = true",
        "management.rates_mode = none",
    ],
)
def test_rabbitmq_is_counted_without_its_statistics(tmp_path: Path, new: NewBroker, setting: str) -> None:
    (tmp_path / "old").mkdir()
    plugins = ("rabbitmq_management",)
    server = RabbitMq(tmp_path / "old", config=f"{MANAGEMENT}{setting}\n", plugins=plugins, more_ports=1)
    there, here = Client({"amqp": server.amqp_port}), Client(new.ports)
    source = ("--from", there.uri(), "--management", f"http://guest@127.0.0.1:{server.more_ports[0]}")
    server.start()
    try:
        for broker in (there, here):
            broker.declare("orders")
            broker.declare("reports", x_queue_type="quorum")
        there.publish("orders", [b"1"])
        new.migrate("move", "orders", *source)
        there.publish("reports", [b"2", b"3"])
        assert "queue 'reports' in vhost '/' has 2 messages and no move" in blockers(new)
        new.migrate("move", "--all", *source)
        until(lambda: blockers(new), lambda found: not found, 120)
        new.migrate("finish", "--all")
        assert (here.count("orders"), here.count("reports")) == (1, 2)
    finally:
        server.stop()


def test_activemq_keeps_transactions_and_moved_subscriptions(old: OldActiveMq, new: NewBroker) -> None:
    with Stomp(old.stomp_port, **{"client-id": "till"}) as subscriber:
        subscriber.subscribe("/topic/prices", **{"activemq.subscriptionName": "s"})
    with wire.OpenWire(old.port).login() as client:
        # ActiveMQ needs a producer: without a destination, a broker path or a window.
        client.request(wire.PRODUCER, client.object(123, 2) + 3 * wire.NULL + wire.i32(0))
        client.transact(wire.xid("a"), wire.BEGIN)
        client.send("orders", transaction=wire.xid("a"))
        client.transact(wire.xid("a"), wire.PREPARE)
    start(new, old, "--all", "--owner", "guest")
    assert "it has 1 prepared XA transaction; commit or roll back each" in blockers(new)
    with wire.OpenWire(old.port).login() as client:
        client.transact(wire.xid("a"), wire.COMMIT_PREPARED)
    new.wait_taken("orders", "forward", 1)
    until(lambda: blockers(new), lambda found: not found, 120)
    new.migrate("finish", "--all")
    until(lambda: blockers(new), lambda found: not found, 120)


def test_activemq_reports_consumers_that_a_move_would_harm(old: OldActiveMq, new: NewBroker) -> None:
    with Stomp(old.stomp_port) as client:
        client.subscribe("/queue/replies", "1", selector="n = 1")
        client.subscribe("/queue/ledger", "2", **{"activemq.exclusive": "true"})
        client.subscribe("/queue/plain", "3")
        client.subscribe("/queue/grouped", "4")
        with Stomp(old.stomp_port) as producer:
            producer.request("SEND", b"1", destination="/queue/grouped", JMSXGroupID="a")
        client.read("MESSAGE")
        with Stomp(old.stomp_port) as asking:
            asking.subscribe("/temp-queue/answers")
            asking.request("SEND", b"1", destination="/queue/calls")
            refusal = start(new, old, "--all", "--detach", status=1)
    for harm in (
        "replies: its consumers have selectors",
        "ledger: it has an exclusive consumer",
        "grouped: it has message groups",
        "calls: its producer",
    ):
        assert harm in refusal
    assert new.move("plain")["direction"] == "forward"
