"""Bridges over AMQP 0-9-1, and within one broker."""

import subprocess
from pathlib import Path

import pytest

from broker import binary
from proxies import Link
from sites import DUPLICATE, Client, Site, assert_at_least_once, numbers, until

PROPERTIES = {
    "content_type": "a/b",
    "priority": 3,
    "correlation_id": "c",
    "reply_to": "r",
    "message_id": "m",
    "timestamp": 1_700_000_000,
    "type": "t",
    "app_id": "a",
}
HEADERS = {"text": "é", "number": 7, "flag": True, "list": [1, "a"], "table": {"a": None}}


@pytest.fixture(params=["remote", "local"])
def target(request: pytest.FixtureRequest, near: Site, far: Site) -> tuple[Client, str]:
    """A destination's broker, and its URI."""
    return (far, far.uri()) if request.param == "remote" else (near, "amqp://")


def test_there_and_back_keeps_order_and_properties(near: Site, far: Client, name: str) -> None:
    bodies = [b"", bytes(range(256)) * 2000, *numbers(1200)]
    near.fill(name, bodies, headers=HEADERS, user_id="guest", **PROPERTIES)
    near.bridge("out", src_queue=name, dest_uri=far.uri(), dest_queue=name)
    near.bridge("in", src_uri=[far.uri()], src_queue=name, dest_queue=f"{name}.back")
    got = near.take(f"{name}.back", len(bodies))
    assert [message.body for message in got] == bodies
    assert vars(got[0].properties) | PROPERTIES == vars(got[0].properties)
    assert got[0].headers | HEADERS | {"isthmus-user-id": "guest"} == got[0].headers
    assert got[0].properties.user_id is None
    assert DUPLICATE not in got[0].headers


def test_unroutable_messages_wait_for_a_binding(
    near: Site, target: tuple[Client, str], name: str
) -> None:
    other, uri = target
    near.fill(name, numbers(100))
    near.bridge(name, src_queue=name, dest_uri=uri, dest_exchange="amq.direct")
    assert (
        f"routes key '{name}' to no queue" in near.wait(name, "unroutable", forwarded=0)["reason"]
    )
    other.bind(f"{name}.to", "amq.direct", name)
    assert other.bodies(f"{name}.to", 100) == numbers(100)


@pytest.mark.parametrize("keys", [{}, {"unroutable": "drop"}])
def test_a_shovel_drops_unroutable_messages_only_on_request(
    near: Site, target: tuple[Client, str], name: str, keys: dict[str, str]
) -> None:
    other, uri = target
    near.bind(name, "amq.direct", f"{name}.unbound")
    near.bind(name, "amq.direct", f"{name}.to")
    near.publish(f"{name}.unbound", [b"unroutable"], "amq.direct")
    near.publish(f"{name}.to", numbers(3), "amq.direct")
    other.bind(f"{name}.out", "amq.topic", f"{name}.to")
    near.bridge(name, src_uri="amqp://", src_queue=name, dest_uri=uri, dest_exchange="amq.topic", **keys)
    if keys:
        near.wait(name, "running", "idle", unroutable=1, forwarded=3, in_flight=0)
    else:
        near.wait(name, "unroutable", unroutable=0)
        other.bind(f"{name}.late", "amq.topic", f"{name}.unbound")
        assert other.bodies(f"{name}.late", 1) == [b"unroutable"]
    assert other.bodies(f"{name}.out", 3) == numbers(3)


def test_a_shovel_keeps_messages_for_a_missing_exchange(
    near: Site, target: tuple[Client, str], name: str
) -> None:
    other, uri = target
    near.api("PUT", f"exchanges/%2F/{name}", {"type": "fanout", "durable": True})
    near.bind(name, name, "")
    near.publish("", numbers(3), name)
    near.api("DELETE", f"exchanges/%2F/{name}")
    near.bridge(name, src_uri="amqp://", src_queue=name, dest_uri=uri)
    assert "no exchange" in near.wait(name, "unroutable", unroutable=0)["reason"]
    near.act(name, "pause")
    near.wait(name, "paused")
    with other.channel() as channel:
        channel.exchange_declare(name, "fanout", durable=True)
    other.bind(f"{name}.to", name, "")
    near.act(name, "resume")
    assert sorted(other.bodies(f"{name}.to", 3)) == numbers(3)


