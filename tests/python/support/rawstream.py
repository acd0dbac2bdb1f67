"""RabbitMQ's stream protocol frame by frame, for what client libraries hide or cannot send."""

import socket
import struct
import zlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import IntEnum
from typing import Self, TypeVar

from helpers import PATIENCE_S

T = TypeVar("T")

Key = IntEnum(
    "Key",
    "DECLARE_PUBLISHER PUBLISH PUBLISH_CONFIRM PUBLISH_ERROR QUERY_PUBLISHER DELETE_PUBLISHER "
    "SUBSCRIBE DELIVER CREDIT STORE_OFFSET QUERY_OFFSET UNSUBSCRIBE CREATE DELETE METADATA "
    "METADATA_UPDATE PEER_PROPERTIES SASL_HANDSHAKE SASL_AUTHENTICATE TUNE OPEN CLOSE HEARTBEAT "
    "ROUTE PARTITIONS CONSUMER_UPDATE COMMAND_VERSIONS STREAM_STATS CREATE_SUPER_STREAM "
    "DELETE_SUPER_STREAM",
)
Code = IntEnum(
    "Code",
    "OK NO_STREAM SUBSCRIPTION_EXISTS NO_SUBSCRIPTION STREAM_EXISTS NOT_AVAILABLE NO_MECHANISM "
    "AUTHENTICATION_FAILURE SASL_ERROR SASL_CHALLENGE LOOPBACK VHOST_FAILURE UNKNOWN_FRAME "
    "FRAME_TOO_LARGE INTERNAL_ERROR ACCESS_REFUSED PRECONDITION_FAILED NO_PUBLISHER NO_OFFSET "
    "MECHANISM_CHANGED USER_CHANGED",
)
RESPONSE = 0x8000
FIRST, LAST, NEXT = (struct.pack(">H", kind) for kind in (1, 2, 3))


def at_offset(offset: int) -> bytes:
    return struct.pack(">HQ", 4, offset)


def at_time(unix_ms: int) -> bytes:
    return struct.pack(">Hq", 5, unix_ms)


def string(text: str) -> bytes:
    return struct.pack(">H", len(text.encode())) + text.encode()


def sized(data: bytes) -> bytes:
    return struct.pack(">I", len(data)) + data


def strings(texts: Iterable[str]) -> bytes:
    items = [string(text) for text in texts]
    return struct.pack(">I", len(items)) + b"".join(items)


def pairs(mapping: dict[str, str] | None) -> bytes:
    items = [string(name) + string(value) for name, value in (mapping or {}).items()]
    return struct.pack(">I", len(items)) + b"".join(items)


def frame(key: int, fields: bytes, version: int = 1) -> bytes:
    return sized(struct.pack(">HH", key, version) + fields)


def sub_entry(compression: int, count: int, decompressed_size: int, data: bytes) -> bytes:
    return struct.pack(">BHI", 0x80 | compression << 4, count, decompressed_size) + sized(data)


class Fields:
    """The fields of a frame that are not read yet."""

    def __init__(self, data: bytes) -> None:
        self.data = memoryview(data)

    def take(self, size: int) -> bytes:
        assert size <= len(self.data)
        taken, self.data = self.data[:size], self.data[size:]
        return bytes(taken)

    def unpack(self, layout: str) -> tuple[int, ...]:
        return struct.unpack(">" + layout, self.take(struct.calcsize(">" + layout)))

    def number(self, layout: str) -> int:
        return self.unpack(layout)[0]

    def string(self) -> str:
        return self.take(self.number("H")).decode()

    def items(self, read: Callable[[], T]) -> list[T]:
        return [read() for _ in range(self.number("I"))]


@dataclass(frozen=True)
class Chunk:
    subscription: int
    # None in version 1 of Deliver.
    committed: int | None
    unix_ms: int
    offset: int
    messages: list[bytes]


