"""One HTTP server for the webhooks, Lambda functions and S3 buckets that archives deliver to."""

import contextlib
import errno
import json
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

# Until the server is opened, it refuses requests that contain this word.
UNDELIVERED = "undelivered"
# The function fails for a batch that contains this word.
POISON = "poison"


class Handler(BaseHTTPRequestHandler):
    server: "Destinations"

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        is_accepted = self.server.is_open or UNDELIVERED not in body
        if is_accepted:
            self.server.requests.append((self.path, body))
        # The broker may have been killed.
        with contextlib.suppress(OSError):
            self.send_response(200 if is_accepted else 503)
            if POISON in body:
                self.send_header("X-Amz-Function-Error", "Unhandled")
            self.send_header("ETag", '"1"')
            self.send_header("Content-Length", "2")
            self.end_headers()
            self.wfile.write(b"{}")

    do_PUT = do_POST

    def log_message(self, *_: object) -> None:
        pass


class Destinations(ThreadingHTTPServer):
    """Its address is in the stored definitions, so tests of one archive take turns."""

    request_queue_size = 64

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.is_open = False
        self.requests: list[tuple[str, str]] = []
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def server_bind(self) -> None:
        while True:
            try:
                super().server_bind()
                # Two sockets can bind the port, but only one can listen.
                return self.socket.listen()
            except OSError as error:
                if error.errno != errno.EADDRINUSE:
                    raise
            self.socket.close()
            self.socket = type(self.socket)()
            time.sleep(0.1)

    def bodies(self, name: str) -> list[str]:
        """Those of the accepted requests that have `name` in their path."""
        return [body for path, body in self.requests if name in path]

    def documents(self, name: str) -> list[Any]:
        return [json.loads(body) for body in self.bodies(name)]

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()
