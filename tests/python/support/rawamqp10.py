"""An AMQP 1.0 client that gives control over every frame. Qpid Proton encodes the values, so the
broker's codec is checked against another one."""

import socket
import struct
from collections import Counter
from types import SimpleNamespace
from typing import Any, NamedTuple, Self

from proton import UNDESCRIBED, Array, Data, Described, Message, symbol, ubyte, uint, ulong, ushort

from helpers import PATIENCE_S

AMQP, SASL = b"AMQP\0\1\0\0", b"AMQP\3\1\0\0"
TERMINUS = "address durable expiry_policy timeout dynamic dynamic_node_properties"
TYPES = {
    "open": (
        0x10,
        (
            "container_id hostname max_frame_size channel_max idle_time_out _ _ offered "
            "desired properties"
        ),
    ),
    "begin": (0x11, "remote_channel next_outgoing_id incoming_window outgoing_window"),
    "attach": (
        0x12,
        (
            "name handle role snd_settle_mode rcv_settle_mode source target _ _ "
            "initial_delivery_count max_message_size offered desired properties"
        ),
    ),
    "flow": (
        0x13,
        (
            "next_incoming_id incoming_window next_outgoing_id outgoing_window handle "
            "delivery_count link_credit available drain echo"
        ),
    ),
    "transfer": (0x14, "handle delivery_id tag format settled more _ state resume aborted"),
    "disposition": (0x15, "role first last settled state"),
    "detach": (0x16, "handle closed error"),
    "end": (0x17, "error"),
    "close": (0x18, "error"),
    "error": (0x1D, "condition description info"),
    "accepted": (0x24, ""),
    "rejected": (0x25, "error"),
    "released": (0x26, ""),
    "modified": (0x27, "failed undeliverable annotations"),
    "source": (0x28, f"{TERMINUS} distribution_mode filter default_outcome outcomes capabilities"),
    "target": (0x29, f"{TERMINUS} capabilities"),
    "coordinator": (0x30, "capabilities"),
    "declare": (0x31, "global_id"),
    "discharge": (0x32, "txn fail"),
    "declared": (0x33, "txn"),
    "transactional": (0x34, "txn outcome"),
    "mechanisms": (0x40, "offered"),
    "init": (0x41, "mechanism response"),
    "challenge": (0x42, "challenge"),
    "response": (0x43, "response"),
    "outcome": (0x44, "code"),
}
NAMES = {number: name for name, (number, _) in TYPES.items()}
# All other numbers in these types are uints.
WIDTHS = {
    "channel_max": ushort,
    "remote_channel": ushort,
    "snd_settle_mode": ubyte,
    "rcv_settle_mode": ubyte,
    "max_message_size": ulong,
}


def make(kind: str, /, **fields: Any) -> Described:
    """A composite value. A list of strings becomes an array of symbols."""

    def typed(name: str, value: Any) -> Any:
        if type(value) is int:
            return WIDTHS.get(name, uint)(value % 2**32)
        if isinstance(value, list):
            return Array(UNDESCRIBED, Data.SYMBOL, *map(symbol, value))
        if isinstance(value, dict):
            return {symbol(key): each for key, each in value.items()}
        return value

    number, names = TYPES[kind]
    assert set(fields) <= set(names.split()), fields
    return Described(ulong(number), [typed(name, fields.get(name)) for name in names.split()])


def encode(value: Any) -> bytes:
    data = Data()
    data.put_object(value)
    return bytes(data.encode())


def section(number: int, value: Any) -> bytes:
    return encode(Described(ulong(number), value))


def frame(body: bytes, channel: int = 0, is_sasl: bool = False) -> bytes:
    return struct.pack(">IBBH", 8 + len(body), 2, is_sasl, channel) + body


def selector(text: str) -> dict[str, Described]:
    return {"jms-selector": Described(ulong(0x468C00000004), text)}


def plain(value: Any) -> Any:
    """A decoded value that no longer refers to Proton's memory, with names for known fields."""
    match value:
        case memoryview():
            return bytes(value)
        case Array():
            return plain(list(value.elements))
        case list():
            return [plain(each) for each in value]
        case dict():
            return {key: plain(each) for key, each in value.items()}
        case Described() if value.descriptor in NAMES:
            names = TYPES[kind := NAMES[value.descriptor]][1].split()
            fields = dict.fromkeys(names) | dict(zip(names, plain(value.value), strict=False))
            return SimpleNamespace(kind=kind, **fields)
    return value


class Refused(Exception):
    """An error of the broker. Its text begins with the frame or outcome that carried it."""

    def __init__(self, carrier: SimpleNamespace) -> None:
        self.error = carrier.error
        super().__init__(f"{carrier.kind} {self.error.condition}: {self.error.description}")


