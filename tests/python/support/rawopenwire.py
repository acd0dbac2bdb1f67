"""OpenWire by hand, in the loose encoding of any version: for what no client library sends."""

from __future__ import annotations

import io
import itertools
import socket
import struct
import uuid
from dataclasses import dataclass, field
from typing import Any, Self

from helpers import PATIENCE_S

WIRE_FORMAT, BROKER, CONNECTION, SESSION, CONSUMER, PRODUCER, TRANSACTION = range(1, 8)
DESTINATION, UNSUBSCRIBE, KEEP_ALIVE, SHUTDOWN, REMOVE = range(8, 13)
FLUSH, ERROR, PULL, DISPATCH, ACK, RESPONSE, EXCEPTION = 15, 16, 20, 21, 22, 30, 31
PLAIN, BYTES, MAP, OBJECT, STREAM, TEXT, BLOB = range(23, 30)
BEGIN, PREPARE, COMMIT, COMMIT_PREPARED, ROLLBACK, RECOVER, FORGET, END = range(8)
POISON, STANDARD = 1, 2
SCHEMES = ["queue", "topic", "temp-queue", "temp-topic"]
NULL = b"\0"


class Refused(Exception):
    """An exception from the broker: its class and its message."""


def i32(number: int) -> bytes:
    return struct.pack(">i", number)


def i64(number: int) -> bytes:
    return struct.pack(">q", number)


def sized(data: bytes) -> bytes:
    return i32(len(data)) + data


def utf(words: str) -> bytes:
    return struct.pack(">H", len(words.encode())) + words.encode()


def text(words: str | None) -> bytes:
    return NULL if words is None else b"\1" + utf(words)


def blob(data: bytes | None) -> bytes:
    return NULL if data is None else b"\1" + sized(data)


def value(item: Any) -> bytes:
    match item:
        case bool():
            return bytes([1, item])
        case int():
            return b"\6" + i64(item)
        case float():
            return b"\7" + struct.pack(">d", item)
        case str():
            return b"\x09" + utf(item)
    return b"\x0a" + sized(item)


def table(entries: dict[str, Any]) -> bytes:
    return i32(len(entries)) + b"".join(utf(name) + value(item) for name, item in entries.items())


def destination(name: str | None) -> bytes:
    """`topic://NAME` and the like; a bare name is a queue."""
    if name is None:
        return NULL
    scheme, _, rest = name.partition("://")
    if not rest or scheme not in SCHEMES:
        scheme, rest = "queue", name
    return bytes([1, 100 + SCHEMES.index(scheme)]) + text(rest)


def xid(name: str) -> bytes:
    return b"\1\x70" + i32(1) + blob(name.encode()) + blob(b"")


def wire_format(version: int = 12, options: bytes = table({})) -> bytes:
    return sized(b"\1ActiveMQ" + i32(version) + blob(options))


def command(kind: int, fields: bytes, number: int = 0, waits: bool = True) -> bytes:
    return sized(bytes([kind]) + i32(number) + bytes([waits]) + fields)


@dataclass
class Message:
    """What a sender chooses; the last three fields are about one delivery."""

    content: bytes | None = b""
    kind: int = BYTES
    properties: dict[str, Any] | bytes = field(default_factory=dict)
    group: str | None = None
    correlation_id: str | None = None
    persistent: bool = True
    expiration: int = 0
    priority: int = 4
    reply_to: str | None = None
    timestamp: int = 0
    type: str | None = None
    compressed: bool = False
    id: bytes = field(default=b"", compare=False)
    redeliveries: int = field(default=0, compare=False)
    user: str | None = field(default=None, compare=False)


class Fields(io.BytesIO):
    """Reads the fields of a frame."""

    def number(self, form: str) -> Any:
        return struct.unpack(">" + form, self.read(struct.calcsize(form)))[0]

    def utf(self) -> str:
        return self.read(self.number("H")).decode()

    def text(self) -> str | None:
        return self.utf() if self.number("?") else None

    def blob(self) -> bytes | None:
        return self.read(self.number("i")) if self.number("?") else None

    def value(self) -> Any:
        kind = self.number("B")
        if kind == 9:
            return self.utf()
        return self.read(self.number("i")) if kind == 10 else self.number(" ?bHhiqdf"[kind])

    def table(self) -> dict[str, Any]:
        return {self.utf(): self.value() for _ in range(self.number("i"))}

    def destination(self) -> str | None:
        return f"{SCHEMES[self.number('B') - 100]}://{self.text()}" if self.number("?") else None

    def skip_endpoint(self) -> None:
        self.read(2)
        self.text()
        self.read(16)

    def skip_transaction(self) -> None:
        if not self.number("?"):
            return
        if self.read(1) == b"\x6f":
            self.read(10)
            self.text()
        else:
            self.read(4)
            self.blob()
            self.blob()

    def dispatch(self, version: int) -> Message | None:
        """The message of a dispatch, which must end exactly where this version has it end."""
        self.skip_endpoint()
        self.destination()
        if not self.number("?"):
            return None
        got = Message(kind=self.read(6)[0])
        self.skip_endpoint()
        self.destination()
        self.skip_transaction()
        self.destination()
        start = self.tell()
        self.read(2)
        if version >= 10:
            self.text()
        self.skip_endpoint()
        got.id = self.getvalue()[start : self.seek(16, io.SEEK_CUR)]
        assert self.read(1) == NULL
        got.group, _, got.correlation_id = self.text(), self.number("i"), self.text()
        got.persistent, got.expiration, got.priority = map(self.number, "?qB")
        got.reply_to, got.timestamp, got.type = self.destination(), self.number("q"), self.text()
        got.content, got.properties = self.blob(), Fields(self.blob() or i32(0)).table()
        assert self.read(2) == NULL * 2
        got.compressed = self.number("?")
        got.redeliveries, _, got.user = self.number("i"), self.read(9), self.text()
        assert len(self.read()) == 5 + (version >= 2) + 17 * (version >= 3) + (version >= 10)
        return got


