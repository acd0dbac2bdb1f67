"""The same operations in each protocol. A client reads only when told to, so a run is deterministic."""

import struct
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

import pika
from paho.mqtt.properties import Properties
from pika import spec
from proton import Data, int32, symbol, timestamp, ubyte, uint

import rawamqp
import rawamqp10
import rawmqtt
import rawstomp

# The fields of a step of the scenario.
Step = SimpleNamespace


class Refused(Exception):
    """The broker's error code, without its wording."""


def present(fields: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if value is not None and value != {}}


class Client:
    """Each user's password is its name."""

    def __init__(self, ports: dict[str, int], vhost: str, user: str) -> None:
        self.received: list[Any] = []
        self.unsettled: list[Any] = []
        self.auto_ack = False
        self.connect(ports, vhost, user)

    def deliver(self, tag: Any, message: dict[str, Any]) -> None:
        self.received.append(message)
        if not self.auto_ack:
            self.unsettled.append(tag)

    def close(self) -> None:
        with self.wire, suppress(Refused, rawamqp10.Refused, OSError):
            self.disconnect()


class Amqp091(Client):
    def connect(self, ports: dict[str, int], vhost: str, user: str) -> None:
        self.wire = rawamqp.Connection(("127.0.0.1", ports["amqp"]))
        self.wire.start()
        self.wire.start_ok(
            user, user, rawamqp.table({"capabilities": {"consumer_cancel_notify": True}})
        )
        self.wire.expect(rawamqp.TUNE)
        self.wire.tune_ok()
        self.call(spec.Connection.Open(vhost), 0)
        self.call(spec.Channel.Open())

    def send(self, method: Any, channel: int = 1) -> None:
        self.wire.send(pika.frame.Method(channel, method).marshal())

    def frame(self) -> Any:
        if not (found := self.wire.receive()):
            raise ConnectionResetError
        return pika.frame.decode_frame(rawamqp.frame(*found))[1]

    def reply(self) -> Any:
        while True:
            match method := self.frame().method:
                case spec.Connection.Close():
                    self.send(spec.Connection.CloseOk(), 0)
                    raise Refused(f"connection {method.reply_code}")
                case spec.Channel.Close():
                    self.send(spec.Channel.CloseOk())
                    self.call(spec.Channel.Open())
                    raise Refused(f"channel {method.reply_code}")
                case spec.Basic.Cancel():
                    self.received.append("cancelled")
                case spec.Basic.Return():
                    self.received.append(f"returned {self.content()['body']}")
                case spec.Basic.Deliver() | spec.Basic.GetOk():
                    envelope = {
                        name: getattr(method, name)
                        for name in ("exchange", "routing_key", "redelivered")
                    }
                    self.deliver(method.delivery_tag, self.content() | envelope)
                    if isinstance(method, spec.Basic.GetOk):
                        return method
                case _:
                    return method

    def content(self) -> dict[str, Any]:
        fields = vars(self.frame().properties)
        return (
            {"body": self.frame().fragment.decode("latin-1")}
            | present(fields)
            | {"headers": fields["headers"] or {}}
        )

    def call(self, method: Any, channel: int = 1) -> Any:
        self.send(method, channel)
        return self.reply()

    def publish(self, step: Step, body: bytes) -> str:
        fields = dict(
            step.properties, headers=step.headers or None, delivery_mode=2 if step.durable else None
        )
        if "ttl" in fields:
            fields["expiration"] = str(fields.pop("ttl"))
        transaction = getattr(step, "transaction", None)
        self.call(spec.Tx.Select() if transaction else spec.Confirm.Select())
        self.wire.send(
            rawamqp.publish_method(1, step.exchange, step.key, mandatory=True)
            + pika.frame.Header(1, len(body), spec.BasicProperties(**fields)).marshal()
            + rawamqp.frame(rawamqp.BODY, 1, body)
        )
        if transaction:
            self.send(spec.Tx.Commit() if transaction == "commit" else spec.Tx.Rollback())
        return self.reply().NAME

    def subscribe(self, step: Step, options: dict[str, Any]) -> None:
        self.call(spec.Basic.Qos(prefetch_count=step.prefetch))
        self.call(
            spec.Basic.Consume(
                queue=step.queue,
                consumer_tag="c",
                exclusive=getattr(step, "exclusive", False),
                no_ack=step.auto_ack,
                arguments=options,
            )
        )

    def settle(self, tags: list[int], outcome: str) -> None:
        if outcome == "ack":
            self.send(spec.Basic.Ack(tags[-1], len(tags) > 1))
        elif outcome == "fail" and len(tags) == 1:
            self.send(spec.Basic.Reject(tags[-1], requeue=True))
        else:
            self.send(spec.Basic.Nack(tags[-1], len(tags) > 1, requeue=outcome != "reject"))

    def cancel(self) -> None:
        self.call(spec.Basic.Cancel("c"))

    def round_trip(self) -> None:
        self.call(spec.Channel.Flow(active=True))

    def disconnect(self) -> None:
        self.call(spec.Connection.Close(200, "", 0, 0), 0)


