"""Streams in the management API: RabbitMQ's routes, which are compared with it, and our own."""

import asyncio
import time
from datetime import UTC, datetime
from urllib.parse import quote

import pytest
import rstream

from helpers import eventually
from test_management import ask

# RabbitMQ updates its statistics every 5 s.
STATISTICS_S = 30


def get(peer, path):
    answer = ask(peer, "GET", path)
    assert answer.status == 200, (path, answer.json)
    return answer.json


def publish(peer, stream, bodies):
    with peer.connect() as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for body in bodies:
            channel.basic_publish("", stream, body)


def numbers(count):
    return [str(number) for number in range(count)]


def consume(connection, stream, prefetch=1, **arguments):
    """Starts a consumer that acknowledges nothing, and returns the list of the offsets it gets."""
    offsets, channel = [], connection.channel()
    channel.basic_qos(prefetch_count=prefetch)
    channel.basic_consume(
        stream,
        lambda _channel, _method, given, _body: offsets.append(given.headers["x-stream-offset"]),
        arguments={"x-stream-" + key.replace("_", "-"): value for key, value in arguments.items()},
    )
    return offsets


def wait_for(connection, condition):
    eventually(lambda: connection.process_data_events(0.01) or condition())


def test_a_stream_is_a_queue_of_its_type(stream_peer):
    peer, path = stream_peer, "queues/%2F/api-typed"
    arguments = {"x-queue-type": "stream", "x-max-age": "1h"}
    assert ask(peer, "PUT", path, {"durable": False, "arguments": arguments}).status == 400
    assert ask(peer, "PUT", path, {"durable": True, "arguments": arguments}).status == 201
    policy = {"pattern": "^api-typed$", "apply-to": "streams", "definition": {"max-age": "2x"}}
    assert ask(peer, "PUT", "policies/%2F/api-typed", policy).status == 400
    policy["definition"] = {"max-age": "2h", "max-length-bytes": 10**9}
    assert ask(peer, "PUT", "policies/%2F/api-typed", policy).status == 201
    message = {"routing_key": "api-typed", "properties": {}, "payload": "a"}
    message["payload_encoding"] = "string"
    assert ask(peer, "POST", "exchanges/%2F/amq.default/publish", message).json["routed"]
    node = get(peer, "overview")["node"]
    nodes = [each["name"] for each in get(peer, "nodes")]
    expected = {
        "type": "stream",
        "arguments": arguments,
        "messages_ready": 1,
        "policy": "api-typed",
        "effective_policy_definition": policy["definition"],
        "leader": node,
        "members": nodes,
        "online": nodes,
        "readers": {node: 1},
    }
    with peer.connect() as connection:
        consume(connection, "api-typed")
        eventually(lambda: expected.items() <= get(peer, path).items(), STATISTICS_S)
        [listed] = get(peer, "queues?page=1&name=api-typed")["items"]
        assert expected.items() <= listed.items()
        # Its one message may not be in a segment yet.
        assert listed["segments"] in (0, 1)
    assert ask(peer, "DELETE", f"{path}/contents").status == 400
    for mode in "ack_requeue_true", "ack_requeue_false":
        refused = ask(peer, "POST", f"{path}/get", {"count": 1, "ackmode": mode, "encoding": "auto"})
        assert refused.status == 400
        assert "not supported by stream" in refused.json["reason"]
    flags = {flag["name"] for flag in get(peer, "feature-flags") if flag["state"] == "enabled"}
    assert {"stream_queue", "stream_filtering", "stream_single_active_consumer"} <= flags
    assert ask(peer, "DELETE", path).status == 204


