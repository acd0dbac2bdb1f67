"""Details on which RabbitMQ's applications rely. Tests without an Isthmus fixture run on both."""

import socket
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import pika
import pytest
from pika.adapters.blocking_connection import BlockingChannel, BlockingConnection

from broker import Broker
from fleet import api
from helpers import Consumer, channel_closes, eventually, get_all, message_count

QUORUM = {"x-queue-type": "quorum"}
REPLY_TO = "amq.rabbitmq.reply-to"
SINGLE = {"x-single-active-consumer": True}
UNIQUE = {"x-message-deduplication": True}


def confirming(broker: Broker, login: str = "guest") -> BlockingChannel:
    credentials = pika.PlainCredentials(login, login)
    parameters = pika.ConnectionParameters(*broker.amqp, credentials=credentials)
    channel = BlockingConnection(parameters).channel()
    channel.confirm_delivery()
    return channel


def is_confirmed(channel: BlockingChannel, key: str) -> bool:
    properties = pika.BasicProperties(delivery_mode=2, headers={"x-deduplication-header": key})
    try:
        channel.basic_publish("", "jobs", key.encode(), properties)
    except pika.exceptions.NackError:
        return False
    return True


@pytest.fixture
def unlimited(channel: BlockingChannel, name: str) -> Iterator[str]:
    """A quorum queue without a delivery limit, with the messages a, b and c."""
    channel.queue_declare(name, durable=True, arguments=QUORUM | {"x-delivery-limit": -1})
    channel.confirm_delivery()
    for body in (b"a", b"b", b"c"):
        channel.basic_publish("", name, body)
    yield name
    channel.queue_delete(name)


@pytest.mark.parametrize("how", ["nack", "recover", "close"])
def test_a_quorum_queue_without_a_limit_requeues_at_the_back(
    connection: BlockingConnection, channel: BlockingChannel, unlimited: str, how: str
) -> None:
    worker = connection.channel()
    tags = [worker.basic_get(unlimited)[0].delivery_tag for _ in range(2)]
    if how == "nack":
        worker.basic_nack(tags[-1], multiple=True)
    elif how == "recover":
        worker.basic_recover(requeue=True)
    else:
        worker.close()
    eventually(lambda: message_count(channel, unlimited) == 3)
    got = [channel.basic_get(unlimited, auto_ack=True) for _ in range(3)]
    returned, new = [(b"a", True), (b"b", True)], [(b"c", False)]
    expected = returned + new if how == "close" else new + returned
    assert [(body, method.redelivered) for method, _, body in got] == expected


def test_a_quorum_queue_ignores_the_exclusive_flag(
    connection: BlockingConnection, unlimited: str
) -> None:
    for _ in range(2):
        worker = connection.channel()
        worker.basic_qos(prefetch_count=1)
        assert len(Consumer(worker, unlimited, exclusive=True).wait_for(1)) == 1


def test_a_passive_declaration_renews_the_expiry(channel: BlockingChannel, name: str) -> None:
    channel.queue_declare(name, durable=True, arguments={"x-expires": 3000})
    for _ in range(16):
        time.sleep(0.25)
        assert message_count(channel, name) == 0
    channel.queue_delete(name)


@pytest.mark.parametrize("delivery_mode", [1, 2])
def test_get_behind_pipelined_publishes_sees_the_length_limit(
    channel: BlockingChannel, name: str, delivery_mode: int
) -> None:
    channel.queue_declare(name, durable=True, arguments={"x-max-length": 1})
    for _ in range(20):
        for body in (b"old", b"older", b"newest"):
            channel.basic_publish("", name, body, pika.BasicProperties(delivery_mode=delivery_mode))
        assert get_all(channel, name) == [b"newest"]
    channel.queue_delete(name)


@pytest.mark.parametrize("commits", [True, False])
def test_recover_keeps_what_an_open_transaction_acknowledges(
    connection: BlockingConnection, channel: BlockingChannel, queue: str, commits: bool
) -> None:
    for body in (b"a", b"b", b"c", b"d"):
        channel.basic_publish("", queue, body)
    eventually(lambda: message_count(channel, queue) == 4)
    worker = connection.channel()
    worker.tx_select()
    tags = [worker.basic_get(queue)[0].delivery_tag for _ in range(4)]
    worker.basic_ack(tags[0], multiple=True)
    worker.basic_ack(tags[2])
    worker.basic_recover(requeue=True)
    eventually(lambda: message_count(channel, queue) >= 2)
    assert get_all(channel, queue) == [b"b", b"d"]
    (worker.tx_commit if commits else worker.tx_rollback)()
    worker.close()
    expected = [] if commits else [b"a", b"c"]
    eventually(lambda: message_count(channel, queue) == len(expected))
    assert get_all(channel, queue) == expected


