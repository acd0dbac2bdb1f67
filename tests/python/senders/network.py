"""The network between a sender and its destination."""

import queue
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from relay import Connection, Relay

SEGMENT_BYTES = 1400


class Link(Relay):
    """A relay whose connections share one bandwidth limit."""

    def __init__(self, target_port: int) -> None:
        super().__init__(target_port)
        self.url = f"http://127.0.0.1:{self.port}"
        self.bytes_per_s: int | None = None
        self._free_at = 0.0
        self._turn = threading.Lock()
        # As on a real link, TCP then acknowledges little more than what has crossed.
        self._listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, SEGMENT_BYTES)
        self._listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 * SEGMENT_BYTES)

    @contextmanager
    def redirected(self, port: int) -> Iterator[None]:
        """Meanwhile, connections go to another server, which must close them."""
        usual, self.target_port = self.target_port, port
        self.reset()
        yield
        self.target_port = usual

    @contextmanager
    def silent(self) -> Iterator[None]:
        """Meanwhile, everything is lost and no connection is closed."""
        self.partition()
        yield
        self.reset()
        self.heal()

    def _read(
        self, connection: Connection, source: socket.socket, in_flight: queue.SimpleQueue
    ) -> None:
        with suppress(OSError):
            while not connection.is_reset:
                if not (data := source.recv(2 * SEGMENT_BYTES if self.bytes_per_s else 1 << 18)):
                    break
                # The limit may have been set during a large read, which must not block heartbeats.
                step = 2 * SEGMENT_BYTES if self.bytes_per_s else len(data)
                for at in range(0, len(data), step):
                    self._transmit(len(part := data[at : at + step]))
                    in_flight.put((0, part))
        in_flight.put((0, b""))

    def _transmit(self, size: int) -> None:
        if self.bytes_per_s:
            with self._turn:
                now = time.monotonic()
                done_at = self._free_at = max(self._free_at, now) + size / self.bytes_per_s
            time.sleep(done_at - now)
