"""MQTT devices with client certificates that all connect at once, and retry until they are in."""

import heapq
import random
import select
import socket
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Self

from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey
from cryptography.hazmat.primitives.serialization import Encoding

from device_tls import TlsClient
from devices_scale import Fleet
from rawmqtt import CONNECT, packet, text

# Paho's Java client waits as long.
CONNECT_TIMEOUT_S = 30
RETRY_AFTER_S = (1, 3)
# Short rounds keep the deadlines accurate.
EVENTS_MAX = 256


@dataclass
class Device:
    name: str
    certificate: bytes
    key: EllipticCurvePrivateKey


def devices_of(fleet: Fleet) -> list[Device]:
    return [Device(name, identity.certificate.public_bytes(Encoding.DER), identity.key)
            for name, identity in fleet.identities.items()]


class Attempt:
    """One connection. `steps` yields the events that it waits for, and ends after the login."""

    def __init__(self, index: int, device: Device, port: int) -> None:
        self.index = index
        self.deadline = time.monotonic() + CONNECT_TIMEOUT_S
        self.socket = socket.socket()
        self.socket.setblocking(False)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # One source address would run out of ports.
        self.socket.bind((f"127.0.1.{1 + index % 250}", 0))
        self.socket.connect_ex(("127.0.0.1", port))
        self.steps = self._log_in(device)

    def _log_in(self, device: Device) -> Iterator[int]:
        # A persistent session without keep-alive: nothing services a connected device.
        connect = packet(CONNECT, 0, text("MQTT") + bytes([4, 0, 0, 0]) + text(device.name))
        tls = TlsClient(device.certificate, device.key, connect)
        output = tls.hello()
        while len(connack := tls.response) < 4:
            if output:
                self.socket.sendall(output)
            yield select.EPOLLIN
            if not (data := self.socket.recv(16384)):
                raise ConnectionResetError
            output = tls.receive(data)
        if connack[3]:
            raise ConnectionRefusedError


class Storm:
    """Spreads devices evenly over ports. They stay connected until the `with` block ends."""

    def __init__(self, devices: list[Device], ports: list[int]) -> None:
        self.devices, self.ports = devices, ports
        self.failures = 0
        self.online: dict[int, Attempt] = {}
        # By file descriptor, in the order of their deadlines.
        self._pending: dict[int, Attempt] = {}
        self._due = [(0.0, index) for index in range(len(devices))]
        self._poll = select.epoll()

    def run(self, within_s: float, concurrent: float = float("inf")) -> None:
        """Returns when all devices are online, or the time is up."""
        deadline = time.monotonic() + within_s
        while len(self.online) < len(self.devices) and (now := time.monotonic()) < deadline:
            while self._due and self._due[0][0] <= now and len(self._pending) < concurrent:
                _, index = heapq.heappop(self._due)
                attempt = Attempt(index, self.devices[index], self.ports[index % len(self.ports)])
                self._pending[attempt.socket.fileno()] = attempt
                self._poll.register(attempt.socket, select.EPOLLOUT)
            for descriptor, _ in self._poll.poll(0.05, EVENTS_MAX):
                self._advance(descriptor)
            while self._pending and next(iter(self._pending.values())).deadline < now:
                self._retry(self._pending.pop(next(iter(self._pending))))

    def _advance(self, descriptor: int) -> None:
        if descriptor in self.online:
            self._retry(self.online.pop(descriptor))
            return
        try:
            self._poll.modify(descriptor, next(self._pending[descriptor].steps))
        except StopIteration:
            self.online[descriptor] = self._pending.pop(descriptor)
            self._poll.modify(descriptor, select.EPOLLRDHUP)
        except OSError:
            self._retry(self._pending.pop(descriptor))

    def _retry(self, attempt: Attempt) -> None:
        attempt.socket.close()
        self.failures += 1
        due = time.monotonic() + random.uniform(*RETRY_AFTER_S)
        heapq.heappush(self._due, (due, attempt.index))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._poll.close()
        for attempt in (*self.online.values(), *self._pending.values()):
            attempt.socket.close()