def test_a_consumer_timeout_closes_the_channel(own_isthmus: Broker) -> None:
    channel = confirming(own_isthmus)
    channel.queue_declare("jobs", arguments={"x-consumer-timeout": 200})
    channel.basic_publish("", "jobs", b"slow")
    worker = channel.connection.channel()
    worker.basic_consume("jobs", lambda *_: None)
    with channel_closes(406, "timed out"):
        worker.start_consuming()
    eventually(lambda: message_count(channel, "jobs") == 1)


@pytest.mark.parametrize("by", ["default", "setting", "policy"])
def test_a_key_is_held_while_its_message_is_queued(tmp_path: Path, by: str) -> None:
    settings = {"amqp.deduplicate_while_queued": str(by == "setting").lower(), "shutdown.drain_s": 1}
    with Broker(tmp_path / "data", settings) as broker:
        if by == "policy":
            api(broker, "policies/%2F/unique", {"pattern": "^jobs$", "definition": UNIQUE}, "PUT")
        channel = confirming(broker)
        arguments = {"default": UNIQUE, "setting": UNIQUE | {"x-cache-size": 10}, "policy": {}}
        channel.queue_declare("jobs", durable=True, arguments=arguments[by])
        assert [is_confirmed(channel, key) for key in "aba"] == [True, True, False]
        for restart in (broker.stop, broker.kill):
            restart()
            broker.start()
            channel = confirming(broker)
            method, _, body = channel.basic_get("jobs")
            assert not any(is_confirmed(channel, key) for key in "ab")
            channel.basic_ack(method.delivery_tag)
            assert is_confirmed(channel, body.decode())
        assert get_all(channel, "jobs") == [b"a", b"b"]


@pytest.mark.parametrize(
    ("apply_to", "definition"),
    [
        ("queues", {"x-message-deduplication": "yes"}),
        ("exchanges", UNIQUE),
        ("streams", UNIQUE),
        ("exchanges", {"x-cache-size": 0}),
    ],
)
def test_invalid_deduplication_policies_are_refused(
    isthmus: Broker, name: str, apply_to: str, definition: dict[str, Any]
) -> None:
    policy = {"pattern": f"^{name}$", "apply-to": apply_to, "definition": definition}
    with pytest.raises(HTTPError, match="400"):
        api(isthmus, f"policies/%2F/{name}", policy, "PUT")


def test_a_hyphen_after_a_class_escape_is_a_literal(own_isthmus: Broker) -> None:
    pattern = r"^[\w-.]+$"
    policy = {"pattern": pattern, "definition": {"max-length": 5}}
    api(own_isthmus, "policies/%2F/short", policy, "PUT")
    api(own_isthmus, "users/app", {"password": "app", "tags": ""}, "PUT")
    permissions = dict.fromkeys(("configure", "write", "read"), pattern)
    api(own_isthmus, "permissions/%2F/app", permissions, "PUT")
    own_isthmus.restart()
    channel = confirming(own_isthmus, "app")
    channel.queue_declare("a-b.c")
    eventually(lambda: api(own_isthmus, "queues/%2F/a-b.c").get("policy") == "short")
    with channel_closes(403):
        channel.queue_declare("a,b")


def test_the_default_of_durable_in_the_api(own_isthmus: Broker) -> None:
    channel = confirming(own_isthmus)
    api(own_isthmus, "exchanges/%2F/plain", {"type": "direct"}, "PUT")
    channel.exchange_declare("plain", durable=False)
    channel.queue_declare("existing", durable=True)
    for queue, body, is_durable in [
        ("plain", {}, False),
        ("existing", {}, True),
        ("quorum", {"arguments": QUORUM}, True),
        ("sqs", {"attributes": {"DelaySeconds": 1}}, True),
        ("sqs.fifo", {}, True),
    ]:
        api(own_isthmus, f"queues/%2F/{queue}", body, "PUT")
        assert api(own_isthmus, f"queues/%2F/{queue}")["durable"] == is_durable, queue
    channel.queue_declare("plain", durable=False)


