"""One rule decides which HTTP requests are local, at every entry point and through a standby."""

import json
import shutil
import socket
import subprocess
from contextlib import closing

import pytest

import rawws
from anywhere import SHARED_SECRET, wait_for_sqs
from cluster import Cluster
from helpers import eventually
from ports import Ports
from wire import send, signed

NGINX = shutil.which("nginx") or shutil.which("/usr/sbin/nginx")
SETTINGS = SHARED_SECRET | {"websocket.origins": "*", "cluster.election_timeout": "2s"}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("local"), SETTINGS) as cluster:
        wait_for_sqs(cluster)
        yield cluster.leader(), cluster.standby()


@pytest.fixture
def reserved():
    with Ports() as ports:
        yield ports


def is_accepted(response):
    # Only remote requests fail here, so only their address is rate-limited.
    assert response[0] in (200, 401, 403, 429), response
    return response[0] == 200


def guest_over_http(ports, host, headers):
    """Whether the API, the console's login and SQS accept the default credentials."""
    basic = {"Authorization": "Basic Z3Vlc3Q6Z3Vlc3Q="}
    login = json.dumps({"username": "guest", "password": "guest"})
    return [is_accepted(response) for response in (
        send(ports["http"], "GET", "/api/whoami", b"", headers | basic, host),
        send(ports["http"], "POST", "/api/login", login, headers, host),
        signed(ports["aws"], "POST", "/", b"Action=ListQueues", headers, host))]


def guest_over_websocket(port, host, headers):
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    stream, status, _ = rawws.request(port, rawws.UPGRADE.replace("localhost", host) + lines)
    with closing(stream):
        assert status == 101
        stream.sendall(rawws.frame(b"CONNECT\nlogin:guest\npasscode:guest\n\n\0"))
        return rawws.message(stream)[1].startswith(b"CONNECTED")


@pytest.mark.parametrize(("host", "headers", "is_local"), [
    ("localhost", {}, True),
    ("127.0.0.1:8080", {"Origin": "http://127.0.0.1:8080"}, True),
    ("mq.example", {}, False),
    ("192.0.2.1", {}, False),
    ("localhost", {"X-Forwarded-For": "127.0.0.1"}, False),
    ("localhost", {"X-Real-IP": "192.0.2.7"}, False),
    ("localhost", {"Origin": "https://mq.example", "Sec-Fetch-Site": "same-origin"}, False),
])
def test_every_entry_point_applies_the_same_rule(nodes, host, headers, is_local):
    for node in nodes:
        assert guest_over_http(node.ports, host, headers) == [is_local] * 3
        for listener in ("http", "any"):
            assert guest_over_websocket(node.ports[listener], host, headers) == is_local


@pytest.mark.skipif(not NGINX, reason="needs nginx")
@pytest.mark.parametrize("directives", [
    "",
    "proxy_set_header Host $http_host;",
    """proxy_http_version 1.1; proxy_set_header Host $http_host;
       proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
       proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $http_connection;""",
], ids=["bare", "host", "websockets"])
def test_clients_of_nginx_are_not_local(nodes, tmp_path, directives, reserved):
    proxied = [dict(zip(("http", "aws", "any"), reserved.take(3), strict=True)) for _ in nodes]
    servers = "".join(
        f"server {{ listen 127.0.0.1:{port}; location / {{ {directives} "
        f"proxy_pass http://127.0.0.1:{node.ports[name]}; }} }}"
        for node, ports in zip(nodes, proxied, strict=True) for name, port in ports.items())
    paths = "".join(f"{kind}_temp_path {kind};"
                    for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (tmp_path / "nginx.conf").write_text(
        "daemon off; master_process off; user root; pid pid; events {} "
        f"http {{ access_log off; {paths} {servers} }}")
    with subprocess.Popen([NGINX, "-p", tmp_path, "-c", "nginx.conf", "-e", "stderr"]) as nginx:
        try:
            eventually((tmp_path / "pid").exists)
            for node, ports in zip(nodes, proxied, strict=True):
                # With this host the signature stays valid, whether nginx rewrites it or not.
                host = f"127.0.0.1:{node.ports['aws']}"
                assert guest_over_http(ports, host, {}) == [False] * 3
                for listener in ("http", "any") if "Upgrade" in directives else ():
                    assert not guest_over_websocket(ports[listener], host, {})
        finally:
            nginx.terminate()


@pytest.mark.parametrize("host", ["localhost", "mq.example"])
@pytest.mark.parametrize("framing", [
    "Content-Length: 10000000\r\n\r\n",
    "Content-Length: 99999999999\r\nExpect: 100-continue\r\n\r\n",
    "Transfer-Encoding: chunked\r\n\r\nffffffffff\r\n",
])
def test_an_oversized_body_is_refused_before_it_is_sent(broker, host, framing):
    with socket.create_connection(("127.0.0.1", broker.ports["aws"]), timeout=20) as stream:
        stream.sendall(f"POST / HTTP/1.1\r\nHost: {host}\r\n{framing}".encode())
        # The body of an unsigned remote request is not read, so its chunk sizes are unknown.
        expected = b"403" if host != "localhost" and "chunked" in framing else b"413"
        assert stream.recv(100).split()[1] == expected
