"""Links under load, with 50 ms of delay each way, while the network or a broker fails."""

import os
import time
from contextlib import ExitStack

import pytest

from cluster import Cluster
from helpers import Consumer
from linkload import RECOVERED_WITHIN_S, Load
from members import DUPLICATE, Client, Member, numbers, until
from relay import Relay
from sides import Site, any_pair, isthmus_downstream

SOAK = os.environ.get("ISTHMUS_SOAK") == "1"
DELAY_S = 0.05
ROUNDS = int(os.environ.get("ISTHMUS_TEST_ROUNDS", "3" if SOAK else "1"))
# Where the publisher sends to, and the queue downstream.
ROUTES = {"exchange": ("fed", "a", "inbox"), "queue": ("", "fed", "fed")}


def prepare(kind, up, down, uri):
    if kind == "exchange":
        down.subscribe("a")
        down.federate(uri)
        up.wait_bound("fed", "a")
    else:
        up.declare("fed")
        down.declare("fed")
        down.federate(uri)
    down.wait_links(1)
    return ROUTES[kind]


def wait_down(down):
    until(lambda: not down.links(status="running"), within_s=RECOVERED_WITHIN_S)


@any_pair
@pytest.mark.parametrize("kind", ROUTES)
@pytest.mark.timeout(600)
def test_no_confirmed_message_is_lost_when_the_network_fails(sites, kind):
    (up, down), (relay, uri) = sites, sites.relay(DELAY_S)
    exchange, key, queue = prepare(kind, up, down, uri + "?heartbeat=2")
    with Load([up], exchange, key, [down], queue) as load:
        for _ in range(ROUNDS):
            load.wait_flowing()
            relay.reset()
            if SOAK:
                load.wait_flowing()
                # Only the missing heartbeats tell of this.
                relay.partition()
                wait_down(down)
                relay.heal()
        load.wait_flowing()
        load.check()


@isthmus_downstream
def test_a_message_whose_acknowledgement_is_lost_is_marked(sites):
    (up, down), (relay, uri) = sites, sites.relay()
    down.subscribe("a", x_max_length=1, x_overflow="reject-publish")
    down.federate(uri)
    up.wait_bound("fed", "a")
    down.publish("inbox", [b"filler"])
    # The link holds the message until there is room, and by then it cannot acknowledge it.
    up.publish("a", [b"twice"], "fed")
    until(lambda: down.links(state="full"))
    relay.partition()
    _, first = down.take("inbox", 2)
    relay.reset()
    relay.heal()
    (second,) = down.take("inbox", 1)
    assert (first.body, first.headers.get(DUPLICATE)) == (b"twice", None)
    assert (second.body, second.headers[DUPLICATE]) == (b"twice", True)
    assert second.method.redelivered
    assert second.headers["x-received-from"][0]["redelivered"]


@isthmus_downstream
def test_idle_links_send_only_heartbeats(sites):
    (up, down), (relay, uri) = sites, sites.relay()
    down.subscribe("a")
    down.declare("fed")
    down.declare("fed.unused")
    down.federate(uri + "?heartbeat=2")
    down.wait_links(3)
    up.wait_bound("fed", "a")

    def is_quiet():
        """For longer than the interval at which a link measures a backlog."""
        payload, everything = relay.payload_bytes, relay.bytes
        deadline = time.monotonic() + (15 if SOAK else 2.5)
        while relay.payload_bytes == payload and time.monotonic() < deadline:
            time.sleep(0.05)
        return relay.payload_bytes == payload and relay.bytes > everything

    with down.channel() as channel:
        consumer = Consumer(channel, "fed", auto_ack=True)
        up.publish("fed", [b"queue"])
        up.publish("a", [b"exchange"], "fed")
        consumer.wait_for(1)
        down.take("inbox", 1)
        until(is_quiet, within_s=60)


@isthmus_downstream
@pytest.mark.timeout(600)
def test_many_queues_share_a_connection(sites):
    (up, down), (relay, uri) = sites, sites.relay()
    names = [f"fed.{number}" for number in range(1000 if SOAK else 200)]
    for site in sites:
        queues = [
            {"name": name, "durable": True, "auto_delete": False, "arguments": {}} for name in names
        ]
        site.api("POST", "definitions/{vhost}", {"queues": queues})
    down.federate(uri)
    down.wait_links(len(names), within_s=120)
    with up.channel() as publisher, down.channel() as channel:
        got = {}
        for name in names:
            publisher.basic_publish("", name, name.encode())
            channel.basic_consume(
                name, lambda _, method, __, body: got.update({method.routing_key: body}), True
            )
        until(lambda: channel.connection.process_data_events() or len(got) == len(names), bool, 120)
        assert got == {name: name.encode() for name in names}
        assert relay.connections == 1
    relay.reset()
    up.publish(names[-1], [b"after a reset"])
    until(lambda: down.bodies(names[-1], 1, 120) == [b"after a reset"], within_s=120)
    down.wait_links(len(names), within_s=120)
    assert relay.connections == 1


def test_links_continue_after_either_broker_is_killed(tmp_path):
    with Member(tmp_path / "up") as first, Member(tmp_path / "down") as second:
        up, down = Site("up", first, "v"), Site("down", second, "v")
        down.subscribe("a")
        down.federate(up.uri())
        up.wait_bound("fed", "a")
        second.kill()
        up.publish("a", numbers(50), "fed")
        first.kill()
        second.start()
        down.unbind("inbox", "fed", "a")
        down.bind("inbox", "fed", "*")
        first.start()
        assert down.bodies("inbox", 50) == numbers(50)
        up.wait_bound("fed", "*")


class ClusterSite(Site):
    """A virtual host of a cluster; `nodes` reach it at each node."""

    def __init__(self, name, cluster):
        self.nodes = [
            Client({"amqp": node.amqp_port, "http": node.http_port}, "v")
            for node in cluster.nodes.values()
        ]
        super().__init__(name, self.nodes[0], "v")
        self.is_isthmus = True


@pytest.mark.heavy
@pytest.mark.soak
@pytest.mark.skipif(not SOAK, reason="a long form only")
@pytest.mark.timeout(900)
def test_no_confirmed_message_is_lost_when_leaders_are_killed(tmp_path):
    with ExitStack() as stack:
        clusters = {name: stack.enter_context(Cluster(tmp_path / name)) for name in ("up", "down")}
        up, down = (ClusterSite(name, cluster) for name, cluster in clusters.items())
        relays = [stack.enter_context(Relay(node.ports["amqp"], DELAY_S)) for node in up.nodes]
        down.subscribe("a")
        down.declare("fed")
        down.federate([up.uri(relay.port) for relay in relays])
        down.wait_links(2)
        up.wait_bound("fed", "a")
        loads = [
            stack.enter_context(Load(up.nodes, exchange, key, down.nodes, queue))
            for exchange, key, queue in ROUTES.values()
        ]
        for cluster in ROUNDS * list(clusters.values()):
            for load in loads:
                load.wait_flowing()
            cluster.kill(cluster.leader().number)
            for load in loads:
                load.wait_flowing()
            cluster.heal()
        for load in loads:
            load.check()