def test_direct_reply_to_is_exempt_from_the_queue_limit(own_isthmus: Broker) -> None:
    api(own_isthmus, "vhost-limits/%2F/max-queues", {"value": 2}, "PUT")
    channel = confirming(own_isthmus)
    for queue in ("one", "two"):
        Consumer(channel.connection.channel(), REPLY_TO, auto_ack=True)
        channel.queue_declare(queue)
    replies = Consumer(channel, REPLY_TO, auto_ack=True)
    channel.basic_publish("", "one", b"", pika.BasicProperties(reply_to=REPLY_TO))
    channel.basic_publish("", channel.basic_get("one", auto_ack=True)[1].reply_to, b"reply")
    replies.wait_for(1)
    channel.basic_cancel(replies.tag)
    with channel_closes(406, "queue limit"):
        channel.queue_declare("three")


@pytest.mark.parametrize("kind", ["policies", "operator-policies"])
def test_direct_reply_to_is_exempt_from_policies(own_isthmus: Broker, kind: str) -> None:
    definition = {"max-length-bytes": 1, "overflow": "reject-publish"}
    policy = {"pattern": ".*", "apply-to": "queues", "definition": definition}
    api(own_isthmus, f"{kind}/%2F/all", policy, "PUT")
    channel = confirming(own_isthmus)
    channel.queue_declare("requests")
    replies = Consumer(channel, REPLY_TO, auto_ack=True)
    channel.basic_publish("", "requests", b"", pika.BasicProperties(reply_to=REPLY_TO))
    address = channel.basic_get("requests", auto_ack=True)[1].reply_to
    assert not api(own_isthmus, f"queues/%2F/{address}")["effective_policy_definition"]
    channel.basic_publish("", address, b"a long reply")
    replies.wait_for(1)


@pytest.mark.parametrize("holds", [True, False])
def test_a_higher_priority_takes_over_a_quorum_queue(
    connection: BlockingConnection, channel: BlockingChannel, name: str, holds: bool
) -> None:
    channel.queue_declare(name, durable=True, arguments=QUORUM | SINGLE)
    channel.confirm_delivery()
    low = Consumer(connection.channel(), name)
    if holds:
        channel.basic_publish("", name, b"1")
        low.wait_for(1)
    high = Consumer(connection.channel(), name, auto_ack=True, arguments={"x-priority": 5})
    channel.basic_publish("", name, b"2")
    if holds:
        assert (high.settle(), low.bodies) == ([], [b"1"])
        low.channel.basic_ack(1)
    high.wait_for(1)
    high.channel.basic_cancel(high.tag)
    channel.basic_publish("", name, b"3")
    low.wait_for(1 + holds)
    assert (high.bodies, low.bodies[-1]) == ([b"2"], b"3")
    channel.queue_delete(name)


def test_an_outranked_consumer_gives_up_its_groups(own_isthmus: Broker) -> None:
    channel = confirming(own_isthmus)
    channel.queue_declare("q", durable=True, arguments=QUORUM | SINGLE)
    with socket.create_connection(("127.0.0.1", own_isthmus.ports["stomp"])) as stomp:
        stomp.sendall(b"CONNECT\nlogin:guest\npasscode:guest\n\n\0")
        for priority in (0, 5):
            consumer = Consumer(channel, "q", auto_ack=True, arguments={"x-priority": priority})
            stomp.sendall(b"SEND\ndestination:/amq/queue/q\nJMSXGroupID:a\n\njob\0")
            consumer.wait_for(1)


def test_an_outranked_consumer_resumes_if_its_rival_leaves(own_isthmus: Broker) -> None:
    channel = confirming(own_isthmus)
    channel.queue_declare("q", durable=True, arguments=QUORUM | SINGLE)
    low = Consumer(channel, "q")
    channel.basic_publish("", "q", b"1")
    low.wait_for(1)
    high = Consumer(channel.connection.channel(), "q", arguments={"x-priority": 5})
    channel.basic_publish("", "q", b"2")
    assert len(low.settle()) == 1
    high.channel.close()
    low.wait_for(2)
