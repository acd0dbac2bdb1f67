"""Streams over AMQP 0-9-1."""

import json
import time
import urllib.request
from datetime import UTC, datetime

import pika
import pytest

from helpers import (
    PATIENCE_S,
    Consumer,
    channel_closes,
    connection_closes,
    eventually,
    message_count,
)
from test_node import run as run_node

STREAM = {"x-queue-type": "stream"}


@pytest.fixture
def connection(stream_peer):
    opened = stream_peer.connect()
    yield opened
    if opened.is_open:
        opened.close()


@pytest.fixture
def channel(connection):
    opened = connection.channel()
    opened.confirm_delivery()
    return opened


@pytest.fixture
def stream(stream_peer, name):
    return stream_peer.declare(name)


def publish(channel, stream, numbers, **properties):
    for number in numbers:
        channel.basic_publish("", stream, b"%d" % number, pika.BasicProperties(**properties))


def read(connection, stream, offset="first", prefetch=100, **arguments):
    channel = connection.channel()
    channel.basic_qos(prefetch_count=prefetch)
    named = {"x-stream-" + key.replace("_", "-"): value for key, value in arguments.items()}
    start = {} if offset is None else {"x-stream-offset": offset}
    return Consumer(channel, stream, arguments=start | named)


def numbers(consumer, count):
    return [int(body) for _, _, body in consumer.wait_for(count)]


def offsets(consumer, count):
    return [properties.headers["x-stream-offset"] for _, properties, _ in consumer.wait_for(count)]


@pytest.mark.parametrize("declaration", [
    {"durable": False}, {"exclusive": True}, {"auto_delete": True}, {"queue": ""},
], ids=lambda declaration: "-".join(declaration))
def test_a_stream_is_durable_shared_and_named(channel, name, declaration):
    with channel_closes(406):
        channel.queue_declare(**{"queue": name, "durable": True} | declaration, arguments=STREAM)


@pytest.mark.parametrize(("argument", "value"), [
    ("x-message-ttl", 1000), ("x-expires", 1000), ("x-max-length", 10), ("x-max-priority", 5),
    ("x-dead-letter-exchange", "amq.direct"), ("x-single-active-consumer", True),
    ("x-overflow", "reject-publish"), ("x-delivery-limit", 3),
    ("x-max-age", "7d"), ("x-max-age", "0s"), ("x-max-age", 7), ("x-max-length-bytes", -1),
    ("x-stream-max-segment-size-bytes", 3_000_000_001), ("x-stream-max-segment-size-bytes", "1"),
    ("x-stream-filter-size-bytes", 15), ("x-stream-filter-size-bytes", 256),
])
def test_invalid_arguments_are_406(channel, name, argument, value):
    with channel_closes(406):
        channel.queue_declare(name, durable=True, arguments=STREAM | {argument: value})


@pytest.mark.parametrize("other", [
    {}, {"x-queue-type": "quorum"}, STREAM, STREAM | {"x-max-age": "2h"},
    STREAM | {"x-max-age": "1h", "x-max-length-bytes": 10**9},
    STREAM | {"x-max-age": "1h", "x-stream-max-segment-size-bytes": 10**6},
], ids=["no type", "quorum", "no age", "other age", "size", "segment size"])
def test_a_redeclaration_must_be_equivalent(channel, name, other):
    arguments = STREAM | {"x-max-age": "1h"}
    for _ in range(2):
        channel.queue_declare(name, durable=True, arguments=arguments)
    with channel_closes(406):
        channel.queue_declare(name, durable=True, arguments=other)


def test_a_classic_queue_is_not_redeclared_as_a_stream(channel, name):
    channel.queue_declare(name, durable=True)
    with channel_closes(406):
        channel.queue_declare(name, durable=True, arguments=STREAM)


@pytest.mark.parametrize("auto_ack", [False, True])
@pytest.mark.parametrize("shared", [0, 10])
def test_a_consumer_needs_its_own_prefetch(channel, stream, auto_ack, shared):
    if shared:
        channel.basic_qos(prefetch_count=shared, global_qos=True)
    with channel_closes(406, "prefetch count is not set"):
        Consumer(channel, stream, auto_ack=auto_ack)


@pytest.mark.parametrize("act", [
    lambda channel, stream: Consumer(channel, stream, auto_ack=True),
    lambda channel, stream: channel.basic_get(stream),
    lambda channel, stream: channel.queue_purge(stream),
], ids=["no-ack", "get", "purge"])
def test_what_would_remove_messages_is_540(channel, stream, act):
    channel.basic_qos(prefetch_count=10)
    with connection_closes(540):
        act(channel, stream)


