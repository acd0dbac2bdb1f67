"""The AMQP 0-9-1 endpoint under test."""

import os
import ssl
from pathlib import Path
from typing import Any, NamedTuple

import pika

EXTERNAL = os.environ.get("ISTHMUS_TEST_AMQP")


class Endpoint(NamedTuple):
    """Where AMQP 0-9-1 is spoken, and how."""

    host: str
    port: int
    is_isthmus: bool
    # The folder of `isthmus certs dev`, where TLS is spoken.
    certificates: Path | None = None
    # Whether clients show the certificate in it.
    is_mutual: bool = False

    @property
    def url(self) -> str:
        scheme = "amqps" if self.certificates else "amqp"
        return f"{scheme}://guest:guest@{self.host}:{self.port}//"

    def ssl_context(self) -> ssl.SSLContext | None:
        """What Python clients need for TLS; None where plain text is spoken."""
        if self.certificates is None:
            return None
        context = ssl.create_default_context(cafile=self.certificates / "ca.pem")
        if self.is_mutual:
            context.load_cert_chain(self.certificates / "client.pem",
                                    self.certificates / "client.key")
        return context

    @property
    def address(self) -> tuple[str, int]:
        return self.host, self.port

    def proxy_contexts(self) -> tuple[ssl.SSLContext | None, ssl.SSLContext | None]:
        """For what stands in between with TLS: the server's context and that of a client."""
        if self.certificates is None:
            return None, None
        server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        server.load_cert_chain(self.certificates / "server.pem", self.certificates / "server.key")
        return server, self.ssl_context()

    @property
    def frame_min(self) -> int:
        """The smallest frame-max that the broker accepts."""
        return 4096 if self.is_isthmus else 8192

    def connect(self, **parameters: Any) -> pika.BlockingConnection:
        """A pika connection as guest."""
        parameters.setdefault("heartbeat", 0)
        parameters.setdefault("socket_timeout", 5)
        parameters.setdefault("blocked_connection_timeout", 10)
        if context := self.ssl_context():
            parameters.setdefault("ssl_options", pika.SSLOptions(context, "localhost"))
        return pika.BlockingConnection(pika.ConnectionParameters(self.host, self.port, **parameters))
