"""What RabbitMQ's AMQP 1.0 clients depend on. These tests pass against RabbitMQ 4 too."""

import base64
import json
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator
from typing import Any
from urllib.parse import quote

import jwt
import pytest
from proton import Message, symbol

from helpers import PATIENCE_S, eventually
from rabbitmq4 import isthmus_or_rabbitmq
from rawamqp10 import Client, connect, section

SECRET = b"a shared secret of at least 32 bytes"
DIAL = """
import sys
from rabbitmq_amqp_python_client import Environment
try:
    Environment(uri=sys.argv[1]).connection().dial()
except Exception:
    print("raises")
"""


@pytest.fixture(scope="module")
def ports(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, int]]:
    directory = tmp_path_factory.mktemp("rabbitmq-clients")
    key = {"kty": "oct", "kid": "shared", "k": base64.urlsafe_b64encode(SECRET).decode()}
    (directory / "jwks.json").write_text(json.dumps({"keys": [key]}))
    rabbitmq_key = f'#{{<<"kty">> => <<"oct">>, <<"k">> => <<"{key["k"]}">>}}'
    (directory / "advanced.config").write_text(
        "[{rabbitmq_auth_backend_oauth2, [{key_config, [{signing_keys, "
        f'#{{<<"shared">> => {{map, {rabbitmq_key}}}}}}}]}}]}}].'
    )
    settings = {
        "auth.backends": "oauth2,internal",
        "auth.oauth2.resource_server_id": "rabbitmq",
        "auth.oauth2.jwks_file": directory / "jwks.json",
        "auth.oauth2.algorithms": "HS256",
    }
    config = "auth_backends.1 = oauth2\nauth_backends.2 = internal\n"
    config += "auth_oauth2.resource_server_id = rabbitmq\n"
    with isthmus_or_rabbitmq(directory, settings, "rabbitmq_auth_backend_oauth2", config) as ports:
        yield ports


@pytest.fixture
def client(ports: dict[str, int]) -> Iterator[Client]:
    with connect(ports["amqp"]) as client:
        yield client


def api(ports: dict[str, int], method: str, path: str) -> Any:
    """Escapes no more of `path` than `fetch` does."""
    url = f"http://127.0.0.1:{ports['http']}/api/{quote(path, safe='/:#')}"
    login = {"authorization": "Basic " + base64.b64encode(b"guest:guest").decode()}
    request = urllib.request.Request(url, method=method, headers=login)
    with urllib.request.urlopen(request, timeout=PATIENCE_S) as response:
        return json.loads(response.read() or "null")


def test_an_unknown_virtual_host_ends_the_dial(ports: dict[str, int]) -> None:
    with Client(ports["amqp"]) as client:
        client.log_in().write("open", container_id="test", hostname="vhost:misspelt")
        with pytest.raises(ConnectionResetError):
            client.next_frame()
    uri = f"amqp://guest:guest@127.0.0.1:{ports['amqp']}/misspelt"
    assert subprocess.check_output([sys.executable, "-c", DIAL, uri], timeout=30) == b"raises\n"


def test_unbinding_what_is_gone_succeeds(client: Client) -> None:
    assert client.manage("GET", "/bindings?src=gone&dstq=gone&key=k") == (200, [])
    assert client.manage("DELETE", "/bindings/src=gone;dstq=gone;key=k;args=")[0] == 204


def test_queue_flags_are_two_byte_booleans(client: Client, name: str) -> None:
    client.manage("PUT", f"/queues/{name}", {"durable": True})
    request = Message(id="get", subject="GET", address=f"/queues/{name}", reply_to="$me")
    client.transfer(client.pair[0], bytes(request.encode()) + section(0x77, None), settled=True)
    response = client.receive(client.pair[1]).payload
    for field in (b"durable\x56\x01", b"exclusive\x56\x00", b"auto_delete\x56\x00"):
        assert field in response


def test_requeued_messages_have_a_delivery_count(client: Client, name: str) -> None:
    quorum = {"durable": True, "arguments": {"x-queue-type": "quorum"}}
    client.manage("PUT", f"/queues/{name}", quorum)
    client.put(f"/queues/{name}", Message("m", durable=True))
    link = client.receiver(f"/queues/{name}", 2)
    first = client.receive(link)
    assert "x-delivery-count" not in first.message.annotations
    client.settle(first, "modified", annotations={symbol("x-opt-why"): "busy"})
    again = client.receive(link).message.annotations
    assert (again["x-opt-why"], again["x-delivery-count"]) == ("busy", 1)


def test_a_token_needs_no_user_name(ports: dict[str, int]) -> None:
    claims = {"aud": "rabbitmq", "scope": "rabbitmq.read:*/*", "exp": int(time.time()) + 60}
    token, forged = (
        jwt.encode(claims, key, "HS256", {"kid": "shared"}) for key in (SECRET, SECRET[::-1])
    )
    with pytest.raises(ConnectionRefusedError):
        connect(ports["amqp"], "", forged)

    def names() -> list[str]:
        listed = api(ports, "GET", "connections")
        return [each["name"] for each in listed if each.get("user") == "unknown"]

    with connect(ports["amqp"], "", token, hostname="vhost:/") as client:
        eventually(names)
        api(ports, "DELETE", f"connections/{names()[0]}")
        assert client.next_frame().kind == "close"
