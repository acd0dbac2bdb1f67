"""One MQTT connection, which acknowledges deliveries unless it is stalled."""

import socket
from collections.abc import Callable
from contextlib import suppress

import rawmqtt as mqtt
from rawmqtt import packet, text

from .wire import Reader, pack

PASSWORD = "secret"
CLOSED = "closed"


class Connection:
    def __init__(self, port: int, login: dict, will_payload: str, deliver: Callable) -> None:
        self.raw = mqtt.Mqtt(port, connect=False)
        self.login, self.will_payload, self.deliver = login, will_payload, deliver
        self.is_v5 = login["version"] == 5
        self.is_open = True
        self.disconnect_reason = None
        # The kind of packet that is left unanswered, and the answers that are due.
        self.stalled_at, self.withheld = None, []
        self.unrequested = 0
        self.own_aliases, self.broker_aliases = {}, {}

    def properties(self, values: dict) -> bytes:
        return pack(values) if self.is_v5 else b""

    def write(self, data: bytes) -> None:
        # The next read notices a closed connection.
        with suppress(OSError):
            self.raw.write(data)

    def read(self, kind: int | None) -> bytes | None:
        """Handles packets up to one of this kind. Returns None if the connection ends first."""
        while self.is_open:
            found = self.raw.read()
            if found is None:
                self.is_open = False
                self.raw.socket.close()
            elif found.kind == kind:
                return found.body
            elif found.kind == mqtt.PUBLISH:
                self.receive(found)
            elif found.kind == mqtt.PUBREL:
                self.answer("PUBREL", packet(mqtt.PUBCOMP, 0, found.body[:2]))
            elif found.kind == mqtt.DISCONNECT:
                self.disconnect_reason = hex(int.from_bytes(found.body[:1]))
            self.unrequested += 1
        return None

    def receive(self, found: mqtt.Packet) -> None:
        body, qos = Reader(found.body), found.flags >> 1 & 3
        topic = body.value("utf-8")
        if qos:
            self.answer("PUBLISH", packet((mqtt.PUBACK, mqtt.PUBREC)[qos - 1], 0, body.read(2)))
        values = body.properties() if self.is_v5 else {}
        if alias := values.pop("alias", None):
            topic = self.broker_aliases[alias] = topic or self.broker_aliases[alias]
        # What is left of it depends on timing.
        if expiry := round(values.pop("message_expiry", 0), -3):
            values["message_expiry"] = expiry
        payload = body.read().decode()
        if payload == self.will_payload:
            values["own_will"] = True
        message = {"payload": payload.rstrip(), "size": len(payload), "topic": topic, "qos": qos}
        self.deliver(message | {"retain": found.flags & 1, "dup": found.flags >> 3} | values)

    def answer(self, to: str, data: bytes) -> None:
        if self.stalled_at == to:
            self.withheld.append(data)
        else:
            self.write(data)

    def resume(self) -> None:
        self.write(b"".join(self.withheld))
        self.stalled_at, self.withheld = None, []

    def connect(self) -> dict:
        login = self.login
        flags, payload = login.get("clean", 0) << 1, text(login["id"])
        if will := login.get("will"):
            flags |= 4 | will["qos"] << 3 | will.get("retain", 0) << 5
            payload += self.properties(will | will.get("properties", {}))
            payload += text(will["topic"]) + text(self.will_payload)
        if "user" in login:
            flags |= 0xC0
            payload += text(login["user"]) + text(login.get("password", PASSWORD))
        head = text("MQIsdp" if login["version"] == 3 else "MQTT")
        head += bytes([login["version"], flags]) + login.get("keep_alive", 600).to_bytes(2)
        self.write(packet(mqtt.CONNECT, 0, head + self.properties(login) + payload))
        body = self.read(mqtt.CONNACK)
        if not body or body[1]:
            self.drop()
            return {"code": hex(body[1]) if body else CLOSED}
        values = Reader(body[2:]).properties() if self.is_v5 else {}
        if "assigned_id" in values:
            values["assigned_id"] = True
        return {"code": "0x0", "present": bool(body[0]), **values}

    def request(self, data: bytes, kind: int) -> str:
        """Returns the reason code of the acknowledgement."""
        self.write(data)
        if (body := self.read(kind)) is None:
            return CLOSED
        code = body[2:][-1:] if kind in (mqtt.SUBACK, mqtt.UNSUBACK) else body[2:3]
        return hex(int.from_bytes(code))

    def subscribe(self, step: dict) -> str:
        options = step["qos"]
        if self.is_v5:
            options |= step.get("no_local", 0) << 2 | step.get("retain_as_published", 0) << 3
            options |= step.get("retain_handling", 0) << 4
        body = b"\xff\xff" + self.properties(step) + text(step["filter"]) + bytes([options])
        return self.request(packet(mqtt.SUBSCRIBE, 2, body), mqtt.SUBACK)

    def unsubscribe(self, topic_filter: str) -> str:
        body = b"\xff\xff" + self.properties({}) + text(topic_filter)
        return self.request(packet(mqtt.UNSUBSCRIBE, 2, body), mqtt.UNSUBACK)

    def publish(self, step: dict, payload: str, packet_id: bytes, dup: bool = False) -> str:
        topic, qos = step["topic"], step["qos"]
        if self.is_v5 and (alias := step.get("alias")):
            if self.own_aliases.get(alias) == topic:
                topic = ""
            self.own_aliases[alias] = step["topic"]
        body = text(topic) + (packet_id if qos else b"")
        body += self.properties(step | step.get("properties", {})) + payload.encode()
        data = packet(mqtt.PUBLISH, dup << 3 | qos << 1 | step.get("retain", 0), body)
        if qos:
            return self.request(data, (mqtt.PUBACK, mqtt.PUBREC)[qos - 1])
        self.write(data)
        return "sent"

    def release(self, packet_id: bytes) -> str:
        return self.request(packet(mqtt.PUBREL, 2, packet_id), mqtt.PUBCOMP)

    def disconnect(self, step: dict) -> None:
        if step["how"] != "drop":
            body = bytes([4 * (step["how"] == "with will")]) + pack(step)
            self.write(packet(mqtt.DISCONNECT, 0, body if self.is_v5 else b""))
        self.drop()

    def drop(self) -> None:
        """Returns once the broker has closed its side too."""
        with suppress(OSError):
            self.raw.socket.shutdown(socket.SHUT_WR)
        self.read(None)

    def barrier(self, through_log: bool) -> None:
        """Isthmus answers a ping ahead of earlier commands, but not a subscription."""
        topic_filter = "$share/barrier/barrier" if through_log else "barrier"
        self.subscribe({"filter": topic_filter, "qos": 0})
        self.unsubscribe(topic_filter)
