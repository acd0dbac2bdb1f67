"""RabbitMQ's stream protocol frame by frame: its codes, chunks, credit and consumer groups."""

import base64
import json
import struct
import time
import urllib.request

import pytest
from proton import Message

from helpers import exchange_exists, queue_exists
from rawstream import (
    FIRST,
    LAST,
    NEXT,
    RESPONSE,
    Code,
    Key,
    RawStream,
    at_offset,
    at_time,
    sized,
    string,
    strings,
)


@pytest.fixture
def connect(stream_peer):
    """Opens connections that have not logged in."""
    opened = []

    def connect():
        opened.append(RawStream(stream_peer.ports["stream"]))
        return opened[-1]

    yield connect
    for client in opened:
        client.close()


@pytest.fixture
def client(connect):
    return connect().login()


@pytest.fixture
def stream(client, name):
    """A stream for which `client` has publisher 0."""
    assert client.create(name) == Code.OK
    assert client.declare_publisher(name) == Code.OK
    return name


def put(peer, path, body):
    request = urllib.request.Request(
        f"http://127.0.0.1:{peer.ports['http']}/api/{path}", json.dumps(body).encode(), method="PUT"
    )
    request.add_header("content-type", "application/json")
    request.add_header("authorization", "Basic " + base64.b64encode(b"guest:guest").decode())
    urllib.request.urlopen(request, timeout=10).close()


def add_user(peer, user, configure="", write="", read=""):
    put(peer, f"users/{user}", {"password": "secret", "tags": ""})
    put(peer, f"permissions/%2F/{user}", {"configure": configure, "write": write, "read": read})


def statistics(client, stream):
    response = client.request(Key.STREAM_STATS, string(stream))
    assert response.number("H") == Code.OK
    return dict(response.items(lambda: (response.string(), response.number("q"))))


def listed(client, key, fields):
    response = client.request(key, fields)
    return Code(response.number("H")), response.items(response.string)


def test_failed_logins_get_their_code_and_are_disconnected(connect):
    # RabbitMQ delays some of these by 3 s.
    for mechanism, code in [("PLAIN", Code.AUTHENTICATION_FAILURE), ("X", Code.NO_MECHANISM)]:
        client = connect().greet()
        assert client.authenticate("guest", "wrong", mechanism) == code
        with pytest.raises(EOFError):
            client.expect(Key.TUNE)
    client = connect().greet()
    assert client.authenticate("guest", "guest") == Code.OK
    assert client.tune().code(Key.OPEN, string("missing")) == Code.VHOST_FAILURE


def test_the_secret_is_refreshed_but_the_user_stays(stream_peer, client, name):
    assert client.authenticate("guest", "guest") == Code.OK
    assert client.create(name) == Code.OK
    add_user(stream_peer, name)
    assert client.authenticate(name, "secret") == Code.USER_CHANGED


@pytest.mark.isthmus_only
@pytest.mark.parametrize(
    ("claimed", "tags", "is_kept"), [("", "", True), ("payroll", "", False), ("payroll", "impersonator", True)]
)
def test_a_publisher_cannot_claim_another_user_id(stream_peer, connect, stream, claimed, tags, is_kept):
    add_user(stream_peer, stream, write=".*", read=".*")
    put(stream_peer, f"users/{stream}", {"password": "secret", "tags": tags})
    client, claimed = connect().login(stream, "secret"), claimed or stream
    assert client.declare_publisher(stream) == Code.OK
    sent = Message(b"body", user_id=claimed.encode(), properties={"n": 1}, inferred=True).encode()
    client.publish([bytes(sent)])
    assert client.subscribe(stream) == Code.OK
    (entry,), got = client.messages(1), Message()
    got.decode(entry)
    if is_kept:
        assert entry == sent
    else:
        assert not got.user_id
        assert (bytes(got.body), got.properties) == (b"body", {"n": 1, "isthmus-user-id": claimed})


