"""Six ordinary systems on RabbitMQ, whose applications reconnect and keep their own ledgers.

They are a broadcast, a single active consumer, a hash exchange, a retry loop, a polling job, and
Celery with results.
"""

import itertools
import os
import subprocess
import sys
import threading
import time
from collections import defaultdict
from contextlib import ExitStack, contextmanager
from pathlib import Path

import celery
import pika

from cutovers import wait
from members import Client
from restarts.ledger import VARIABLE, Ledger
from systems import assert_ordered, duplicates, suspended, wait_complete
from systems_celery import SETTINGS
from with_rabbitmq import PREFIX

PREFETCH, KEYS, RETRIES = 5, 8, 3
SHARDS = [f"shard-{number}" for number in range(3)]
STEP_S = 0.1
PERSISTENT = {"delivery_mode": 2}


class Application(threading.Thread):
    """Connects to `port`, calls `open`, and then `step` until it is deployed or disconnected."""

    def __init__(self, port):
        super().__init__(daemon=True)
        self.port, self.connected_port = port, None
        self.dropped_connections = 0
        self.must_suspend = self.is_suspended = False

    def run(self):
        while port := self.port:
            try:
                self.serve(port)
            # A handshake that is cut raises errors that are not AMQP errors.
            except Exception as error:  # noqa: BLE001
                print(f"{type(self).__name__}: {error!r}")
                self.dropped_connections += self.connected_port is not None
                time.sleep(2 * STEP_S)
            self.connected_port = None

    def serve(self, port):
        with Client({"amqp": port}).channel() as channel:
            channel.confirm_delivery()
            channel.basic_qos(prefetch_count=PREFETCH)
            self.open(channel)
            self.connected_port = port
            while self.port == port:
                self.is_suspended = self.must_suspend
                if self.is_suspended:
                    time.sleep(STEP_S)
                else:
                    self.step(channel)

    def open(self, channel):
        pass

    def step(self, channel):
        channel.connection.process_data_events(STEP_S)

    def deploy(self, port):
        self.port = port
        wait(lambda: self.connected_port == port)

    def suspend(self):
        self.must_suspend = True
        wait(lambda: self.is_suspended)

    def resume(self):
        self.must_suspend = False
        wait(lambda: not self.is_suspended)


class Producer(Application):
    """Publishes 0, 1, 2 and so on, each until it is confirmed. Every attempt has its own ID."""

    def __init__(self, port, exchange, key, interval_s=STEP_S):
        super().__init__(port)
        self.exchange, self.key, self.interval_s = exchange, key, interval_s
        self.count, self.ids = 0, itertools.count()

    @property
    def confirmed(self):
        return range(self.count)

    def step(self, channel):
        properties = pika.BasicProperties(message_id=str(next(self.ids)), **PERSISTENT)
        key = self.key.format(self.count % KEYS)
        channel.basic_publish(self.exchange, key, str(self.count), properties)
        self.count += 1
        channel.connection.sleep(self.interval_s)

    def wait_more(self, count):
        goal = self.count + count
        wait(lambda: self.count >= goal)


class Worker(Application):
    def __init__(self, port, queue, received):
        super().__init__(port)
        self.queue, self.received = queue, received

    def open(self, channel):
        channel.basic_consume(self.queue, self.handle)

    def handle(self, channel, method, _properties, body):
        self.received.append(int(body))
        channel.basic_ack(method.delivery_tag)


class Poller(Worker):
    def open(self, channel):
        pass

    def step(self, channel):
        while (delivery := channel.basic_get(self.queue))[0]:
            self.handle(channel, *delivery)
        channel.connection.sleep(5 * STEP_S)


class RetryingWorker(Worker):
    """Every fourth job always fails, and is parked after its retries."""

    def __init__(self, port, received, attempts):
        super().__init__(port, "work", received)
        self.attempts = attempts

    def handle(self, channel, method, properties, body):
        if int(body) % 4 == 0:
            deaths = (properties.headers or {}).get("x-death", [])
            failures = sum(death["count"] for death in deaths if death["queue"] == self.queue)
            self.attempts[properties.message_id].append(failures)
            if failures < RETRIES:
                channel.basic_reject(method.delivery_tag, requeue=False)
                return
            channel.basic_publish("", "parked", body, pika.BasicProperties(**PERSISTENT))
        super().handle(channel, method, properties, body)


