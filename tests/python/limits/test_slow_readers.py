"""Clients that subscribe and never read, of every protocol: what they cost, and what the others
notice."""

import contextlib
import os
import select
import socket
import time

import pytest

import rawamqp
from broker import Broker
from helpers import eventually
from mqttclient import V5, Client
from rawamqp import Connection
from rawmqtt import Mqtt
from rawstomp import Stomp
from test_mqtt import api
from test_pressure import KIB, PeakRss, RoundTrips, allowed_p99_s, many_descriptors

pytestmark = [pytest.mark.heavy, pytest.mark.usefixtures(many_descriptors.__name__)]

# Subscribers that never read.
COUNT = 500
EACH_KIB_MAX = 256
# With QoS 1 a subscriber's durable queue also keeps track of every message. Runs vary from 215 to
# 260 KiB; a copy of all bodies would add 350.
EACH_KIB_MAX_QOS_1 = 320
# The share of their memory that may stay resident when all have left. It grows with the workers:
# with eight, a quarter has stayed.
LEFT_SHARE_MAX = 1 / 3
# What flows to each of them: far more than sockets and the broker's buffers for one hold.
BODY = bytes(KIB)
MESSAGES = 350
# One message in so many round trips: a hundred in a second.
TRIPS_A_MESSAGE = 5
TOPIC = "slow/topic"
KEY = TOPIC.replace("/", ".")
# Filling the buffers of all of them is work, too, for some seconds.
FLOOR_S = 0.02
# A small window and small segments, by which the system sizes both sides' buffers: what is not read
# is the broker's to keep.
RECEIVE_BYTES, SEGMENT_BYTES = 4 * KIB, 1000
# The kernel also sizes send buffers by what it remembers of earlier connections between two
# addresses (`ip tcp_metrics`). After a load test, those to 127.0.0.1 hold all messages.
SOURCE_ADDRESS = "127.0.0.77"


def amqp(broker):
    """Consumes from a queue of its own without acknowledging."""
    connection = Connection(broker.amqp, timeout_s=20).login().open_channel()
    declared = connection.call(1, rawamqp.QUEUE_DECLARE, rawamqp.QUEUE_DECLARE_OK,
                               b"\0\0" + rawamqp.short_string("") + b"\4\0\0\0\0")
    queue = declared.payload[5:5 + declared.payload[4]]
    bind = (b"\0\0" + rawamqp.short_string(queue) + rawamqp.short_string("amq.topic")
            + rawamqp.short_string(KEY) + b"\0" + bytes(4))
    connection.call(1, (50, 20), (50, 21), bind)
    connection.send(rawamqp.consume(1, queue, no_ack=True))
    connection.expect(rawamqp.BASIC_CONSUME_OK)
    return connection.socket


def mqtt(qos):
    def subscribe(broker):
        client = Mqtt(broker.ports["mqtt"])
        assert client.subscribe(TOPIC, qos) == qos
        return client.socket
    return subscribe


def stomp(broker):
    client = Stomp(broker.ports["stomp"])
    client.subscribe(f"/topic/{KEY}")
    return client.socket


SUBSCRIBERS = {"amqp": amqp, "mqtt-qos-0": mqtt(0), "stomp": stomp, "mqtt-qos-1": mqtt(1)}
# Each takes about 15 s.
KINDS = SUBSCRIBERS if os.environ.get("ISTHMUS_SOAK") == "1" else ["amqp", "mqtt-qos-1"]


@contextlib.contextmanager
def small_buffers():
    """Whoever connects has them."""
    def connect(address, timeout=None):
        stream = socket.socket()
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BYTES)
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SEGMENT_BYTES)
        stream.settimeout(timeout)
        stream.bind((SOURCE_ADDRESS, 0))
        stream.connect(address)
        return stream

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(socket, "create_connection", connect)
        yield


class Measured:
    """A broker with a client that measures its delay."""

    def __init__(self, broker):
        self.broker = broker
        self.trips = RoundTrips(broker.amqp)
        self.allowed_s, self.why = allowed_p99_s(self.trips)
        self.fresh_kib = broker.anonymous_kib()

    def is_allowed(self, p99_s):
        """Whether the machine explains this delay, which may be busier than it was."""
        if p99_s >= max(self.allowed_s, FLOOR_S):
            self.allowed_s, self.why = allowed_p99_s(self.trips)
        return p99_s < max(self.allowed_s, FLOOR_S)

    def waiting(self):
        """How many messages wait in each queue that has any."""
        listed = api(self.broker, "GET", "queues")[1]
        return [queue["messages"] for queue in listed if queue["messages"]]


@pytest.fixture
def measured(tmp_path):
    """A new broker, whose memory holds nothing of earlier subscribers."""
    with Broker(tmp_path / "data") as broker:
        yield Measured(broker)
        assert broker.stop() == 0, broker.log()


def publish_while_measured(measured, properties):
    """Publishes all messages in between round trips; returns the p99 of these."""
    message = rawamqp.publish(1, "amq.topic", KEY, BODY, properties)
    with Connection(measured.broker.amqp, timeout_s=20).login().open_channel() as publisher:
        for number in range(MESSAGES * TRIPS_A_MESSAGE):
            if number % TRIPS_A_MESSAGE == 0:
                publisher.send(message)
            measured.trips.once()
            time.sleep(0.002)
    return measured.trips.p99_s()


def none_is_closed(sockets):
    """Whether the broker has closed none of these."""
    poll = select.poll()
    for each in sockets:
        poll.register(each, select.POLLRDHUP | select.POLLHUP)
    return poll.poll(0) == []


@pytest.mark.timeout(200)
@pytest.mark.soak
@pytest.mark.parametrize("kind", KINDS)
def test_500_subscribers_that_never_read_cost_little_and_delay_nobody(measured, kind):
    properties = rawamqp.PERSISTENT if kind == "mqtt-qos-1" else rawamqp.NO_PROPERTIES
    with Client(measured.broker.ports["mqtt"], V5) as reader, contextlib.ExitStack() as slow:
        reader.subscribe(TOPIC, 1)
        with PeakRss(measured.broker) as rss:
            with small_buffers():
                sockets = [slow.enter_context(SUBSCRIBERS[kind](measured.broker))
                           for _ in range(COUNT)]
            flooded_s = publish_while_measured(measured, properties)
            for _ in range(MESSAGES):
                assert reader.receive(20).payload == BODY, "a client that reads lacks a message"
            assert none_is_closed(sockets), "the broker has closed the connection of a subscriber"
            waiting = measured.waiting()
        grown_kib = rss.anonymous_peak_kib - measured.fresh_kib
        print(f"{kind}: {grown_kib / COUNT:.1f} KiB each, {grown_kib // KIB} MiB in all; "
              f"{measured.why}, {flooded_s * 1e3:.2f} ms flooded; {len(waiting)} queues with "
              f"{max(waiting, default=0)} messages at most")
        # The broker drops messages of QoS 0 that a subscriber's buffer has no room for.
        assert len(waiting) >= COUNT or kind == "mqtt-qos-0", "buffers held all messages"
        assert grown_kib < COUNT * (EACH_KIB_MAX_QOS_1 if kind == "mqtt-qos-1" else EACH_KIB_MAX)
        assert measured.is_allowed(flooded_s)
    # Their messages go with them, and so does the memory.
    eventually(lambda: not measured.waiting())
    left_kib_max = measured.fresh_kib + grown_kib * LEFT_SHARE_MAX
    eventually(lambda: measured.broker.anonymous_kib() < left_kib_max)