class RawStream:
    """A connection. Frames that are not asked for wait in `unread`."""

    def __init__(self, port: int, host: str = "127.0.0.1") -> None:
        self.socket = socket.create_connection((host, port), timeout=PATIENCE_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.file = self.socket.makefile("rb")
        self.unread: list[tuple[int, int, Fields]] = []
        self.correlation = 0
        self.advertised: dict[str, str] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.file.close()
        self.socket.close()

    def send(self, key: int, fields: bytes, version: int = 1) -> None:
        self.socket.sendall(frame(key, fields, version))

    def receive(self, *keys: int) -> tuple[int, int, Fields]:
        """Key, version and fields of the next frame with one of these keys."""
        while (found := next((f for f in self.unread if f[0] in keys), None)) is None:
            head = self.file.read(8)
            if not head:
                raise EOFError
            size, key, version = struct.unpack(">IHH", head)
            self.unread.append((key, version, Fields(self.file.read(size - 4))))
        self.unread.remove(found)
        return found

    def expect(self, key: int) -> Fields:
        return self.receive(key)[2]

    def request(self, key: int, fields: bytes = b"") -> Fields:
        """The response after its correlation id."""
        self.correlation += 1
        self.send(key, struct.pack(">I", self.correlation) + fields)
        response = self.expect(key | RESPONSE)
        assert response.number("I") == self.correlation
        return response

    def code(self, key: int, fields: bytes = b"") -> Code:
        return Code(self.request(key, fields).number("H"))

    def has_received(self, key: int) -> bool:
        """Whether such a frame is unread, after the broker has handled all that was sent."""
        self.request(Key.METADATA, strings(["none"]))
        return any(unread[0] == key for unread in self.unread)

    def greet(self) -> Self:
        assert self.code(Key.PEER_PROPERTIES, pairs({"connection_name": "raw"})) == Code.OK
        assert self.code(Key.SASL_HANDSHAKE) == Code.OK
        return self

    def authenticate(self, user: str, password: str, mechanism: str = "PLAIN") -> Code:
        response = sized(f"\0{user}\0{password}".encode())
        return self.code(Key.SASL_AUTHENTICATE, string(mechanism) + response)

    def tune(self, frame_max: int = 1 << 20, heartbeat_s: int = 0) -> Self:
        self.expect(Key.TUNE)
        self.send(Key.TUNE | RESPONSE, struct.pack(">II", frame_max, heartbeat_s))
        return self

    def login(self, user: str = "guest", password: str = "guest", **tuning: int) -> Self:
        assert self.greet().authenticate(user, password) == Code.OK
        opened = self.tune(**tuning).request(Key.OPEN, string("/"))
        assert opened.number("H") == Code.OK
        self.advertised = dict(opened.items(lambda: (opened.string(), opened.string())))
        return self

    def create(self, stream: str, arguments: dict[str, str] | None = None) -> Code:
        return self.code(Key.CREATE, string(stream) + pairs(arguments))

    def create_super_stream(self, name: str, partitions: dict[str, str]) -> Code:
        """`partitions` has the binding key of each stream."""
        fields = string(name) + strings(partitions) + strings(partitions.values()) + pairs({})
        return self.code(Key.CREATE_SUPER_STREAM, fields)

    def declare_publisher(self, stream: str, name: str = "", publisher: int = 0) -> Code:
        return self.code(Key.DECLARE_PUBLISHER, bytes([publisher]) + string(name) + string(stream))

    def send_entries(self, entries: dict[int, bytes], version: int = 1) -> None:
        """Sends encoded entries by their publishing ids, as publisher 0."""
        encoded = b"".join(struct.pack(">Q", id_) + entry for id_, entry in entries.items())
        self.send(Key.PUBLISH, struct.pack(">BI", 0, len(entries)) + encoded, version)

    def outcomes(self, count: int) -> dict[int, Code]:
        """The codes of so many publishing ids."""
        found: dict[int, Code] = {}
        while len(found) < count:
            key, _, fields = self.receive(Key.PUBLISH_CONFIRM, Key.PUBLISH_ERROR)
            for _ in range(fields.unpack("BI")[1]):
                id_ = fields.number("Q")
                found[id_] = Code.OK if key == Key.PUBLISH_CONFIRM else Code(fields.number("H"))
        return found

    def publish(self, messages: Iterable[bytes], first_id: int = 0) -> None:
        """Sends one frame, and waits for its confirms."""
        entries = dict(enumerate(map(sized, messages), first_id))
        self.send_entries(entries)
        assert self.outcomes(len(entries)) == dict.fromkeys(entries, Code.OK)

    def subscribe(
        self,
        stream: str,
        start: bytes = FIRST,
        properties: dict[str, str] | None = None,
        *,
        credit: int = 1000,
        subscription: int = 0,
    ) -> Code:
        fields = bytes([subscription]) + string(stream) + start + struct.pack(">H", credit)
        return self.code(Key.SUBSCRIBE, fields + pairs(properties))

    def credit(self, chunks: int, subscription: int = 0) -> None:
        self.send(Key.CREDIT, struct.pack(">BH", subscription, chunks))

    def chunk(self) -> Chunk:
        """The next chunk, which must have no sub-entry batches."""
        _, version, fields = self.receive(Key.DELIVER)
        subscription = fields.number("B")
        committed = fields.number("Q") if version == 2 else None
        magic, kind, entries, records, unix_ms, _, offset, crc, size = fields.unpack("BBHIqQQII8x")
        assert (magic, kind, records) == (0x50, 0, entries)
        assert (len(fields.data), zlib.crc32(fields.data)) == (size, crc)
        messages = [fields.take(fields.number("I")) for _ in range(entries)]
        return Chunk(subscription, committed, unix_ms, offset, messages)

    def messages(self, count: int) -> list[bytes]:
        """At least so many messages."""
        found: list[bytes] = []
        while len(found) < count:
            found += self.chunk().messages
        return found

    def consumer_update(self) -> tuple[int, int, bool]:
        """Correlation id, subscription, and whether it becomes active."""
        correlation, subscription, is_active = self.expect(Key.CONSUMER_UPDATE).unpack("IBB")
        return correlation, subscription, bool(is_active)

    def consumer_updated(self, correlation: int, start: bytes = b"\0\0") -> None:
        self.send(Key.CONSUMER_UPDATE | RESPONSE, struct.pack(">IH", correlation, Code.OK) + start)

    def closing_code(self) -> Code:
        """The code of the broker's Close."""
        return Code(self.expect(Key.CLOSE).unpack("IH")[1])