class Amqp10(Client):
    HEADER = ("durable", "priority", "ttl", "first_acquirer", "delivery_count")
    DEFAULTS = (False, 4, None, False, 0)
    PROPERTIES = (
        *("message_id", "user_id", "to", "subject", "reply_to", "correlation_id", "content_type"),
        *("content_encoding", "absolute_expiry_time", "creation_time", "group_id"),
    )

    def connect(self, ports: dict[str, int], vhost: str, user: str) -> None:
        self.wire = rawamqp10.connect(ports["amqp"], user, user, hostname=f"vhost:{vhost}")
        self.link = None

    def publish(self, step: Step, body: bytes) -> str:
        fields = dict(step.properties, durable=step.durable)
        for old, new, convert in (
            ("priority", "priority", ubyte),
            ("ttl", "ttl", uint),
            ("user_id", "user_id", str.encode),
            ("type", "subject", str),
            ("app_id", "group_id", str),
            ("reply_to", "reply_to", "/queues/{}".format),
            ("content_type", "content_type", symbol),
            ("content_encoding", "content_encoding", symbol),
            ("timestamp", "creation_time", lambda seconds: timestamp(seconds * 1000)),
        ):
            if old in fields:
                fields[new] = convert(fields[old])
        sections = {
            0x70: [fields.get(name) for name in self.HEADER],
            0x72: {
                symbol(name): value for name, value in step.headers.items() if name.startswith("x-")
            },
            0x73: [fields.get(name) for name in self.PROPERTIES],
            0x74: {
                name: value for name, value in step.headers.items() if not name.startswith("x-")
            },
            0x75: body,
        }
        link = self.wire.sender(
            f"/exchanges/{step.exchange}/{step.key}" if step.exchange else f"/queues/{step.key}"
        )
        self.wire.read("flow", handle=link)
        number = self.wire.transfer(
            link, b"".join(rawamqp10.section(*each) for each in present(sections).items())
        )
        outcome = self.wire.read("disposition", first=number).state.kind
        self.wire.detach(link)
        return outcome

    def subscribe(self, step: Step, options: dict[str, Any]) -> None:
        link = {"snd_settle_mode": int(step.auto_ack)}
        if "x-priority" in options:
            link["properties"] = {"rabbitmq:priority": int32(options["x-priority"])}
        start = "rabbitmq:stream-offset-spec"
        filters = (
            {start: rawamqp10.Described(symbol(start), "first")}
            if "x-stream-offset" in options
            else None
        )
        self.prefetch = step.prefetch
        self.link = self.wire.receiver(f"/queues/{step.queue}", step.prefetch, link, filter=filters)

    def settle(self, tags: list[Any], outcome: str) -> None:
        kind = {"ack": "accepted", "reject": "rejected", "requeue": "released", "fail": "modified"}[
            outcome
        ]
        state = rawamqp10.make(kind, **{"failed": True} if outcome == "fail" else {})
        self.wire.write(
            "disposition", role=True, first=tags[0], last=tags[-1], settled=True, state=state
        )

    def grant_credit(self) -> None:
        self.wire.flow(self.link, self.prefetch - len(self.unsettled))

    def cancel(self) -> None:
        if self.link:
            self.wire.detach(self.link)
        self.link, self.unsettled = None, []

    def round_trip(self) -> None:
        target = rawamqp10.make("target")
        self.wire.detach(
            self.wire.attach(handle=0, role=False, initial_delivery_count=0, target=target)
        )
        for delivery in self.wire.arrived(self.link):
            self.deliver(delivery.id, self.decode(delivery.payload))

    def decode(self, payload: bytes) -> dict[str, Any]:
        sections = {}
        while payload:
            data = Data()
            payload = payload[data.decode(payload) :]
            section = data.get_object()
            sections[section.descriptor] = rawamqp10.plain(section.value)
        return {
            "body": sections.get(0x75, {"value": sections.get(0x77)}),
            **present(dict(zip(self.HEADER, self.DEFAULTS, strict=True))),
            **present(dict(zip(self.HEADER, sections.get(0x70, []), strict=False))),
            **present(dict(zip(self.PROPERTIES, sections.get(0x73, []), strict=False))),
            "annotations": sections.get(0x72, {}),
            "headers": sections.get(0x74, {}),
        }

    def disconnect(self) -> None:
        self.wire.close()


