"""What stands between a bridge and the other side, and fails on purpose."""

import http.client
import json
import socket
import threading
import time
from calendar import timegm
from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Self

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from sites import REGION, Json


class Link:
    """A TCP proxy that can be cut, or lose what one side sends."""

    def __init__(self, port: int) -> None:
        self.target = ("127.0.0.1", port)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"guest:guest@127.0.0.1:{self.listener.getsockname()[1]}"
        self.sockets: list[socket.socket] = []
        self.is_down = False
        # A connection ends when the client sends these bytes.
        self.fatal: bytes | None = None
        # From these bytes on, a connection loses what the client sends.
        self.stalling: bytes | None = None
        # "client", "server", or both.
        self.muted: set[str] = set()
        # Small frames that are lost, one after the other, when the server sends them.
        self.to_lose: list[bytes] = []

    def __enter__(self) -> Self:
        threading.Thread(target=self._accept, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.sockets.append(self.listener)
        self.cut()

    def cut(self) -> None:
        """Ends all connections; new ones work."""
        cut, self.sockets, self.muted = self.sockets, [], set()
        for each in cut:
            with suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)

    @contextmanager
    def outage(self) -> Iterator[None]:
        self.is_down = True
        self.cut()
        yield
        self.is_down = False

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, server = self.listener.accept()[0], socket.create_connection(self.target)
                if self.is_down:
                    client.close()
                    server.close()
                    continue
                self.sockets += [client, server]
                for way in (("client", client, server), ("server", server, client)):
                    threading.Thread(target=self._pass, args=way, daemon=True).start()

    def _pass(self, side: str, source: socket.socket, target: socket.socket) -> None:
        muted = self.muted
        with suppress(OSError):
            while data := source.recv(65536):
                if side == "server" and self.to_lose and self.to_lose[0] in data:
                    data = data.replace(self.to_lose.pop(0), b"", 1)
                if side == "client" and self.fatal and self.fatal in data:
                    source.shutdown(socket.SHUT_RDWR)
                    break
                if side == "client" and self.stalling and self.stalling in data:
                    muted = {side}
                if side not in muted:
                    target.sendall(data)
            target.shutdown(socket.SHUT_WR)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def body(self) -> bytes:
        return self.rfile.read(int(self.headers.get("Content-Length", 0)))

    def answer(self, status: int, body: Json | str, missing: int = 0) -> None:
        data = (body if isinstance(body, str) else json.dumps(body)).encode()
        with suppress(OSError):
            self.send_response(status)
            self.send_header("Content-Length", str(len(data) + missing))
            self.end_headers()
            self.wfile.write(data)

    def log_message(self, *_: Any) -> None:
        """Quiet."""


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, handler: type[Handler]) -> None:
        super().__init__(("127.0.0.1", 0), handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


ERRORS = {
    "500": (500, "InternalError"),
    "503": (503, "ServiceUnavailable"),
    "throttle": (400, "ThrottlingException"),
    "deny": (403, "AccessDenied"),
    "skew": (403, "SignatureDoesNotMatch"),
}


def forward(port: int, target: str, request: Json) -> tuple[int, Json]:
    """Signs a JSON request for SQS or Kinesis, and sends it to an Isthmus."""
    service, version = ("kinesis", "1.1") if target.startswith("Kinesis") else ("sqs", "1.0")
    headers = {"X-Amz-Target": target, "Content-Type": f"application/x-amz-json-{version}"}
    signed = AWSRequest("POST", f"http://127.0.0.1:{port}/", headers, json.dumps(request))
    SigV4Auth(Credentials("test", "test"), service, REGION).add_auth(signed)
    with closing(http.client.HTTPConnection("127.0.0.1", port)) as connection:
        connection.request("POST", "/", signed.body, dict(signed.headers))
        response = connection.getresponse()
        return response.status, json.load(response)


class FaultySqs(Server):
    """Passes requests on to an SQS endpoint. `faults` has, by action, what happens to the next ones."""

    def __init__(self, port: int, **faults: list[str]) -> None:
        self.port = port
        self.faults = defaultdict(list, faults)
        self.requests: dict[str, list[Json]] = defaultdict(list)
        self.logins: set[tuple[str, str | None]] = set()
        self.skew_s = 0
        super().__init__(SqsHandler)

    def forward(self, target: str, request: Json) -> tuple[int, Json]:
        return forward(self.port, target, request)


class SqsHandler(Handler):
    server: FaultySqs

    def date_time_string(self, timestamp: float | None = None) -> str:
        return super().date_time_string(time.time() + self.server.skew_s)

    def next_fault(self, action: str) -> str:
        signed_at = timegm(time.strptime(self.headers["X-Amz-Date"], "%Y%m%dT%H%M%SZ"))
        if abs(time.time() + self.server.skew_s - signed_at) > 300:
            return "skew"
        with suppress(IndexError):
            return self.server.faults[action].pop(0)
        return "ok"

    def do_POST(self) -> None:
        target, request = self.headers["X-Amz-Target"], json.loads(self.body())
        action = target.split(".")[1]
        self.server.requests[action].append(dict(request))
        key = self.headers["Authorization"].split("Credential=")[1].split("/")[0]
        self.server.logins.add((key, self.headers["X-Amz-Security-Token"]))
        fault = self.next_fault(action)
        self.close_connection = fault.startswith("cut") or fault == "silence"
        if fault in ERRORS:
            status, code = ERRORS[fault]
            self.answer(status, {"__type": f"com.amazonaws.sqs#{code}", "message": "on purpose"})
        elif fault == "silence":
            self.rfile.read()
        elif fault != "cut-before":
            self.pass_on(target, request, fault)

    def pass_on(self, target: str, request: Json, fault: str) -> None:
        """With the faults `partial` and `invalid`, the third and the seventh entry fail."""
        failed = request["Entries"][2::4] if fault in ("partial", "invalid") else []
        if failed:
            request["Entries"] = [entry for entry in request["Entries"] if entry not in failed]
        status, answer = self.server.forward(target, request)
        for entry in failed:
            error = {"Id": entry["Id"], "Code": fault, "SenderFault": fault == "invalid"}
            answer.setdefault("Failed", []).append(error)
        if fault != "cut-after":
            self.answer(status, answer, missing=fault == "cut-within")
