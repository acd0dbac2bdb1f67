"""Frame boundaries and names. Each reader raises EOFError when the connection ends."""

from collections.abc import Callable

Read = Callable[[int], bytes]
Reader = Callable[[Read], tuple[str, bytes]]

OPENWIRE = {
    1: "WireFormatInfo",
    2: "BrokerInfo",
    3: "ConnectionInfo",
    4: "SessionInfo",
    5: "ConsumerInfo",
    6: "ProducerInfo",
    9: "RemoveSubscriptionInfo",
    10: "KeepAliveInfo",
    11: "ShutdownInfo",
    12: "RemoveInfo",
    16: "ConnectionError",
    17: "ConsumerControl",
    18: "ConnectionControl",
    20: "MessagePull",
    21: "MessageDispatch",
    22: "MessageAck",
    28: "Message",
}
TRANSACTION_INFO = 7
STEPS = ("Begin", "Prepare", "Commit", "CommitPrepared", "Rollback", "Recover", "Forget", "End")
RESPONSES = {30: "Response", 31: "Error", 33: "Response", 34: "Response"}
MQTT = (
    *("reserved", "CONNECT", "CONNACK", "PUBLISH", "PUBACK", "PUBREC", "PUBREL", "PUBCOMP"),
    *("SUBSCRIBE", "SUBACK", "UNSUBSCRIBE", "UNSUBACK", "PINGREQ", "PINGRESP", "DISCONNECT"),
)
AMQP = ("open", "begin", "attach", "flow", "transfer", "disposition", "detach", "end", "close")


class OpenWire:
    """Needs loose encoding. A response is named after its request."""

    def __init__(self) -> None:
        self.requests: dict[bytes, str] = {}

    def __call__(self, read: Read) -> tuple[str, bytes]:
        size = read(4)
        body = read(int.from_bytes(size))
        kind, command_id, needs_response, correlation_id = body[0], body[1:5], body[5], body[6:10]
        if kind in RESPONSES:
            return self.requests.get(correlation_id, "") + RESPONSES[kind], size + body
        name = STEPS[body[-1]] if kind == TRANSACTION_INFO else OPENWIRE.get(kind, f"type{kind}")
        if needs_response:
            self.requests[command_id] = name
        return name, size + body


def mqtt(read: Read) -> tuple[str, bytes]:
    header = read(2)
    while header[-1] & 0x80:
        header += read(1)
    size = sum((byte & 0x7F) << 7 * index for index, byte in enumerate(header[1:]))
    return MQTT[header[0] >> 4], header + read(size)


def amqp10(read: Read) -> tuple[str, bytes]:
    header = read(8)
    if header.startswith(b"AMQP"):
        return "header", header
    body = read(int.from_bytes(header[:4]) - len(header))
    if not body:
        return "heartbeat", header
    return "sasl" if header[5] else AMQP[body[2] - 0x10], header + body
