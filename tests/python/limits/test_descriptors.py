"""A shortage of file descriptors affects only the clients that do not fit."""

import contextlib
import resource
import socket

import pytest

from broker import Broker
from cluster import Cluster, words
from helpers import eventually
from rawopenwire import Message, OpenWire
from rawstomp import Stomp

LIMIT = 128
SMALL = {
    "storage.segment_bytes": "1 MiB",
    "limits.handshake_timeout": "60s",
    "cluster.election_timeout": "3s",
}

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(180)]


class Limited(Broker):
    def command(self):
        return ["prlimit", f"--nofile={LIMIT}", *super().command()]


@contextlib.contextmanager
def flood(port, greeting=b""):
    with contextlib.ExitStack() as clients:
        for _ in range(2 * LIMIT):
            client = clients.enter_context(socket.create_connection(("127.0.0.1", port)))
            with contextlib.suppress(ConnectionError):
                client.sendall(greeting)
        yield


def round_trips(client, megabytes):
    for n in range(megabytes):
        body = bytes([n]) * 1_000_000
        client.send("q", Message(body))
        received = client.receive()
        assert received.content == body
        client.ack(received)


def test_storage_and_management_outlast_a_flood_and_many_segments(tmp_path):
    with Limited(tmp_path / "data", SMALL) as broker:
        with OpenWire(broker.ports["any"]).login() as client, flood(broker.ports["mqtt"]):
            words(broker, "file descriptors are reserved", "LimitNOFILE")
            client.consume("q")
            round_trips(client, LIMIT + 20)
            # A standby at its limit reports that it is not ready.
            assert broker.get("/health/live")[0] == broker.active.get("/health/ready")[0] == 200
            client.send("kept", Message(b"last"))
        broker.kill()
        assert len(list(broker.data_dir.glob("log-*"))) > LIMIT
        with OpenWire(broker.start().ports["any"]).login() as client:
            client.consume("kept")
            assert client.receive().content == b"last"


def test_idle_http_connections_leave_room_for_clients(tmp_path):
    with Limited(tmp_path / "data") as broker, flood(broker.ports["http"]):

        def is_served():
            with contextlib.suppress(OSError, AssertionError), Stomp(broker.ports["stomp"]):
                return True

        eventually(is_served)


def test_clients_of_a_standby_do_not_stop_the_leader(tmp_path):
    with Cluster(tmp_path, SMALL) as cluster:
        leader = cluster.leader()
        resource.prlimit(leader.pid, resource.RLIMIT_NOFILE, (LIMIT, LIMIT))
        with (
            OpenWire(leader.ports["any"]).login() as client,
            flood(cluster.standby().ports["amqp"], b"AMQP\0\0\x09\x01"),
        ):
            client.consume("q")
            # The standby retries for its waiting clients all the while.
            for _ in range(10):
                round_trips(client, 1)
                for _ in range(10):
                    assert leader.get("/health/ready")[0] == 200
        assert "Too many open files" not in leader.log()
