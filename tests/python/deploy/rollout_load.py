"""Clients that publish and consume through a rollout, and account for every message."""

import itertools
import random
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Self

import pika
from pika.adapters.blocking_connection import BlockingChannel

from control_plane import until
from deploy_clients import amqp
from kubelet import Kubelet

PUBLISHERS = 4
PERSISTENT = pika.BasicProperties(delivery_mode=2)


class Load:
    """On leaving the block, checks that the consumer received every confirmed message."""

    def __init__(self, kubelet: Kubelet, login: tuple[str, str]) -> None:
        self.kubelet, self.login, self.numbers = kubelet, login, itertools.count()
        # The time of each message's confirm.
        self.confirmed: dict[int, float] = {}
        self.received: set[int] = set()
        self.published, self.consumed = threading.Event(), threading.Event()
        self.threads = ThreadPoolExecutor(PUBLISHERS + 1)

    def __enter__(self) -> Self:
        self.consumer = self.threads.submit(self.connect, self.consume, self.consumed)
        self.publishers = [
            self.threads.submit(self.connect, self.publish, self.published)
            for _ in range(PUBLISHERS)
        ]
        return self

    def __exit__(self, error: object, *_: object) -> None:
        try:
            if not error:
                self.wait_for_progress()
                self.published.set()
                for publisher in self.publishers:
                    publisher.result()
                until(lambda: self.confirmed.keys() <= self.received, 120)
        finally:
            self.published.set()
            self.consumed.set()
            self.threads.shutdown(wait=not error)

    def connect(self, work: Callable[[BlockingChannel], None], done: threading.Event) -> None:
        """Connects to any ready pod, as through the Service, and again after each failure."""
        while not done.wait(0.05):
            if pods := self.kubelet.ready():
                with (
                    suppress(pika.exceptions.AMQPError, OSError),
                    amqp((random.choice(pods).address, 5672), self.login) as connection,
                ):
                    channel = connection.channel()
                    channel.queue_declare("live", durable=True)
                    work(channel)

    def publish(self, channel: BlockingChannel) -> None:
        channel.confirm_delivery()
        while not self.published.wait(0.01):
            number = next(self.numbers)
            channel.basic_publish("", "live", b"%1024d" % number, PERSISTENT)
            self.confirmed[number] = time.monotonic()

    def consume(self, channel: BlockingChannel) -> None:
        for delivery, _, body in channel.consume("live", inactivity_timeout=0.5):
            if self.consumed.is_set():
                return
            if delivery:
                self.received.add(int(body))
                channel.basic_ack(delivery.delivery_tag)

    def wait_for_progress(self) -> None:
        wanted = len(self.confirmed) + 50
        until(lambda: len(self.confirmed) >= wanted, 120)

    def longest_pauses(self) -> tuple[list[float], float]:
        """The longest time without any confirm: during each leader transfer, and otherwise."""
        transfers = {pod.transfer: 0.0 for pod in self.kubelet.pods.values() if pod.transfer}
        other = 0.0
        for start, end in itertools.pairwise(sorted(self.confirmed.values())):
            if during := next((t for t in transfers if start <= t[1] and t[0] <= end), None):
                transfers[during] = max(transfers[during], end - start)
            else:
                other = max(other, end - start)
        return list(transfers.values()), other
