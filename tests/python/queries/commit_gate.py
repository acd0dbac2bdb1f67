"""An HTTP proxy between a worker and its broker, which holds back one commit."""

import contextlib
import http.client
import json
import queue
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Self

from querying import WAIT_S, Client


class CommitGate:
    """Holds the first commit with results for which `is_due()` is true."""

    def __init__(self, client: Client, is_due: Callable[[], bool]) -> None:
        self._port = client.broker.ports["http"]
        self._is_due = is_due
        self._held, self._released = threading.Event(), threading.Event()
        self._status: queue.Queue[int] = queue.Queue()
        gate = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"
            disable_nagle_algorithm = True

            def handle(self) -> None:
                # Tests kill the processes on both sides.
                with contextlib.suppress(OSError):
                    super().handle()

            def do_POST(self) -> None:
                gate._forward(self)

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.server_port}"

    def _forward(self, request: BaseHTTPRequestHandler) -> None:
        body = request.rfile.read(int(request.headers["content-length"]))
        is_held = (request.path.endswith("/commit") and not self._held.is_set()
                   and json.loads(body[4:4 + int.from_bytes(body[:4], "little")])["sections"]
                   and self._is_due())
        if is_held:
            self._held.set()
            self._released.wait()
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self._port)) as broker:
            broker.request("POST", request.path, body, dict(request.headers))
            response = broker.getresponse()
            answer = response.read()
        if is_held:
            self._status.put(response.status)
        request.send_response_only(response.status)
        request.send_header("content-length", str(len(answer)))
        request.end_headers()
        request.wfile.write(answer)

    def wait_held(self) -> None:
        assert self._held.wait(WAIT_S), "no commit came"

    def release(self) -> int:
        """Sends the commit on, and returns the status of the broker's response."""
        self._released.set()
        return self._status.get(timeout=WAIT_S)

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._released.set()
        self._server.shutdown()
        self._server.server_close()
