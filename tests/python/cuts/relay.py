"""A TCP relay that cuts its first connection at one frame, and forwards later connections.

A cut is "KIND SENDER:FRAME#NUMBER", such as "before broker:CommitResponse#1":

- before: the frame is dropped, and both sides see the connection close.
- after: the frame is the last to arrive.
- half-open: like before, but only the client notices, so it must take over its old connection.
"""

import socket
import threading
from collections import Counter
from contextlib import suppress
from typing import Self

from cuts.frames import Reader
from helpers import PATIENCE_S


def shut_down(how: int, *sockets: socket.socket) -> None:
    for each in sockets:
        with suppress(OSError):
            each.shutdown(how)


class Relay:
    def __init__(self, broker_port: int, reader: Reader, cut: str) -> None:
        self.kind, _, self._frame = cut.partition(" ")
        self.has_cut = False
        self.trace: list[str] = []
        self.before_cut: Counter[str] = Counter()
        self._broker_port, self._reader = broker_port, reader
        self._lock = threading.Lock()
        self._copies: list[tuple[socket.socket, threading.Thread]] = []
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        self._acceptor = threading.Thread(target=self._accept, daemon=True)

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client = self._listener.accept()[0]
                if self._copies and self.kind != "half-open":
                    # The broker must process the old connection first, so that runs are repeatable.
                    self._copies[0][1].join(PATIENCE_S)
                broker = socket.create_connection(("127.0.0.1", self._broker_port))
                is_first = not self._copies
                for sender, source, to in ("broker", broker, client), ("client", client, broker):
                    to.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    arguments = sender, source, to, is_first
                    thread = threading.Thread(target=self._copy, args=arguments, daemon=True)
                    self._copies.append((source, thread))
                    thread.start()

    def _copy(self, sender: str, source: socket.socket, to: socket.socket, is_first: bool) -> None:
        def read(size: int) -> bytes:
            if len(data := stream.read(size)) < size:
                raise EOFError
            return data

        # Reading continues after the cut, because a reset could discard forwarded frames.
        with suppress(OSError, EOFError), source.makefile("rb") as stream:
            while True:
                name, frame = self._reader(read)
                with self._lock, suppress(OSError):
                    if not is_first:
                        self.trace.append(f"{sender}:{name}")
                        to.sendall(frame)
                    elif not self.has_cut:
                        self._forward_or_cut(f"{sender}:{name}", frame, source, to)
        if not (is_first and self.has_cut):
            shut_down(socket.SHUT_WR, to)

    def _forward_or_cut(
        self, name: str, frame: bytes, source: socket.socket, to: socket.socket
    ) -> None:
        numbered = f"{name}#{self.before_cut[name] + 1}"
        self.has_cut = numbered == self._frame
        try:
            if not self.has_cut or self.kind == "after":
                self.before_cut[name] += 1
                self.trace.append(numbered)
                to.sendall(frame)
        finally:
            if self.has_cut:
                self.trace.append("CUT")
                shut_down(socket.SHUT_WR, *([to] if self.kind == "half-open" else [to, source]))

    def __enter__(self) -> Self:
        self._acceptor.start()
        return self

    def __exit__(self, error: type[BaseException] | None, *_: object) -> None:
        """Waits until the broker has processed and closed every connection."""
        shut_down(socket.SHUT_RDWR, self._listener)
        self._acceptor.join()
        self._listener.close()
        if self.has_cut:
            shut_down(socket.SHUT_WR, self._copies[0][0])
        for source, thread in self._copies:
            thread.join(0 if error else PATIENCE_S)
            shut_down(socket.SHUT_RDWR, source)
        for source, thread in self._copies:
            thread.join()
            source.close()
