"""A JMS client and a STOMP client with the same methods."""

import json
import re
import select
import socket
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from java import QUICK_START, SOURCES
from rawstomp import Frame, Stomp

Json = dict[str, Any]
OPTIONS = ("prefetchSize", "exclusive", "priority")
# Their values are times or prose.
OPAQUE = ("dlqDeliveryFailureCause", "originalExpiration")
HEADERS = {"JMSType": "type", "JMSCorrelationID": "correlation-id"}
# Only the form of these STOMP headers is compared.
GENERATED = {"message-id": "ID.+", "ack": ".+", "timestamp": "[0-9]{13}", "expires": "[0-9]{13}"}
ACK_MODES = {"individual": "client-individual", "transacted": "client"}
# The headers of ACK and NACK, each with the header of MESSAGE that it repeats.
ACK_HEADERS = {
    "1.0": {"message-id": "message-id"},
    "1.1": {"message-id": "message-id", "subscription": "subscription"},
    "1.2": {"id": "ack"},
}


class Refused(Exception):
    """The broker returned an error."""


class Jvm:
    """Runs Driver.java."""

    def __init__(self, directory: Path, jars: list[str]) -> None:
        self.options = [*QUICK_START, "-XX:-UsePerfData", "-cp", ":".join(jars)]
        self.directory = directory
        self.process: subprocess.Popen[str] | None = None

    def call(self, call: str, **arguments: Any) -> Any:
        self.process = self.process or subprocess.Popen(
            ["java", *self.options, SOURCES / "differential" / "Driver.java"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            cwd=self.directory,
            text=True,
        )
        print(json.dumps({"call": call, **arguments}), file=self.process.stdin, flush=True)
        if not select.select([self.process.stdout], [], [], 120)[0]:
            self.close()
            raise TimeoutError(f"{call} {arguments}")
        response = json.loads(self.process.stdout.readline())
        if "refused" in response:
            raise Refused(response["refused"], response["detail"])
        if "failed" in response:
            raise RuntimeError(response["detail"])
        return response["result"]

    def close(self) -> None:
        if self.process:
            self.process.kill()
            self.process.communicate()
        self.process = None


def comparable(message: Json) -> Json:
    return message | {name: bool(message[name]) for name in OPAQUE if name in message}


class JmsClient:
    def __init__(self, jvm: Jvm, port: int, name: str, settings: Json) -> None:
        self.jvm, self.name = jvm, name
        url = (
            f"tcp://127.0.0.1:{port}?useInactivityMonitor=false&wireFormat.maxInactivityDuration=0"
        )
        self.do("connect", url=url, id=name, password=settings.get("user"), **settings)

    def do(self, call: str, **arguments: Any) -> Any:
        return self.jvm.call(call, client=self.name, **arguments)

    def send(self, headers: Json, **message: Any) -> None:
        """`headers` are only for STOMP."""
        self.do("send", **message)

    def subscribe(self, destination: str, **options: Any) -> None:
        query = "&".join(f"consumer.{key}={options[key]}" for key in OPTIONS if key in options)
        self.do("subscribe", destination=f"{destination}?{query}".rstrip("?"), **options)

    def receive(self) -> Json | None:
        message = self.do("receive")
        return message and comparable(message)

    def close(self) -> None:
        with suppress(Refused, RuntimeError):
            self.do("close")


def stomp_name(destination: str) -> str:
    kind, _, name = destination.rpartition("://")
    return ",".join(f"/{kind or 'queue'}/{part}" for part in name.split(","))


def describe(frame: Frame) -> Json:
    """The whole frame, with JMS's names for the headers that the intended differences refer to."""
    headers: Json = comparable(frame.headers)
    if len(headers) != len(frame.pairs):
        headers["repeated"] = sorted(name for name, _ in frame.pairs)
    for name, pattern in GENERATED.items():
        if re.fullmatch(pattern, headers.get(name, "")):
            headers[name] = pattern
    if original := headers.pop("original-destination", None):
        headers["original"] = re.sub("^/(queue|topic)/", r"\1://", original)
    persistent, redelivered = headers.pop("persistent", False), headers.pop("redelivered", 0)
    return {
        "body": frame.body.decode(),
        "persistent": True if persistent == "true" else persistent,
        "redeliveries": 1 if redelivered == "true" else redelivered,
    } | headers


class StompClient:
    def __init__(self, port: int, name: str, settings: Json) -> None:
        user, self.version = settings.get("user"), settings.get("version", "1.2")
        self.mode = ACK_MODES.get(settings["mode"], settings["mode"])
        self.transaction = "t" if settings["mode"] == "transacted" else None
        self.last: Frame | None = None
        try:
            self.stomp = Stomp(port, self.version, login=user, passcode=user, client_id=name)
        except AssertionError as error:
            raise Refused("ERROR", str(error)) from error
        self.stomp.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self.transaction:
            self.request("BEGIN", transaction=self.transaction)

    def request(self, command: str, body: bytes = b"", **headers: Any) -> None:
        try:
            self.stomp.request(command, body, **headers)
        except (AssertionError, ConnectionError) as error:
            raise Refused(
                "ERROR" if str(error).startswith("ERROR") else "closed", str(error)
            ) from error

    def settle(self, command: str) -> None:
        frame, self.last = self.last, None
        if frame:
            names = ACK_HEADERS[self.version].items()
            headers = {name: frame.headers.get(source) for name, source in names}
            self.request(command, transaction=self.transaction, **headers)

    def do(self, call: str) -> None:
        if call == "cancel":
            self.request("UNSUBSCRIBE", id="s")
            self.stomp.early.clear()
            self.last = None
        elif call == "crash":
            self.stomp.socket.close()
        elif self.transaction:
            self.settle("ACK")
            self.request("ABORT" if call == "rollback" else "COMMIT", transaction=self.transaction)
            self.request("BEGIN", transaction=self.transaction)
        elif self.mode != "auto":
            self.settle("NACK" if call == "rollback" else "ACK")

    def send(
        self, destination: str, body: str, ttl: int, properties: Json, headers: Json, **fields: Any
    ) -> None:
        given = {
            HEADERS.get(key, key): str(it).lower()
            for key, it in (properties | fields).items()
            if (key, it) not in (("priority", 4), ("persistent", False))
        }
        given["expires"] = int(time.time() * 1000) + ttl if ttl else None
        given["transaction"] = self.transaction
        self.request("SEND", body.encode(), destination=stomp_name(destination), **given | headers)

    def subscribe(self, destination: str, **options: Any) -> None:
        # STOMP cannot pull, so it has no prefetch of 0.
        headers = {f"activemq.{key}": options.get(key) or None for key in OPTIONS}
        headers["activemq.subscriptionName"] = options.get("durable") and "durable"
        headers["activemq.noLocal"] = options.get("no_local") and "true"
        headers["selector"] = options.get("selector")
        headers |= options.get("headers", {})
        self.request(
            "SUBSCRIBE", id="s", destination=stomp_name(destination), ack=self.mode, **headers
        )

    def receive(self) -> Json | None:
        if self.stomp.reads_nothing(0.001):
            return None
        frame = self.stomp.read()
        if frame.command != "MESSAGE":
            raise Refused("ERROR", str(frame))
        self.last = frame
        return describe(frame)

    def browse(self, destination: str, selector: str | None) -> list[Json]:
        source = stomp_name(destination)
        self.request("SUBSCRIBE", id="b", destination=source, selector=selector, browser="true")
        frames = []
        while (frame := self.stomp.read("MESSAGE")).headers.get("browser") != "end":
            frames.append(frame)
        self.stomp.early[:0] = [it for it in frames if it.headers["subscription"] != "b"]
        self.request("UNSUBSCRIBE", id="b")
        return [describe(it) for it in frames if it.headers["subscription"] == "b"]

    def close(self) -> None:
        with self.stomp, suppress(Refused, OSError):
            self.request("DISCONNECT")
