"""What consumers that are still at ActiveMQ receive, and what the status says about them."""

from pathlib import Path

import pytest

import suite_move_activemq
from moving import NewBroker
from old_activemq import OldActiveMq
from rawstomp import Frame, Stomp
from suite_move_activemq import start
from topic_subscribers import check_virtual_topic

pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(900)]

old, new = suite_move_activemq.old, suite_move_activemq.new

PREVIOUS_ID = "x-isthmus-message-id"


def consume(client: Stomp) -> Frame:
    frame = client.read("MESSAGE")
    client.request("ACK", id=frame.headers["ack"])
    return frame


def wait_for_warning(new: NewBroker, name: str, text: str) -> None:
    new.wait(name, lambda move: any(text in each for each in move["warnings"]))


def test_stomp_consumers_can_acknowledge(old: OldActiveMq, new: NewBroker) -> None:
    with Stomp(old.stomp_port) as client:
        for queue in ("early", "late"):
            client.request("SEND", b"1", destination=f"/queue/{queue}", persistent="true")
            start(new, old, queue)
            new.wait_taken(queue, "forward", 1)
        client.subscribe("/queue/early", ack="client-individual")
        assert "early: messages go to ActiveMQ with new ids" in new.migrate("rollback", "--all")
        assert PREVIOUS_ID in consume(client).headers
        # This consumer connects after the rollback.
        client.subscribe("/queue/late", "late", ack="client-individual")
        kept = client.read("MESSAGE").headers
        assert PREVIOUS_ID not in kept
        wait_for_warning(new, "late", "late: STOMP consumers at ActiveMQ cannot acknowledge")
    start(new, old, "late", "--option=migration-rollback-ids=new")
    new.wait_taken("late", "forward", 2)
    new.migrate("rollback", "late")
    with Stomp(old.stomp_port) as client:
        client.subscribe("/queue/late", ack="client-individual")
        frame = consume(client)
        assert (frame.body, frame.headers[PREVIOUS_ID]) == (b"1", kept["message-id"])


def test_a_subscriber_that_came_after_prepare_is_reported(old: OldActiveMq, new: NewBroker) -> None:
    management = old.jolokia.replace("//", "//admin:admin@")
    prepare = ("prepare", "--all", "--from", old.url, "--management", management)
    with Stomp(old.stomp_port) as client:
        client.subscribe("/queue/orders")
        assert "do not receive" not in new.migrate(*prepare)
        client.subscribe("/topic/news", "news", ack="client-individual")
        wait_for_warning(new, "orders", "topic://news: consumers at the old broker do not receive")
        assert "do not receive" not in new.migrate(*prepare)
        with Stomp(new.ports["any"]) as publisher:
            publisher.request("SEND", b"1", destination="/topic/news", amqp_message_id="a")
        assert consume(client).body == b"1"


def source(old: OldActiveMq) -> tuple[str, ...]:
    return "--from", old.url, "--management", old.jolokia.replace("//", "//admin:admin@")


def test_a_virtual_topic_has_subscribers_of_both_kinds(old: OldActiveMq, new: NewBroker) -> None:
    check_virtual_topic(old.stomp_port, new, *source(old))


def test_a_durable_subscription_moves_after_prepare(
    old: OldActiveMq, new: NewBroker, tmp_path: Path
) -> None:
    jms = suite_move_activemq.Jms(tmp_path)
    durable = ("topic://prices", "billing", "s", "")
    jms.receive(old.url, *durable, quiet_ms=100)
    with Stomp(old.stomp_port) as screen:
        screen.subscribe("/topic/prices")
        new.migrate("prepare", "--all", *source(old))
        sent = jms.send(old.url, durable[0], "old", 20) + jms.send(new.url, durable[0], "new", 20)
        with jms.live(new.url, durable[0], "live") as live:
            new.wait_taken(durable[0], "back", 40)
            new.migrate("move", "client://billing", "--owner", "guest", "--detach", *source(old))
        seen = [screen.read("MESSAGE").headers for _ in sent + live]
        assert len({(it["label"], it["n"]) for it in seen}) == len(seen)
    new.wait_idle("client://billing")
    assert "finish 'topic://prices' first" in new.migrate("finish", "client://billing", status=1)
    received = [(it.label, it.number) for it in jms.receive(new.url, *durable)]
    assert sorted(received) == sorted((it.label, it.number) for it in sent + live)
