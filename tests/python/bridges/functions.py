"""Lambda's Invoke on loopback, which runs Python handlers."""

import json
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple
from urllib.parse import unquote

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from proxies import Handler, Server
from sites import REGION, Json

ARN = f"arn:aws:lambda:{REGION}:123456789012:function:consume"
EVENT_BYTES_MAX = 6 << 20


class Invocation(NamedTuple):
    at: float
    records: list[Json]


class Function(Server):
    """Runs `handler(event, context)`. The next requests get the `errors`: status and code."""

    def __init__(self, handler: Callable[[Json, Any], Any] = lambda *_: None) -> None:
        self.handler = handler
        self.errors: list[tuple[int, str]] = []
        self.paths: set[str] = set()
        self.invocations: list[Invocation] = []
        self.running: set[int] = set()
        self.concurrency = 0
        super().__init__(InvokeHandler)

    def records(self) -> list[Json]:
        return [record for invocation in self.invocations for record in invocation.records]

    def batches(self) -> list[list[str]]:
        return [[record["body"] for record in each.records] for each in self.invocations]

    def counts(self, body: str) -> list[int]:
        same = [record for record in self.records() if record["body"] == body]
        return [int(record["attributes"]["ApproximateReceiveCount"]) for record in same]


class InvokeHandler(Handler):
    server: Function

    def respond(self, status: int, body: Any, headers: dict[str, str] | None = None) -> None:
        data = b"" if status == 204 else json.dumps(body).encode()
        with suppress(OSError):
            self.send_response(status)
            for name, value in {"Content-Length": str(len(data)), **(headers or {})}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(data)

    def is_signed(self, body: bytes) -> bool:
        """Whether botocore computes the same signature, which has the path encoded twice."""
        authorization = self.headers["Authorization"]
        names = authorization.split("SignedHeaders=")[1].split(",")[0].split(";")
        headers = {name: self.headers[name] for name in names}
        request = AWSRequest("POST", self.server.url + self.path, headers, body)
        request.context["timestamp"] = self.headers["X-Amz-Date"]
        auth = SigV4Auth(Credentials("test", "test"), "lambda", REGION)
        text = auth.string_to_sign(request, auth.canonical_request(request))
        return authorization.endswith(auth.signature(text, request))

    def refusal(self, body: bytes) -> tuple[int, str] | None:
        if not self.is_signed(body):
            return 403, "InvalidSignatureException"
        if len(body) > EVENT_BYTES_MAX:
            return 413, "RequestTooLargeException"
        with suppress(IndexError):
            return self.server.errors.pop(0)
        return None

    def do_POST(self) -> None:
        body, kind = self.body(), self.headers["X-Amz-Invocation-Type"]
        self.server.paths.add(unquote(self.path))
        if refusal := self.refusal(body):
            error = {"Type": "User", "message": "on purpose"}
            self.respond(refusal[0], error, {"x-amzn-ErrorType": refusal[1]})
        elif kind == "DryRun":
            self.respond(204, None)
        else:
            assert kind == "RequestResponse"
            self.respond(200, *self.run(json.loads(body)))

    def run(self, event: Json) -> tuple[Any, dict[str, str]]:
        server = self.server
        server.invocations.append(Invocation(time.monotonic(), event["Records"]))
        server.running.add(threading.get_ident())
        server.concurrency = max(server.concurrency, len(server.running))
        try:
            return server.handler(event, None), {}
        except Exception as error:  # noqa: BLE001 (Lambda reports whatever a handler raises)
            report = {"errorType": type(error).__name__, "errorMessage": str(error)}
            return report, {"X-Amz-Function-Error": "Unhandled"}
        finally:
            server.running.discard(threading.get_ident())
