"""Publishers that never read their socket, such as syslog-ng, notice a stop only by a failed write."""

import contextlib
import socket
import ssl
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import quote

import pika
import pytest

import rawamqp
from broker import Broker
from cluster import Cluster
from fleet import api
from helpers import PATIENCE_S, eventually, message_count
from mqttclient import raw_connect
from rawstomp import Stomp

pytestmark = pytest.mark.heavy

INTERVAL_S = 0.02
# The broker discards for at most 250 ms. This leaves time for a handover on a busy machine.
LOST_MAX = 1.5 / INTERVAL_S


def amqp(broker: Broker) -> tuple[socket.socket, bytes]:
    raw = rawamqp.Connection(broker.amqp)
    raw.login()
    raw.open_channel()
    # The property flags, and delivery mode 2.
    return raw.socket, rawamqp.publish(1, "amq.topic", "log", b"line", b"\x10\x00\x02")


def stomp(broker: Broker) -> tuple[socket.socket, bytes]:
    frame = b"SEND\ndestination:/topic/log\npersistent:true\n\nline\0"
    return Stomp(broker.ports["stomp"]).socket, frame


def mqtt(broker: Broker) -> tuple[socket.socket, bytes]:
    stream = socket.create_connection(("127.0.0.1", broker.ports["mqtt"]), PATIENCE_S)
    stream.sendall(raw_connect("shipper"))
    assert stream.recv(4) == b"\x20\x02\x00\x00"
    return stream, b"\x32\x0b\x00\x03log\x00\x01line"


def ship(stream: socket.socket, message: bytes) -> int:
    written, deadline = 0, time.monotonic() + 30
    with stream, contextlib.suppress(OSError):
        while time.monotonic() < deadline:
            stream.sendall(message)
            written += 1
            time.sleep(INTERVAL_S)
    return written


def connect(broker: Broker) -> pika.BlockingConnection:
    return pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp))


def stored(broker: Broker) -> int:
    with connect(broker) as connection:
        return message_count(connection.channel(), "log")


def lost(client: Callable, broker: Broker, disrupt: Callable[[], object], other: Broker) -> int:
    with connect(broker) as connection:
        channel = connection.channel()
        channel.queue_delete("log")
        channel.queue_declare("log", durable=True)
        channel.queue_bind("log", "amq.topic", "log")
    with ThreadPoolExecutor() as pool:
        written = pool.submit(ship, *client(broker))
        eventually(lambda: stored(broker) > 0)
        disrupt()
    return written.result() - stored(other)


@pytest.mark.parametrize("client", [amqp, stomp, mqtt])
def test_a_restart_loses_little(tmp_path: Path, client: Callable) -> None:
    with Broker(tmp_path) as broker:
        assert lost(client, broker, broker.restart, broker) < LOST_MAX


@pytest.fixture
def broker(tmp_path: Path) -> Iterator[Broker]:
    with Broker(tmp_path) as broker:
        yield broker


def test_the_first_message_after_a_close_resets_the_connection(broker: Broker) -> None:
    stream, message = amqp(broker)
    port = stream.getsockname()[1]

    def names() -> list[str]:
        return [it["name"] for it in api(broker, "connections") if it["peer_port"] == port]

    eventually(names)
    api(broker, f"connections/{quote(names()[0])}", method="DELETE")
    with stream:
        assert b"CONNECTION_FORCED" in stream.recv(4096)
        stream.sendall(message)
        with contextlib.suppress(ConnectionResetError):
            assert stream.recv(1) == b""
        # A socket that is only shut down for writing would accept a dozen.
        assert ship(stream, message) <= 2


@pytest.mark.parametrize("listener", ["amqp", "amqps"])
def test_the_first_write_after_a_shutdown_fails(tmp_path: Path, certificates: Path, listener: str) -> None:
    settings = {
        "listeners.amqps": "127.0.0.1:0", "listeners.https": "off",
        "tls.certificate": certificates / "server.pem", "tls.key": certificates / "server.key",
    }
    with Broker(tmp_path, settings) as broker:
        raw = rawamqp.Connection(("127.0.0.1", broker.ports[listener]))
        if listener == "amqps":
            context = ssl.create_default_context(cafile=certificates / "ca.pem")
            raw.socket = context.wrap_socket(raw.socket, server_hostname="localhost")
        raw.login()
        raw.open_channel()
        with connect(broker) as connection:
            connection.channel().queue_declare("log", durable=True)
        message = rawamqp.publish(1, "", "log", b"line")
        raw.send(message)
        eventually(lambda: stored(broker) == 1)
        assert broker.stop() == 0
    with raw:
        assert b"CONNECTION_FORCED" in raw.expect(rawamqp.CLOSE).payload
        with pytest.raises((ConnectionError, ssl.SSLEOFError)):
            raw.send(message)


def test_a_handover_and_a_stopping_standby_lose_little(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        leader = cluster.leader()
        assert lost(amqp, leader, cluster.transfer, leader) < LOST_MAX
        standby = cluster.standby()
        assert lost(amqp, standby, standby.stop, cluster.leader()) < LOST_MAX
