"""The servers that SNS delivers to in tests, on loopback."""

import contextlib
import email
import email.policy
import json
import queue
import socketserver
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from email.message import Message
from http.server import BaseHTTPRequestHandler
from typing import Any

PATIENCE_S = 40


class Server(socketserver.ThreadingTCPServer):
    """Puts what it receives into `received`."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, handler: type, address: tuple[str, int] = ("127.0.0.1", 0)) -> None:
        super().__init__(address, handler)
        self.port: int = self.server_address[1]
        self.received: queue.Queue = queue.Queue()

    @contextlib.contextmanager
    def running(self) -> Iterator[Any]:
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()
        with self:
            yield self
            self.shutdown()

    def next(self) -> Any:
        return self.received.get(timeout=PATIENCE_S)


@dataclass
class Request:
    path: str
    headers: Message
    body: str
    at: float

    @property
    def json(self) -> dict:
        return json.loads(self.body)


class HookHandler(BaseHTTPRequestHandler):
    server: "Hook"

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        request = Request(self.path, self.headers, body, time.monotonic())
        answer = self.server.answer
        self.server.received.put(request)
        # The broker may have given up, or been killed.
        with contextlib.suppress(OSError):
            self.send_response(answer(request))
            self.send_header("location", "/elsewhere")
            self.send_header("content-length", "0")
            self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


class Hook(Server):
    """A web hook that closes each connection. `answer` gives the status for a request."""

    def __init__(
        self, address: tuple[str, int] = ("127.0.0.1", 0), tls: ssl.SSLContext | None = None
    ) -> None:
        super().__init__(HookHandler, address)
        self.answer: Callable[[Request], int] = lambda _: 200
        self.url = f"{'https' if tls else 'http'}://{address[0]}:{self.port}"
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)


class RelayHandler(socketserver.StreamRequestHandler):
    server: "Relay"

    def handle(self) -> None:
        self.wfile.write(self.server.refusals.get(b"", b"220 ready") + b"\r\n")
        while line := self.rfile.readline():
            reply = b"250 ok"
            if line[:4] in self.server.refusals:
                reply = self.server.refusals[line[:4]]
            elif line.startswith(b"EHLO"):
                reply = b"250-hello\r\n250-STARTTLS\r\n250 AUTH PLAIN"
            elif line.startswith(b"STARTTLS"):
                self.wfile.write(b"220 go on\r\n")
                self.request = self.server.tls.wrap_socket(self.request, server_side=True)
                self.setup()
                continue
            elif line.startswith(b"AUTH"):
                self.server.login, reply = line.split()[-1], b"235 ok"
            elif line.startswith(b"RCPT TO:<nobody@"):
                reply = b"550 no such user"
            elif line.startswith(b"DATA"):
                self.wfile.write(b"354 go on\r\n")
                rows = []
                while (row := self.rfile.readline()) != b".\r\n":
                    if not row:
                        return
                    rows.append(row.removeprefix(b"."))
                mail = email.message_from_bytes(b"".join(rows), policy=email.policy.default)
                reply = self.server.answer(mail)
                self.server.received.put(mail)
            self.wfile.write(reply + b"\r\n")


class Relay(Server):
    """A mail relay with STARTTLS."""

    def __init__(self, tls: ssl.SSLContext, address: tuple[str, int] = ("127.0.0.1", 0)) -> None:
        super().__init__(RelayHandler, address)
        self.tls = tls
        self.login = b""
        # Replies by command; the greeting has the empty key.
        self.refusals: dict[bytes, bytes] = {}
        self.answer: Callable[[Message], bytes] = lambda _: b"250 ok"
