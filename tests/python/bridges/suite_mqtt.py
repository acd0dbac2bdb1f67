"""Bridges over MQTT."""

import pytest

from mqttclient import Client as Device
from proxies import Link
from sites import Client, Site, numbers, until


@pytest.mark.parametrize("version", ["5.0", "3.1.1"])
def test_there_and_back_while_the_subscriber_is_away(
    near: Site, far: Client, name: str, version: str
) -> None:
    uri = far.uri("mqtt")
    near.bridge(
        name,
        src_protocol="mqtt",
        src_uri=uri,
        src_topics=[f"{name}/#"],
        src_version=version,
        dest_queue=f"{name}.back",
    )
    near.wait_open(name)
    near.act(name, "pause")
    near.wait(name, "paused")
    near.fill(name, numbers(300), headers={"n": 7}, content_type="a/b")
    near.bridge(
        "out",
        src_queue=name,
        dest_protocol="mqtt",
        dest_uri=uri,
        dest_version=version,
        dest_topic="${topic}/a.b",
    )
    assert near.wait("out", forwarded=300)["last_error"] is None
    near.act(name, "resume")
    got = near.take(f"{name}.back", 300)
    assert [message.body for message in got] == numbers(300)
    assert (got[0].headers.get("n"), got[0].properties.content_type) == (
        (7, "a/b") if version == "5.0" else (None, None)
    )


def test_deleting_a_stopped_bridge_with_its_session_needs_permanent(near: Site, far: Client, name: str) -> None:
    near.bridge(name, src_protocol="mqtt", src_uri=far.uri("mqtt"), src_topics=f"{name}/#", dest_queue=name)
    near.wait_open(name)
    near.act(name, "pause")
    near.wait(name, "paused")
    for method, path in [
        ("DELETE", f"parameters/shovel/%2F/{name}"),
        ("DELETE", f"shovels/vhost/%2F/{name}?permanent=false"),
        ("POST", f"bridges/%2F/{name}/delete"),
    ]:
        status, answer = near.ask(method, path)
        assert status == 412 and "may have a backlog" in answer["reason"]
    near.api("DELETE", f"parameters/shovel/%2F/{name}?permanent=true")
    assert near.ask("GET", f"parameters/shovel/%2F/{name}")[0] == 404


def test_both_directions_do_not_loop(near: Site, far: Client, name: str) -> None:
    uri = far.uri("mqtt")
    near.bind(name, "amq.topic", f"{name}.#")
    near.bridge(f"{name}-in", src_protocol="mqtt", src_uri=uri, src_topics=f"{name}/#")
    near.bridge(
        f"{name}-out",
        src_exchange="amq.topic",
        src_exchange_key=f"{name}.#",
        dest_protocol="mqtt",
        dest_uri=uri,
    )
    for way in ("in", "out"):
        near.wait_open(f"{name}-{way}")
    for site, payload in ((near, b"near"), (far, b"far")):
        with Device(site.ports["mqtt"]) as device:
            device.publish(f"{name}/a", payload)
    for way in ("in", "out"):
        near.wait(f"{name}-{way}", forwarded=1, looped=1)
    assert near.bodies(name, 2) == [b"near", b"far"]


def test_retained_messages_come_once_and_can_be_cleared(near: Site, far: Client, name: str) -> None:
    near.bind(name, "amq.topic", f"{name}.#")
    with Device(far.ports["mqtt"]) as device:
        for topic in ("kept", "cleared"):
            device.publish(f"plant/{name}/{topic}", b"on", retain=True)
        near.bridge(
            name,
            src_protocol="mqtt",
            src_uri=far.uri("mqtt"),
            src_topics=f"plant/{name}/#",
            src_strip_prefix="plant/",
        )
        near.wait(name, forwarded=2)
        near.act(name, "pause")
        near.wait(name, "paused")
        near.act(name, "resume")
        near.wait_open(name)
        device.publish(f"plant/{name}/cleared", b"", retain=True)
    assert near.bodies(name, 3) == [b"on", b"on", b""]
    with Device(near.ports["mqtt"]) as device:
        device.subscribe(f"{name}/#")
        assert device.receive().topic == f"{name}/kept"
        assert device.receives_nothing()


def test_what_mqtt_cannot_carry_is_dead_lettered(near: Site, far: Client, name: str) -> None:
    near.fill(name, [b"wildcard"], headers={"to": "a/#"})
    near.fill(name, [bytes(3 << 20), b"fine"], headers={"to": "a"})
    near.bridge(
        name,
        src_queue=name,
        dest_protocol="mqtt",
        dest_uri=far.uri("mqtt"),
        dest_topic="${header.to}",
    )
    near.wait(name, forwarded=1, rejected=2)


@pytest.mark.parametrize(("exchange", "result"), [("amq.topic", "unroutable"), ("amq.direct", "rejected")])
def test_only_a_topic_without_subscribers_drops(near: Site, far: Client, name: str, exchange: str, result: str) -> None:
    near.bridge(name, src_protocol="mqtt", src_uri=far.uri("mqtt"), src_topics=name, dest_exchange=exchange)
    near.wait_open(name)
    with Device(far.ports["mqtt"]) as device:
        device.publish(name, b"a", 1)
    near.wait(name, **{"unroutable": 0, "rejected": 0, result: 1})


def test_lost_pubacks_repeat_nothing(near: Site, far: Client, name: str) -> None:
    with Link(far.ports["mqtt"]) as link:
        near.bridge(
            name,
            src_protocol="mqtt",
            src_uri=f"mqtt://{link.address}",
            src_topics=name,
            dest_queue=f"{name}.back",
        )
        near.wait_open(name)
        link.muted.add("client")
        near.fill(name, numbers(3))
        near.bridge("out", src_queue=name, dest_protocol="mqtt", dest_uri=far.uri("mqtt"))
        near.wait(name, forwarded=3)
        link.cut()
        near.wait(name, deduplicated=3)
        until(lambda: near.notes(name) == 0)
    assert near.bodies(f"{name}.back", 3) == numbers(3)


def test_a_lost_session_is_reported(near: Site, far: Client, name: str) -> None:
    with Link(far.ports["mqtt"]) as link:
        source = {"src_protocol": "mqtt", "src_uri": f"mqtt://{link.address}", "src_topics": name}
        near.bridge(name, src_client_id=name, dest_queue=name, **source)
        near.wait_open(name)
        assert "lost the bridge's session" not in near.log()
        # A clean start ends the session.
        with link.outage(), Device(far.ports["mqtt"], client_id=name):
            pass
        until(lambda: "lost the bridge's session" in near.log())
