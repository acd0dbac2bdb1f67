"""Requests as the Java SDK sends them: CBOR, and many on one HTTP/2 connection."""

import json
import socket
import struct
from dataclasses import dataclass, field

import h2.config
import h2.connection
import h2.events
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from wire import REGION

JSON, CBOR = "application/x-amz-json-1.1", "application/x-amz-cbor-1.1"
SERVICES = {"kinesis": "Kinesis_20131202", "firehose": "Firehose_20150804", "sqs": "AmazonSQS"}


class Milliseconds(int):
    """An integer under CBOR's tag 1."""


def to_cbor(value):
    """Maps and lists have no lengths."""
    match value:
        case dict():
            return b"\xbf" + b"".join(to_cbor(k) + to_cbor(v) for k, v in value.items()) + b"\xff"
        case list():
            return b"\x9f" + b"".join(map(to_cbor, value)) + b"\xff"
        case str():
            return struct.pack(">BI", 0x7a, len(value.encode())) + value.encode()
        case bytes():
            return struct.pack(">BI", 0x5a, len(value)) + value
        case Milliseconds():
            return b"\xc1" + to_cbor(int(value))
    return struct.pack(">BQ", 0x1b, value)


def from_cbor(stream):
    """Reads one value; `...` for the end of a map or list. Fails on a floating-point number."""
    [first] = stream.read(1)
    kind, number = divmod(first, 32)
    if kind == 7:
        return {0xf4: False, 0xf5: True, 0xf6: None, 0xff: ...}[first]
    if kind in (4, 5):
        assert number == 31
        items = list(iter(lambda: from_cbor(stream), ...))
        return items if kind == 4 else dict(zip(items[::2], items[1::2], strict=True))
    if number >= 24:
        number = int.from_bytes(stream.read(1 << (number - 24)), "big")
    if kind == 6:
        assert number == 1
        return Milliseconds(from_cbor(stream))
    return {0: lambda: number, 2: lambda: stream.read(number),
            3: lambda: stream.read(number).decode()}[kind]()


def signed_headers(port, operation, body, content_type=JSON, service="kinesis", key=("test", "test")):
    """They sign `host`, but do not include it."""
    headers = {"Content-Type": content_type, "X-Amz-Target": f"{SERVICES[service]}.{operation}"}
    request = AWSRequest("POST", f"http://127.0.0.1:{port}/", data=body, headers=headers)
    SigV4Auth(Credentials(*key), service, REGION).add_auth(request)
    return {name.lower(): value for name, value in request.prepare().headers.items()}


@dataclass
class Response:
    headers: dict = field(default_factory=dict)
    body: bytes = b""
    has_ended: bool = False

    @property
    def status(self):
        return int(self.headers[":status"])

    def json(self):
        return json.loads(self.body)


class Http2:
    """A connection with prior knowledge."""

    def __init__(self, port):
        self.port, self.responses = port, {}
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        config = h2.config.H2Configuration(header_encoding="ascii", validate_outbound_headers=False)
        self.h2 = h2.connection.H2Connection(config)
        self.h2.initiate_connection()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.socket.close()

    def begin(self, operation, body, more_headers=(), **how):
        """Sends a request, and returns its stream. A dict is sent as JSON."""
        body = json.dumps(body).encode() if isinstance(body, dict) else body
        stream = self.h2.get_next_available_stream_id()
        self.responses[stream] = Response()
        self.h2.send_headers(stream, [
            (":method", "POST"), (":scheme", "http"), (":path", "/"),
            (":authority", f"127.0.0.1:{self.port}"),
            *signed_headers(self.port, operation, body, **how).items(), *more_headers])
        for start in range(0, len(body), 16384):
            while self.h2.local_flow_control_window(stream) < 16384:
                self.receive()
            self.h2.send_data(stream, body[start:start + 16384])
        self.h2.end_stream(stream)
        self.socket.sendall(self.h2.data_to_send())
        return stream

    def receive(self):
        self.socket.sendall(self.h2.data_to_send())
        data = self.socket.recv(1 << 20)
        assert data, "the broker has closed the connection"
        for event in self.h2.receive_data(data):
            match event:
                case h2.events.ResponseReceived():
                    self.responses[event.stream_id].headers = dict(event.headers)
                case h2.events.DataReceived():
                    self.responses[event.stream_id].body += event.data
                    self.h2.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                case h2.events.StreamEnded() | h2.events.StreamReset():
                    self.responses[event.stream_id].has_ended = True

    def wait(self, stream, condition=lambda response: response.has_ended):
        while not condition(self.responses[stream]):
            self.receive()
        return self.responses[stream]

    def call(self, operation, body, **how):
        return self.wait(self.begin(operation, body, **how))