def test_metadata_names_the_advertised_address(stream_peer, client, stream):
    port = stream_peer.ports["stream"]
    assert client.advertised == {"advertised_host": "127.0.0.1", "advertised_port": str(port)}
    r = client.request(Key.METADATA, strings([stream, "missing", stream]))
    assert r.items(lambda: (r.number("H"), r.string(), r.number("I"))) == [(0, "127.0.0.1", port)]
    found = dict(r.items(lambda: (r.string(), r.unpack("HhI"))))
    assert found == {stream: (Code.OK, 0, 0), "missing": (Code.NO_STREAM, -1, 0)}


def test_create_checks_its_arguments(client, name):
    for arguments in [
        {"stream-filter-size-bytes": "15"},
        {"initial-cluster-size": "0"},
        {"queue-leader-locator": "nearest"},
    ]:
        assert client.create(name, arguments) == Code.PRECONDITION_FAILED, arguments
    assert client.create("") == client.create("amq.x") == Code.PRECONDITION_FAILED
    arguments = {"max-age": "7D", "max-length-bytes": "1000000", "unknown": "ignored"}
    arguments |= {"queue-leader-locator": "least-leaders", "initial-cluster-size": "3"}
    assert client.create(name, arguments) == Code.OK
    assert client.create(name, arguments) == Code.STREAM_EXISTS
    assert client.create(name, {"max-age": "1h"}) == Code.PRECONDITION_FAILED


def test_an_ordinary_queue_is_no_stream(stream_peer, client, name):
    with stream_peer.connect() as connection:
        connection.channel().queue_declare(name, durable=True)
        assert client.create(name) == Code.PRECONDITION_FAILED
        assert client.declare_publisher(name) == client.subscribe(name) == Code.NO_STREAM
        assert client.code(Key.DELETE, string(name)) == Code.NO_STREAM
        assert queue_exists(connection, name)


def test_ids_of_publishers_and_subscriptions(client, stream):
    assert client.declare_publisher(stream) == Code.PRECONDITION_FAILED
    assert client.declare_publisher(stream, "a", publisher=1) == Code.OK
    assert client.declare_publisher(stream, "a", publisher=2) == Code.PRECONDITION_FAILED
    assert client.declare_publisher(stream, "a" * 256, publisher=2) == Code.PRECONDITION_FAILED
    assert [client.code(Key.DELETE_PUBLISHER, b"\0") for _ in "12"] == [Code.OK, Code.NO_PUBLISHER]
    client.send_entries({7: sized(b"x")})
    assert client.outcomes(1) == {7: Code.NO_PUBLISHER}
    assert [client.subscribe(stream) for _ in "12"] == [Code.OK, Code.SUBSCRIPTION_EXISTS]
    assert [client.code(Key.UNSUBSCRIBE, b"\0") for _ in "12"] == [Code.OK, Code.NO_SUBSCRIPTION]
    client.credit(1, subscription=9)
    assert client.expect(Key.CREDIT | RESPONSE).unpack("HB") == (Code.NO_SUBSCRIPTION, 9)


def test_any_bytes_come_back_unchanged(client, stream):
    data = b"\0\x53\x75\xa0\x02hi"
    messages = [
        b"",
        b"\x01\0\0plain",
        data,
        data[:-1],
        data * 2,
        b"\0\x53\x77\xc1\x06\x02\xa1\x01k\x54\x07",
        b"\0\x53\x70\xc0\x02\x01\x41" + data + b"\0\x53\x78\xc1\x01\0",
        bytes(range(256)) * 5000,
    ]
    client.publish(messages)
    client.send_entries({n: string("v") + sized(m) for n, m in enumerate(messages)}, version=2)
    assert set(client.outcomes(len(messages)).values()) == {Code.OK}
    assert client.subscribe(stream) == Code.OK
    assert client.messages(2 * len(messages)) == 2 * messages


