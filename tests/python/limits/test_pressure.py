"""What many strangers at once and too many messages cost a broker."""

import contextlib
import multiprocessing
import os
import re
import resource
import select
import socket
import statistics
import struct
import threading
import time

import pytest

import rawamqp
from broker import DEFAULT_PASSWORDS, Broker
from helpers import eventually
from test_mqtt import api
from rawamqp import Connection
from timing import IS_BENCHMARK, time_limit

pytestmark = pytest.mark.serial

KIB, MIB = 1 << 10, 1 << 20

# A logged-in client's delay may double while thousands of others are let in and thrown out, which is
# work of the broker's own threads. Doubled is what it is on a machine whose processors have as much
# else to do, so the yardstick is the larger of two p99s taken just before, on the same broker:
# quiet, and with BURNERS processes that only burn time. Below the floor there is nothing to
# complain about: it is a few slices of a scheduler (3 ms each, for the broker's thread and the
# client's), and far from what a login takes.
BURNERS = 2
FLOOR_S = 0.010
# Each p99 is the median of those of windows of so many round trips: a hiccup of the machine spoils
# a window, a broker that holds its clients up spoils them all.
WINDOW = 250


@pytest.fixture
def many_descriptors():
    """Lets this process hold thousands of sockets."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


class RoundTrips:
    """A client that publishes to itself and takes the time until the delivery."""

    def __init__(self, address):
        self.connection = Connection(address, timeout_s=20).login().open_channel()
        declared = self.connection.call(1, rawamqp.QUEUE_DECLARE, rawamqp.QUEUE_DECLARE_OK,
                                        b"\0\0" + rawamqp.short_string("") + b"\4\0\0\0\0")
        queue = declared.payload[5:5 + declared.payload[4]]
        self.connection.send(rawamqp.consume(1, queue, no_ack=True))
        self.connection.expect(rawamqp.BASIC_CONSUME_OK)
        self.message = rawamqp.publish(1, "", queue, bytes(100))
        self.took_s = []

    def once(self):
        """One message there and back."""
        started = time.monotonic()
        self.connection.send(self.message)
        self.connection.expect(rawamqp.BASIC_DELIVER)
        self.connection.receive(), self.connection.receive()
        self.took_s.append(time.monotonic() - started)

    def p99_s(self):
        """The 99th percentile since the last time, of a typical window."""
        took_s, self.took_s = self.took_s, []
        windows = [took_s[start:start + WINDOW] for start in range(0, len(took_s), WINDOW)]
        # A remainder is too small to have a percentile.
        windows = windows[:-1] if len(windows) > 1 else windows
        return statistics.median(statistics.quantiles(each, n=100)[98] for each in windows)


def measure(trips, until):
    """Round trips at up to 500 a second until `until()`; their p99."""
    while not until():
        trips.once()
        time.sleep(0.002)
    return trips.p99_s()


def measure_for(trips, seconds):
    """As `measure`, for a time."""
    until_s = time.monotonic() + seconds
    return measure(trips, lambda: time.monotonic() > until_s)


def burn():
    """Keeps a processor busy until it is killed."""
    while True:
        pass


@contextlib.contextmanager
def busy_processors(burners):
    """Has so many processes burn time."""
    processes = [multiprocessing.Process(target=burn, daemon=True) for _ in range(burners)]
    for each in processes:
        each.start()
    try:
        yield
    finally:
        for each in processes:
            each.kill()
            each.join()


def allowed_p99_s(trips):
    """What a p99 may be on this machine now, and a line that says why."""
    if not IS_BENCHMARK:
        return time_limit(FLOOR_S), "no baseline"
    quiet_s = measure_for(trips, 2)
    with busy_processors(BURNERS):
        busy_s = measure_for(trips, 2)
    return (max(2 * quiet_s, 2 * busy_s, FLOOR_S),
            f"p99 {quiet_s * 1e3:.2f} ms quiet, {busy_s * 1e3:.2f} ms on busy processors")


class PeakRss:
    """Watches a broker's resident memory until it is stopped. Growth is that of anonymous memory."""

    def __init__(self, broker):
        self.broker = broker
        self.peak_kib = broker.rss_kib()
        self.before_kib = self.anonymous_peak_kib = broker.anonymous_kib()
        self.stopped = threading.Event()
        self.thread = threading.Thread(target=self._watch, daemon=True)

    def _watch(self):
        while not self.stopped.wait(0.01):
            self.peak_kib = max(self.peak_kib, self.broker.rss_kib())
            self.anonymous_peak_kib = max(self.anonymous_peak_kib, self.broker.anonymous_kib())

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.stopped.set()
        self.thread.join()

    @property
    def grown_kib(self):
        return self.anonymous_peak_kib - self.before_kib


