"""A client for tests of SQL queries: the management API, and streams to fill and read."""

import json
import os
import struct
import time
from base64 import b64encode
from collections.abc import Callable, Iterable
from itertools import islice
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import Request, urlopen

import rawamqp
from broker import Broker
from helpers import PATIENCE_S

# An unoptimised worker is slow, and a lost one keeps its jobs for 10 s.
WAIT_S = 3 * PATIENCE_S
GUEST = ("guest", "guest")
BATCH = 2000


def sql_binary() -> Path:
    """The worker under test: ISTHMUS_SQL_BIN, or the unoptimised build."""
    if path := os.environ.get("ISTHMUS_SQL_BIN"):
        return Path(path)
    root = Path(__file__).resolve().parents[3]
    target = os.environ.get("CARGO_TARGET_DIR", root / "src/services/queries/worker/target")
    return Path(target) / "debug/isthmus-sql"


def sql_settings(**settings: object) -> dict[str, object]:
    """A broker's settings. `max_queries=2` stands for `sql.max_queries`."""
    return {"sql.program": sql_binary(), "listeners.stream": "127.0.0.1:0"} | {
        f"sql.{key}": json.dumps(value) if isinstance(value, bool) else value
        for key, value in settings.items()
    }


def table(name: str, columns: str, stream: str, options: dict[str, str] | None = None) -> str:
    """The CREATE TABLE statement for a stream."""
    options = {"connector": "stream", "stream": stream} | (options or {})
    listed = ", ".join(f"'{key}' = '{value}'" for key, value in options.items())
    return f"CREATE TABLE {name} ({columns}) WITH ({listed});\n"


def encode(record: object) -> bytes:
    """Bytes and strings are sent as they are, and everything else as JSON."""
    if isinstance(record, bytes):
        return record
    return (record if isinstance(record, str) else json.dumps(record)).encode()


