"""What connections cost that are there and do nothing."""

import contextlib
import ssl

import pytest

from broker import Broker
from helpers import eventually
from rawamqp import QUEUE_DECLARE_OK, Connection, publish, queue_declare, short_string
from rawmqtt import Mqtt
from test_churn import settled
from test_pressure import KIB, many_descriptors

# Another broker beside it does not change what this one keeps in memory.
pytestmark = [pytest.mark.heavy, pytest.mark.usefixtures(many_descriptors.__name__)]

# Bytes of resident memory for a connection: by a quarter to a half above what was measured.
MQTT_BYTES_MAX = 3.75 * KIB
MQTT_SUBSCRIBED_BYTES_MAX = 5.75 * KIB
MQTTS_BYTES_MAX = 14 * KIB
AMQP_BYTES_MAX = 3.75 * KIB
# The same for a durable queue that is empty.
QUEUE_BYTES_MAX = 1.5 * KIB

# What the broker allocates once, for the first clients of a kind, is no client's.
FIRST = 100
# Nor is what it has verified their password in, which it gives back when no logins come.
STILL_S = 3
# The history of the statistics grows by a page now and then.
NOISE_KIB = 64


def settled_kib(broker):
    return settled(broker.anonymous_kib, within_s=20, still_s=STILL_S, tolerance=NOISE_KIB)


def assert_bytes_each(broker, before_kib, count, bytes_max):
    """Waits for the growth to be within the bound: freed memory is returned with a delay."""
    grown_kib = settled_kib(broker) - before_kib
    print(f"{count} of them, {grown_kib * KIB // count} bytes each")
    assert grown_kib > 0, "something else was given back meanwhile: this measures nothing"
    eventually(lambda: (broker.anonymous_kib() - before_kib) * KIB / count < bytes_max)


def check_connections(broker, connect, count, bytes_max):
    """Checks the resident memory of each of `count` connections that say nothing more."""
    with contextlib.ExitStack() as connections:
        for number in range(FIRST):
            connections.enter_context(connect(number))
        before_kib = settled_kib(broker)
        for number in range(FIRST, FIRST + count):
            connections.enter_context(connect(number))
        assert_bytes_each(broker, before_kib, count, bytes_max)


def test_idle_mqtt_connections(own_isthmus):
    def connect(number):
        return Mqtt(own_isthmus.ports["mqtt"], client_id=f"client-{number:06}")

    check_connections(own_isthmus, connect, 2000, MQTT_BYTES_MAX)


def test_idle_mqtt_connections_with_a_subscription(own_isthmus):
    def connect(number):
        client = Mqtt(own_isthmus.ports["mqtt"], client_id=f"client-{number:06}")
        client.subscribe(f"devices/{number}/commands", 0)
        return client

    check_connections(own_isthmus, connect, 2000, MQTT_SUBSCRIBED_BYTES_MAX)


def test_idle_mqtt_connections_over_tls(tmp_path, certificates):
    context = ssl.create_default_context(cafile=certificates / "ca.pem")
    settings = {"listeners.mqtts": "127.0.0.1:0", "tls.certificate": certificates / "server.pem",
                "tls.key": certificates / "server.key"}
    with Broker(tmp_path / "data", settings) as broker:
        def connect(number):
            port = broker.ports["mqtts"]
            return Mqtt(port, client_id=f"client-{number:06}", context=context)

        check_connections(broker, connect, 1000, MQTTS_BYTES_MAX)
        assert broker.stop() == 0, broker.log()


def test_idle_amqp_connections(own_isthmus):
    def connect(_):
        return Connection(own_isthmus.amqp).login()

    check_connections(own_isthmus, connect, 2000, AMQP_BYTES_MAX)


@pytest.fixture
def small_audit_log(tmp_path):
    """The entries of the declarations are no cost of the queues."""
    with Broker(tmp_path / "data", {"audit_log.bytes_max": "1 MiB"}) as broker:
        yield broker


def test_idle_durable_queues(small_audit_log):
    def declare(connection, numbers):
        # Together, for the sake of time: each waits for the disk.
        names = [f"idle-queue-{number:06}" for number in numbers]
        connection.send(b"".join(queue_declare(1, name, durable=True) for name in names))
        for _ in names:
            connection.expect(QUEUE_DECLARE_OK)

    count, at_once = 50_000, 500
    with Connection(small_audit_log.amqp).login().open_channel() as connection:
        declare(connection, range(FIRST))
        before_kib = settled_kib(small_audit_log)
        for first in range(FIRST, FIRST + count, at_once):
            declare(connection, range(first, first + at_once))
        assert_bytes_each(small_audit_log, before_kib, count, QUEUE_BYTES_MAX)


def test_an_idle_broker_gives_freed_memory_back(own_isthmus):
    purge, purge_ok = (50, 30), (50, 31)
    with Connection(own_isthmus.amqp).login().open_channel() as connection:
        connection.send(queue_declare(1, "burst"))
        connection.expect(QUEUE_DECLARE_OK)
        settled_kib(own_isthmus)
        connection.send(publish(1, "", "burst", bytes(KIB)) * 40_000 + queue_declare(1, "burst"))
        connection.expect(QUEUE_DECLARE_OK)
        full_kib = own_isthmus.active.anonymous_kib()
        connection.call(1, purge, purge_ok, b"\0\0" + short_string("burst") + b"\0")
        # Half of the bodies. The allocator by itself would wait until it is next asked for memory.
        eventually(lambda: full_kib - own_isthmus.active.anonymous_kib() > 20_000)


def test_huge_pages_are_off(own_isthmus):
    with open(f"/proc/{own_isthmus.pid}/status") as lines:
        assert ["THP_enabled:", "0"] in [line.split() for line in lines]