def test_super_streams_are_created_and_exported(stream_peer):
    def put(name, body):
        return ask(stream_peer, "PUT", f"stream/super-streams/%2F/{name}", body).status

    assert put("api-numbered", {"partitions": "2"}) == 204
    assert put("api-numbered", {"partitions": 2}) == 400
    arguments = {"max-age": "1h", "max-length-bytes": "5000000"}
    assert put("api-keyed", {"binding-keys": "us, eu", "arguments": arguments}) == 204
    for wrong in {}, {"partitions": 0}, {"partitions": 1, "binding-keys": "a"}:
        assert put("api-wrong", wrong) == 400
    exported = get(stream_peer, "definitions")
    exchanges = {one["name"]: (one["type"], one["arguments"]) for one in exported["exchanges"]}
    assert exchanges["api-keyed"] == ("direct", {"x-super-stream": True})
    bindings = {
        one["destination"]: (one["routing_key"], one["arguments"]["x-stream-partition-order"])
        for one in exported["bindings"]
        if one["source"] in {"api-numbered", "api-keyed"}
    }
    assert bindings == {
        "api-numbered-0": ("0", 0),
        "api-numbered-1": ("1", 1),
        "api-keyed-us": ("us", 0),
        "api-keyed-eu": ("eu", 1),
    }
    [partition] = [one for one in exported["queues"] if one["name"] == "api-keyed-eu"]
    expected = {"x-queue-type": "stream", "x-max-age": "1h", "x-max-length-bytes": 5_000_000}
    assert expected.items() <= partition["arguments"].items()


def check_protocol_clients(peer, stream):
    def of_stream(path):
        return [one for one in get(peer, path) if one["queue"] == {"name": stream, "vhost": "/"}]

    def check(kind, expected):
        def current():
            return [one for one in of_stream(f"stream/{kind}") if expected.items() <= one.items()]

        eventually(current, STATISTICS_S)
        details = current()[0]["connection_details"]
        assert (details["user"], details["peer_host"]) == ("guest", "127.0.0.1")
        connection = f"stream/connections/%2F/{quote(details['name'], safe='')}"
        assert get(peer, connection)["protocol"] == "stream"
        for path in f"stream/{kind}/%2F", f"{connection}/{kind}":
            assert len(of_stream(path)) == 1
        for path in "stream/connections", "stream/connections/%2F":
            assert details["name"] in {one["name"] for one in get(peer, path)}
            assert {one["protocol"] for one in get(peer, path)} == {"stream"}

    with peer.connect():
        check("publishers", {"reference": "shop", "published": 5, "confirmed": 5, "errored": 0})
    consumer = {"consumed": 5, "offset": 4, "active": True, "activity_status": "up"}
    check("consumers", consumer | {"properties": {"name": "billing"}})
    assert len(get(peer, f"stream/publishers/%2F/{stream}")) == 1
    tracking = {"offsets": {"billing": 2}, "writers": {"shop": 5}}
    eventually(lambda: get(peer, f"stream/%2F/{stream}/tracking") == tracking)
    for missing in "publishers/%2F/no", "consumers/no", "%2F/no/tracking", "connections/%2F/no":
        assert ask(peer, "GET", f"stream/{missing}").status == 404


def test_clients_of_the_stream_protocol_are_listed(stream_peer):
    stream = stream_peer.declare("api-clients")
    login = {"port": stream_peer.ports["stream"], "username": "guest", "password": "guest"}

    async def run():
        consumer = rstream.Consumer("127.0.0.1", **login)
        async with rstream.Producer("127.0.0.1", **login) as producer, consumer:
            for _ in range(5):
                await producer.send_wait(stream, b"a", publisher_name="shop")
            await consumer.subscribe(stream, lambda *_: None, properties={"name": "billing"})
            await consumer.store_offset(stream, "billing", 2)
            await asyncio.to_thread(check_protocol_clients, stream_peer, stream)

    asyncio.run(run())
    if stream_peer.isthmus:
        path = f"streams/%2F/{stream}/publishers"
        assert get(stream_peer, path) == [{"name": "shop", "publishing_id": 5}]
        assert [ask(stream_peer, "DELETE", f"{path}/shop").status for _ in "12"] == [204, 404]
        assert get(stream_peer, "activity")[0]["changes"][0]["kind"] == "stream_publisher"