def test_only_the_unroutable_are_dead_lettered(
    near: Site, target: tuple[Client, str], name: str
) -> None:
    other, uri = target
    other.bind(f"{name}.to", "amq.direct", f"{name}.0")
    near.fill(name, numbers(20), groups=2)
    near.bridge(
        name,
        src_queue=name,
        dest_uri=uri,
        dest_exchange="amq.direct",
        dest_exchange_key="${routing_key}.${header.group}",
        unroutable="dead-letter",
    )
    assert other.bodies(f"{name}.to", 10) == numbers(20)[::2]
    assert near.bodies(f"bridge.{name}.dead-letters", 10) == numbers(20)[1::2]


def test_nothing_is_taken_while_the_exchange_is_missing(
    near: Site, target: tuple[Client, str], name: str
) -> None:
    near.fill(name, numbers(3))
    near.bridge(name, src_queue=name, dest_uri=target[1], dest_exchange="missing")
    assert "no exchange 'missing'" in near.wait(name, "refused", backlog=3, in_flight=0)["reason"]


def test_a_missing_exchange_of_one_message_is_unroutable(
    near: Site, target: tuple[Client, str], name: str
) -> None:
    other, uri = target
    other.bind(f"{name}.to", "amq.direct", name)
    for exchange in ("missing", "amq.direct"):
        near.fill(name, [exchange.encode()], headers={"to": exchange})
    near.bridge(
        name, src_queue=name, dest_uri=uri, dest_exchange="${header.to}", unroutable="dead-letter"
    )
    assert set(other.bodies(f"{name}.to", 1)) == {b"amq.direct"}
    assert near.bodies(f"bridge.{name}.dead-letters", 1) == [b"missing"]


def test_transient_messages_reach_all_local_queues_or_none(near: Site, name: str) -> None:
    near.declare(f"{name}.full", x_max_length=2, x_overflow="reject-publish")
    near.api("POST", f"bindings/%2F/e/amq.direct/q/{name}.full", {"routing_key": name})
    near.bind(f"{name}.to", "amq.direct", name)
    near.fill(name, numbers(3))
    near.bridge(
        name,
        src_queue=name,
        dest_exchange="amq.direct",
        dest_publish_properties={"delivery_mode": 1},
    )
    near.wait(name, "full", forwarded=2)
    assert near.bodies(f"{name}.full", 2) == numbers(2)
    near.wait(name, forwarded=3)
    assert near.bodies(f"{name}.to", 3) == numbers(3)


def test_a_paused_bridge_hears_its_new_key(near: Site, name: str) -> None:
    keys = {"src_exchange": "amq.topic", "dest_queue": name}
    near.bridge(name, src_exchange_key="a.*", **keys)
    near.wait_open(name)
    near.act(name, "pause")
    near.bridge(name, src_exchange_key="a.#", **keys)
    path = f"bindings/%2F/e/amq.topic/q/bridge.{name}"
    until(lambda: [binding["routing_key"] for binding in near.api("GET", path)] == ["a.#"])


def test_a_full_queue_holds_the_bridge(near: Site, target: tuple[Client, str], name: str) -> None:
    other, uri = target
    other.declare(f"{name}.to", x_max_length=10, x_overflow="reject-publish")
    near.fill(name, numbers(18))
    near.bridge(name, src_queue=name, dest_uri=uri, dest_queue=f"{name}.to")
    assert near.wait(name, "full", forwarded=10)["counts"]["requests"] < 25
    with other.channel() as channel:
        channel.queue_purge(f"{name}.to")
    assert other.bodies(f"{name}.to", 8) == numbers(18)[10:]


def test_a_message_that_is_too_large_is_dead_lettered(near: Site, far: Client, name: str) -> None:
    near.fill(name, [b"0", bytes(3 << 20), b"1"])
    near.bridge(name, src_queue=name, dest_uri=far.uri(), dest_queue=name)
    near.wait(name, forwarded=2, rejected=1)
    [dead] = near.take(f"bridge.{name}.dead-letters", 1)
    assert len(dead.body) == 3 << 20
    assert "larger than" in dead.headers["x-isthmus-error"]
    assert_at_least_once(far.take(name, 2), 2, repeated_max=1)


