"""A disaster-recovery replica for a test cluster, behind a relay with delay and limited bandwidth."""

import contextlib
import json
import time
from types import SimpleNamespace

from cluster import Node
from helpers import eventually
from relay import Relay

WITHIN_S = 60


class DistantLink(Relay):
    # Of each connection and direction; None is unlimited.
    bytes_per_s = None

    def _read(self, connection, source, in_flight):
        def recv(size):
            data = source.recv(size)
            if rate := self.bytes_per_s:
                time.sleep(len(data) / rate)
            return data
        super()._read(connection, SimpleNamespace(recv=recv), in_flight)


@contextlib.contextmanager
def replica_of(cluster, number=9, delay_s=0.025, **settings):
    """A replica that is not started yet. The leader reaches it through its `link`."""
    peer_port, amqp_port, http_port = cluster.ports.take(3)
    link = DistantLink(peer_port, delay_s)
    address = f"127.0.0.1:{link.port}"
    nodes = [f"{each}@{cluster.peer_address(each)}" for each in cluster.numbers if each != number]
    settings = cluster.settings | {
        "cluster.node": number, "cluster.role": "replica", "cluster.listen": f"127.0.0.1:{peer_port}",
        "cluster.nodes": json.dumps([*nodes, f"{number}@{address}"]),
    } | settings
    replica = Node(number, cluster.directory / f"replica-{number}", peer_port, amqp_port, http_port, settings)
    replica.address, replica.link = address, link
    try:
        yield replica
    except BaseException:
        print(f"--- replica {number}\n" + "".join(replica.output[-40:]))
        raise
    finally:
        if replica.is_running:
            replica.kill()
        link.close()


def seen_by(leader, replica):
    """The replica in the status of the leader; empty if it is not there."""
    members = (leader.status() or {}).get("members", [])
    return next((member for member in members if member["node"] == replica.number), {})


def wait_caught_up(leader, replica, within_s=WITHIN_S):
    def is_caught_up():
        seen = seen_by(leader, replica)
        own = replica.status() or {}
        return (seen.get("lag"), seen.get("lag_seconds"), seen.get("lag_bytes")) == (0, 0, 0) and (
            own.get("member") == seen["member"] and own["committed"] >= seen["matched"])
    eventually(is_caught_up, within_s)


def wait_serving(node):
    eventually(lambda: (node.status() or {}).get("serving"), WITHIN_S)


def succeeds(node, *words):
    """Runs `isthmus cluster`; returns its output."""
    code, printed = node.cli(*words)
    assert code == 0, printed
    return printed


def fails(node, *words):
    code, printed = node.cli(*words)
    assert code == 1, printed
    return printed