@pytest.mark.isthmus_only
def test_consumers_that_stand_by_have_no_lag_and_miss_nothing(stream_peer):
    peer, stream = stream_peer, stream_peer.declare("api-standby", max_length_bytes=1_000)
    login = {"port": peer.ports["stream"], "username": "guest", "password": "guest"}
    single = {"single-active-consumer": "true", "name": "billing"}

    async def start(*_):
        return rstream.OffsetSpecification(rstream.OffsetType.FIRST, 0)

    def check():
        with peer.connect() as connection:
            for _ in range(2):
                consume(connection, stream, prefetch=100, consumer_name="audit")
            path = f"streams/%2F/{stream}"
            # A few at a time, so that the active consumers cannot be overtaken.
            for _ in range(4):
                publish(peer, stream, ["a" * 100] * 5)
                wait_for(connection, lambda: get(peer, path)["max_lag"] == 0)
            eventually(lambda: get(peer, path)["trimmed"])
            assert get(peer, path)["missed"] == 0
            consumers = get(peer, f"consumers/%2F?queue={stream}")
        states = sorted((one["consumer_name"], one["active"]) for one in consumers)
        assert states == [("audit", False), ("audit", True), ("billing", False), ("billing", True)]

    async def run():
        first, second = (rstream.Consumer("127.0.0.1", **login) for _ in range(2))
        async with first, second:
            for consumer in first, second:
                await consumer.subscribe(
                    stream,
                    lambda *_: None,
                    initial_credit=100,
                    properties=single,
                    consumer_update_listener=start,
                )
            await asyncio.to_thread(check)

    asyncio.run(run())


@pytest.mark.isthmus_only
def test_a_stream_is_listed_with_its_retention_and_lag(stream_peer):
    peer, stream = stream_peer, stream_peer.declare("api-listed", max_age="2h")
    policy = {"pattern": "^api-listed$", "definition": {"max-age": "1h", "max-length-bytes": 9999}}
    assert ask(peer, "PUT", "policies/%2F/api-listed", policy).status == 201
    publish(peer, stream, numbers(10))
    with peer.connect() as connection:
        offsets = consume(connection, stream, prefetch=3, offset="first")
        wait_for(connection, lambda: len(offsets) == 3)
        shown = get(peer, f"streams/%2F/{stream}")
        expected = {"messages": 10, "first_offset": 0, "next_offset": 10, "max_lag": 7}
        expected |= {"max_age_seconds": 3600, "max_bytes": 9999, "consumers": 1}
        assert expected.items() <= shown.items()
        assert shown["first_timestamp"] <= shown["last_timestamp"]
        [listed] = get(peer, "streams?page=1&name=api-listed&sort=max_lag")["items"]
        assert expected.items() <= listed.items()
        [consumer] = get(peer, f"consumers/%2F?queue={stream}")
        assert (consumer["next_offset"], consumer["lag"]) == (3, 7)
    assert ask(peer, "PUT", "queues/%2F/api-listed-queue", {}).status == 201
    assert ask(peer, "GET", "streams/%2F/api-listed-queue").status == 404
    queues = get(peer, "queues?page=1&name=api-listed&without=stream")["items"]
    assert [queue["name"] for queue in queues] == ["api-listed-queue"]
    groups = get(peer, "search?q=api-listed")["groups"]
    assert [one["items"][0]["name"] for one in groups if one["kind"] == "stream"] == [stream]
    nodes = get(peer, f"flow/%2F?focus=queue:{stream}")["nodes"]
    [node] = [one for one in nodes if one["kind"] == "queue"]
    assert (node["messages"], node["stream_messages"]) == (0, 10)


@pytest.mark.isthmus_only
def test_messages_are_browsed_by_offset_and_time(stream_peer):
    peer, stream = stream_peer, stream_peer.declare("api-browsed")
    path = f"streams/%2F/{stream}/messages"
    assert get(peer, path) == {"messages": [], "next": None, "looked_at": 0, "remaining": 0}
    publish(peer, stream, [number.ljust(250_000) for number in numbers(30)])
    eventually(lambda: get(peer, f"streams/%2F/{stream}")["segments"])
    [listed] = get(peer, f"queues?page=1&name={stream}")["items"]
    assert listed["segments"] > 0
    time.sleep(0.01)
    publish(peer, stream, ["30"])
    seen, start = [], "first"
    while start is not None:
        page = get(peer, f"{path}?from={start}&limit=7&truncate=2")
        seen, start = seen + page["messages"], page["next"]
    assert [(one["offset"], one["payload"].strip()) for one in seen] == list(enumerate(numbers(31)))
    for offset in 3, 30:
        ms = seen[offset]["appended_at"]
        at = datetime.fromtimestamp(ms / 1000, UTC).isoformat(timespec="milliseconds")
        [found] = get(peer, f"{path}?from={quote(at)}&limit=1")["messages"]
        assert found["offset"] == min(one["offset"] for one in seen if one["appended_at"] == ms)
    assert get(peer, f"{path}?from=31")["messages"] == []
    for wrong in "from=yesterday", "limit=0", "truncate=99999999":
        refused = ask(peer, "GET", f"{path}?{wrong}")
        assert (refused.status, wrong.split("=")[0] in refused.json["reason"]) == (400, True)
    assert ask(peer, "GET", f"queues/%2F/{stream}/messages").status == 400
    act = {"do": "delete", "all": True}
    assert ask(peer, "POST", f"queues/%2F/{stream}/messages/act", act).status == 400