# Logins.

BAD_LOGINS = 500
HASH_MIB = 16
# What a connection may take before it is authenticated, as the idle ones of test_lifecycle.
STRANGER_KIB_MAX = 64
# What limits.handshake_timeout allows by default.
LOGIN_S_MAX = 10


# The p99 of the flood is held against that of the same broker and as many connections that are
# quiet. Whatever else a shared machine does counts too, and may come in one of the two alone: the
# quiet one is taken before and after, and the best attempt counts, for a broker that holds its
# clients up spoils them all. On two processors, which the client and 500 handshakes share, quiet is
# 0.4 to 0.9 ms and the flood 0.5 to 2.7 ms; a broker that hashes on the threads of its connections
# takes tens of milliseconds. The floor is between the two.
ATTEMPTS = 5
FLOODED_FLOOR_S = 0.005


def flood(address, is_open, may_log_in, refused, is_over):
    """Opens all connections, sends all bad passwords at once and waits for all refusals."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    connections = [Connection(address, timeout_s=60) for _ in range(BAD_LOGINS)]
    for each in connections:
        each.start()
    is_open.set()
    may_log_in.wait()
    for number, each in enumerate(connections):
        each.start_ok("guest", f"wrong {os.getpid()} {number}")
    for each in connections:
        if each.receive() is None:
            refused.value += 1
    is_over.set()


class Flood:
    """What one attempt showed: p99s of quiet and flooded round trips, and memory."""

    def __init__(self, broker, trips):
        is_open, may_log_in, is_over = (multiprocessing.Event() for _ in range(3))
        refused = multiprocessing.Value("i", 0)
        # A process of its own, for this one's interpreter is taking the time.
        flooder = multiprocessing.Process(
            target=flood, args=(broker.amqp, is_open, may_log_in, refused, is_over), daemon=True)
        before_kib = broker.anonymous_kib()
        flooder.start()
        assert is_open.wait(30)
        quiet_s = measure_for(trips, 2) if IS_BENCHMARK else 0
        with PeakRss(broker) as rss:
            started = time.monotonic()
            may_log_in.set()
            self.p99_s = measure(trips, lambda: is_over.is_set() or not flooder.is_alive())
            self.took_s = time.monotonic() - started
        flooder.join()
        assert flooder.exitcode == 0
        self.quiet_s = max(quiet_s, measure_for(trips, 2)) if IS_BENCHMARK else 0
        self.allowed_s = max(2 * self.quiet_s, FLOODED_FLOOR_S)
        self.refused = refused.value
        self.connections_kib = rss.before_kib - before_kib
        self.hashes_kib = rss.grown_kib

    def __str__(self):
        return (f"{self.refused} refused in {self.took_s:.1f} s; p99 {self.quiet_s * 1e3:.2f} ms "
                f"quiet, {self.p99_s * 1e3:.2f} ms flooded; {self.connections_kib} KiB for the "
                f"connections, {self.hashes_kib} KiB for the hashes")


@pytest.mark.timeout(300)
def test_500_bad_logins_at_once_leave_memory_and_others_alone(tmp_path):
    settings = {"auth.argon2_memory_bytes": f"{HASH_MIB} MiB", "auth.argon2_iterations": 1,
                "limits.handshake_timeout": "60s"}
    with Broker(tmp_path / "data", settings) as broker:
        trips = RoundTrips(broker.amqp)
        measure_for(trips, 1)
        for attempt in range(ATTEMPTS):
            flooded = Flood(broker, trips)
            print(flooded)
            assert flooded.refused == BAD_LOGINS
            assert flooded.took_s > 0.1, "it was over before anything could be measured"
            # One for each thread, and what allocators keep; another would not fit.
            assert flooded.hashes_kib < (max(2, os.cpu_count() - 1) + 0.75) * HASH_MIB * KIB
            if attempt == 0:
                assert flooded.connections_kib < BAD_LOGINS * STRANGER_KIB_MAX
            if flooded.p99_s < time_limit(flooded.allowed_s):
                return
        pytest.fail(f"messaging was held up in each of {ATTEMPTS} floods")


def test_a_login_gets_through_although_its_hash_yields_to_everybody(tmp_path):
    with Broker(tmp_path / "data", DEFAULT_PASSWORDS) as broker, busy_processors(2 * os.cpu_count()):
        # Until they all burn.
        time.sleep(0.5)
        started = time.monotonic()
        Connection(broker.amqp, timeout_s=60).login()
        took_s = time.monotonic() - started
    print(f"a login took {took_s * 1e3:.0f} ms on busy processors")
    assert took_s < time_limit(LOGIN_S_MAX)


# Slow strangers.

# All HTTP listeners together take 256 connections; what comes beyond is closed at once.
STRANGERS = {"amqp": 250, "mqtt": 250, "stomp": 150, "any": 250, "http": 100, "aws": 100,
             "stream": 100, "streams": 50,
             "amqps": 150, "mqtts": 150, "stomps": 100, "anys": 150, "https": 100, "awss": 100}
CLOSED_WITHIN_S = {"amqp": 10, "mqtt": 10, "stomp": 10, "any": 10, "http": 10, "aws": 10,
                   "stream": 10, "streams": 5,
                   "amqps": 5, "mqtts": 5, "stomps": 5, "anys": 5, "https": 5, "awss": 5}
# Between the moment at which the broker lets go and that at which this process notices: the machine
# may stand still meanwhile. Less than between two of the times above.
GRACE_S = 4.0
# What those say who say something, a byte a second: nothing that is complete in time.
HELLO = b"\x16\x03\x01\x01\x00\x01\x00\x00\xfc\x03\x03" + bytes(20)
DRIPS = {
    "amqp": rawamqp.PROTOCOL_HEADER + b"\1\0\0\0\0\0\xff" + bytes(20),
    "mqtt": b"\x10\x7f\0\4MQTT\4\2\0\0\0\x70" + bytes(20),
    "stomp": b"CONNECT\naccept-version:1.2\nhost:/\n",
    "stream": b"\0\0\1\0\0\x11\0\1" + bytes(20),
    "any": rawamqp.PROTOCOL_HEADER + b"\1\0\0\0\0\0\xff" + bytes(20),
    "http": b"GET /health/live HTTP/1.1\r\nHost: localhost\r\n",
    "aws": b"POST / HTTP/1.1\r\nHost: localhost\r\n",
} | dict.fromkeys(("amqps", "mqtts", "stomps", "streams", "anys", "https", "awss"), HELLO)


class Stranger:
    """A connection that says nothing, or a byte a second."""

    def __init__(self, listener, port, drips):
        self.listener = listener
        self.drip = DRIPS[listener] if drips else b""
        self.sent = 0
        self.opened_s = time.monotonic()
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=5)
        self.socket.setblocking(False)

    def say_something(self):
        """The byte that is due, if any."""
        due = int(time.monotonic() - self.opened_s) + 1
        if self.sent < min(due, len(self.drip)):
            try:
                self.socket.send(self.drip[self.sent:self.sent + 1])
            except OSError:
                # It is closed already, which reading tells.
                pass
            self.sent += 1

    def is_closed(self):
        """Whether the broker has closed it, whatever it said before."""
        try:
            while self.socket.recv(4096):
                pass
        except BlockingIOError:
            return False
        except OSError:
            pass
        return True


def besiege(broker, trips, while_open):
    """Opens all strangers and sees each of them closed; returns how long each listener took."""
    listeners = [name for name, count in STRANGERS.items() for _ in range(count)]
    strangers = {}
    for number, listener in enumerate(listeners):
        stranger = Stranger(listener, broker.ports[listener], drips=number % 2)
        strangers[stranger.socket.fileno()] = stranger
    poll = select.poll()
    for descriptor in strangers:
        poll.register(descriptor, select.POLLIN)
    took_s = dict.fromkeys(CLOSED_WITHIN_S, 0.0)
    deadline_s = time.monotonic() + max(CLOSED_WITHIN_S.values()) + 2 * GRACE_S
    looked_s = 0.0
    while strangers and time.monotonic() < deadline_s:
        for descriptor, _ in poll.poll(2):
            stranger = strangers[descriptor]
            if stranger.is_closed():
                age_s = time.monotonic() - stranger.opened_s
                took_s[stranger.listener] = max(took_s[stranger.listener], age_s)
                poll.unregister(descriptor)
                stranger.socket.close()
                del strangers[descriptor]
        trips.once()
        if time.monotonic() - looked_s > 0.5:
            looked_s = time.monotonic()
            for stranger in strangers.values():
                stranger.say_something()
            while_open()
    left = [stranger.listener for stranger in strangers.values()]
    for stranger in strangers.values():
        stranger.socket.close()
    assert left == [], {name: left.count(name) for name in left}
    return took_s


def test_2000_slow_strangers_on_every_port_are_closed_and_hold_nobody_up(
        tmp_path, certificates, many_descriptors):
    opened = {f"listeners.{listener}": "127.0.0.1:0" for listener in STRANGERS}
    settings = opened | {"tls.certificate": certificates / "server.pem",
                         "tls.key": certificates / "server.key", "tls.handshake_timeout": "5s"}
    with Broker(tmp_path / "data", settings) as broker:
        assert set(broker.ports) - {"leader_http"} == set(CLOSED_WITHIN_S), "a port that nobody besieges"
        trips = RoundTrips(broker.amqp)
        allowed_s, why = allowed_p99_s(trips)
        logins_s = []

        def log_in():
            started = time.monotonic()
            with Connection(broker.amqp) as raw:
                raw.login()
            logins_s.append(time.monotonic() - started)
        with PeakRss(broker) as rss:
            took_s = besiege(broker, trips, log_in)
        besieged_s = trips.p99_s()
        if besieged_s >= allowed_s:
            # The machine may be busier than it was.
            allowed_s = allowed_p99_s(trips)[0]
        count = sum(STRANGERS.values())
        print(f"closed after at most {took_s} s; {why}, "
              f"{besieged_s * 1e3:.2f} ms besieged; {rss.grown_kib / count:.1f} KiB each; "
              f"the slowest of {len(logins_s)} logins took {max(logins_s):.3f} s")
        for listener, limit_s in CLOSED_WITHIN_S.items():
            assert 1 < took_s[listener] < time_limit(limit_s + GRACE_S), took_s
        assert besieged_s < allowed_s
        # They come one after the other: what the machine does beside it spoils one or two, a broker
        # that keeps them waiting spoils them all.
        assert sorted(logins_s)[-3:][0] < time_limit(1), logins_s
        assert rss.grown_kib < count * STRANGER_KIB_MAX


# Memory.

# A tenth of it must have room for what two publishers may have sent and not yet committed
# (limits.connection_publish_bytes_max, 4 MiB each) and for what comes in between two looks.
ALARM_MIB = 128
# A busy machine delays a look, so only the long form holds the peak to that tenth.
PEAK_SHARE_MAX = 1.1 if os.environ.get("ISTHMUS_SOAK") == "1" else 1.5
BODY = bytes(64 * KIB)
TO_PUBLISH = 10 * ALARM_MIB * MIB // len(BODY)
PREFETCH = 32
BLOCKED, UNBLOCKED = (10, 60), (10, 61)
UNDERSTANDS_BLOCKED = rawamqp.table({"capabilities": {"connection.blocked": True}})


def connect_understanding_blocked(address):
    """A raw connection that is told of alarms, with channel 1 open."""
    raw = Connection(address, timeout_s=60)
    raw.start()
    raw.start_ok(properties=UNDERSTANDS_BLOCKED)
    raw.expect(rawamqp.TUNE)
    raw.tune_ok()
    raw.call(0, rawamqp.OPEN, rawamqp.OPEN_OK, rawamqp.short_string("/") + b"\0\0")
    return raw.open_channel()


class PressingPublisher:
    """Publishes its share as fast as it is let, and notes when it is blocked and unblocked."""

    def __init__(self, address, queue, properties):
        self.connection = connect_understanding_blocked(address)
        self.message = rawamqp.publish(1, "", queue, BODY, properties)
        self.notices = []
        self.failure = None
        self.threads = [threading.Thread(target=self._write, daemon=True),
                        threading.Thread(target=self._read, daemon=True)]

    def _write(self):
        try:
            for _ in range(TO_PUBLISH // 2):
                self.connection.send(self.message)
        except OSError as failure:
            self.failure = failure

    def _read(self):
        try:
            while (received := self.connection.receive()) is not None:
                if received.kind == rawamqp.METHOD:
                    self.notices.append((received.method, time.monotonic()))
        except OSError:
            # The test is over, and has closed the socket.
            pass


class SlowConsumer:
    """Consumes both queues, a few messages at a time, once it is let."""

    def __init__(self, address, queues):
        self.connection = Connection(address, timeout_s=30).login().open_channel()
        self.connection.call(1, rawamqp.BASIC_QOS, rawamqp.BASIC_QOS_OK,
                             struct.pack(">IHB", 0, PREFETCH, 0))
        self.queues = queues
        self.received = 0
        self.may_start = threading.Event()
        self.thread = threading.Thread(target=self._consume, daemon=True)

    def _consume(self):
        self.may_start.wait()
        for queue in self.queues:
            self.connection.send(rawamqp.consume(1, queue))
        while self.received < TO_PUBLISH:
            received = self.connection.receive()
            if received is None:
                return
            if received.kind == rawamqp.METHOD and received.method == rawamqp.BASIC_DELIVER:
                self.received += 1
                if self.received % (PREFETCH // 4) == 0:
                    time.sleep(0.002)
                    self.connection.send(rawamqp.settle(1, rawamqp.BASIC_ACK, self.received, 1))


def alarm_is_set(broker):
    """What the metrics say of the memory alarm."""
    return re.search(r'^isthmus_alarm\{kind="memory"\} 1', broker.get("/metrics")[1], re.MULTILINE)


@pytest.mark.soak
@pytest.mark.timeout(150)
def test_ten_times_the_memory_passes_through_and_the_limit_holds(tmp_path):
    settings = {"alarms.memory": f"{ALARM_MIB} MiB"}
    with Broker(tmp_path / "data", settings) as broker:
        # Otherwise the backlog goes to disk, and no publisher is blocked.
        policy = {"pattern": "^transient$", "definition": {"transient-messages": "memory"}}
        api(broker, "PUT", "policies/%2F/in-memory", policy)
        queues = ("transient", "durable")
        consumer = SlowConsumer(broker.amqp, queues)
        for queue in queues:
            consumer.connection.send(rawamqp.queue_declare(1, queue, durable=True))
            consumer.connection.expect(rawamqp.QUEUE_DECLARE_OK)
        publishers = [PressingPublisher(broker.amqp, "transient", rawamqp.NO_PROPERTIES),
                      PressingPublisher(broker.amqp, "durable", rawamqp.PERSISTENT)]
        consumer.thread.start()
        with PeakRss(broker) as rss:
            for publisher in publishers:
                for thread in publisher.threads:
                    thread.start()
            deadline_s = time.monotonic() + 20
            while not publishers[0].notices:
                assert time.monotonic() < deadline_s, "the transient publisher was not blocked"
                time.sleep(0.01)
            # They push against it for a while.
            time.sleep(1)
            blocked_kib = rss.peak_kib
            consumer.may_start.set()
            while consumer.received < TO_PUBLISH and consumer.thread.is_alive():
                assert time.monotonic() < deadline_s + 90, f"{consumer.received} of {TO_PUBLISH}"
                time.sleep(0.05)
            drained_s = time.monotonic()
            while any(each.notices and each.notices[-1][0] != UNBLOCKED for each in publishers):
                assert time.monotonic() < drained_s + 20, "still blocked after the drain"
                time.sleep(0.01)
        # Scrapes within a second share one page.
        eventually(lambda: not alarm_is_set(broker))
        blocks = [sum(kind == BLOCKED for kind, _ in publisher.notices)
                  for publisher in publishers]
        print(f"{consumer.received} messages of {len(BODY)} bytes; blocked {blocks} times; peak "
              f"{blocked_kib // KIB} MiB before the consumer came, {rss.peak_kib // KIB} MiB in all")
        for publisher in publishers:
            assert publisher.failure is None
            kinds = [kind for kind, _ in publisher.notices]
            assert kinds == [BLOCKED, UNBLOCKED] * (len(kinds) // 2), "each block ends once"
            publisher.connection.socket.close()
        assert consumer.received == TO_PUBLISH
        assert rss.peak_kib <= ALARM_MIB * KIB * PEAK_SHARE_MAX
