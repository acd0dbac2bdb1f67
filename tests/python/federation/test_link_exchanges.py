"""Federated exchanges: what crosses a link, and with which headers.

Messages cross a link in order. So a last message that arrives shows that an earlier one will not.
"""

import pytest

from helpers import Consumer
from members import numbers, until
from sides import any_pair, isthmus_downstream

# A binding's key and arguments, a message that matches it, and one that does not.
ROUTES = {
    "topic": ("eu.*", None, ("eu.fr", None), ("us.ny", None)),
    "direct": ("eu", None, ("eu", None), ("us", None)),
    "fanout": ("", None, ("any", None), None),
    "headers": (
        "",
        {"x-match": "all", "area": "eu", "size": 2},
        ("any", {"area": "eu", "size": 2}),
        ("any", {"area": "eu", "size": 3}),
    ),
}
PROPERTIES = {
    "content_type": "text/plain",
    "content_encoding": "utf-8",
    "priority": 3,
    "correlation_id": "c",
    "reply_to": "r",
    "expiration": "600000",
    "message_id": "m",
    "timestamp": 1_700_000_000,
    "type": "t",
    "app_id": "a",
}
HEADERS = {"text": "ü", "number": -7, "large": 1 << 40, "flag": True, "list": [1, "a", {"b": 2}]}


def link(sites, key="#", **keys):
    """The queue `inbox` downstream gets what is published upstream with `key`."""
    up, down = sites
    down.subscribe(key)
    down.federate(up.uri(), **keys)
    down.wait_links(1)
    up.wait_bound("fed", key)
    return sites


@any_pair
@pytest.mark.parametrize("kind", ROUTES)
def test_only_bound_messages_are_kept_for_a_link(sites, kind):
    (up, down), (relay, uri) = sites, sites.relay()
    key, arguments, wanted, unwanted = ROUTES[kind]
    down.declare_exchange("fed", kind)
    down.declare("inbox")
    down.bind("inbox", "fed", key, arguments)
    down.federate(uri)
    down.wait_links(1)
    up.wait_bound("fed", key)
    assert up.api("GET", "exchanges/{vhost}/fed")["type"] == kind
    with relay.outage():
        up.wait_consumers(up.queue_of(down), 0)
        if unwanted:
            up.publish(unwanted[0], [b"unwanted"], "fed", headers=unwanted[1])
        up.publish(wanted[0], numbers(20), "fed", headers=wanted[1])
        assert up.count(up.queue_of(down)) == 20
    assert down.bodies("inbox", 20) == numbers(20)


@any_pair
def test_bindings_follow_and_a_key_stays_while_a_queue_needs_it(sites):
    up, down = link(sites, "a")
    down.subscribe("a", "second")
    down.subscribe("b")
    up.wait_bound("fed", "a", "b")
    up.publish("a", [b"both"], "fed")
    assert down.bodies("inbox", 1) == down.bodies("second", 1) == [b"both"]
    down.unbind("inbox", "fed", "a")
    down.unbind("inbox", "fed", "b")
    up.wait_bound("fed", "a")
    up.publish("a", [b"one"], "fed")
    assert down.bodies("second", 1) == [b"one"]
    assert down.count("inbox") == 0
    down.api("DELETE", "queues/{vhost}/second")
    up.wait_bound("fed")


@any_pair
def test_bindings_that_change_while_the_link_is_cut(sites):
    (up, down), (relay, uri) = sites, sites.relay()
    down.subscribe("kept")
    down.subscribe("0")
    down.federate(uri)
    up.wait_bound("fed", "kept", "0")
    # The link alternates between two exchanges upstream, so it takes two cuts to reuse one.
    for old, new in ("01", "12"):
        down.wait_links(1)
        with relay.outage():
            until(lambda: not down.links(status="running"))
            down.unbind("inbox", "fed", old)
            down.bind("inbox", "fed", new)
            up.publish(old, [b"stale"], "fed")
            up.publish("kept", [b"kept"], "fed")
        up.wait_bound("fed", "kept", new)
    up.publish("2", [b"new"], "fed")
    with down.channel() as channel:
        consumer = Consumer(channel, "inbox")
        while b"new" not in consumer.bodies:
            consumer.wait_for(len(consumer.bodies) + 1)
    # The second cut may have lost an acknowledgement.
    assert consumer.bodies in ([b"kept"] * count + [b"new"] for count in (2, 3))


@any_pair
def test_a_binding_to_another_exchange_is_forwarded(sites):
    up, down = sites
    down.declare_exchange("fed")
    down.subscribe("#", exchange="inner")
    with down.channel() as channel:
        channel.exchange_bind("inner", "fed", "a.#")
    down.federate(up.uri())
    up.wait_bound("fed", "a.#")
    up.publish("a.b", [b"through"], "fed")
    assert down.bodies("inbox", 1) == [b"through"]


@any_pair
def test_properties_stay_and_the_origin_is_added(sites):
    up, down = link(sites)
    body = bytes(range(256)) * 1200
    up.publish("a.b", [body, b""], "fed", headers=HEADERS, user_id="guest", **PROPERTIES)
    got, empty = down.take("inbox", 2)
    assert (got.body, empty.body) == (body, b"")
    assert (got.method.exchange, got.method.routing_key) == ("fed", "a.b")
    assert not got.method.redelivered
    assert {name: getattr(got.properties, name) for name in PROPERTIES} == PROPERTIES
    assert (got.properties.delivery_mode, got.properties.user_id) == (2, None)
    origin = {
        "uri": up.uri().replace("guest:guest@", ""),
        "exchange": "fed",
        "redelivered": False,
        "cluster-name": up.cluster,
        "vhost": up.vhost,
    }
    assert got.headers == HEADERS | {"x-received-from": [origin]}