def test_a_global_prefetch_applies_too(stream_peer, channel, stream):
    publish(channel, stream, range(5))
    channel.basic_qos(prefetch_count=10)
    channel.basic_qos(prefetch_count=2, global_qos=True)
    if not stream_peer.isthmus:
        with connection_closes(540):
            Consumer(channel, stream)
        return
    consumer = Consumer(channel, stream, arguments={"x-stream-offset": "first"})
    consumer.wait_for(2)
    assert len(consumer.settle()) == 2
    channel.basic_ack(2, multiple=True)
    assert numbers(consumer, 4) == [0, 1, 2, 3]


@pytest.mark.parametrize(("offset", "first"), [
    ("first", 0), ("last", 4), ("next", 5), (None, 5), (0, 0), (3, 3), (5, 5), (1000, 5),
    ("1h", 0), (datetime(2001, 1, 1, tzinfo=UTC), 0), (datetime(2101, 1, 1, tzinfo=UTC), 5),
], ids=str)
def test_a_consumer_starts_at_its_offset(stream_peer, connection, channel, stream, offset, first):
    publish(channel, stream, range(5))
    consumer = read(connection, stream, offset)
    if offset == 1000 and not stream_peer.isthmus:
        return  # RabbitMQ accepts it too, but then skips messages up to that offset.
    publish(channel, stream, [5])
    assert numbers(consumer, 6 - first) == offsets(consumer, 6 - first) == list(range(first, 6))


def test_a_timestamp_is_in_seconds(connection, channel, stream):
    publish(channel, stream, [0])
    second = int(time.time() + 0.1) + 1
    time.sleep(second + 0.1 - time.time())
    publish(channel, stream, [1])
    assert numbers(read(connection, stream, datetime.fromtimestamp(second, UTC)), 1) == [1]


@pytest.mark.parametrize("arguments", [
    {"offset": "2"},
    # RabbitMQ closes the connection with 541 for the first two, and ignores the third.
    *(pytest.param(arguments, marks=pytest.mark.isthmus_only)
      for arguments in ({"offset": "yesterday"}, {"offset": True}, {"filter": 1})),
], ids=str)
def test_invalid_consumer_arguments_are_406(connection, stream, arguments):
    with channel_closes(406):
        read(connection, stream, **arguments)


@pytest.mark.parametrize("arguments", [{"offset": "first"}, {"offset": None, "filter": "a"}], ids=str)
def test_a_queue_refuses_the_consumer_arguments_of_streams(connection, channel, name, arguments):
    channel.queue_declare(name, durable=True)
    with channel_closes(406):
        read(connection, name, **arguments)


def test_properties_are_kept_and_the_offset_header_is_replaced(connection, channel, stream):
    sent = {
        "content_type": "text/plain", "content_encoding": "gzip", "delivery_mode": 2, "priority": 3,
        "correlation_id": "c", "reply_to": "r", "message_id": "m", "timestamp": 1_700_000_000,
        "type": "t", "user_id": "guest", "app_id": "a",
    }
    headers = {"before": "b", "x-stream-offset": 99, "after": 1}
    channel.queue_bind(stream, "amq.topic", stream + ".#")
    for own in (None, headers):
        properties = pika.BasicProperties(headers=own, **sent)
        channel.basic_publish("amq.topic", stream + ".key", bytes(200_000), properties)
    expected = [{"x-stream-offset": 0}, headers | {"x-stream-offset": 1}]
    for (method, got, body), own in zip(read(connection, stream).wait_for(2), expected, strict=True):
        assert (method.exchange, method.routing_key) == ("amq.topic", stream + ".key")
        assert {name: getattr(got, name) for name in sent} == sent
        assert (got.headers, body, method.redelivered) == (own, bytes(200_000), False)


def test_consumers_read_independently_and_messages_stay(connection, channel, stream):
    publish(channel, stream, range(3))
    for _ in range(2):
        consumer = read(connection, stream)
        assert numbers(consumer, 3) == [0, 1, 2]
        consumer.channel.basic_ack(3, multiple=True)
    eventually(lambda: message_count(channel, stream) == 3)


def test_filters_select_by_value(connection, channel, stream):
    for number, value in enumerate(["a", "b", None, "c", "a"]):
        publish(channel, stream, [number], headers=value and {"x-stream-filter-value": value})
    assert numbers(read(connection, stream, filter="a"), 2) == [0, 4]
    assert offsets(read(connection, stream, filter=["b", "c"]), 2) == [1, 3]
    assert numbers(read(connection, stream, filter="c", match_unfiltered=True), 2) == [2, 3]