@pytest.mark.isthmus_only
def test_a_stored_offset_is_reset_and_deleted(stream_peer):
    peer, stream = stream_peer, stream_peer.declare("api-offsets")
    path = f"streams/%2F/{stream}/offsets"
    publish(peer, stream, numbers(10))
    for to, offset in ("first", 0), ("next", 10), (4, 4), ("99", 10), ("1h", 0), ("last", 9):
        answer = ask(peer, "PUT", f"{path}/billing", {"to": to}).json
        assert (answer["next_offset"], answer["lag"]) == (offset, 10 - offset)
    for wrong in {}, {"to": -1}, {"to": "soon"}:
        assert ask(peer, "PUT", f"{path}/billing", wrong).status == 400
    with peer.connect() as connection:
        offsets = consume(connection, stream, consumer_name="billing")
        wait_for(connection, lambda: offsets == [9])
        assert ask(peer, "PUT", f"{path}/billing", {"to": 2}).json["previous_offset"] == 9
        wait_for(connection, lambda: offsets == [9, 2])
        assert "in use" in ask(peer, "DELETE", f"{path}/billing").json["reason"]
    page = get(peer, f"{path}?page=1&sort=lag")
    assert page["items"] == [{"name": "billing", "next_offset": 2, "lag": 8, "missed": 0}]
    eventually(lambda: ask(peer, "DELETE", f"{path}/billing").status == 204)
    assert ask(peer, "DELETE", f"{path}/billing").status == 404
    entries = get(peer, "activity?page=1&name=stream_offset")["items"][:2]
    assert [(one["changes"][0]["action"], one["changes"][0]["name"]) for one in entries] == [
        ("deleted", f"{stream}: billing"),
        ("changed", f"{stream}: billing (offset 2)"),
    ]
    assert not any(one["can_undo"] for one in entries)


@pytest.mark.isthmus_only
def test_permissions_apply_and_a_refused_super_stream_leaves_nothing(stream_peer):
    peer, user, path = stream_peer, "api-limited:secret", "stream/super-streams/%2F/api-own"
    ask(peer, "PUT", "users/api-limited", {"password": "secret", "tags": "management"})
    rights = {"configure": "^api-own(-[01])?$", "write": "^api-own", "read": "^api-own"}
    ask(peer, "PUT", "permissions/%2F/api-limited", rights)
    other = f"streams/%2F/{peer.declare('api-other')}"
    ask(peer, "PUT", f"{other}/offsets/billing", {"to": 0})
    assert ask(peer, "GET", f"{other}/offsets", user=user).status == 200
    assert ask(peer, "GET", f"{other}/messages", user=user).status == 403
    assert ask(peer, "PUT", f"{other}/offsets/billing", {"to": 0}, user=user).status == 403
    assert ask(peer, "DELETE", f"{other}/offsets/billing", user=user).status == 403

    def streams():
        return [one["name"] for one in get(peer, "streams?page=1&name=api-own")["items"]]

    assert ask(peer, "PUT", path, {"partitions": 3}, user=user).status == 403
    assert (streams(), ask(peer, "GET", "exchanges/%2F/api-own").status) == ([], 404)
    assert ask(peer, "PUT", path, {"partitions": 3}).status == 204
    assert ask(peer, "DELETE", path, user=user).status == 403
    assert [one["name"] for one in get(peer, path)["partitions"]] == streams()
    assert len(streams()) == 3
    assert get(peer, "streams/%2F/api-own-2")["super_stream"] == "api-own"
    # A stream that only gets copies is no partition.
    ask(peer, "POST", "bindings/%2F/e/api-own/q/api-other", {"routing_key": "0"})
    assert ask(peer, "DELETE", path).status == 204
    assert (streams(), ask(peer, "GET", other).status) == ([], 200)
