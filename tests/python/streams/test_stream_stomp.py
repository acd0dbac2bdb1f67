"""Streams over STOMP."""

import queue

import pika
import pytest

import stomp
from helpers import PATIENCE_S, Consumer
from rawstomp import Stomp

ACKED = {"ack": "client", "prefetch_count": 100}


@pytest.fixture
def client(stream_peer):
    with Stomp(stream_peer.ports["stomp"]) as connected:
        yield connected


@pytest.fixture
def stream(stream_peer, name):
    return "/amq/queue/" + stream_peer.declare(name)


def send(client, stream, numbers, **headers):
    for number in numbers:
        client.request("SEND", b"%d" % number, destination=stream, persistent="true", **headers)


def offsets(client, count):
    frames = [client.read("MESSAGE") for _ in range(count)]
    assert [frame.body.decode() for frame in frames] == [f.headers["x-stream-offset"] for f in frames]
    return [int(frame.body) for frame in frames]


def test_stomp_py_declares_and_replays_a_stream(stream_peer, name):
    frames, listener = queue.Queue(), stomp.ConnectionListener()
    listener.on_message = listener.on_error = frames.put
    connection = stomp.Connection12([("127.0.0.1", stream_peer.ports["stomp"])], vhost="/")
    connection.set_listener("", listener)
    connection.connect("guest", "guest", wait=True)
    arguments = {
        "x-queue-type": "stream", "x-max-age": "1h", "x-max-length-bytes": 10**9,
        "x-stream-max-segment-size-bytes": 10**6, "x-stream-filter-size-bytes": 32,
    }
    for id in "12":
        headers = arguments | {"prefetch-count": 10, "x-stream-offset": "first"}
        connection.subscribe("/queue/" + name, id, "client", headers)
        if id == "1":
            connection.send("/amq/queue/" + name, "hello")
        frame = frames.get(timeout=PATIENCE_S)
        assert (frame.body, frame.headers.get("subscription")) == ("hello", id)
        assert frame.headers["x-stream-offset"] == "0"
        connection.ack(frame.headers["ack"])
    connection.disconnect()
    with stream_peer.connect() as amqp:
        amqp.channel().queue_declare(name, durable=True, arguments=arguments)


def test_a_topic_subscription_can_be_a_stream(client, name):
    headers = {"durable": "true", "auto_delete": "false", "x_queue_name": name}
    client.subscribe("/topic/" + name, x_queue_type="stream", **headers, **ACKED)
    send(client, "/topic/" + name, range(2))
    assert offsets(client, 2) == [0, 1]
    client.subscribe("/amq/queue/" + name, "again", x_stream_offset="first", **ACKED)
    assert offsets(client, 2) == [0, 1]


@pytest.mark.parametrize(("offset", "first"), [
    ("first", 0), ("last", 2), ("next", 3), (None, 3), ("offset=1", 1), ("timestamp=1000000000", 0),
    ("timestamp=4000000000", 3),
    pytest.param("1", 1, marks=pytest.mark.isthmus_only),
    pytest.param("1h", 0, marks=pytest.mark.isthmus_only),
])
def test_a_subscription_starts_at_its_offset(client, stream, offset, first):
    send(client, stream, range(3))
    client.subscribe(stream, x_stream_offset=offset, **ACKED)
    send(client, stream, [3])
    assert offsets(client, 4 - first) == list(range(first, 4))


@pytest.mark.parametrize(("headers", "expected"), [
    ({"x_stream_filter": "a"}, [0, 4]),
    ({"x_stream_filter": "b,c"}, [1, 3]),
    ({"x_stream_filter": "c", "x_stream_match_unfiltered": "true"}, [2, 3]),
    pytest.param({"selector": "n > 2"}, [3, 4], marks=pytest.mark.isthmus_only),
])
def test_filters_select_by_value(client, stream, headers, expected):
    for number, value in enumerate(["a", "b", None, "c", "a"]):
        send(client, stream, [number], x_stream_filter_value=value, n=number)
    client.subscribe(stream, x_stream_offset="first", **headers, **ACKED)
    assert offsets(client, 2) == expected


def test_the_offset_header_is_replaced_across_protocols(stream_peer, client, stream, name):
    send(client, stream, [0], x_stream_offset=9, other="kept")
    with stream_peer.connect() as amqp:
        channel = amqp.channel()
        headers = {"x-stream-offset": 9, "other": "kept"}
        channel.basic_publish("", name, b"1", pika.BasicProperties(headers=headers))
        channel.basic_qos(prefetch_count=2)
        consumer = Consumer(channel, name, arguments={"x-stream-offset": "first"})
        client.subscribe(stream, x_stream_offset="first", **ACKED)
        for offset, (_, properties, _) in enumerate(consumer.wait_for(2)):
            assert properties.headers["x-stream-offset"] == offset
            frame = client.read("MESSAGE")
            told = [pair for pair in frame.pairs if "x-stream-offset" in pair[0]]
            assert (told, frame.headers["other"]) == ([("x-stream-offset", str(offset))], "kept")


def test_nack_only_returns_credit(client, stream):
    send(client, stream, range(2))
    client.subscribe(stream, x_stream_offset="first", ack="client", prefetch_count=1)
    frame = client.read("MESSAGE")
    assert client.reads_nothing(0.1)
    client.send("NACK", id=frame.headers["ack"])
    assert offsets(client, 1) == [1]


def test_deletion_ends_a_subscription(stream_peer, client, stream, name):
    client.subscribe(stream, **ACKED)
    with stream_peer.connect() as amqp:
        amqp.channel().queue_delete(name)
    client.read("ERROR")


@pytest.mark.isthmus_only
def test_an_invalid_offset_is_refused(client, stream):
    error = client.refused("SUBSCRIBE", destination=stream, id="s", x_stream_offset="yesterday")
    assert "header 'x-stream-offset': 'yesterday' is not valid" in error


@pytest.mark.parametrize("headers", [{"ack": "client"}, {"prefetch_count": 10}], ids=str)
def test_acknowledgements_and_prefetch_are_optional(stream_peer, client, stream, headers):
    send(client, stream, range(2))
    client.send("SUBSCRIBE", destination=stream, id="s", x_stream_offset="first", **headers)
    if stream_peer.isthmus:
        assert offsets(client, 2) == [0, 1]
    else:
        client.read("ERROR")


@pytest.mark.isthmus_only
def test_a_browser_starts_at_the_first_message(client, stream):
    send(client, stream, range(2), expiration=0)
    client.subscribe(stream, browser="true")
    assert offsets(client, 2) == [0, 1]
    assert client.read("MESSAGE").headers["browser"] == "end"


@pytest.mark.isthmus_only
def test_a_named_subscription_resumes(client, stream):
    send(client, stream, range(3))
    headers = {"x_stream_offset": "first", "x_stream_consumer_name": "audit"} | ACKED
    client.subscribe(stream, **headers)
    frames = [client.read("MESSAGE") for _ in range(3)]
    client.request("ACK", id=frames[1].headers["ack"])
    client.request("UNSUBSCRIBE", id="s")
    client.subscribe(stream, **headers)
    assert offsets(client, 1) == [2]