def test_a_silent_destination_gets_a_new_connection(near: Site, far: Client, name: str) -> None:
    with Link(far.ports["amqp"]) as link:
        near.bridge(
            name, src_queue=name, dest_uri=f"amqp://{link.address}?heartbeat=1", dest_queue=name
        )
        near.wait_open(name)
        link.muted.add("server")
        near.publish(name, numbers(50))
        assert "silent" in near.wait(name, "retrying", forwarded=0)["reason"]
        link.cut()
        near.wait(name, forwarded=50)
    assert_at_least_once(far.take(name, 50), 50, repeated_max=50)


def test_the_backlog_counts_what_waits_for_the_destination(near, far, name):
    with Link(far.ports["amqp"]) as link:
        near.bridge(name, src_queue=name, dest_uri=f"amqp://{link.address}", dest_queue=name)
        near.wait_open(name)
    near.wait(name, "retrying")
    near.publish(name, numbers(20))
    until(lambda: near.status(name), lambda status: status["backlog"] + status["in_flight"] == 20)


def test_a_deduplicating_queue_confirms_repeated_messages(near, far, name):
    far.declare(name, x_message_deduplication=True)
    with Link(far.ports["amqp"]) as link:
        near.bridge(name, src_queue=name, dest_uri=f"amqp://{link.address}", dest_queue=name)
        near.wait_open(name)
        link.muted.add("server")
        near.publish(name, numbers(50))
        until(lambda: far.count(name) > 0)
        link.cut()
        assert near.wait(name, forwarded=50)["counts"]["repeated"] > 0
    assert far.bodies(name, 50) == numbers(50)


def test_lost_acknowledgements_repeat_nothing(near: Site, far: Client, name: str) -> None:
    with Link(far.ports["amqp"]) as link:
        near.bridge(name, src_uri=f"amqp://{link.address}", src_queue=name, dest_queue=name)
        near.wait_open(name)
        link.muted.add("client")
        far.publish(name, numbers(50), groups=1)
        near.wait(name, forwarded=50)
        assert near.notes(name) == 50
        link.cut()
        near.wait(name, deduplicated=50)
        until(lambda: near.notes(name) == 0)
    assert near.bodies(name, 50) == numbers(50)


def test_an_exchange_is_heard_while_the_bridge_is_away(
    near: Site, target: tuple[Client, str], name: str
) -> None:
    other, uri = target
    keys = {"src_uri": uri, "src_exchange": "amq.topic", "dest_queue": name}
    near.bridge(name, src_exchange_key=f"{name}.a", **keys)
    near.wait_open(name)
    near.act(name, "pause")
    near.wait(name, "paused")
    other.publish(f"{name}.a", [b"while paused"], "amq.topic")
    near.bridge(name, src_exchange_key=f"{name}.b", **keys)
    near.act(name, "resume")
    near.wait_open(name)
    other.publish(f"{name}.a", [b"old key"], "amq.topic")
    other.publish(f"{name}.b", [b"new key"], "amq.topic")
    assert near.bodies(name, 2) == [b"while paused", b"new key"]


def test_deleted_queues_are_declared_again(
    near: Site, target: tuple[Client, str], name: str
) -> None:
    other, uri = target
    near.bridge(
        name, src_exchange="amq.direct", src_exchange_key=name, dest_uri=uri, dest_queue=name
    )
    near.wait_open(name)
    near.api("DELETE", f"queues/%2F/bridge.{name}")
    until(
        lambda: near.api("GET", "bindings"),
        lambda found: f"'routing_key': '{name}'" in str([b for b in found if b["source"]]),
    )
    near.publish(name, [b"first"], "amq.direct")
    near.wait(name, forwarded=1)
    with other.channel() as channel:
        channel.queue_delete(name)
    near.publish(name, [b"second"], "amq.direct")
    assert other.bodies(name, 1) == [b"second"]
    near.api("DELETE", f"shovels/vhost/%2F/{name}")
    until(lambda: near.count(f"bridge.{name}") == -1)