class Client:
    """Acts on the virtual host `/` of a broker or a cluster's node."""

    def __init__(self, broker: Broker, user: tuple[str, str] = GUEST) -> None:
        self.broker = broker
        self.user = user

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.broker.ports['http']}"

    def request(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        """The status and the JSON of a request to `/api/PATH`."""
        headers = {
            "authorization": "Basic " + b64encode(":".join(self.user).encode()).decode(),
            "content-type": "application/json",
        }
        data = None if body is None else json.dumps(body).encode()
        try:
            response = urlopen(Request(f"{self.url}/api/{path}", data, headers, method=method),
                               timeout=WAIT_S)
        except HTTPError as refusal:
            response = refusal
        with response:
            return response.status, json.loads(response.read() or "null")

    def api(self, method: str, path: str, body: object = None) -> Any:
        """The JSON of a request that must succeed."""
        status, answer = self.request(method, path, body)
        assert status < 300, f"{method} {path}: {status} {answer}"
        return answer

    def create_user(self, name: str, tags: str = "", allowed: str = ".*") -> tuple[str, str]:
        """Returns its name and password."""
        self.api("PUT", f"users/{name}", {"password": f"{name}-password", "tags": tags})
        permissions = dict.fromkeys(("configure", "write", "read"), allowed)
        self.api("PUT", f"permissions/%2F/{name}", permissions)
        return name, f"{name}-password"

    def create_stream(self, name: str, records: Iterable[object] = ()) -> str:
        arguments = {"durable": True, "arguments": {"x-queue-type": "stream"}}
        self.api("PUT", f"queues/%2F/{quote(name)}", arguments)
        self.publish(name, records)
        return name

    def create_super_stream(self, name: str, partitions: int) -> list[str]:
        """Returns the names of its partitions."""
        self.api("PUT", f"stream/super-streams/%2F/{quote(name)}", {"partitions": partitions})
        return [f"{name}-{index}" for index in range(partitions)]

    def _connect(self) -> rawamqp.Connection:
        connection = rawamqp.Connection(self.broker.amqp, WAIT_S)
        connection.login().open_channel()
        return connection

    def publish(self, key: str, records: Iterable[object], exchange: str = "") -> None:
        """Appends to the stream `key`, or routes by it. Returns when all are confirmed."""
        head = rawamqp.publish_method(1, exchange, key)
        bodies = map(encode, records)
        with self._connect() as connection:
            connection.call(1, rawamqp.CONFIRM_SELECT, rawamqp.CONFIRM_SELECT_OK, b"\0")
            sent = 0
            while batch := list(islice(bodies, BATCH)):
                connection.send(b"".join(head + _content(body) for body in batch))
                waiting = set(range(sent + 1, sent + len(batch) + 1))
                sent += len(batch)
                while waiting:
                    payload = connection.expect(rawamqp.BASIC_ACK).payload
                    tag, is_multiple = struct.unpack_from(">QB", payload, 4)
                    waiting -= set(range(min(waiting), tag + 1)) if is_multiple else {tag}

    def length(self, stream: str) -> int:
        with self._connect() as connection:
            return _length(connection, stream)

    def bodies(self, stream: str) -> list[bytes]:
        """All that a stream has now."""
        with self._connect() as connection:
            count = _length(connection, stream)
            connection.call(1, rawamqp.BASIC_QOS, rawamqp.BASIC_QOS_OK,
                            struct.pack(">IHB", 0, 2 * BATCH, 0))
            arguments = rawamqp.table({"x-stream-offset": "first"})
            connection.call(1, rawamqp.BASIC_CONSUME, rawamqp.BASIC_CONSUME_OK,
                            b"\0\0" + rawamqp.short_string(stream) + b"\0\0" + arguments)
            bodies = []
            for tag in range(1, count + 1):
                connection.expect(rawamqp.BASIC_DELIVER)
                size, = struct.unpack_from(">Q", connection.receive().payload, 4)
                body = b""
                while len(body) < size:
                    body += connection.receive().payload
                bodies.append(body)
                if tag % BATCH == 0:
                    connection.send(rawamqp.settle(1, rawamqp.BASIC_ACK, tag, 1))
            return bodies

    def read(self, stream: str) -> list[Any]:
        """All that a stream of JSON has now."""
        return [json.loads(body) for body in self.bodies(stream)]

    def create(self, name: str, sql: str, **fields: object) -> str:
        """Creates or replaces a query."""
        status, answer = self.request("PUT", _path(name), {"sql": sql} | fields)
        assert status < 300, f"{status} {answer}\n{sql}"
        return name

    def query(self, name: str) -> dict[str, Any]:
        return self.api("GET", _path(name))

    def pause(self, name: str) -> None:
        self.api("POST", _path(name) + "/pause")

    def resume(self, name: str) -> None:
        self.api("POST", _path(name) + "/resume")

    def delete(self, name: str) -> None:
        self.api("DELETE", _path(name))

    def wait(self, name: str, condition: Callable[[dict[str, Any]], object], *,
             may_fail: bool = False, within_s: float = WAIT_S) -> dict[str, Any]:
        """The query once it meets the condition. The state `failed` ends the wait early."""
        deadline = time.monotonic() + within_s
        while not condition(query := self.query(name)):
            shown = query | {"sql": "…", "outputs": "…"}
            assert may_fail or query["state"] != "failed", shown
            assert time.monotonic() < deadline, f"not within {within_s} s: {shown}"
            time.sleep(0.05)
        return query

    def wait_state(self, name: str, state: str, **options: Any) -> dict[str, Any]:
        return self.wait(name, lambda query: query["state"] == state, **options)

    def wait_caught_up(self, name: str, **options: Any) -> dict[str, Any]:
        """Waits until the query runs, and has committed all that its inputs have."""
        return self.wait(name, lambda query: (query["state"], query["lag"]) == ("running", 0),
                         **options)

    def run(self, name: str, sql: str, **fields: object) -> dict[str, Any]:
        """Creates a query with bounded inputs, and waits for its end."""
        return self.wait_state(self.create(name, sql, **fields), "finished")


def _path(query: str) -> str:
    return f"queries/%2F/{quote(query)}"


def _content(body: bytes) -> bytes:
    size = 131072 - rawamqp.FRAME_OVERHEAD
    return rawamqp.content_header(1, len(body)) + b"".join(
        rawamqp.frame(rawamqp.BODY, 1, body[at:at + size]) for at in range(0, len(body), size)
    )


def _length(connection: rawamqp.Connection, stream: str) -> int:
    passive = b"\0\0" + rawamqp.short_string(stream) + b"\x01\0\0\0\0"
    declared = connection.call(1, rawamqp.QUEUE_DECLARE, rawamqp.QUEUE_DECLARE_OK, passive)
    return int.from_bytes(declared.payload[-8:-4])
