"""A JMS client and a STOMP client with the same methods."""

import json
import select
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from java import QUICK_START, SOURCES
from rawstomp import Stomp

Json = dict[str, Any]
OPTIONS = ("prefetchSize", "exclusive", "priority")
# Their values are times or prose.
OPAQUE = ("dlqDeliveryFailureCause", "originalExpiration")
HEADERS = {"JMSType": "type", "JMSCorrelationID": "correlation-id"}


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

    def send(self, **message: Any) -> None:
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


class StompClient:
    def __init__(self, port: int, name: str, settings: Json) -> None:
        user = settings.get("user")
        self.mode = settings["mode"].replace("individual", "client-individual")
        self.last: str | None = None
        try:
            self.stomp = Stomp(port, login=user, passcode=user, client_id=name)
        except AssertionError as error:
            raise Refused("ERROR", str(error)) from error

    def request(self, command: str, body: bytes = b"", **headers: Any) -> None:
        try:
            self.stomp.request(command, body, **headers)
        except (AssertionError, ConnectionError) as error:
            raise Refused("ERROR", str(error)) from error

    def do(self, call: str) -> None:
        if call == "cancel":
            self.request("UNSUBSCRIBE", id="s")
            self.stomp.early.clear()
        elif call == "crash":
            self.stomp.socket.close()
        elif self.last and self.mode != "auto":
            self.request({"acknowledge": "ACK", "rollback": "NACK"}[call], id=self.last)
        self.last = None

    def send(self, destination: str, body: str, ttl: int, properties: Json, **fields: Any) -> None:
        headers = {
            HEADERS.get(key, key): str(it).lower() for key, it in (properties | fields).items()
        }
        expires = int(time.time() * 1000) + ttl if ttl else None
        self.request(
            "SEND", body.encode(), destination=stomp_name(destination), expires=expires, **headers
        )

    def subscribe(self, destination: str, **options: Any) -> None:
        # STOMP cannot pull, so it has no prefetch of 0.
        headers = {f"activemq.{key}": options.get(key) or None for key in OPTIONS}
        headers["activemq.subscriptionName"] = options.get("durable") and "durable"
        headers["activemq.noLocal"] = options.get("no_local") and "true"
        headers["selector"] = options.get("selector")
        self.request(
            "SUBSCRIBE", id="s", destination=stomp_name(destination), ack=self.mode, **headers
        )

    def receive(self) -> Json | None:
        if self.stomp.reads_nothing(0.001):
            return None
        frame = self.stomp.read()
        if frame.command != "MESSAGE":
            raise Refused("ERROR", str(frame))
        self.last = frame.headers.get("ack")
        headers = {"priority": "4"} | frame.headers
        names = ["destination", "priority", "tag", "JMSXGroupID", *HEADERS.values()]
        return {
            "body": frame.body.decode(),
            "persistent": headers.get("persistent") == "true",
            "redeliveries": int(headers.get("redelivered") == "true"),
            "expires": headers.get("expires", "0") != "0",
        } | {name: headers[name] for name in names if name in headers}

    def close(self) -> None:
        with self.stomp, suppress(Refused, OSError):
            self.request("DISCONNECT")
