"""Client threads that reconnect after a failure, as applications do."""

import random
import re
import ssl
import threading
import traceback
from collections import Counter
from contextlib import contextmanager, suppress

import pika
from botocore.exceptions import BotoCoreError, ClientError

import mqttclient
from anywhere import CONNECTING
from helpers import PATIENCE_S
from rawstomp import Stomp
from wire import connect

RETRY_AFTER_S = 0.2
STOPPED_WITHIN_S = 60
# What SQS and SNS respond during a disk alarm.
THROTTLED = ("RequestThrottled", "Throttled")
STOMP_RETRYABLE = ("Server shutdown", "Try again")
TLS_LISTENERS = {name: f"{name}s" for name in ("amqp", "mqtt", "stomp", "any", "aws")}


class StompConnection(Stomp):
    """Raises ConnectionError where an application would reconnect."""

    def _read(self, timeout=PATIENCE_S):
        try:
            frame = super()._read(timeout)
        except AssertionError as error:
            raise ConnectionError("closed by the broker") from error
        if frame.command == "ERROR" and frame.headers["message"] in STOMP_RETRYABLE:
            raise ConnectionError(frame.headers["message"])
        return frame


class Endpoint:
    """The addresses of one broker. Each connection goes to a random node, with TLS if there is a
    `ca`. boto3 takes its CA from AWS_CA_BUNDLE."""

    def __init__(self, *nodes, ca=None):
        self._tls = ssl.create_default_context(cafile=ca) if ca else None
        self.point_to(*nodes)
        self._aws_clients = {}

    def point_to(self, *nodes):
        self._ports = [dict(node.ports) for node in nodes]

    def port(self, listener):
        return random.choice(self._ports)[TLS_LISTENERS[listener] if self._tls else listener]

    @contextmanager
    def channel(self):
        tls = pika.SSLOptions(self._tls, "127.0.0.1") if self._tls else None
        parameters = pika.ConnectionParameters("127.0.0.1", self.port("amqp"), heartbeat=0,
                                               ssl_options=tls)
        connection = pika.BlockingConnection(parameters)
        try:
            yield connection.channel()
        finally:
            with suppress(pika.exceptions.AMQPError):
                connection.close()

    def mqtt(self, **options):
        return mqttclient.Client(self.port("mqtt"), context=self._tls, **options)

    def stomp(self):
        return StompConnection(self.port("stomp"), context=self._tls)

    def aws(self, service):
        url = f"{'https' if self._tls else 'http'}://127.0.0.1:{self.port('aws')}"
        with CONNECTING:
            if (url, service) not in self._aws_clients:
                self._aws_clients[url, service] = connect(url, service=service, read_timeout=15)
            return self._aws_clients[url, service]


def is_retryable(error):
    """Whether an application would try again. Any other error fails the test."""
    if isinstance(error, ClientError):
        return (error.response["ResponseMetadata"]["HTTPStatusCode"] >= 500
                or error.response["Error"]["Code"] in THROTTLED)
    if isinstance(error, pika.exceptions.ConnectionClosedByBroker):
        return error.reply_code == 320
    return isinstance(error, (
        OSError, BotoCoreError, mqttclient.Refused, pika.exceptions.AMQPConnectionError,
        pika.exceptions.NackError, pika.exceptions.ChannelWrongStateError,
    ))


class Client:
    """Calls `work(stopping)` again and again, until it is stopped."""

    def __init__(self, name, work):
        self.name, self.work = name, work
        self.retried, self.failures = Counter(), Counter()
        self.stopping = threading.Event()
        self.thread = None

    def start(self):
        self.stopping.clear()
        self.thread = threading.Thread(target=self._run, name=self.name, daemon=True)
        self.thread.start()

    def _run(self):
        while not self.stopping.is_set():
            try:
                self.work(self.stopping)
            except Exception as error:  # noqa: BLE001 (the test reports it)
                summary = re.sub(r"\d{4,}", "N", repr(error))[:300]
                if is_retryable(error):
                    self.retried[summary] += 1
                else:
                    if not self.failures[summary]:
                        traceback.print_exc()
                    self.failures[summary] += 1
            self.stopping.wait(RETRY_AFTER_S)


def start_all(clients):
    for client in clients:
        client.start()


def stop_all(clients):
    for client in clients:
        client.stopping.set()
    for client in clients:
        client.thread.join(STOPPED_WITHIN_S)
        assert not client.thread.is_alive(), f"{client.name} is still waiting for the broker"


def failures_of(clients):
    return [f"{client.name}: {count} times {error}"
            for client in clients for error, count in client.failures.copy().items()]