@pytest.mark.parametrize("settle", [
    lambda channel, tag: channel.basic_ack(tag),
    lambda channel, tag: channel.basic_nack(tag, requeue=True),
    lambda channel, tag: channel.basic_reject(tag, requeue=False),
], ids=["ack", "nack", "reject"])
def test_every_settlement_only_returns_credit(connection, channel, stream, settle):
    publish(channel, stream, range(3))
    consumer = read(connection, stream, prefetch=1)
    consumer.wait_for(1)
    assert len(consumer.settle(0.1)) == 1
    for tag in (1, 2):
        settle(consumer.channel, tag)
        consumer.wait_for(tag + 1)
    assert numbers(consumer, 3) == [0, 1, 2]


def test_deletion_cancels_consumers(connection, channel, stream):
    publish(channel, stream, range(2))
    consumer, cancelled = read(connection, stream), []
    consumer.channel.add_on_cancel_callback(cancelled.append)
    consumer.wait_for(2)
    channel.queue_delete(stream)
    eventually(lambda: connection.process_data_events(0.01) or cancelled)
    consumer.channel.basic_ack(2, multiple=True)
    assert consumer.channel.queue_declare(stream, durable=True, arguments=STREAM)
    publish(channel, stream, [7])
    assert offsets(read(connection, stream), 1) == [0]


def test_transactions_append_and_settle(connection, stream):
    channel = connection.channel()
    channel.tx_select()
    publish(channel, stream, [0])
    channel.tx_rollback()
    publish(channel, stream, [1, 2])
    channel.tx_commit()
    channel.basic_qos(prefetch_count=1)
    consumer = Consumer(channel, stream, arguments={"x-stream-offset": "first"})
    consumer.wait_for(1)
    channel.basic_ack(1)
    assert len(consumer.settle(0.1)) == 1
    channel.tx_commit()
    assert (numbers(consumer, 2), offsets(consumer, 2)) == ([1, 2], [0, 1])


def test_transient_and_expired_messages_are_replayed_in_order(connection, channel, stream):
    publish(channel, stream, [0], expiration="0")
    publish(channel, stream, [1], delivery_mode=1, expiration="1")
    publish(channel, stream, [2], delivery_mode=2, priority=9)
    time.sleep(0.05)
    assert numbers(read(connection, stream), 3) == [0, 1, 2]


def test_dead_letters_are_appended(connection, channel, stream):
    arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": stream}
    queue = channel.queue_declare("", exclusive=True, arguments=arguments).method.queue
    publish(channel, queue, [5], expiration="0")
    method, properties, body = read(connection, stream).wait_for(1)[0]
    assert (method.routing_key, body, properties.headers["x-stream-offset"]) == (stream, b"5", 0)
    assert properties.headers["x-first-death-queue"] == queue


def put_policy(peer, name, definition):
    body = json.dumps({"pattern": f"^{name}$", "apply-to": "streams", "definition": definition})
    headers = {"Authorization": "Basic Z3Vlc3Q6Z3Vlc3Q=", "Content-Type": "application/json"}
    url = f"http://127.0.0.1:{peer.ports['http']}/api/policies/%2F/{name}"
    request = urllib.request.Request(url, body.encode(), headers, method="PUT")
    urllib.request.urlopen(request, timeout=PATIENCE_S).close()


@pytest.mark.parametrize("by_policy", [False, True], ids=["argument", "policy"])
def test_retention_removes_the_oldest(stream_peer, connection, channel, name, by_policy):
    limit = {} if by_policy else {"max_length_bytes": 200_000}
    if by_policy:
        put_policy(stream_peer, name, {"max-length-bytes": 200_000})
    stream_peer.declare(name, stream_max_segment_size_bytes=50_000, **limit)
    for number in range(40):
        channel.basic_publish("", name, b"%-20000d" % number)

    def oldest():
        consumer = read(connection, name, 0, prefetch=1)
        number = numbers(consumer, 1)[0]
        consumer.channel.close()
        return number

    eventually(lambda: oldest() >= 20)
    assert oldest() <= 35


@pytest.mark.isthmus_only
def test_a_named_consumer_resumes_at_its_first_unacknowledged_message(connection, channel, stream):
    publish(channel, stream, range(5))
    consumer = read(connection, stream, consumer_name="billing")
    consumer.wait_for(5)
    consumer.channel.basic_ack(2, multiple=True)
    consumer.channel.basic_ack(4)
    consumer.channel.basic_nack(3)
    method, _, body = consumer.wait_for(6)[5]
    assert (body, method.redelivered) == (b"2", True)
    consumer.channel.close()
    assert numbers(read(connection, stream, consumer_name="billing"), 3) == [2, 3, 4]


def test_amqplib(stream_peer):
    url = f"amqp://guest:guest@127.0.0.1:{stream_peer.ports['amqp']}"
    run_node("amqplib-streams.test.js", {"ISTHMUS_TEST_URL": url})
