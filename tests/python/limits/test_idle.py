"""What connections cost that are there and do nothing."""

import contextlib
import ssl

import pytest

from broker import Broker
from rawamqp import QUEUE_DECLARE_OK, Connection, publish, queue_declare, short_string
from rawmqtt import Mqtt
from test_churn import settled
from test_pressure import KIB, many_descriptors

# Another broker beside it does not change what this one keeps in memory.
pytestmark = [pytest.mark.heavy, pytest.mark.usefixtures(many_descriptors.__name__)]

# Bytes of resident memory for a connection: by a quarter to a half above what was measured.
MQTT_BYTES_MAX = 3.75 * KIB
MQTT_SUBSCRIBED_BYTES_MAX = 5.25 * KIB
MQTTS_BYTES_MAX = 12.5 * KIB
AMQP_BYTES_MAX = 2.75 * KIB
# The same for a durable queue that is empty.
QUEUE_BYTES_MAX = 1.25 * KIB

# What the broker allocates once, for the first clients of a kind, is no client's.
FIRST = 100
# Nor is what it has verified their password in, which it gives back when no logins come.
STILL_S = 3


def resident_bytes_each(broker, connect, count):
    """Bytes of resident memory that each of `count` connections takes that say nothing more."""
    with contextlib.ExitStack() as connections:
        for number in range(FIRST):
            connections.enter_context(connect(number))
        before_kib = settled(broker.rss_kib, within_s=20, still_s=STILL_S)
        for number in range(FIRST, FIRST + count):
            connections.enter_context(connect(number))
        grown_kib = settled(broker.rss_kib, within_s=20, still_s=STILL_S) - before_kib
    print(f"{count} connections, {grown_kib * KIB // count} bytes each")
    assert grown_kib > 0, "something else was given back meanwhile: this measures nothing"
    return grown_kib * KIB / count


def test_idle_mqtt_connections(own_isthmus):
    def connect(number):
        return Mqtt(own_isthmus.ports["mqtt"], client_id=f"client-{number:06}")

    assert resident_bytes_each(own_isthmus, connect, 2000) < MQTT_BYTES_MAX


def test_idle_mqtt_connections_with_a_subscription(own_isthmus):
    def connect(number):
        client = Mqtt(own_isthmus.ports["mqtt"], client_id=f"client-{number:06}")
        client.subscribe(f"devices/{number}/commands", 0)
        return client

    assert resident_bytes_each(own_isthmus, connect, 2000) < MQTT_SUBSCRIBED_BYTES_MAX


def test_idle_mqtt_connections_over_tls(tmp_path, certificates):
    context = ssl.create_default_context(cafile=certificates / "ca.pem")
    settings = {"listeners.mqtts": "127.0.0.1:0", "tls.certificate": certificates / "server.pem",
                "tls.key": certificates / "server.key"}
    with Broker(tmp_path / "data", settings) as broker:
        def connect(number):
            port = broker.ports["mqtts"]
            return Mqtt(port, client_id=f"client-{number:06}", context=context)

        assert resident_bytes_each(broker, connect, 1000) < MQTTS_BYTES_MAX
        assert broker.stop() == 0, broker.log()


def test_idle_amqp_connections(own_isthmus):
    def connect(_):
        return Connection(own_isthmus.amqp).login()

    assert resident_bytes_each(own_isthmus, connect, 2000) < AMQP_BYTES_MAX


def test_idle_durable_queues(own_isthmus):
    def declare(connection, numbers):
        # Together, for the sake of time: each waits for the disk.
        names = [f"idle-queue-{number:06}" for number in numbers]
        connection.send(b"".join(queue_declare(1, name, durable=True) for name in names))
        for _ in names:
            connection.expect(QUEUE_DECLARE_OK)

    count, at_once = 50_000, 500
    with Connection(own_isthmus.amqp).login().open_channel() as connection:
        declare(connection, range(FIRST))
        before_kib = settled(own_isthmus.rss_kib, within_s=20, still_s=STILL_S)
        for first in range(FIRST, FIRST + count, at_once):
            declare(connection, range(first, first + at_once))
        grown_kib = settled(own_isthmus.rss_kib, within_s=20, still_s=STILL_S) - before_kib
    print(f"{count} queues, {grown_kib * KIB // count} bytes each")
    assert grown_kib > 0, "something else was given back meanwhile: this measures nothing"
    assert grown_kib * KIB / count < QUEUE_BYTES_MAX


def test_an_idle_broker_gives_freed_memory_back(own_isthmus):
    purge, purge_ok = (50, 30), (50, 31)
    with Connection(own_isthmus.amqp).login().open_channel() as connection:
        connection.send(queue_declare(1, "burst"))
        connection.expect(QUEUE_DECLARE_OK)
        settled(own_isthmus.rss_kib, within_s=20, still_s=STILL_S)
        connection.send(publish(1, "", "burst", bytes(KIB)) * 40_000 + queue_declare(1, "burst"))
        connection.expect(QUEUE_DECLARE_OK)
        full_kib = own_isthmus.rss_kib()
        connection.call(1, purge, purge_ok, b"\0\0" + short_string("burst") + b"\0")
        # Half of the bodies. The allocator by itself would wait until it is next asked for memory.
        assert full_kib - settled(own_isthmus.rss_kib, within_s=20, still_s=STILL_S) > 20_000


def test_huge_pages_are_off(own_isthmus):
    with open(f"/proc/{own_isthmus.pid}/status") as lines:
        assert ["THP_enabled:", "0"] in [line.split() for line in lines]