def test_selectors_and_transforms(near: Site, name: str) -> None:
    near.fill(name, [b"us"], headers={"region": "us"})
    near.fill(name, [b"eu"], headers={"region": "eu", "debug-a": 1})
    near.bridge(
        name,
        src_queue=name,
        dest_queue=f"{name}.to",
        filter="region = 'eu'",
        set_headers={"via": "${header.region}-1", "n": 2},
        remove_headers=["debug*"],
        dest_publish_properties={"app_id": "bridge"},
        dest_add_forward_headers=True,
        hops=0,
    )
    [got] = near.take(f"{name}.to", 1)
    assert got.headers.pop("x-shovelled")[0]["src-queue"] == name
    assert (got.headers, got.properties.app_id) == (
        {"region": "eu", "via": "eu-1", "n": 2},
        "bridge",
    )
    assert near.bodies(name, 1) == [b"us"]


def test_a_chain_of_exchanges_passes_and_makes_no_echo(near: Site, far: Client, name: str) -> None:
    near.bind(name, "amq.topic", name)
    far.bind(name, "amq.topic", name)
    for bridge, keys in {
        "first": {"src_exchange": "amq.direct", "dest_exchange": "amq.topic"},
        "out": {"src_exchange": "amq.topic", "dest_uri": far.uri()},
        "in": {"src_exchange": "amq.topic", "src_uri": far.uri()},
    }.items():
        near.bridge(bridge, src_exchange_key=name, **keys)
        near.wait_open(bridge)
    near.publish(name, [b"once"], "amq.direct")
    near.wait("in", looped=1, forwarded=0)
    assert near.bodies(name, 1) == far.bodies(name, 1) == [b"once"]


@pytest.mark.parametrize("route", ["queue", "exchange", "chain", "retry exchange", "retry queue"])
def test_a_republished_message_passes_again(near: Site, far: Client, name: str, route: str) -> None:
    """A worker retries a message by publishing it with its headers."""
    source = {"src_exchange": "amq.topic", "src_exchange_key": name}
    bridges = {"out": source | {"dest_uri": far.uri()}}
    far.bind(name, "amq.direct" if route == "chain" else "amq.topic", name)
    site, exchange, key = near, "amq.topic", name
    back = {"src_uri": far.uri(), "dest_exchange": "amq.topic", "dest_exchange_key": name}
    if route == "queue":
        bridges["out"] |= {"dest_queue": name}
    elif route == "chain":
        bridges["on"] = bridges["out"] | {"src_uri": far.uri(), "dest_exchange": "amq.direct"}
    elif route == "retry exchange":
        bridges["back"] = back | {"src_exchange": "amq.direct", "src_exchange_key": name}
        site, exchange = far, "amq.direct"
    elif route == "retry queue":
        bridges["back"] = back | {"src_queue": f"{name}.retry"}
        site, exchange, key = far, "", f"{name}.retry"
    for bridge, keys in bridges.items():
        near.bridge(bridge, hops=3, **keys)
        near.wait_open(bridge)
    near.publish(name, [b"job"], "amq.topic")
    for _ in range(4):
        [got] = far.take(name, 1)
        site.publish(key, [got.body], exchange, headers=got.headers)
    # A loop through another product's shovel looks the same, so it ends without a loss.
    last = "back" if "back" in bridges else "out"
    [dead] = near.take(f"bridge.{last}.dead-letters", 1)
    assert "loop" in dead.headers["x-isthmus-error"]


def test_a_message_that_comes_back_is_reported(far: Client, name: str, tmp_path) -> None:
    """The chain ends at the exchange and key at which it begins, so a retry looks like an echo."""
    def loops():
        return [it["title"] for it in site.api("GET", "findings")["findings"] if it["kind"] == "bridge_loop"]

    far.bind(name, "amq.topic", name)
    with Site(tmp_path / "data") as site:
        site.bridge("first", src_exchange="amq.topic", src_exchange_key=name, dest_exchange="amq.direct")
        site.bridge("second", src_exchange="amq.direct", src_exchange_key=name, dest_uri=far.uri(), dest_exchange="amq.topic")
        site.wait_open("first")
        site.wait_open("second")
        site.publish(name, [b"job"], "amq.topic")
        [got] = far.take(name, 1)
        assert "last_return_seconds" not in site.wait("first", forwarded=1)
        site.publish(name, [got.body], "amq.topic", headers=got.headers)
        assert until(loops) == ["Bridge first has parked messages that came back"]
        site.restart()
        assert until(loops) == ["Bridge first has parked messages that came back"]


