"""Bridges over AMQP 1.0."""

import uuid

from proton import Message, byte, short, timestamp

from proxies import Link
from rawamqp10 import connect, frame, plain
from sites import DUPLICATE, Client, Json, Site, assert_at_least_once, numbers, until


def end(which: str, uri: str, address: str) -> Json:
    return {f"{which}_protocol": "amqp10", f"{which}_uri": uri, f"{which}_address": address}


def test_amqp10_there_and_back_keeps_order(near: Site, far: Client, name: str) -> None:
    bodies = [b"", bytes(range(256)) * 2000, *numbers(1200)]
    near.fill(name, bodies, headers={"text": "é", "n": 7}, correlation_id="c", user_id="guest")
    near.bridge("out", src_queue=name, **end("dest", far.uri(), name))
    near.bridge("in", dest_queue=f"{name}.back", **end("src", far.uri(), name))
    got = near.take(f"{name}.back", len(bodies))
    assert [message.body for message in got] == bodies
    first = got[0].properties
    assert (first.correlation_id, first.delivery_mode, first.user_id) == ("c", 2, None)
    assert (first.headers["text"], first.headers["n"]) == ("é", 7)
    assert DUPLICATE not in first.headers


def test_amqp10_lost_outcomes_lose_nothing(near: Site, far: Client, name: str) -> None:
    with Link(far.ports["amqp"]) as link:
        near.bridge(name, src_queue=name, **end("dest", f"amqp://{link.address}", name))
        near.wait_open(name)
        near.publish(name, numbers(1))
        near.wait(name, forwarded=1)
        link.muted.add("server")
        near.publish(name, numbers(50)[1:])
        until(lambda: far.count(name) > 1)
        assert near.status(name)["counts"]["forwarded"] == 1
        link.cut()
        near.wait(name, forwarded=50)
    got = far.take(name, 51)
    assert list(dict.fromkeys(message.body for message in got)) == numbers(50)
    # RabbitMQ 3 does not show annotations to AMQP 0-9-1.
    if isinstance(far, Site):
        assert_at_least_once(got, 50, repeated_max=49)


def test_amqp10_lost_settlements_repeat_nothing(near: Site, far: Client, name: str) -> None:
    far.fill(name, [b"first"])
    with Link(far.ports["amqp"]) as link:
        near.bridge(name, dest_queue=name, **end("src", f"amqp://{link.address}", name))
        near.wait(name, forwarded=1)
        link.muted.add("client")
        far.publish(name, numbers(50), groups=1)
        near.wait(name, forwarded=51)
        link.cut()
        near.wait(name, deduplicated=50)
        until(lambda: near.notes(name) == 0)
    assert [body for body in near.bodies(name, 51) if body != b"first"] == numbers(50)


def test_notes_go_although_the_server_loses_its_end(near: Site, far: Site, name: str) -> None:
    """The bridge ends a session to confirm its settlements. RabbitMQ 3 does not always answer."""
    far.fill(name, numbers(50), groups=1)
    with Link(far.ports["amqp"]) as link:
        link.to_lose = [frame(b"\0\x53\x17\xc0\1\0", channel) for channel in (1, 2)]
        near.bridge(name, dest_queue=name, **end("src", f"amqp://{link.address}", name))
        near.wait(name, forwarded=50)
        until(lambda: near.notes(name) == 0)
        assert not link.to_lose
        assert len(link.sockets) == 2, "the bridge has reconnected"
    assert near.bodies(name, 50) == numbers(50)


def test_a_map_message_keeps_its_types(near: Site, far: Site, name: str) -> None:
    sent = Message(
        {"n": short(1)},
        id=uuid.uuid4(),
        reply_to="topic://answers",
        user_id=b"guest",
        properties={"at": timestamp(5)},
        annotations={"x-opt-jms-msg-type": byte(2)},
    )
    near.bridge("in", dest_queue=name, **end("src", far.uri(), name))
    near.bridge("out", src_queue=name, **end("dest", far.uri(), f"queue://{name}.back"))
    with connect(far.ports["amqp"]) as client:
        client.put(name, sent)
        got = client.receive(client.receiver(f"{name}.back", 1)).message
    assert (got.id, got.reply_to, plain(got.user_id)) == (sent.id, sent.reply_to, b"")
    values = [got.body["n"], got.properties["at"], got.annotations["x-opt-jms-msg-type"]]
    assert [(type(each), each) for each in values] == [(short, 1), (timestamp, 5), (byte, 2)]