class Listener(Application):
    """Reads the broadcast from a queue that ends with its connection."""

    def __init__(self, port, producer):
        super().__init__(port)
        self.producer = producer
        # For each connection: the first number that was published after the binding, and all events.
        self.sessions = []

    def open(self, channel):
        received = []
        queue = channel.queue_declare("", exclusive=True).method.queue
        channel.basic_consume(queue, lambda *it: received.append(int(it[-1])), auto_ack=True)
        channel.queue_bind(queue, "events")
        self.sessions.append((self.producer.count + 1, received))

    def wait_current(self):
        goal = self.producer.count + 2
        wait(lambda: self.sessions and max(self.sessions[-1][1], default=0) >= goal)


class Caller(Application):
    """Calls a Celery task and waits for its result. Only a pause excuses a missing one."""

    def __init__(self, port):
        super().__init__(port)
        self.sent, self.results, self.numbers = [], {}, itertools.count()
        self.apps = {}
        # It is odd during a cutover or a rollback.
        self.phase = 0

    def serve(self, port):
        # Like a process, it keeps the name of its reply queue until it is deployed again.
        if port not in self.apps:
            url = Client({"amqp": port}).uri()
            self.apps[port] = celery.Celery(broker=url, changes=SETTINGS, set_as_current=False)
        app, self.connected_port = self.apps[port], port
        try:
            while self.port == port:
                self.call(app, next(self.numbers))
                time.sleep(STEP_S)
        finally:
            # It drops the consumer's connection, which Celery does not replace after every error.
            app.backend.result_consumer.on_after_fork()
            app.pool.force_close_all(close_pool=False)

    def call(self, app, number):
        phase = self.phase
        result = app.send_task("square", [number])
        self.sent.append(number)
        while self.port:
            try:
                self.results[number] = result.get(timeout=0.5)
                return
            except celery.exceptions.TimeoutError:
                if self.phase % 2 == 0 and self.phase != phase:
                    return

    def wait_answered(self):
        goal = len(self.results) + 2
        wait(lambda: len(self.results) >= goal)


def declare(old):
    def dead_letters_to(queue):
        return {"x_dead_letter_exchange": "", "x_dead_letter_routing_key": queue}

    old.declare("single", x_single_active_consumer=True)
    old.declare("work", **dead_letters_to("retry"))
    old.declare("retry", x_message_ttl=400, **dead_letters_to("work"))
    with old.channel() as channel:
        channel.exchange_declare("events", "fanout", durable=True)
        channel.exchange_declare("accounts", "x-consistent-hash", durable=True)
        for queue in ("parked", "reports", *SHARDS):
            channel.queue_declare(queue, durable=True)
        for queue in SHARDS:
            channel.queue_bind(queue, "accounts", "1")


