"""A mesh with delay, partitions, crashes and wrong configuration."""

import json
import os
import threading
import time
from collections import Counter
from contextlib import suppress

import pika
import pytest

from cluster import Cluster
from members import DUPLICATE, Client, Member, Mesh, numbers, until

SHARED = {"queues": r"^q\.", "exchanges": r"^amq\.topic$"}
IS_SOAK = bool(os.environ.get("ISTHMUS_SOAK"))


class Publisher(threading.Thread):
    """Publishes numbered messages to a topic and a queue, and reconnects after failures."""

    def __init__(self, name, client):
        super().__init__(name=name, daemon=True)
        self.client, self.confirmed, self.is_done = client, [], False
        self.start()

    def run(self):
        sent = 0
        while not self.is_done:
            bodies = [f"{self.name} {n}".encode() for n in range(sent, sent + 20)]
            sent += 20
            with suppress(pika.exceptions.AMQPError, OSError):
                self.client.publish("load", bodies, "amq.topic")
                self.client.publish("q.load", bodies)
                self.confirmed += bodies
            time.sleep(0.05)

    def wait_for_more(self):
        before = len(self.confirmed)
        until(lambda: len(self.confirmed) >= before + 40, within_s=60)

    def finish(self):
        self.is_done = True
        self.join()
        return self.confirmed


class Receiver(threading.Thread):
    """Consumes with automatic reconnects, and notes the messages that were not flagged."""

    def __init__(self, client, queue):
        super().__init__(daemon=True)
        self.client, self.queue, self.is_done = client, queue, False
        self.bodies, self.unflagged, self.marked = set(), [], 0
        self.start()

    def run(self):
        while not self.is_done:
            with suppress(pika.exceptions.AMQPError, OSError), self.client.channel() as channel:
                channel.basic_qos(prefetch_count=100)
                for method, properties, body in channel.consume(self.queue, inactivity_timeout=0.1):
                    if self.is_done:
                        return
                    if method:
                        self.unflagged += [] if method.redelivered else [body]
                        self.marked += DUPLICATE in (properties.headers or {})
                        self.bodies.add(body)
                        channel.basic_ack(method.delivery_tag)
            time.sleep(0.05)

    def check(self, confirmed):
        until(lambda: sorted(set(confirmed) - self.bodies)[:5], lambda missing: not missing, 90)
        self.is_done = True
        self.join()
        assert [body for body, count in Counter(self.unflagged).items() if count > 1] == []


def subscribe(member, others):
    member.declare("all")
    member.bind("all", "amq.topic", "load")
    member.declare("q.load")
    for other in others:
        other.wait_bound("amq.topic", "load")
        until(lambda other=other: other.count("q.load") is not None)


@pytest.mark.heavy
@pytest.mark.soak
@pytest.mark.timeout(900)
def test_partitions_and_crashes_lose_nothing(tmp_path):
    with Mesh(tmp_path, ["east", "west", "north"], is_relayed=True, delay_s=0.05, **SHARED) as mesh:
        east, west, north = mesh
        subscribe(north, [east, west])
        publishers = [Publisher(name, Client(mesh[name].fixed_ports)) for name in ["east", "west"]]
        receivers = [Receiver(Client(north.fixed_ports), queue) for queue in ["all", "q.load"]]
        for _ in range(10 if IS_SOAK else 1):
            for fault in [mesh.relays["north", "east"], north, east]:
                publishers[0].wait_for_more()
                if isinstance(fault, Member):
                    fault.kill()
                    fault.start()
                else:
                    fault.partition()
                    publishers[0].wait_for_more()
                    fault.reset()
                    fault.heal()
                north.wait_links(4)
        confirmed = [body for publisher in publishers for body in publisher.finish()]
        for receiver in receivers:
            receiver.check(confirmed)
        from_west = [int(body.split()[1]) for body in receivers[0].unflagged if b"west" in body]
        assert from_west == sorted(from_west)


@pytest.mark.heavy
@pytest.mark.soak
@pytest.mark.timeout(900)
@pytest.mark.skipif(not IS_SOAK, reason="a long form only")
def test_killing_each_leader_loses_nothing(tmp_path):
    clusters = {name: Cluster(tmp_path / name) for name in ["east", "west"]}
    with clusters["east"] as east, clusters["west"] as west:
        uris = {name: [f"amqp://guest:guest@127.0.0.1:{node.amqp_port}" for node in each.nodes.values()]
                for name, each in clusters.items()}
        members = ", ".join(f"{name} = {json.dumps(each)}" for name, each in uris.items())
        for name, cluster in clusters.items():
            for node in cluster.nodes.values():
                node.settings |= {"mesh.name": name, "mesh.members": f"{{ {members} }}"}
                node.settings |= {f"mesh.{key}": text for key, text in SHARED.items()}
                node.restart()
                cluster.wait_whole()
        here, there = (Client({"amqp": each.nodes[1].amqp_port, "http": each.nodes[1].http_port})
                       for each in [east, west])
        subscribe(there, [here])
        publisher = Publisher("east", here)
        receivers = [Receiver(there, "all"), Receiver(there, "q.load")]
        for cluster in [east, west] * 4:
            publisher.wait_for_more()
            leader = cluster.leader().number
            cluster.kill(leader)
            cluster.leader()
            cluster.start_nodes(leader)
            cluster.wait_whole()
        confirmed = publisher.finish()
        for receiver in receivers:
            receiver.check(confirmed)


def test_a_lost_acknowledgement_makes_no_duplicate_and_an_idle_mesh_is_silent(tmp_path):
    with Mesh(tmp_path, ["east", "west"], is_relayed=True, delay_s=0.05, **SHARED) as mesh:
        east, west = mesh
        subscribe(west, [east])
        with west.channel() as channel:
            channel.basic_consume("q.load", print)
            east.publish("load", numbers(100), "amq.topic")
            # The acknowledgement is mostly still in the relay.
            until(lambda: west.count("all"))
            mesh.relays["west", "east"].reset()
            east.publish("load", [b"end"], "amq.topic")
            assert west.bodies("all", 101) == [*numbers(100), b"end"]

            def is_silent():
                before = [relay.payload_bytes for relay in mesh.relays.values()]
                time.sleep(12 if IS_SOAK else 2.2)
                return before == [relay.payload_bytes for relay in mesh.relays.values()]

            until(is_silent, within_s=60)


def test_a_full_buffer_refuses_publishers_and_a_wrong_name_is_refused(tmp_path):
    with Mesh(tmp_path, ["east", "west"], buffer_bytes=1 << 20, **SHARED) as mesh:
        east, west = mesh
        subscribe(west, [east])
        west.kill()
        with east.channel() as channel:
            channel.confirm_delivery()
            properties = pika.BasicProperties(delivery_mode=2)
            channel.basic_publish("amq.topic", "load", bytes(700_000), properties)
            with pytest.raises(pika.exceptions.NackError):
                channel.basic_publish("amq.topic", "load", bytes(700_000), properties)
        west.start()
        assert west.bodies("all", 1) == [bytes(700_000)]

        west.kill()
        west.settings["mesh.name"] = "south"
        west.settings["mesh.members"] = west.settings["mesh.members"].replace("west", "south")
        west.start()
        until(lambda: east.links(exchange="amq.topic")[0].get("error", ""),
              lambda error: "it is called 'south', not 'west'" in error)
