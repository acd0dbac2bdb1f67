"""A publisher and a consumer for each client library. They reconnect as applications do."""

import itertools
import socket
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import boto3
import pika
from botocore.exceptions import BotoCoreError, ClientError
from celery import Celery
from kombu.exceptions import OperationalError
from paho.mqtt import client as mqtt

from helpers import eventually
from java import QUICK_START, SOURCES, Java
from restarts.ledger import record, record_delivery

HOST = "127.0.0.1"
ERRORS = (OSError, pika.exceptions.AMQPError, OperationalError, BotoCoreError, ClientError)
# pika's consumer stays this far behind, so that every restart meets a backlog.
BACKLOG_S = 5
DEVICES = 12


class Applications(ExitStack):
    def __init__(self, ports: dict[str, int], directory: Path) -> None:
        super().__init__()
        self.ports, self.directory = ports, directory
        self.draining, self.stopping = threading.Event(), threading.Event()
        self.attempts = itertools.count()

    def start(self) -> None:
        self.start_jms()
        self.start_celery()
        self.start_pika()
        self.start_paho()
        self.start_boto3()

    def stop_publishers(self) -> None:
        self.draining.set()
        self.jvm.stdin.close()

    def spawn(self, name: str, *command: str) -> subprocess.Popen:
        log = self.enter_context((self.directory / f"{name}.log").open("w"))
        process = subprocess.Popen(
            command, cwd=Path(__file__).parents[1], stdin=subprocess.PIPE, stdout=log, stderr=log
        )
        self.enter_context(process)
        self.callback(process.terminate)
        return process

    def repeat(self, work: Callable[[], None], until: threading.Event) -> None:
        def run() -> None:
            while not until.is_set():
                try:
                    work()
                except ERRORS as error:
                    with (self.directory / "errors.log").open("a") as log:
                        print(time.strftime("%X"), repr(error), file=log)
                    until.wait(0.2)

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        self.callback(thread.join, 30)
        self.callback(until.set)

    def publish(self, client: str, rate: int, connect: Callable[[], Iterator[Callable]]) -> None:
        """`connect` yields a function that sends a message and waits for its confirm."""
        number = 0

        def work() -> None:
            nonlocal number
            with contextmanager(connect)() as send:
                while not self.draining.wait(1 / rate):
                    message = f"{number}.{next(self.attempts)}"
                    send(message)
                    record(client, "confirmed", message)
                    number += 1

        self.repeat(work, self.draining)

    def start_jms(self) -> None:
        self.jvm = self.spawn(
            "jms", "java", *QUICK_START, "-cp", Java(self.directory).path,
            str(SOURCES / "restarts" / "Orders.java"), f"failover:(tcp://{HOST}:{self.ports['any']})",
        )

    def start_celery(self) -> None:
        url = f"amqp://guest:guest@{HOST}:{self.ports['amqp']}//"
        self.spawn(
            "celery", sys.executable, "-m", "celery", "--app=restarts.tasks", f"--broker={url}",
            "worker", "--concurrency=2",
        )

        def connect() -> Iterator[Callable]:
            with Celery(broker=url, broker_transport_options={"confirm_publish": True}) as app:
                yield lambda message: app.send_task("work", [message])

        self.publish("Celery", 15, connect)

    def start_pika(self) -> None:
        parameters = pika.ConnectionParameters(HOST, self.ports["amqp"])
        with pika.BlockingConnection(parameters) as connection:
            connection.channel().queue_declare("transient", durable=True)

        def connect() -> Iterator[Callable]:
            with pika.BlockingConnection(parameters) as connection:
                channel = connection.channel()
                channel.confirm_delivery()
                yield lambda message: channel.basic_publish(
                    "", "transient", f"{message} {time.monotonic() + BACKLOG_S}", mandatory=True
                )

        def consume() -> None:
            prefetched = deque()

            def on_deliver(frame, _header, body: bytes) -> None:
                message, due = body.decode().split()
                record_delivery("pika", message, frame.method.redelivered)
                prefetched.append((float(due), message, frame.method.delivery_tag))

            with pika.BlockingConnection(parameters) as connection:
                channel = connection.channel()
                channel.basic_qos(prefetch_count=10)
                # The public callback misses deliveries that are read together with a close.
                channel._impl._on_deliver = on_deliver
                channel.basic_consume("transient", lambda *_: None)
                while not self.stopping.is_set():
                    connection.sleep(0.02)
                    while prefetched and prefetched[0][0] < time.monotonic():
                        _, message, tag = prefetched.popleft()
                        record("pika", "processed", message)
                        channel.basic_ack(tag)

        self.publish("pika", 50, connect)
        self.repeat(consume, self.stopping)

    def connect_mqtt(self, name: str, is_clean: bool, has_will: bool = True) -> mqtt.Client:
        client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, name, clean_session=is_clean)
        client.username_pw_set("guest", "guest")
        if has_will:
            client.will_set("wills", name, qos=1)
        client.connect(HOST, self.ports["mqtt"])
        client.loop_start()
        self.callback(client.loop_stop)
        self.callback(client.disconnect)
        eventually(client.is_connected)
        return client

    def start_paho(self) -> None:
        def on_message(_client, _userdata, message: mqtt.MQTTMessage) -> None:
            text = message.payload.decode()
            if message.topic == "wills":
                record("paho", "will", text)
            else:
                record_delivery("paho", text, message.dup)
                record("paho", "processed", text)

        subscribed = threading.Event()
        monitor = self.connect_mqtt("monitor", is_clean=False, has_will=False)
        monitor.on_message = on_message
        monitor.on_subscribe = lambda *_: subscribed.set()
        monitor.subscribe([("wills", 1), ("readings", 1)])
        eventually(subscribed.is_set)
        self.devices = [self.connect_mqtt(f"device-{n}", n % 2 == 1) for n in range(DEVICES)]
        # paho queues and resends by itself, also while it is disconnected.
        pubacks = threading.Semaphore(0)
        self.devices[0].on_publish = lambda *_: pubacks.release()

        def send(message: str) -> None:
            self.devices[0].publish("readings", message, qos=1)
            assert pubacks.acquire(timeout=60), "no PUBACK"

        def connect() -> Iterator[Callable]:
            yield send

        self.publish("paho", 50, connect)

    def crash_device(self, name: str) -> None:
        device = self.connect_mqtt(name, is_clean=True)
        device.loop_stop()
        device.socket().shutdown(socket.SHUT_RDWR)

    def start_boto3(self) -> None:
        sqs = boto3.client(
            "sqs", endpoint_url=f"http://{HOST}:{self.ports['aws']}", region_name="eu-west-1",
            aws_access_key_id="test", aws_secret_access_key="test",
        )
        url = sqs.create_queue(QueueName="jobs", Attributes={"VisibilityTimeout": "10"})["QueueUrl"]

        def connect() -> Iterator[Callable]:
            yield lambda message: sqs.send_message(QueueUrl=url, MessageBody=message)

        def consume() -> None:
            messages = sqs.receive_message(
                QueueUrl=url, WaitTimeSeconds=5, MaxNumberOfMessages=10, AttributeNames=["All"]
            ).get("Messages", [])
            for each in messages:
                is_marked = each["Attributes"]["ApproximateReceiveCount"] != "1"
                record_delivery("boto3", each["Body"], is_marked)
            for each in messages:
                record("boto3", "processed", each["Body"])
                sqs.delete_message(QueueUrl=url, ReceiptHandle=each["ReceiptHandle"])

        self.publish("boto3", 10, connect)
        self.repeat(consume, self.stopping)