class Systems:
    def __init__(self, old, directory):
        declare(old)
        port = old.ports["amqp"]
        self.directory, self.ledger, self.celery = directory, Ledger(directory / "ledger"), None
        self.broadcaster = Producer(port, "events", "")
        self.listeners = [Listener(port, self.broadcaster) for _ in range(3)]
        self.producers = {name: Producer(port, "", name) for name in ("single", "work", "reports")}
        self.producers["accounts"] = Producer(port, "accounts", "account-{}", 3 * STEP_S)
        self.received = received = {name: [] for name in self.producers}
        self.attempts = defaultdict(list)
        self.workers = {
            "single": [Worker(port, "single", received["single"]) for _ in range(2)],
            "work": [RetryingWorker(port, received["work"], self.attempts) for _ in range(2)],
            "reports": [Poller(port, "reports", received["reports"])],
            "accounts": [Worker(port, queue, received["accounts"]) for queue in SHARDS],
        }
        self.caller = Caller(port)
        self.applications = [
            *self.listeners,
            *itertools.chain(*self.workers.values()),
            *self.producers.values(),
            self.broadcaster,
            self.caller,
        ]
        for application in self.applications:
            application.start()

    def start_celery(self, port):
        with (self.directory / "celery.log").open("w") as log:
            self.celery = subprocess.Popen(
                [
                    *(sys.executable, "-m", "celery", "--app=migrate.systems_celery"),
                    *(f"--broker={Client({'amqp': port}).uri()}", "worker", "--pool=threads"),
                    *("--concurrency=1", "--without-mingle", "--without-gossip"),
                ],
                cwd=Path(__file__).parents[1],
                env=os.environ | {VARIABLE: str(self.ledger.path)},
                stdout=log,
                stderr=log,
            )

    def deploy(self, wave, node):
        """Each of the three waves has instances of several systems, and never a whole system."""
        if wave == 0:
            self.start_celery(node.amqp_port)
        # pika cancels a consumer before it requeues its messages, which would change their order.
        with self.emptied("single"), self.emptied("accounts"):
            for application in self.applications[wave::3]:
                application.deploy(node.amqp_port)

    def wait_received(self, name):
        wait_complete(self.producers[name].confirmed, self.received[name].copy)

    @contextmanager
    def emptied(self, name):
        with suspended(self.producers[name]):
            self.wait_received(name)
            yield

    def flow(self):
        """Waits until each system has processed new messages, and all earlier ones."""
        for listener in self.listeners:
            listener.wait_current()
        self.caller.wait_answered()
        for name, producer in self.producers.items():
            producer.wait_more(1)
            self.wait_received(name)

    @contextmanager
    def backlogs(self, is_rollback):
        with ExitStack() as stack:
            if is_rollback and PREFIX:
                # RabbitMQ 4 ignores the `x-death` of a published message, and counts from 1 again.
                stack.enter_context(self.emptied("work"))
            stack.enter_context(suspended(*self.workers["single"], *self.workers["reports"]))
            self.producers["single"].wait_more(PREFETCH + 2)
            self.caller.phase += 1
            yield
            self.caller.phase += 1
            # These must not overtake the backlog.
            self.producers["single"].wait_more(2)

    def drain(self):
        for name, producer in self.producers.items():
            producer.suspend()
            self.wait_received(name)

    def check(self, new):
        """The ledgers are no worse than after dropped connections."""
        for listener in self.listeners:
            for first, received in listener.sessions:
                assert_ordered(received)
                assert set(range(first, max(received, default=0))) <= set(received)
                assert duplicates(received) <= self.broadcaster.dropped_connections

        assert_ordered(self.received["single"])
        assert_ordered(self.received["reports"])
        assert_ordered(self.received["accounts"], KEYS)
        for name, workers in self.workers.items():
            unacknowledged = PREFETCH * sum(worker.dropped_connections for worker in workers)
            unconfirmed = self.producers[name].dropped_connections
            assert duplicates(self.received[name]) <= unacknowledged + unconfirmed, name

        # A repeated publish can still be in the loop.
        wait(lambda: all(each[-1] == RETRIES for each in list(self.attempts.values())))
        for failures in self.attempts.values():
            assert [count for count, _ in itertools.groupby(failures)] == [*range(RETRIES + 1)]
        redelivered = sum(map(duplicates, self.attempts.values()))
        assert redelivered <= PREFETCH * sum(it.dropped_connections for it in self.workers["work"])
        parked = {int(body) for body in new.bodies("parked", new.count("parked"))}
        assert parked >= set(self.producers["work"].confirmed[::4])

        wait_complete(self.caller.sent, lambda: map(int, self.ledger.get("celery", "ran")))
        assert all(result == number**2 for number, result in self.caller.results.items())
        # In each pause, a call and its retry can each be published twice, and be delivered twice.
        pauses = self.caller.phase // 2
        assert duplicates(self.ledger.get("celery", "ran")) <= 4 * pauses

    def close(self):
        for application in self.applications:
            application.port = None
        if self.celery:
            self.celery.kill()
            self.celery.wait()
        for application in self.applications:
            application.join(5)
