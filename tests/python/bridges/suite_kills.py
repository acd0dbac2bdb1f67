"""Brokers are killed while bridges move messages."""

import os
from pathlib import Path
from typing import Any

import pytest

from cluster import Cluster
from proxies import FaultySqs, Link
from sites import Client, Site, assert_at_least_once, aws_client, numbers, until
from suite_aws import assert_once_in_order, from_sqs, left_in, make_queue, to_sqs

pytestmark = pytest.mark.soak

KILLS = 10 if os.environ.get("ISTHMUS_SOAK") else 2
# A small window keeps messages under way for long enough.
WINDOW = 5
ROUND = 400
COUNT = KILLS * ROUND


def feed(site: Client, bridges: list[str], sources: list[tuple[Client, str]], kill: int) -> None:
    """Gives each source more messages, and returns as soon as the bridges move them."""
    for bridge in bridges:
        site.act(bridge, "pause")
    for source, queue in sources:
        source.fill(queue, numbers(COUNT)[kill * ROUND :][:ROUND], groups=4)
    before = site.wait(bridges[-1], "paused")["counts"]["forwarded"]
    for bridge in bridges:
        site.act(bridge, "resume")
    until(lambda: site.status(bridges[-1]), lambda now: now["counts"]["forwarded"] > before)


def test_bridges_go_on_after_failovers(far: Site, sqs: Any, name: str, tmp_path: Path) -> None:
    url = make_queue(sqs, f"{name}.fifo")
    bridges = {
        "to-sqs": to_sqs("to-sqs", url) | {"dest_group": "${header.group}"},
        "from-sqs": from_sqs(url, "from-sqs") | {"src_visibility_timeout": 4},
        "local": {"src_queue": "local", "dest_queue": "moved"},
        "in": {"src_uri": far.uri(), "src_queue": f"{name}.in", "dest_queue": "in"},
        "out": {"src_queue": "out", "dest_uri": far.uri(), "dest_queue": name},
    }
    with Cluster(tmp_path, {"cluster.election_timeout": "1s"}) as cluster:

        def leader() -> Client:
            node = cluster.wait_whole()
            client = Client(amqp=node.amqp_port, http=node.http_port)
            until(lambda: client.ask("PUT", "global-parameters/ready", {"value": 1})[0] < 300)
            return client

        site = leader()
        for bridge, keys in bridges.items():
            site.bridge(bridge, src_prefetch_count=WINDOW, **keys)
        for kill in range(KILLS):
            node = cluster.leader()
            sources = [(site, "to-sqs"), (site, "local"), (far, f"{name}.in"), (site, "out")]
            feed(site, list(bridges), sources, kill)
            if kill == 1:
                cluster.transfer()
            else:
                node.kill()
                cluster.start_nodes()
            site = leader()
        site.wait("out", "idle", backlog=0)
        assert_at_least_once(far.take(name, COUNT), COUNT, 2 * WINDOW * KILLS)
        assert site.bodies("in", COUNT) == site.bodies("moved", COUNT) == numbers(COUNT)
        assert_once_in_order(site.bodies("from-sqs", COUNT), COUNT, 4)
        with far.channel() as channel:
            assert channel.queue_declare(f"{name}.in", passive=True).method.consumer_count == 1


def test_the_other_broker_is_killed(near: Site, name: str, tmp_path: Path) -> None:
    with Site(tmp_path / "other") as other:
        url = make_queue(aws_client("sqs", other.aws_url), "q.fifo")
        other.declare("once", x_message_deduplication=True)
        bridges = {
            "sqs": to_sqs(f"{name}.sqs", url) | {"dest_group": "${header.group}"},
            "back": from_sqs(url, f"{name}.back") | {"src_visibility_timeout": 4},
            "in": {"src_uri": other.uri(), "src_queue": "in", "dest_queue": f"{name}.in"},
            "out": {"src_queue": name, "dest_uri": other.uri(), "dest_queue": "once"},
        }
        for bridge, keys in bridges.items():
            near.bridge(bridge, src_prefetch_count=WINDOW, **keys)
        for kill in range(KILLS):
            feed(near, list(bridges), [(near, f"{name}.sqs"), (other, "in"), (near, name)], kill)
            other.kill()
            other.start()
        assert other.bodies("once", COUNT) == numbers(COUNT)
        assert_once_in_order(near.bodies(f"{name}.back", COUNT), COUNT, 4)
        near.wait("in", "idle", backlog=0)
        assert_at_least_once(near.take(f"{name}.in", COUNT), COUNT, 2 * WINDOW * KILLS)


def test_killed_between_storing_and_deleting(
    far: Site, sqs: Any, name: str, tmp_path: Path
) -> None:
    url = make_queue(sqs, name)
    far.publish(name, numbers(10))
    with (
        Site(tmp_path / "data") as site,
        FaultySqs(far.ports["aws"], DeleteMessageBatch=["500"] * 99) as proxy,
    ):
        site.bridge(
            name,
            aws_endpoint=proxy.url,
            src_visibility_timeout=2,
            src_wait_time=1,
            **from_sqs(url, name),
        )
        site.wait(name, "retrying", forwarded=10)
        site.kill()
        site.start()
        site.wait(name, deduplicated=10)
        proxy.faults.clear()
        until(lambda: left_in(sqs, url) == site.notes(name) == 0)
        assert site.bodies(name, 10) == numbers(10)


@pytest.mark.skipif(not os.environ.get("ISTHMUS_SOAK"), reason="waits for 30 s")
def test_a_bridge_without_confirms_is_stalled(near: Site, far: Site, name: str) -> None:
    with Link(far.ports["amqp"]) as link:
        near.bridge(name, src_queue=name, dest_uri=f"amqp://{link.address}?heartbeat=600")
        near.wait_open(name)
        link.muted.add("client")
        near.publish(name, [b"a"])
        assert near.wait(name, "stalled", in_flight=1)["oldest_seconds"] >= 30
