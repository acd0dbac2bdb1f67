"""Settings of destinations, and mocks of the servers that do not run here."""

import base64
import contextlib
import hashlib
import json
import socketserver
import struct
from collections.abc import Callable
from dataclasses import dataclass
from email.message import Message
from http.server import BaseHTTPRequestHandler
from typing import Any

from sns.servers import Server

from .objects import Bucket


def processor(kind: str, **parameters: str) -> dict[str, Any]:
    pairs = [{"ParameterName": name, "ParameterValue": value} for name, value in parameters.items()]
    return {"Type": kind, "Parameters": pairs}


def processing(*processors: dict[str, Any]) -> dict[str, Any]:
    return {"ProcessingConfiguration": {"Enabled": True, "Processors": list(processors)}}


def errors(bucket: Bucket, count: int, prefix: str) -> dict[bytes, dict[str, Any]]:
    """The error records below a prefix by their data, once there are `count`."""
    records = [json.loads(line) for line in bucket.lines(count, prefix)]
    return {base64.b64decode(record["rawData"]): record for record in records}


def aggregate(*records: tuple[bytes, bytes]) -> bytes:
    """Short records with their partition keys, as the Kinesis Producer Library packs them."""

    def field(number: int, data: bytes) -> bytes:
        return bytes([number << 3 | 2, len(data)]) + data

    message = b"".join(field(1, key) for key, _ in records)
    message += b"".join(field(3, bytes([8, n]) + field(3, data)) for n, (_, data) in enumerate(records))
    return b"\xf3\x89\x9a\xc2" + message + hashlib.md5(message).digest()


@dataclass
class Request:
    path: str
    headers: Message
    body: bytes


class EndpointHandler(BaseHTTPRequestHandler):
    server: "Endpoint"

    def do_POST(self) -> None:
        request = Request(self.path, self.headers, self.rfile.read(int(self.headers["content-length"])))
        status, answer = self.server.answer(request)
        self.server.received.put(request)
        body = answer if isinstance(answer, bytes) else json.dumps(answer).encode()
        with contextlib.suppress(OSError):
            self.send_response(status)
            self.send_header("set-cookie", "indexer=7; Path=/")
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    do_PUT = do_POST

    def log_message(self, *_: object) -> None:
        pass


class Endpoint(Server):
    """An HTTP server. `answer` gives the status and the JSON for a request."""

    def __init__(self, answer: Callable[[Request], tuple[int, Any]]) -> None:
        super().__init__(EndpointHandler)
        self.answer, self.url = answer, f"http://127.0.0.1:{self.port}"


class RedshiftHandler(socketserver.StreamRequestHandler):
    server: "Redshift"

    def read(self) -> bytes:
        return self.rfile.read(struct.unpack("!I", self.rfile.read(4))[0] - 4)

    def write(self, kind: bytes, body: bytes) -> None:
        self.wfile.write(kind + struct.pack("!I", len(body) + 4) + body)

    def handle(self) -> None:
        startup = self.read()[4:].decode().split("\0")
        self.write(b"R", struct.pack("!I", 3))
        self.rfile.read(1)
        login = dict(zip(startup[::2], startup[1::2], strict=False))
        login["password"] = self.read()[:-1].decode()
        self.write(b"R", struct.pack("!I", 0))
        self.write(b"Z", b"I")
        while self.rfile.read(1) == b"Q":
            query = self.read()[:-1].decode()
            self.server.received.put((login, query))
            if error := self.server.execute(query):
                self.write(b"E", b"SERROR\0C%b\0M%b\0\0" % error)
            else:
                self.write(b"C", b"COPY 0\0")
            self.write(b"Z", b"I")


class Redshift(Server):
    """Accepts any password, and any statement except those about the table `missing`."""

    def __init__(self) -> None:
        super().__init__(RedshiftHandler)
        self.url = f"jdbc:redshift://127.0.0.1:{self.port}/dev?sslmode=disable"

    def execute(self, query: str) -> tuple[bytes, bytes] | None:
        """The SQLSTATE and the message, if the statement fails."""
        return (b"42P01", b"no such table") if '"missing"' in query else None
