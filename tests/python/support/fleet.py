"""Devices that log in with certificates, and what the broker reports about them."""

import base64
import json
import ssl
import urllib.request
from typing import Any

from broker import Broker
from helpers import eventually
from rawmqtt import Mqtt, connect_packet


def api(
    broker: Broker, path: str, body: object = None, method: str = "GET", login: str = "guest:guest"
) -> Any:
    url = f"http://127.0.0.1:{broker.ports['http']}/api/{path}"
    headers = {
        "authorization": f"Basic {base64.b64encode(login.encode()).decode()}",
        "content-type": "application/json",
    }
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, headers, method=method)
    with urllib.request.urlopen(request, timeout=120) as response:
        return json.loads(response.read() or "null")


def add_users(broker: Broker, *names: str) -> None:
    grant = {"vhost": "/", "configure": ".*", "write": ".*", "read": ".*"}
    users = [{"name": name, "password_hash": "", "tags": ""} for name in names]
    permissions = [grant | {"user": name} for name in names]
    api(broker, "definitions", {"users": users, "permissions": permissions}, "POST")


class Device(Mqtt):
    """Connects with MQTT 3.1.1 and without a password. `header` is sent first."""

    def __init__(
        self,
        port: int,
        context: ssl.SSLContext | None,
        client_id: str = "",
        session: ssl.SSLSession | None = None,
        header: bytes = b"",
    ) -> None:
        super().__init__(port, version=4, connect=False)
        try:
            self.write(header)
            if context:
                self.socket = context.wrap_socket(
                    self.socket, server_hostname="localhost", session=session
                )
            self.write(connect_packet(4, client_id, None, None, lasts_s=bool(client_id)))
            connack = self.read()
        except (ssl.SSLError, ConnectionError):
            connack = None
        self.is_accepted = connack is not None and connack.body[1] == 0


def is_accepted(port: int, context: ssl.SSLContext | None, **options: Any) -> bool:
    with Device(port, context, **options) as device:
        return device.is_accepted


def refusal(broker: Broker, text: str) -> dict[str, Any]:
    """Waits for a refused client whose entry contains `text`."""

    def find() -> list[dict[str, Any]]:
        return [entry for entry in api(broker, "refused-clients") if text in str(entry)]

    eventually(find)
    return find()[0]


def queue_backlog(broker: Broker, context: ssl.SSLContext, client_id: str) -> list[bytes]:
    """Many small messages, which the broker sends together, and one of several records."""
    with Device(broker.ports["mqtts"], context, client_id) as device:
        assert device.subscribe(client_id) == 1
        device.disconnect()
    backlog = [b"%0100d" % number for number in range(20)] + [b"x" * 20_000]
    with Mqtt(broker.ports["mqtt"]) as publisher:
        for payload in backlog:
            assert publisher.publish(client_id, payload) == 0
    return backlog