class OpenWire:
    """A connection with one session, one producer and at most one consumer."""

    def __init__(self, port: int, version: int = 12, id: str = "", **options: Any) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=PATIENCE_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        self.version = version
        self.id = id or f"ID:{uuid.uuid4().hex}"
        self.numbers = itertools.count(1)
        self.early: list[Message | None] = []
        self.socket.sendall(wire_format(version, table(options)))
        (_, offer), (kind, _) = self.frame(), self.frame()
        assert (offer.read(8), offer.number("i"), kind) == (b"ActiveMQ", version, BROKER)
        self.offered = Fields(offer.blob()).table()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def frame(self) -> tuple[int, Fields]:
        if not (length := self.input.read(4)):
            raise EOFError
        fields = Fields(self.input.read(int.from_bytes(length, "big")))
        return fields.number("B"), fields

    def _hear(self) -> Fields | None:
        """Reads a command, and returns it if it is a response."""
        kind, fields = self.frame()
        fields.read(9 if kind >= RESPONSE else 5)
        if kind in (ERROR, EXCEPTION):
            fields.read(1)
            raise Refused(f"{fields.text()}: {fields.text()}")
        if kind == DISPATCH:
            self.early.append(fields.dispatch(self.version))
        return fields if kind >= RESPONSE else None

    def request(self, kind: int, fields: bytes) -> Fields:
        self.socket.sendall(command(kind, fields, next(self.numbers)))
        while (response := self._hear()) is None:
            pass
        return response

    def object(self, kind: int, numbers: int = 0) -> bytes:
        """The id of the connection (120), its session (121), consumer (122) or producer (123)."""
        return bytes([1, kind]) + text(self.id) + i64(1) * numbers

    def login_fields(
        self, user: str | None, password: str | None, client_id: str = "", failover: bool = False
    ) -> bytes:
        names = text(client_id or self.id) + text(password) + text(user)
        return self.object(120) + names + NULL * 4 + bytes([failover, failover, 0])

    def login(self, user: str = "guest", client_id: str = "", failover: bool = False) -> OpenWire:
        password = "guest" if user == "guest" else "secret"
        self.request(CONNECTION, self.login_fields(user, password, client_id, failover))
        self.request(SESSION, self.object(121, 1))
        return self

    def message_fields(self, to: str, m: Message, transaction: bytes = NULL) -> bytes:
        producer = self.object(123, 2)
        own = b"\1\x6e" + NULL * (self.version >= 10) + producer + i64(next(self.numbers)) + i64(0)
        properties = table(m.properties) if isinstance(m.properties, dict) else m.properties
        return b"".join(
            [
                producer,
                destination(to),
                transaction,
                NULL,
                own,
                NULL,
                text(m.group),
                i32(0),
                text(m.correlation_id),
                struct.pack(">?qB", m.persistent, m.expiration, m.priority),
                destination(m.reply_to),
                i64(m.timestamp),
                text(m.type),
                blob(m.content),
                blob(properties),
                NULL * 2,
                bytes([m.compressed]),
                NULL * 13,
                text(m.user),
                NULL * 20,
            ]
        )

    def send(self, to: str, message: Message | None = None, transaction: bytes = NULL) -> None:
        message = message or Message(b"published")
        self.request(message.kind, self.message_fields(to, message, transaction))

    def consumer_fields(
        self,
        source: str,
        prefetch: int = 10,
        selector: str | None = None,
        durable: str | None = None,
        browses: bool = False,
        retroactive: bool = False,
    ) -> bytes:
        return b"".join(
            [
                self.object(122, 2),
                bytes([browses]),
                destination(source),
                i32(prefetch),
                NULL * 5,
                text(selector),
                NULL * (self.version >= 10),
                text(durable),
                bytes([0, 0, retroactive]),
                NULL * 7,
            ]
        )

    def consume(self, source: str, **options: Any) -> None:
        self.request(CONSUMER, self.consumer_fields(source, **options))

    def receive(self) -> Message | None:
        """The next message; None at the end of a browse or a pull."""
        while not self.early:
            self._hear()
        return self.early.pop(0)

    def pull(self) -> Message | None:
        self.request(PULL, self.object(122, 2) + NULL + i64(-1) + NULL * 2)
        return self.receive()

    def ack(
        self, message: Message, kind: int = STANDARD, transaction: bytes = NULL, cause: bytes = NULL
    ) -> None:
        covered = bytes([kind]) + message.id * 2 + i32(1)
        self.request(ACK, NULL + transaction + self.object(122, 2) + covered + cause)

    def ack_batch(self, first: Message, last: Message, count: int, transaction: bytes = NULL) -> None:
        covered = bytes([STANDARD]) + first.id + last.id + i32(count)
        self.request(ACK, NULL + transaction + self.object(122, 2) + covered + NULL)

    def local(self) -> bytes:
        """The id of a local transaction."""
        return b"\1\x6f" + i64(1) + self.object(120)

    def transact(self, transaction: bytes, op: int) -> Fields:
        return self.request(TRANSACTION, self.object(120) + transaction + bytes([op]))

    def create(self, name: str, op: int = 0) -> None:
        self.request(DESTINATION, self.object(120) + destination(name) + bytes([op]) + NULL * 9)

    def delete(self, name: str) -> None:
        self.create(name, op=1)

    def unsubscribe(self, name: str, client_id: str) -> None:
        self.request(UNSUBSCRIBE, self.object(120) + text(name) + text(client_id))