def test_every_kind_of_offset_and_the_statistics(client, stream):
    assert statistics(client, stream)["committed_chunk_id"] == -1
    for number in range(3):
        client.publish([b"%d" % number])
        # Each gets a timestamp and a chunk of its own.
        time.sleep(0.03)
    found = statistics(client, stream)
    assert [found[f"{which}_chunk_id"] for which in ("first", "last", "committed")] == [0, 2, 2]
    assert client.code(Key.COMMAND_VERSIONS, struct.pack(">IHHH", 1, Key.DELIVER, 1, 2)) == Code.OK
    assert client.subscribe(stream, FIRST) == Code.OK
    chunks = [client.chunk() for _ in range(3)]
    assert [(chunk.offset, chunk.committed) for chunk in chunks] == [(0, 2), (1, 2), (2, 2)]
    assert abs(chunks[0].unix_ms / 1000 - time.time()) < 60
    assert client.code(Key.UNSUBSCRIBE, b"\0") == Code.OK
    starts = [LAST, NEXT, at_offset(1), at_offset(99), at_time(chunks[1].unix_ms), at_time(0)]
    for number, start in enumerate(starts):
        assert client.subscribe(stream, start, credit=1, subscription=number) == Code.OK
    client.publish([b"3"])
    firsts = {chunk.subscription: chunk.offset for chunk in (client.chunk() for _ in starts)}
    assert [firsts[number] for number in range(len(starts))] == [2, 3, 1, 3, 1, 0]


def test_credit_counts_chunks_and_a_replay_has_no_gaps(connect, client, stream):
    messages = [b"%06d" % number * 20 for number in range(30_000)]
    for first in range(0, len(messages), 1000):
        client.publish(messages[first : first + 1000], first)
    reader = connect().login()
    assert reader.subscribe(stream, credit=1) == Code.OK
    received = reader.chunk().messages
    assert not reader.has_received(Key.DELIVER)
    while len(received) < len(messages):
        reader.credit(1)
        chunk = reader.chunk()
        assert chunk.offset == len(received)
        received += chunk.messages
    assert received == messages


def test_deleting_a_stream_ends_its_publishers_and_subscriptions(connect, client, stream):
    reader = connect().login()
    assert reader.subscribe(stream) == Code.OK
    assert connect().login().code(Key.DELETE, string(stream)) == Code.OK
    for each in (client, reader):
        update = each.expect(Key.METADATA_UPDATE)
        assert (update.number("H"), update.string()) == (Code.NOT_AVAILABLE, stream)
    client.send_entries({1: sized(b"x")})
    assert client.outcomes(1) == {1: Code.NO_PUBLISHER}
    assert reader.code(Key.UNSUBSCRIBE, b"\0") == Code.NO_SUBSCRIPTION
    assert client.code(Key.DELETE, string(stream)) == Code.NO_STREAM


def test_permissions(stream_peer, connect, stream):
    def attempts(user):
        client = connect().login(user, "secret")
        client.send(Key.STORE_OFFSET, string(user) + string(stream) + struct.pack(">Q", 5))
        return [
            client.declare_publisher(stream),
            client.subscribe(stream),
            client.code(Key.STREAM_STATS, string(stream)),
            client.create(stream),
            client.code(Key.DELETE, string(stream)),
            client.create_super_stream(f"{stream}-super", {f"{stream}-0": "0"}),
        ]

    refused = Code.ACCESS_REFUSED
    add_user(stream_peer, writer := f"{stream}-writer", write=".*")
    add_user(stream_peer, reader := f"{stream}-reader", read=".*")
    assert attempts(writer) == [Code.OK] + [refused] * 5
    assert attempts(reader) == [refused, Code.OK, Code.OK] + [refused] * 3
    client = connect().login()
    stored = [client.code(Key.QUERY_OFFSET, string(u) + string(stream)) for u in (writer, reader)]
    assert stored == [Code.NO_OFFSET, Code.OK]


