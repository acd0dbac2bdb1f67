"""The status of manual moves from a real RabbitMQ."""

from collections.abc import Iterator
from pathlib import Path

import pytest

import suite_move_rabbitmq
from members import Client, Member, until
from moving import Commands
from with_rabbitmq import RabbitMq

pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(900)]

PATIENCE_S = 90

rabbitmq = suite_move_rabbitmq.old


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
