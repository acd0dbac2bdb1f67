"""Federated queues: messages move only towards consumers that are waiting."""

import pytest

from helpers import Consumer
from members import numbers, until
from sides import any_pair, isthmus_downstream


def link(sites, keys=None, **arguments):
    up, down = sites
    down.declare("fed", **arguments)
    down.federate(up.uri(), **keys or {})
    down.wait_links(1)
    until(lambda: up.count("fed") == 0)
    return sites


@any_pair
@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_messages_wait_for_a_consumer_and_arrive_in_order(sites, kind):
    up, down = link(sites, x_queue_type=kind)
    assert up.api("GET", "queues/{vhost}/fed")["type"] == kind
    up.publish("fed", numbers(300))
    up.wait_count("fed", 300)
    assert (up.consumers("fed"), down.count("fed")) == (0, 0)
    assert down.bodies("fed", 300) == numbers(300)
    up.wait_consumers("fed", 0)
    up.publish("fed", [b"later"])
    up.wait_count("fed", 1)
    assert up.bodies("fed", 1) == [b"later"]


@any_pair
def test_a_consumer_upstream_wins(sites):
    up, down = link(sites)
    with down.channel() as far_channel, up.channel() as near_channel:
        far = Consumer(far_channel, "fed", auto_ack=True)
        up.wait_consumers("fed", 1)
        near = Consumer(near_channel, "fed", auto_ack=True)
        up.publish("fed", numbers(50))
        near.wait_for(50)
        near_channel.basic_cancel(near.tag)
        up.publish("fed", [b"far"])
        far.wait_for(1)
    assert (near.bodies, far.bodies) == (numbers(50), [b"far"])


@isthmus_downstream
def test_a_stalled_consumer_pulls_only_a_few(sites):
    up, down = link(sites)
    up.publish("fed", numbers(300))
    with down.channel() as channel:
        channel.basic_qos(prefetch_count=1)
        Consumer(channel, "fed").wait_for(1)
        up.wait_consumers("fed", 0)
        left = until(
            lambda: (up.count("fed"), down.count("fed")), lambda counts: sum(counts) == 299
        )[0]
    assert left >= 280


@isthmus_downstream
@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_a_consumer_with_prefetch_1_gets_everything_once(sites, kind):
    """The link starts a new consumer whenever it changes its window, and must not reuse a tag."""
    up, down = link(sites, {"consumer_tag": "fixed"}, x_queue_type=kind)
    up.publish("fed", numbers(60))
    with down.channel() as channel:
        channel.basic_qos(prefetch_count=1)
        consumer = Consumer(channel, "fed")
        for count in range(1, 61):
            channel.basic_ack(consumer.wait_for(count)[-1][0].delivery_tag)
    assert consumer.bodies == numbers(60)
    assert not any(method.redelivered for method, _, _ in consumer.deliveries)
    assert (up.count("fed"), down.count("fed")) == (0, 0)


@isthmus_downstream
def test_basic_get_is_demand(sites):
    up, down = link(sites)
    up.publish("fed", numbers(10))
    with down.channel() as channel:
        got = [until(lambda: channel.basic_get("fed", auto_ack=True)[2]) for _ in range(10)]
    assert got == numbers(10)


@any_pair
def test_messages_move_back_and_count_their_visits(sites):
    up, down = link(sites)
    up.federate(down.uri())
    up.wait_links(1)
    up.publish("fed", numbers(20))
    for here, there in ((down, up), (up, down), (down, up)):
        with here.channel() as channel:
            got = Consumer(channel, "fed").wait_for(20)
            assert sorted((body for _, _, body in got), key=int) == numbers(20)
        there.wait_consumers("fed", 0)
        here.wait_count("fed", 20)
    path = got[0][1].headers["x-received-from"]
    assert [(hop["uri"], hop["visit-count"]) for hop in path] == [
        (up.uri().replace("guest:guest@", ""), 2),
        (down.uri().replace("guest:guest@", ""), 1),
    ]
    assert got[0][1].headers["x-original-routing-key"] == "fed"


@any_pair
def test_the_original_address_is_in_headers(sites):
    up, down = sites
    up.subscribe("a.*", "orders", "amq.topic")
    down.declare("fed")
    down.declare("bystander")
    down.federate(up.uri(), queue="orders")
    headers = {"CC": ["bystander"], "own": 1}
    up.publish("a.b", [b"moved"], "amq.topic", headers=headers, user_id="guest", message_id="m")
    (got,) = down.take("fed", 1)
    assert (got.method.exchange, got.method.routing_key) == ("", "fed")
    assert (got.properties.message_id, got.properties.user_id) == ("m", None)
    uri = up.uri().replace("guest:guest@", "")
    expected = {
        "own": 1,
        "x-original-exchange": "amq.topic",
        "x-original-routing-key": "a.b",
        "x-original-cc": ["bystander"],
        "x-received-from": [{"uri": uri, "queue": "fed", "redelivered": False, "visit-count": 1}],
    }
    assert got.headers == expected
    assert down.count("bystander") == 0


@any_pair
def test_a_deleted_upstream_queue_is_declared_again(sites):
    up, down = link(sites)
    with down.channel() as channel:
        consumer = Consumer(channel, "fed", auto_ack=True)
        up.wait_consumers("fed", 1)
        up.api("DELETE", "queues/{vhost}/fed")
        until(lambda: up.count("fed") == 0)
        up.publish("fed", [b"again"])
        consumer.wait_for(1)
    assert consumer.bodies == [b"again"]


@isthmus_downstream
def test_a_full_queue_downstream_loses_nothing(sites):
    up, down = sites
    up.declare("fed")
    link(sites, x_max_length=3, x_overflow="reject-publish")
    up.publish("fed", numbers(40))
    assert down.bodies("fed", 40) == numbers(40)


@isthmus_downstream
def test_a_queue_with_a_single_active_consumer_shows_why_it_is_refused(sites):
    up, down = sites
    down.declare("fed", x_single_active_consumer=True)
    down.federate(up.uri())
    (refused,) = down.wait_links(1, "error")
    assert "single active consumer" in refused["error"]
    assert up.count("fed") is None