def test_a_pair_on_two_brokers_ends_its_echo(near: Site, far: Site, name: str) -> None:
    for site, other in ((near, far), (far, near)):
        site.bind(name, "amq.topic", name)
        site.bridge(name, src_exchange="amq.topic", src_exchange_key=name, dest_uri=other.uri())
        site.wait_open(name)
    near.publish(name, [b"a"], "amq.topic")
    near.wait(name, forwarded=1, looped=1, rejected=0)
    far.api("DELETE", f"parameters/shovel/%2F/{name}")


@pytest.mark.parametrize("way", ["binding", "queue bridge"])
def test_a_bridge_that_feeds_itself_ends_its_echo(near: Site, name: str, way: str) -> None:
    near.api("PUT", f"exchanges/%2F/{name}", {"type": "fanout", "durable": True})
    if way == "binding":
        near.api("POST", f"bindings/%2F/e/{name}/e/amq.topic", {})
    else:
        near.bind(name, name, "")
        near.bridge("back", src_queue=name, dest_exchange="amq.topic")
    near.bridge(name, src_exchange="amq.topic", src_exchange_key=name, dest_exchange=name)
    near.wait_open(name)
    near.publish(name, [b"a"], "amq.topic")
    near.wait(name, forwarded=1, looped=1, rejected=0)


def test_a_loop_of_three_brokers_ends(near: Site, far: Site, name: str, tmp_path: Path) -> None:
    with Site(tmp_path / "third") as third:
        for source, destination in ((near, far), (far, third), (third, near)):
            source.bridge(name, src_queue=name, dest_uri=destination.uri(), dest_queue=name, hops=2)
            source.wait_open(name)
        near.publish(name, [b"round"])
        [dead] = near.take(f"bridge.{name}.dead-letters", 1)
        assert "loop" in dead.headers["x-isthmus-error"]
        far.api("DELETE", f"parameters/shovel/%2F/{name}")


def test_an_alarm_blocks_the_bridge(near: Site, name: str, tmp_path: Path) -> None:
    with Site(tmp_path / "short", {"alarms.disk_free": 1 << 59}) as short:
        until(lambda: short.ask("GET", "health/checks/alarms")[0] == 503)
        near.fill(name, numbers(2))
        near.bridge(
            name, src_queue=name, dest_uri=short.uri(), dest_queue=name, src_prefetch_count=1
        )
        short.bridge(
            name, src_uri=near.uri(), src_queue=name, dest_queue=name, src_prefetch_count=1
        )
        for site in (near, short):
            assert "low on disk" in site.wait(name, "blocked", forwarded=0)["reason"]


def test_tls_verifies_both_sides(near: Site, name: str, tmp_path: Path) -> None:
    certs = tmp_path / "certs"
    subprocess.run([binary(), "certs", "dev", "--out", certs], check=True, capture_output=True)
    settings = {
        "listeners.amqps": "127.0.0.1:0",
        "listeners.https": "off",
        "tls.certificate": certs / "server.pem",
        "tls.key": certs / "server.key",
        "tls.client_ca": certs / "ca.pem",
        "tls.client_auth": "required",
    }
    with Site(tmp_path / "secure", settings) as secure:
        near.fill(name, [bytes(1 << 20)])
        near.bridge(name, src_queue=name, dest_uri=secure.uri("amqps"), dest_queue=name)
        assert "certificate" in near.wait(name, "retrying")["reason"]
        files = f"cacertfile={certs}/ca.pem&certfile={certs}/client.pem&keyfile={certs}/client.key"
        near.bridge(
            name, src_queue=name, dest_uri=f"{secure.uri('amqps')}?{files}", dest_queue=name
        )
        assert secure.bodies(name, 1) == [bytes(1 << 20)]