@any_pair
def test_trust_user_id_keeps_the_user(sites):
    up, down = link(sites, trust_user_id=True)
    up.publish("a", [b"signed"], "fed", user_id="guest")
    assert down.take("inbox", 1)[0].properties.user_id == "guest"


@any_pair
def test_cc_routes_downstream_too(sites):
    up, down = link(sites, "copy")
    up.publish("other", [b"cc"], "fed", headers={"CC": ["copy"]})
    (got,) = down.take("inbox", 1)
    assert (got.method.routing_key, got.headers["CC"]) == ("other", ["copy"])


@isthmus_downstream
def test_a_publishers_x_received_from_cannot_break_the_link(sites):
    up, down = link(sites, max_hops=3)
    shapes = ["text", 7, True, {"cluster-name": 1}, [], [{}], [{"cluster-name": [], "vhost": 1}]]
    if up.is_isthmus:
        # RabbitMQ closes the publisher's connection for these.
        shapes += [[None], ["text", 7]]
    for number, shape in enumerate(shapes):
        up.publish("a", [b"%d" % number], "fed", headers={"x-received-from": shape})
    got = down.take("inbox", len(shapes))
    assert [message.body for message in got] == numbers(len(shapes))
    assert {message.headers["x-received-from"][0]["cluster-name"] for message in got} == {
        up.cluster
    }


@any_pair
def test_a_full_queue_downstream_loses_nothing(sites):
    up, down = sites
    down.subscribe("#", x_max_length=5, x_overflow="reject-publish")
    down.federate(up.uri())
    up.wait_bound("fed", "#")
    up.publish("a", numbers(20), "fed")
    until(lambda: down.count("inbox") >= 5)
    if down.is_isthmus:
        (full,) = until(lambda: down.links(state="full"))
        assert "is full" in full["error"]
    got = down.bodies("inbox", 20)
    # RabbitMQ's link requeues what is refused, which changes the order.
    assert (got if down.is_isthmus else sorted(got, key=int)) == numbers(20)


@isthmus_downstream
def test_small_messages_do_not_overtake_one_that_does_not_fit(sites):
    up, down = sites
    down.subscribe("#", x_max_length_bytes=100, x_overflow="reject-publish")
    down.federate(up.uri())
    up.wait_bound("fed", "#")
    bodies = [b"a" * 60, b"b" * 60, b"c", b"d" * 60, b"e"]
    up.publish("a", bodies, "fed")
    until(lambda: down.links(state="full"))
    assert down.bodies("inbox", 5) == bodies


def wait_subscribed(up, count):
    """Waits until `count` links have bindings at `fed`."""

    def links():
        bindings = up.api("GET", "exchanges/{vhost}/fed/bindings/source")
        return {each["destination"] for each in bindings if each["destination_type"] == "exchange"}

    until(links, lambda names: len(names) == count)


@any_pair
def test_one_hop_is_the_default(sites):
    (first, second), third = sites, sites.add("up")
    for up, down in ((first, second), (second, third)):
        down.subscribe("a")
        down.federate(up.uri())
        down.wait_links(1)
        wait_subscribed(up, 1)
    first.publish("a", [b"two hops away"], "fed")
    assert second.bodies("inbox", 1) == [b"two hops away"]
    second.publish("a", [b"one hop away"], "fed")
    assert third.bodies("inbox", 1) == [b"one hop away"]


@any_pair
def test_bindings_and_messages_travel_max_hops(sites):
    (first, second), third = sites, sites.add("up")
    second.declare_exchange("fed")
    second.federate(first.uri(), max_hops=2)
    third.subscribe("a")
    third.federate(second.uri(), max_hops=2)
    first.wait_bound("fed", "a")
    first.publish("a", [b"far"], "fed")
    path = third.take("inbox", 1)[0].headers["x-received-from"]
    assert [(hop["cluster-name"], hop["vhost"]) for hop in path] == [
        (site.cluster, site.vhost) for site in (second, first)
    ]
    third.unbind("inbox", "fed", "a")
    first.wait_bound("fed")


# The upstreams of each site, and max-hops.
LAYOUTS = {
    "pair": ([[1], [0]], 1),
    "pair-with-spare-hops": ([[1], [0]], 3),
    "ring": ([[2], [0], [1]], 2),
    "ring-with-spare-hops": ([[2], [0], [1]], 5),
    "triangle": ([[1, 2], [0, 2], [0, 1]], 1),
}


@any_pair
@pytest.mark.parametrize("layout", LAYOUTS)
def test_each_site_gets_one_copy(sites, layout):
    upstreams, hops = LAYOUTS[layout]
    if len(upstreams) == 3:
        sites.add("down")
    for site in sites.all:
        site.subscribe("a")
    for site, own in zip(sites.all, upstreams, strict=True):
        site.federate(*(sites.all[n].uri() for n in own), max_hops=hops)
    for site, own in zip(sites.all, upstreams, strict=True):
        site.wait_links(len(own))
        wait_subscribed(site, len(own))
    # An echo of the first round would arrive before the second is complete.
    for start in (0, 10):
        bodies = numbers(len(sites.all), start)
        for site, body in zip(sites.all, bodies, strict=True):
            site.publish("a", [body], "fed")
        for site in sites.all:
            assert sorted(site.bodies("inbox", len(bodies))) == bodies
    assert [site.count("inbox") for site in sites.all] == [0] * len(sites.all)
    # Bindings must not keep each other alive around a loop.
    for site in sites.all:
        site.unbind("inbox", "fed", "a")
    for site in sites.all:
        site.wait_bound("fed")