def test_a_topic_is_subscribed_to_durably(near: Site, far: Site, name: str) -> None:
    def subscriptions() -> set[str]:
        return {each["name"] for each in far.api("GET", "queues") if "jms-sub" in each["name"]}

    # The broker is shared with other tests, which leave theirs.
    others = subscriptions()
    near.bridge(name, dest_queue=name, **end("src", far.uri(), f"topic://{name}.>"))
    near.wait_open(name)
    [own] = until(lambda: subscriptions() - others)
    near.act(name, "pause")
    near.wait(name, "paused")
    far.publish(f"{name}.a", [b"while paused"], "amq.topic")
    assert near.ask("DELETE", f"parameters/shovel/%2F/{name}")[0] == 412
    near.act(name, "resume")
    assert near.bodies(name, 1) == [b"while paused"]
    near.wait(name, "idle")
    near.api("DELETE", f"parameters/shovel/%2F/{name}")
    until(lambda: own not in subscriptions())


def test_refused_messages_wait(near: Site, far: Site, name: str) -> None:
    near.fill(name, numbers(2))
    near.bridge(name, src_queue=name, **end("dest", far.uri(), f"/exchanges/amq.direct/{name}"))
    near.wait(name, "unroutable", forwarded=0)
    far.declare(name, x_max_length=1, x_overflow="reject-publish")
    with far.channel() as channel:
        channel.queue_bind(name, "amq.direct", name)
    near.wait(name, "full", forwarded=1)
    assert sorted(far.bodies(name, 1) + far.bodies(name, 1)) == numbers(2)


def test_mistakes_are_explained(near: Site, far: Site, name: str) -> None:
    status, answer = near.try_bridge(name, src_queue=name, **end("dest", far.uri(), ""))
    assert (status, "dest-address" in answer["reason"]) == (400, True)
    wrong = far.uri().replace(":guest", ":wrong")
    for bridge, uri, reason in [("a", wrong, "PLAIN login"), ("b", far.uri(), "amqp:not-found")]:
        near.bridge(bridge, src_queue=name, **end("dest", uri, "/queues/missing"))
        assert reason in near.wait(bridge, "refused")["reason"]


def test_a_pair_of_topic_bridges_makes_no_echo(near: Site, far: Site, name: str) -> None:
    topic = f"topic://{name}"
    near.bridge("in", dest_exchange="amq.topic", **end("src", far.uri(), topic))
    near.bridge(
        "out", src_exchange="amq.topic", src_exchange_key=name, **end("dest", far.uri(), topic)
    )
    for site, way in ((near, "in"), (far, "out")):
        site.bind(name, "amq.topic", name)
        near.wait_open(way)
    near.publish(name, [b"near"], "amq.topic")
    far.publish(name, [b"far"], "amq.topic")
    for way in ("in", "out"):
        near.wait(way, forwarded=1, looped=1)
    assert sorted(near.bodies(name, 2)) == sorted(far.bodies(name, 2)) == [b"far", b"near"]


def test_sections_are_set_as_by_a_shovel(near: Site, far: Site, name: str) -> None:
    near.fill(name, [b"a"], headers={"site": "old"})
    keys = {"src_queue": name, **end("dest", far.uri(), name)}
    assert near.try_bridge(name, dest_properties={"colour": "red"}, **keys)[0] == 400
    near.bridge(
        name,
        dest_application_properties={"site": "new", "x-n": 1},
        dest_message_annotations={"x-via": "bridge"},
        dest_properties={"subject": "s", "group_id": "g", "reply_to_group_id": "r"},
        **keys,
    )
    with connect(far.ports["amqp"]) as client:
        got = client.receive(client.receiver(name, 1)).message
    assert (got.properties, got.annotations["x-via"]) == ({"site": "new", "x-n": 1}, "bridge")
    assert (got.subject, got.group_id, got.reply_to_group_id) == ("s", "g", "r")