class Stomp(Client):
    def connect(self, ports: dict[str, int], vhost: str, user: str) -> None:
        self.wire = rawstomp.Stomp(ports["stomp"], host=vhost, login=user, passcode=user)
        self.is_subscribed = False

    def call(self, command: str, body: bytes = b"", /, **headers: Any) -> None:
        headers = {
            name: str(value).lower() if isinstance(value, bool) else value
            for name, value in headers.items()
        }
        try:
            self.wire.send(command, body, receipt="done", **headers)
            while (frame := self.wire.read()).command == "MESSAGE":
                del frame.headers["message-id"]
                self.deliver(
                    frame.headers.pop("ack", None), {"body": frame.body, "headers": frame.headers}
                )
        except (AssertionError, ConnectionError) as closed:
            raise Refused("error") from closed
        if frame.command != "RECEIPT":
            raise Refused("error")

    def publish(self, step: Step, body: bytes) -> None:
        names = {"ttl": "expiration", "message_id": "amqp-message-id"}
        headers = {
            names.get(name, name): value for name, value in step.properties.items()
        } | step.headers
        prefix = {"": "/amq/queue", "amq.topic": "/topic"}.get(
            step.exchange, f"/exchange/{step.exchange}"
        )
        headers |= {"persistent": step.durable or None, "content-length": len(body)}
        self.call("SEND", body, destination=f"{prefix}/{step.key}", **headers)

    def subscribe(self, step: Step, options: dict[str, Any]) -> None:
        if hasattr(step, "queue"):
            headers = {"destination": f"/amq/queue/{step.queue}"} | options
        else:
            headers = {
                "destination": f"/topic/{step.topic}",
                "durable": step.durable,
                "auto-delete": not step.durable,
            }
        self.id, self.is_subscribed = step.consumer, True
        ack = "auto" if step.auto_ack else "client-individual"
        self.call("SUBSCRIBE", id=self.id, ack=ack, prefetch_count=step.prefetch, **headers)

    def settle(self, tags: list[str], outcome: str) -> None:
        self.call("ACK" if outcome == "ack" else "NACK", id=tags[0], requeue=outcome != "reject")

    def cancel(self) -> None:
        if self.is_subscribed:
            self.call("UNSUBSCRIBE", id=self.id)
        self.is_subscribed = False

    def round_trip(self) -> None:
        self.wire.send("BEGIN", transaction="t")
        self.call("ABORT", transaction="t")

    def disconnect(self) -> None:
        self.call("DISCONNECT")


class Mqtt(Client):
    def connect(self, ports: dict[str, int], vhost: str, user: str) -> None:
        self.wire = rawmqtt.Mqtt(ports["mqtt"], connect=False)
        self.credentials = {"user": f"{vhost}:{user}", "password": user}

    def log_in(self, **options: Any) -> None:
        if self.credentials:
            self.wire.write(rawmqtt.connect_packet(**self.credentials, **options))
            self.credentials = None
            if reason := self.wire.read(rawmqtt.CONNACK).body[1]:
                raise Refused(f"reason {reason}")

    def reply(self) -> bytes:
        while (found := self.wire.read()) and found.kind == rawmqtt.PUBLISH:
            end = 2 + struct.unpack_from(">H", found.body)[0]
            qos = found.flags >> 1 & 3
            properties, length = Properties(rawmqtt.PUBLISH).unpack(
                rest := found.body[end + 2 * qos :]
            )
            fields = properties.json()
            if "MessageExpiryInterval" in fields:
                # It counts down.
                fields["MessageExpiryInterval"] = round(fields["MessageExpiryInterval"], -2)
            fields["headers"] = dict(fields.pop("UserProperty", []))
            self.received.append(
                {"body": rest[length:], "topic": found.body[2:end], "qos": qos} | fields
            )
            if qos:
                self.wire.write(rawmqtt.packet(rawmqtt.PUBACK, 0, found.body[end : end + 2]))
        if not found or found.kind == rawmqtt.DISCONNECT:
            raise ConnectionResetError
        return found.body

    def publish(self, step: Step, body: bytes) -> str | None:
        self.log_in()
        properties = Properties(rawmqtt.PUBLISH)
        for name, value in step.headers.items():
            properties.UserProperty = (name, str(value))
        for old, new, convert in (
            ("content_type", "ContentType", str),
            ("correlation_id", "CorrelationData", str.encode),
            ("reply_to", "ResponseTopic", str),
            ("ttl", "MessageExpiryInterval", lambda ms: ms // 1000),
        ):
            if old in step.properties:
                setattr(properties, new, convert(step.properties[old]))
        head = rawmqtt.text(step.key.replace(".", "/")) + (
            self.wire.next_id() if step.durable else b""
        )
        self.wire.write(
            rawmqtt.packet(rawmqtt.PUBLISH, step.durable << 1, head + properties.pack() + body)
        )
        return f"reason {sum(self.reply()[2:3]):03}" if step.durable else self.round_trip()

    def subscribe(self, step: Step, _options: dict[str, Any]) -> None:
        self.log_in(client_id=step.consumer, lasts_s=3600 * step.durable)
        self.filter = step.topic.replace(".", "/").replace("*", "+")
        if (reason := self.wire.subscribe(self.filter, qos=int(not step.auto_ack))) not in (0, 1):
            raise Refused(f"reason {reason}")

    def cancel(self) -> None:
        self.wire.unsubscribe(self.filter)

    def round_trip(self) -> None:
        self.wire.write(rawmqtt.packet(rawmqtt.PINGREQ, 0, b""))
        self.reply()

    def disconnect(self) -> None:
        self.wire.write(rawmqtt.packet(rawmqtt.DISCONNECT, 0, b""))
        while self.wire.read():
            pass


CLIENTS = {"amqp091": Amqp091, "amqp10": Amqp10, "stomp": Stomp, "mqtt": Mqtt}
