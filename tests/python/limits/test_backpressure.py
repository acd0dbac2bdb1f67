"""Stalled readers, blocked writers and half-closed connections, at a standby and at the leader.

Each test runs all protocols at both nodes at once, so that they share the waiting.
"""

import contextlib
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pika
import pytest

from backpressure_clients import CLIENTS
from cluster import Cluster
from helpers import PATIENCE_S, Consumer, eventually
from production import production_settings
from timing import time_limit

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(240)]

# Nodes give up on a silent peer after 10 s. That must not apply to a client's backpressure.
STALL_S = 16
BODY_BYTES = 60_000
# More than the socket buffers between the leader and a client hold.
BACKLOG = 200
SETTINGS = {"listeners.stream": "127.0.0.1:0", "cluster.election_timeout": "10s"}


def body(number):
    return (b"%d" % number).ljust(BODY_BYTES, b".")


def assert_complete(bodies, count):
    assert [int(each.rstrip(b".")) for each in bodies] == list(range(count))
    assert set(map(len, bodies)) == {BODY_BYTES}


@contextlib.contextmanager
def connected(directory, settings=None):
    """Yields a cluster, and a client of each protocol at its leader and at a standby."""
    with (
        Cluster(directory, production_settings() | SETTINGS | (settings or {})) as cluster,
        contextlib.ExitStack() as stack,
    ):
        leader, clients = cluster.leader(), []
        term = leader.status()["term"]
        with leader.connect() as connection:
            channel = connection.channel()
            for role, node in (("leader", leader), ("standby", cluster.standby())):
                for kind in CLIENTS:
                    queue = f"{kind.__name__}-at-{role}"
                    arguments = {"x-queue-type": kind.queue_type}
                    channel.queue_declare(queue, durable=True, arguments=arguments)
                    for key in (queue, "all"):
                        channel.queue_bind(queue, "amq.topic", key)
                    clients.append(stack.enter_context(contextlib.closing(kind(node.ports, queue))))
        yield cluster, clients
        assert leader.status()["term"] == term


@contextlib.contextmanager
def each_running(action, clients):
    """Runs `action` for all clients in the background, and reports every one that fails."""
    with ThreadPoolExecutor(len(clients)) as pool:
        runs = {client.queue: pool.submit(action, client) for client in clients}
        yield
    failures = [f"{name}: {run.exception()!r:.200}" for name, run in runs.items() if run.exception()]
    assert not failures, "\n".join(failures)


def for_each(action, clients):
    with each_running(action, clients):
        pass


def assert_stored(node, client, count):
    with node.connect() as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=count)
        arguments = {"x-stream-offset": "first"} if client.queue_type == "stream" else None
        consumer = Consumer(channel, client.queue, arguments=arguments)
        consumer.wait_for(count)
        assert_complete(consumer.bodies, count)


def serve_others_during_stall(cluster, *, publishes):
    """New connections, so that some share a link between the nodes with a stalled client."""
    until = time.monotonic() + STALL_S
    nodes = cluster.leader(), cluster.standby()
    while time.monotonic() < until:
        for node in nodes:
            started = time.monotonic()
            with node.connect() as connection:
                channel = connection.channel()
                queue = channel.queue_declare("", exclusive=True).method.queue
                if publishes:
                    channel.basic_publish("", queue, body(0))
                    assert Consumer(channel, queue).wait_for(1)[0][2] == body(0)
            assert time.monotonic() - started < time_limit(1)
        time.sleep(0.5)


def test_stalled_readers_lose_nothing_and_delay_nobody(tmp_path):
    def read(client):
        bodies = []
        while len(bodies) < BACKLOG:
            bodies += client.receive()
        assert_complete(bodies, BACKLOG)

    with connected(tmp_path) as (cluster, clients):
        for client in clients:
            client.subscribe(BACKLOG)
        with cluster.leader().connect() as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            persistent = pika.BasicProperties(delivery_mode=2)
            for number in range(BACKLOG):
                channel.basic_publish("amq.topic", "all", body(number), persistent)
        serve_others_during_stall(cluster, publishes=True)
        for_each(read, clients)


def test_blocked_writers_lose_nothing_and_delay_nobody(small_disk):
    # All nodes share the disk, or the leader would hand over to one without an alarm.
    disk = small_disk(512)
    settings = {"alarms.disk_free": "128 MiB", "storage.reserve_bytes": "8 MiB"}
    released = threading.Event()

    def write(client):
        client.socket.settimeout(STALL_S + 2 * PATIENCE_S)
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, BODY_BYTES)
        count = 0
        while not released.is_set():
            assert count < 2 * BACKLOG, "the writer was not blocked"
            client.send(body(count))
            count += 1
        client.send(body(count))
        assert_stored(leader, client, count + 1)

    with connected(disk.path, settings) as (cluster, clients), contextlib.ExitStack() as alarm:
        leader = cluster.leader()
        alarm.enter_context(disk.filled(leave_bytes=110 << 20))
        alarm.callback(released.set)
        eventually(lambda: 'isthmus_alarm{kind="disk"} 1' in leader.get("/metrics")[1])
        with each_running(write, clients), alarm:
            serve_others_during_stall(cluster, publishes=False)


def test_a_half_close_loses_nothing_and_ends_the_connection(tmp_path):
    count = 20

    def write(client):
        for number in range(count - 1):
            client.send(body(number))
        client.send_last(body(count - 1))
        client.socket.shutdown(socket.SHUT_WR)
        with client.socket.makefile("rb") as rest:
            assert client.last_response in rest.read()
        assert_stored(leader, client, count)

    with connected(tmp_path) as (cluster, clients):
        leader = cluster.leader()
        for_each(write, clients)
