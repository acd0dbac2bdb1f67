"""A partner's REST API with a token endpoint, on loopback."""

import json
import ssl
import threading
from base64 import b64encode
from collections.abc import Callable
from dataclasses import dataclass
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from time import monotonic
from typing import Self
from urllib.parse import parse_qs

from fleet_pki import Identity

CLIENT_ID, CLIENT_SECRET = "shop", "client-secret-1"

Response = tuple[int, dict[str, str], bytes]


@dataclass
class Request:
    method: str
    path: str
    headers: Message
    body: bytes
    at: float
    status: int = 0


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: "Partner"

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        request = Request(self.command, self.path, self.headers, body, monotonic())
        request.status, headers, text = self.server.respond(request)
        self.send_response(request.status)
        for name, value in (headers | {"Content-Length": str(len(text))}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text)

    do_PUT = do_POST

    def log_message(self, *_: object) -> None:
        pass


class Partner(ThreadingHTTPServer):
    """`handle` returns a status or a response. With `client_ca`, it needs a client certificate."""

    request_queue_size = 64

    def __init__(
        self,
        handle: Callable[[Request], int | Response] = lambda _: 200,
        needs_token: bool = False,
        identity: Identity | None = None,
        client_ca: Identity | None = None,
    ) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.handle, self.needs_token = handle, needs_token
        self.requests: list[Request] = []
        self.logins: list[dict[str, list[str]]] = []
        self.tokens: set[str] = set()
        self.allows_login = True
        self.url = f"http://127.0.0.1:{self.server_port}"
        if identity:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(identity.pem, identity.key_file)
            if client_ca:
                context.verify_mode = ssl.CERT_REQUIRED
                context.load_verify_locations(client_ca.pem)
            self.socket = context.wrap_socket(self.socket, True, do_handshake_on_connect=False)
            self.url = f"https://localhost:{self.server_port}"

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def respond(self, request: Request) -> Response:
        if request.path == "/token":
            return self.log_in(request)
        self.requests.append(request)
        if self.needs_token and request.headers["Authorization"] not in self.tokens:
            return 401, {}, b""
        response = self.handle(request)
        return (response, {}, b"") if isinstance(response, int) else response

    def log_in(self, request: Request) -> Response:
        form = parse_qs(request.body.decode())
        self.logins.append(form)
        basic = "Basic " + b64encode(f"{CLIENT_ID}:{CLIENT_SECRET}".encode()).decode()
        is_known = request.headers["Authorization"] == basic
        is_known |= form.get("client_secret") == [CLIENT_SECRET]
        if not (is_known and self.allows_login):
            return 401, {}, b'{"error": "invalid_client"}'
        token = f"token-{len(self.logins)}"
        self.tokens.add(f"Bearer {token}")
        issued = {"access_token": token, "token_type": "Bearer", "expires_in": 3600}
        return 200, {}, json.dumps(issued).encode()

    def accepted(self) -> list[Request]:
        return [request for request in self.requests if 200 <= request.status < 300]