def test_super_streams(stream_peer, client, name):
    partitions = {f"{name}-b": "east", f"{name}-a": "west"}
    assert client.create(f"{name}-taken") == Code.OK
    assert client.create_super_stream(name, partitions | {"amq.x": "x"}) == Code.PRECONDITION_FAILED
    assert client.create_super_stream(name, {f"{name}-taken": "x"}) == Code.STREAM_EXISTS
    assert listed(client, Key.PARTITIONS, string(name)) == (Code.NO_STREAM, [])
    assert client.create_super_stream(name, partitions) == Code.OK
    assert client.create_super_stream(name, {f"{name}-c": "x"}) == Code.STREAM_EXISTS
    assert listed(client, Key.PARTITIONS, string(name)) == (Code.OK, list(partitions))
    assert listed(client, Key.ROUTE, string("west") + string(name)) == (Code.OK, [f"{name}-a"])
    assert listed(client, Key.ROUTE, string("north") + string(name)) == (Code.OK, [])
    with stream_peer.connect() as connection:
        connection.channel().basic_publish(name, "west", b"routed")
        assert client.subscribe(f"{name}-a") == Code.OK
        assert client.messages(1)[0].endswith(b"routed")
        deleted = [client.code(Key.DELETE_SUPER_STREAM, string(name)) for _ in "12"]
        assert deleted == [Code.OK, Code.NO_STREAM]
        assert not exchange_exists(connection, name)
        assert not any(queue_exists(connection, partition) for partition in partitions)


def test_a_single_active_consumer_takes_over_where_it_says(connect, client, stream):
    client.publish([b"0"])
    client.publish([b"1"])
    group = {"single-active-consumer": "true", "name": "group"}
    assert client.subscribe(stream, FIRST, {"single-active-consumer": "true"}) != Code.OK
    first, second = connect().login(), connect().login()
    assert first.subscribe(stream, FIRST, group) == second.subscribe(stream, NEXT, group) == Code.OK
    correlation, _, is_active = first.consumer_update()
    assert is_active
    assert not first.has_received(Key.DELIVER)
    first.consumer_updated(correlation)
    assert first.messages(2) == [b"0", b"1"]
    assert not second.has_received(Key.CONSUMER_UPDATE)
    first.close()
    correlation, _, is_active = second.consumer_update()
    assert is_active
    second.consumer_updated(correlation, at_offset(1))
    assert second.messages(1) == [b"1"]


def test_a_partition_moves_only_after_its_consumer_has_stepped_down(connect, client, name):
    assert client.create_super_stream(name, {f"{name}-0": "0", f"{name}-1": "1"}) == Code.OK
    group = {"single-active-consumer": "true", "name": "group", "super-stream": name}
    first, second = connect().login(), connect().login()
    for number in (0, 1):
        assert first.subscribe(f"{name}-{number}", FIRST, group, subscription=number) == Code.OK
        correlation, *update = first.consumer_update()
        assert update == [number, True]
        first.consumer_updated(correlation)
    for number in (0, 1):
        assert second.subscribe(f"{name}-{number}", FIRST, group, subscription=number) == Code.OK
    correlation, *update = first.consumer_update()
    assert update == [1, False]
    assert not second.has_received(Key.CONSUMER_UPDATE)
    first.consumer_updated(correlation)
    correlation, *update = second.consumer_update()
    assert update == [1, True]
    second.consumer_updated(correlation)
    assert client.declare_publisher(f"{name}-1") == Code.OK
    client.publish([b"moved"])
    assert second.messages(1) == [b"moved"]
    assert not first.has_received(Key.DELIVER)
    assert second.code(Key.UNSUBSCRIBE, b"\x01") == Code.OK
    assert first.consumer_update()[1:] == (1, True)


def test_an_unknown_frame_closes_the_connection(client):
    client.send(0x7F, b"\0\0\0\x01")
    assert client.closing_code() == Code.UNKNOWN_FRAME
