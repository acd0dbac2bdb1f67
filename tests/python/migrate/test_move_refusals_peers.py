"""Manual moves refuse what would harm the clients of a real RabbitMQ or ActiveMQ."""

import pika
import pytest

import test_cutover_activemq
from cutovers import OldRabbitMq, source_of, wait
from members import Member
from moving import Commands
from old_activemq import OldActiveMq
from rawstomp import Stomp

pytestmark = [pytest.mark.migration_peers, pytest.mark.timeout(300)]

new = test_cutover_activemq.new

DIRECT = "amq.rabbitmq.reply-to"


@pytest.fixture(scope="module")
def rabbitmq(tmp_path_factory):
    with OldRabbitMq(tmp_path_factory.mktemp("rabbitmq"), "collect_statistics_interval = 500\n") as old:
        yield old


def declare(queues, *brokers):
    for broker in brokers:
        for queue in queues:
            broker.declare(queue)


def request(channel, queue, body, reply_to):
    channel.basic_publish("", queue, body, pika.BasicProperties(reply_to=reply_to))


@pytest.mark.rabbitmq4
def test_requests_stay_with_callers_that_wait(rabbitmq: OldRabbitMq, new: Member) -> None:
    cli, source = Commands(new.ports), [*source_of(rabbitmq), "--detach"]
    declare(["direct", "exclusive", "tasks"], rabbitmq, new)
    with rabbitmq.channel() as caller:
        caller.confirm_delivery()
        caller.basic_consume(DIRECT, lambda *_: None, auto_ack=True)
        replies = caller.queue_declare("", exclusive=True).method.queue
        request(caller, "direct", b"direct", DIRECT)
        request(caller, "exclusive", b"first", replies)
        # Celery sets a reply address also if it keeps no results.
        request(caller, "tasks", b"task", "nowhere")
        refusal = cli.migrate("move", "direct", "exclusive", "tasks", *source, status=1)
        assert "direct: a caller waits for its reply through direct reply-to" in refusal
        assert f"exclusive: a caller waits for its reply in queue '{replies}'" in refusal
        assert "2 of 3 refused" in refusal
        assert new.bodies("tasks", 1) == [b"task"]

        cli.migrate("move", "direct", *source, "--option", "migration-check-replies=false")
        assert new.bodies("direct", 1) == [b"direct"]
        # The caller is remembered, so an empty queue is refused too.
        assert rabbitmq.bodies("exclusive", 1) == [b"first"]
        assert replies in cli.migrate("move", "exclusive", *source, status=1)
    wait(lambda: rabbitmq.count(replies), lambda count: count is None)
    cli.migrate("move", "exclusive", *source)


@pytest.mark.rabbitmq4
def test_a_later_request_is_kept_and_shown(rabbitmq: OldRabbitMq, new: Member) -> None:
    cli = Commands(new.ports)
    declare(["quiet", "shared-replies"], rabbitmq, new)
    cli.migrate("move", "quiet", "--from", rabbitmq.uri(), "--detach")
    with rabbitmq.channel() as caller:
        caller.basic_consume(DIRECT, lambda *_: None, auto_ack=True)
        replies = caller.queue_declare("", exclusive=True).method.queue
        for address in (DIRECT, replies, "shared-replies", "nowhere"):
            request(caller, "quiet", address.encode(), address)
        assert new.bodies("quiet", 2) == [b"shared-replies", b"nowhere"]
        wait(lambda: "2 dead-lettered" in cli.migrate("status", "quiet"))
        dead_letters = cli.move("quiet")["forward"]["dead_letter_queue"]
        cli.run("queues", "redrive", dead_letters)
        assert new.bodies("quiet", 2) == [DIRECT.encode(), replies.encode()]


@pytest.mark.rabbitmq4
def test_a_shard_goes_back_only_when_it_is_empty(rabbitmq: OldRabbitMq, new: Member) -> None:
    cli = Commands(new.ports)
    declare(["shard", "plain"], rabbitmq, new)
    for broker in (rabbitmq, new):
        with broker.channel() as channel:
            channel.exchange_declare("keys", "x-consistent-hash", durable=True)
        broker.bind("shard", "keys", "1")
    cli.migrate("move", "shard", "plain", "--from", rabbitmq.uri(), "--detach")
    new.publish("key", [b"1"], "keys")
    new.publish("plain", [b"2"])
    refusal = cli.migrate("rollback", "--all", "--detach", status=1)
    assert "hash exchange 'keys'" in refusal and "the 1 that wait here" in refusal
    assert rabbitmq.bodies("plain", 1) == [b"2"]
    assert new.bodies("shard", 1) == [b"1"]
    with new.channel() as channel:
        tag = channel.basic_consume("shard", lambda *_: None)
        assert "consumers here first" in cli.migrate("rollback", "shard", status=1)
        channel.basic_cancel(tag)
    cli.migrate("rollback", "shard", "--detach")


def test_a_durable_subscriber_goes_back_only_without_a_backlog(tmp_path, new: Member) -> None:
    cli, name = Commands(new.ports), "client://billing"

    def subscribe(client):
        client.subscribe("/topic/prices", activemq__subscriptionName="all")

    def publish(body):
        with Stomp(old.stomp_port) as client:
            client.request("SEND", body, destination="/topic/prices", persistent="true")

    with OldActiveMq(tmp_path / "old") as old:
        with Stomp(old.stomp_port, **{"client-id": "billing"}) as client:
            subscribe(client)
        wait(lambda: old.read("InactiveDurableTopicSubscribers"))
        publish(b"1")
        cli.migrate("move", name, "--owner", "guest", *source_of(old))
        cli.wait(name, lambda move: move["here"] == 1)
        assert "have 1 messages here" in cli.migrate("rollback", name, status=1)
        with Stomp(new.ports["any"], **{"client-id": "billing"}) as client:
            subscribe(client)
            assert client.read("MESSAGE").body == b"1"
            cli.wait(name, lambda move: move["here"] == 0)
            assert "still connected here" in cli.migrate("rollback", name, status=1)
        wait(lambda: cli.attempt("migrate", "rollback", name), lambda done: done.returncode == 0)
        publish(b"2")
        wait(lambda: old.read("InactiveDurableTopicSubscribers"))
        with Stomp(old.stomp_port, **{"client-id": "billing"}) as client:
            subscribe(client)
            assert client.read("MESSAGE").body == b"2"
