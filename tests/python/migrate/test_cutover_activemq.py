"""Cutovers from a real ActiveMQ: durable subscriptions and scheduled messages."""

from contextlib import contextmanager

import pytest

from cutovers import Migration, source_of, wait
from members import Member, numbers
from old_activemq import OldActiveMq
from rawstomp import Stomp

pytestmark = [pytest.mark.migration_peers, pytest.mark.timeout(300)]


@pytest.fixture
def old(tmp_path):
    with OldActiveMq(tmp_path / "old") as broker:
        yield broker


@pytest.fixture
def new(tmp_path):
    with Member(tmp_path / "new", {"listeners.stomp_dialect": '{ any = "activemq" }'}) as broker:
        yield broker


@pytest.fixture
def migration(old, new):
    migration = Migration(new.ports)
    migration.migrate("start", *source_of(old))
    return migration


def send(new, destination, bodies, **headers):
    with Stomp(new.ports["any"]) as client:
        for body in bodies:
            client.request("SEND", body, destination=destination, persistent="true", **headers)


def schedule(new, destination):
    with Stomp(new.ports["any"]) as client:
        # `request` would turn the underscores of the header into hyphens.
        head = f"SEND\ndestination:{destination}\npersistent:true\nreceipt:done"
        client.write(f"{head}\nAMQ_SCHEDULED_DELAY:3600000\n\nlater\0".encode())
        client.read("RECEIPT")


@contextmanager
def subscriber(new):
    with Stomp(new.ports["any"], **{"client-id": "billing"}) as client:
        client.subscribe("/topic/prices", activemq__subscriptionName="all")
        yield client
        client.request("DISCONNECT")


def read(new, count):
    with subscriber(new) as client:
        return [client.read("MESSAGE").body for _ in range(count)]


def test_a_subscribers_backlog_moves_here_but_prevents_a_rollback(new, migration):
    read(new, 0)
    send(new, "/topic/prices", numbers(5))
    allowed = dict.fromkeys(("configure", "write", "read"), ".*")
    new.api("PUT", "permissions/{vhost}/guest", allowed | {"read": r"^amq\.topic$"})
    assert "billing" in migration.refusal("login", "cutover")
    new.api("PUT", "permissions/{vhost}/guest", allowed)
    assert migration.cut_over()["messages"] == 5
    send(new, "/topic/prices", numbers(5, 5))
    assert "billing" in migration.refusal("busy", "rollback", "--all")
    assert read(new, 10) == numbers(10)
    migration.roll_back()
    send(new, "/topic/prices", numbers(5, 10))
    assert read(new, 5) == numbers(5, 10)

    send(new, "/topic/prices", numbers(5, 15))
    migration.cut_over()
    migration.migrate("finish")
    assert "switched off? yes" in migration.migrate("status", "--switch-off")
    assert read(new, 5) == numbers(5, 15)


def test_scheduled_messages_follow_and_keep_their_delay(old, new, migration):
    send(new, "/queue/reminders", [b"now"])
    # ActiveMQ creates the second queue only when its job fires.
    for destination in ("/queue/reminders", "/queue/unused", "/topic/prices"):
        schedule(new, destination)
    assert migration.cut_over()["messages"] == 1
    wait(lambda: migration.status()["remaining"] == 0)
    assert "topics" in migration.refusal("loss", "rollback", "--all")
    migration.migrate("finish")
    assert old.read("ScheduledMessageCount", "service=JobScheduler,name=JMS") == 0
    assert new.count("reminders") == 1
    jobs = str(new.api("GET", "scheduled/{vhost}"))
    assert all(name in jobs for name in ("reminders", "unused", "prices"))