class Delivery(NamedTuple):
    id: int
    settled: bool
    payload: bytes
    message: Message

    @property
    def body(self) -> Any:
        return plain(self.message.body)


class Client:
    """A connection with one session, on channel 0."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), PATIENCE_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.stream = self.socket.makefile("rb")
        self.early: list[SimpleNamespace] = []
        self.counts: Counter[int] = Counter()
        self.handles = self.next_id = self.frames_in = self.frames_out = self.largest = 0
        self.window = 2**31 - 1

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.hang_up()

    def hang_up(self) -> None:
        self.stream.close()
        self.socket.close()

    def header(self, header: bytes) -> bytes:
        self.socket.sendall(header)
        return self.stream.read(8)

    def sasl(self, mechanism: str, response: bytes | None) -> None:
        assert self.header(SASL) == SASL
        self.mechanisms = self.read("mechanisms").offered
        self.write("init", mechanism=symbol(mechanism), response=response)

    def log_in(self, user: str = "guest", password: str = "guest") -> Self:
        self.sasl("PLAIN", f"\0{user}\0{password}".encode())
        if code := self.read("outcome").code:
            raise ConnectionRefusedError(f"SASL outcome {int(code)}")
        assert self.header(AMQP) == AMQP
        return self

    def open(self, **fields: Any) -> Self:
        self.write("open", **{"container_id": "test"} | fields)
        self.write("begin", **self.windows())
        self.opened = self.read("open")
        self.read("begin")
        return self

    def close(self) -> None:
        self.write("close")
        self.read("close")
        self.hang_up()

    def windows(self) -> dict[str, int]:
        return {
            "next_outgoing_id": self.frames_out,
            "incoming_window": self.window,
            "outgoing_window": 2**31 - 1,
        }

    def write(self, kind: str, payload: bytes = b"", channel: int = 0, **fields: Any) -> None:
        self.frames_out += kind == "transfer"
        body = encode(make(kind, **fields)) + payload
        self.socket.sendall(frame(body, channel, is_sasl=TYPES[kind][0] >= 0x40))

    def next_frame(self) -> SimpleNamespace:
        head = self.stream.read(8)
        size = int.from_bytes(head[:4])
        if len(head) < 8 or len(body := self.stream.read(size - 8)) < size - 8:
            raise ConnectionResetError("the broker has closed the connection")
        self.largest = max(self.largest, size)
        if not body:
            return SimpleNamespace(kind="heartbeat")
        data = Data()
        used = data.decode(body)
        found = plain(data.get_object())
        found.payload = body[used:]
        if found.kind == "transfer":
            self.frames_in += 1
            self.counts[found.handle] += not found.more
        elif found.kind == "flow" and found.drain:
            self.counts[found.handle] = int(found.delivery_count)
        return found

    def read(self, kind: str, /, **wanted: Any) -> SimpleNamespace:
        """The next frame of this kind with these fields. A frame with an error is raised."""

        def is_wanted(found: SimpleNamespace) -> bool:
            return found.kind == kind and wanted.items() <= vars(found).items()

        for at, found in enumerate(self.early):
            if is_wanted(found):
                return self.early.pop(at)
        while True:
            found = self.next_frame()
            if getattr(found, "error", None):
                raise Refused(found)
            if is_wanted(found):
                return found
            self.early.append(found)

    def attach(self, **fields: Any) -> int:
        self.handles += 1
        fields = {"name": f"link-{self.handles}", "handle": self.handles} | fields
        self.write("attach", **fields)
        self.attached = self.read("attach")
        if (self.attached.source if fields["role"] else self.attached.target) is None:
            self.read("detach")
        return fields["handle"]

    def sender(self, address: str | None = None, **target: Any) -> int:
        return self.attach(
            role=False,
            initial_delivery_count=self.next_id,
            target=make("target", address=address, **target),
        )

    def receiver(
        self,
        address: str | None = None,
        credit: int = 0,
        link: dict[str, Any] | None = None,
        **source: Any,
    ) -> int:
        handle = self.attach(
            role=True, source=make("source", address=address, **source), **link or {}
        )
        if credit:
            self.flow(handle, credit)
        return handle

    def detach(self, handle: int, closed: bool = True) -> None:
        self.write("detach", handle=handle, closed=closed)
        assert bool(self.read("detach", handle=handle).closed) == closed
        del self.counts[handle]

    def flow(self, handle: int | None = None, credit: int | None = None, **fields: Any) -> None:
        count = None if handle is None else self.counts[handle]
        self.write(
            "flow",
            handle=handle,
            link_credit=credit,
            next_incoming_id=self.frames_in,
            **self.windows(),
            **{"delivery_count": count} | fields,
        )

    def transfer(
        self,
        handle: int,
        message: Message | str | bytes,
        txn: bytes | None = None,
        piece: int = 100_000,
        **fields: Any,
    ) -> int:
        """Sends a message, a text or encoded sections in frames of `piece` bytes."""
        message = Message(message) if isinstance(message, str) else message
        payload = message if isinstance(message, bytes) else bytes(message.encode())
        number, self.next_id = self.next_id % 2**32, self.next_id + 1
        state = txn and make("transactional", txn=txn)
        fields = {"delivery_id": number, "tag": b"%d" % number, "state": state} | fields
        for at in range(0, len(payload) or 1, piece):
            more = {"more": at + piece < len(payload)}
            self.write("transfer", payload[at : at + piece], handle=handle, **more | fields)
            fields = {}
        return number

    def outcome(self, number: int) -> SimpleNamespace:
        state = self.read("disposition", role=True, first=number, settled=True).state
        outcome = state.outcome if state.kind == "transactional" else state
        if outcome.kind == "rejected":
            raise Refused(outcome)
        return outcome

    def send(self, handle: int, message: Message | str | bytes, **options: Any) -> str:
        return self.outcome(self.transfer(handle, message, **options)).kind

    def put(self, address: str | None, *messages: Message | str | bytes) -> None:
        handle = self.sender(address)
        for message in messages:
            assert self.send(handle, message) == "accepted"
        self.detach(handle)

    def receive(self, handle: int) -> Delivery:
        frames = [self.read("transfer", handle=handle)]
        while frames[-1].more:
            frames.append(self.read("transfer", handle=handle))
        message, payload = Message(), b"".join(each.payload for each in frames)
        message.decode(payload)
        return Delivery(int(frames[0].delivery_id), frames[0].settled, payload, message)

    def arrived(self, handle: int) -> list[Delivery]:
        ends = [
            each
            for each in self.early
            if each.kind == "transfer" and each.handle == handle and not each.more
        ]
        return [self.receive(handle) for _ in ends]

    def drain(self, handle: int, credit: int = 1000) -> list[Delivery]:
        """What the link has now."""
        limit = self.counts[handle] + credit
        self.flow(handle, credit, drain=True)
        drained = self.read("flow", handle=handle, drain=True)
        assert (drained.link_credit, drained.delivery_count) == (0, limit % 2**32)
        return self.arrived(handle)

    def bodies(self, handle: int) -> list[Any]:
        """Drains and accepts."""
        deliveries = self.drain(handle)
        for each in deliveries:
            self.settle(each)
        return [each.body for each in deliveries]

    def sync(self) -> None:
        """Returns when the broker has acted on all earlier frames."""
        for _ in range(2):
            self.detach(self.sender())

    def settle(
        self,
        delivery: Delivery,
        outcome: str = "accepted",
        txn: bytes | None = None,
        settled: bool = True,
        **fields: Any,
    ) -> None:
        state = make(outcome, **fields)
        state = make("transactional", txn=txn, outcome=state) if txn else state
        self.write("disposition", role=True, first=delivery.id, settled=settled, state=state)

    def declare(self) -> bytes:
        if not hasattr(self, "coordinator"):
            self.coordinator = self.attach(role=False, target=make("coordinator"))
        return self.outcome(self.transfer(self.coordinator, section(0x77, make("declare")))).txn

    def discharge(self, txn: bytes, fail: bool = False) -> None:
        self.send(self.coordinator, section(0x77, make("discharge", txn=txn, fail=fail)))

    def manage(self, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        """Status and body of a request to the management node."""
        if not hasattr(self, "pair"):
            link = {"name": "pair", "snd_settle_mode": 1, "properties": {"paired": True}}
            link |= {"rcv_settle_mode": 0, "target": make("target", address="/management")}
            source = make("source", address="/management")
            self.pair = (
                self.attach(role=False, source=source, initial_delivery_count=0, **link),
                self.receiver("/management", 1000, link),
            )
        request = Message(body, id=self.next_id, subject=method, address=path, reply_to="$me")
        # Proton leaves out a null body, which RabbitMQ requires.
        null = section(0x77, None) if body is None else b""
        self.transfer(self.pair[0], bytes(request.encode()) + null, settled=True)
        response = self.receive(self.pair[1])
        assert response.message.correlation_id == request.id
        return int(response.message.subject), response.body


def connect(port: int, user: str = "guest", password: str = "guest", **fields: Any) -> Client:
    client = Client(port)
    try:
        return client.log_in(user, password).open(**fields)
    except BaseException:
        client.hang_up()
        raise
