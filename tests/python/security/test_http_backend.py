"""The HTTP authentication backend. Tests that use the fixture `ports` pass against RabbitMQ 4 too."""

import base64
import contextlib
import json
import ssl
import threading
import urllib.request
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pika
import pytest
from pika.exceptions import AMQPConnectionError, AMQPError

from broker import Broker, DidNotStart
from helpers import PATIENCE_S, channel_closes, eventually, get_all
from mqttclient import Client
from rabbitmq4 import isthmus_or_rabbitmq

PATHS = ("user", "vhost", "resource", "topic")
# Every character that a form must escape.
PASSWORD = "a b+c&d=e%/é?#"

Parameters = dict[str, str]


def decide(path: str, asked: Parameters) -> tuple[int, str]:
    if path == "user":
        is_right = asked.get("password", PASSWORD) == PASSWORD
        return 200, "allow management policymaker" if is_right else "deny"
    return 200, "deny" if any("secret" in value for value in asked.values()) else "allow"


class Service(ThreadingHTTPServer):
    """Records requests, and denies everything with `secret` in its name."""

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.requests: list[tuple[str, str, Parameters]] = []
        self.decide: Callable[[str, Parameters], tuple[int, str]] = decide
        self.url = f"{'https://localhost' if tls else 'http://127.0.0.1'}:{self.server_port}"
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def settings(self, **more: Any) -> dict[str, Any]:
        own = {f"{path}_path": f"{self.url}/{path}" for path in PATHS} | more
        return {"auth.backends": "http"} | {f"auth.http.{key}": own[key] for key in own}

    def asked(self, path: str, user: str) -> list[Parameters]:
        return [each for _, at, each in self.requests if (at, each["username"]) == (path, user)]


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Service

    def do_GET(self) -> None:
        self.respond(urlsplit(self.path).query)

    def do_POST(self) -> None:
        assert self.headers["content-type"] == "application/x-www-form-urlencoded"
        self.respond(self.rfile.read(int(self.headers["content-length"])).decode())

    def respond(self, form: str) -> None:
        path, asked = urlsplit(self.path).path[1:], dict(parse_qsl(form, keep_blank_values=True))
        self.server.requests.append((self.command, path, asked))
        status, body = self.server.decide(path, asked)
        with contextlib.suppress(OSError):
            self.send_response(status)
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body.encode())

    def log_message(self, *_: Any) -> None:
        pass


@pytest.fixture(scope="module")
def service() -> Iterator[Service]:
    with Service() as service:
        yield service


@pytest.fixture(scope="module")
def ports(service: Service, tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, int]]:
    config = "auth_backends.1 = http\nauth_http.http_method = post\n"
    config += "".join(f"auth_http.{path}_path = {service.url}/{path}\n" for path in PATHS)
    directory, settings = tmp_path_factory.mktemp("http"), service.settings()
    with isthmus_or_rabbitmq(directory, settings, "rabbitmq_auth_backend_http", config) as ports:
        yield ports


def connect(port: int, user: str, password: str = PASSWORD) -> pika.BlockingConnection:
    credentials = pika.PlainCredentials(user, password)
    return pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port, "/", credentials))


def test_requests_have_rabbitmqs_parameters(
    ports: dict[str, int], service: Service, name: str
) -> None:
    with connect(ports["amqp"], name) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(name, exclusive=True)
        channel.exchange_declare(name, "direct")
        for exchange in ("amq.topic", name):
            channel.queue_bind(name, exchange, "a.b")
        for exchange, key in [("amq.topic", "a.b"), (name, "a.b"), ("", name)] * 2:
            channel.basic_publish(exchange, key, b"m")
        assert len(get_all(channel, name)) == 6
    common = {"username": name, "vhost": "/", "tags": "management policymaker"}
    assert {method for method, _, _ in service.requests} == {"POST"}
    assert service.asked("user", name) == [{"username": name, "password": PASSWORD}]
    assert service.asked("vhost", name) == [common | {"ip": "127.0.0.1"}]
    assert service.asked("resource", name) == [
        common | {"permission": permission, "resource": kind, "name": resource}
        for permission, kind, resource in [
            ("configure", "queue", name),
            ("configure", "exchange", name),
            ("write", "queue", name),
            ("read", "exchange", "amq.topic"),
            ("read", "exchange", name),
            ("write", "exchange", "amq.topic"),
            ("write", "exchange", name),
            ("write", "exchange", "amq.default"),
            ("read", "queue", name),
        ]
    ]
    topic = common | {"resource": "topic", "name": "amq.topic", "routing_key": "a.b"}
    topic |= {"variable_map.username": name, "variable_map.vhost": "/"}
    assert service.asked("topic", name) == [topic | {"permission": p} for p in ("read", "write")]


def test_requests_name_the_mqtt_client(
    ports: dict[str, int], service: Service, name: str
) -> None:
    with Client(ports["mqtt"], user=name, password=PASSWORD, client_id="sensor") as client:
        client.publish("a/b")
    (asked,) = service.asked("topic", name)
    assert (asked["routing_key"], asked["variable_map.client_id"]) == ("a.b", "sensor")
    for path in ("user", "vhost", "resource"):
        named = {(each["client_id"], each["vhost"]) for each in service.asked(path, name)}
        assert named == {("sensor", "/")}


def test_what_the_service_denies_is_refused(ports: dict[str, int], name: str) -> None:
    with pytest.raises(AMQPConnectionError, match="403"):
        connect(ports["amqp"], name, "wrong")
    with pytest.raises(AMQPConnectionError, match="530"):
        connect(ports["amqp"], "secret-agent")
    with connect(ports["amqp"], name) as connection:
        with channel_closes(403, "queue 'secret'"):
            connection.channel().queue_declare("secret")
        channel = connection.channel()
        channel.confirm_delivery()
        channel.basic_publish("amq.direct", "secret", b"not a topic")
        with channel_closes(403, "topic 'secret'"):
            channel.basic_publish("amq.topic", "secret", b"m")


def test_tags_admit_to_the_management_api(ports: dict[str, int], name: str) -> None:
    login = "Basic " + base64.b64encode(f"{name}:{PASSWORD}".encode()).decode()
    url = f"http://127.0.0.1:{ports['http']}/api/whoami"
    request = urllib.request.Request(url, headers={"authorization": login})
    with urllib.request.urlopen(request, timeout=PATIENCE_S) as response:
        assert json.load(response)["tags"] == ["management", "policymaker"]


def test_it_fails_closed_and_logs_no_password(tmp_path: Path) -> None:
    with Service() as service, Broker(tmp_path, service.settings(http_method="get")) as broker:
        port = broker.ports["amqp"]
        for response in [(500, "allow"), (302, "allow"), (200, "ok"), (200, "allow " * 9999)]:
            service.decide = decide
            channel = connect(port, "ann").channel()
            service.decide = lambda *_, response=response: response
            with pytest.raises(AMQPError, match="unavailable"):
                channel.queue_declare("q")
            with pytest.raises(AMQPConnectionError, match="320"):
                connect(port, "ann", "hush-hush")
        assert {method for method, _, _ in service.requests} == {"GET"}
        eventually(lambda: "longer than" in broker.log())
        assert "HTTP status 500" in broker.log() and "hush" not in broker.log()


def test_a_slow_answer_holds_up_only_its_connection(tmp_path: Path) -> None:
    released = threading.Event()

    def slowly(path: str, asked: Parameters) -> tuple[int, str]:
        if asked.get("name") == "slow":
            released.wait(PATIENCE_S)
        return decide(path, asked)

    with Service() as service, Broker(tmp_path, service.settings(request_timeout="2s")) as broker:
        service.decide = slowly
        waiting = connect(broker.ports["amqp"], "ann").channel()
        waiting.basic_publish("slow", "", b"m")
        eventually(lambda: service.asked("resource", "ann"))
        with connect(broker.ports["amqp"], "bob") as other:
            other.channel().queue_declare("quick")
        assert "no response" not in broker.log()
        with pytest.raises(AMQPError, match="unavailable"):
            waiting.queue_declare("quick")
        released.set()


def test_cached_permissions_expire(tmp_path: Path) -> None:
    with Service() as service, Broker(tmp_path, service.settings(cache="1s")) as broker:
        channel = connect(broker.ports["amqp"], "ann").channel()
        channel.queue_declare("q")
        service.decide = lambda *_: (200, "deny")
        with channel_closes(403):
            eventually(lambda: not channel.queue_declare("q"))
        assert len(service.asked("resource", "ann")) == 2


def test_tls_is_verified_in_both_directions(tmp_path: Path, certificates: Path) -> None:
    ca = certificates / "ca.pem"
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=ca)
    tls.load_cert_chain(certificates / "server.pem", certificates / "server.key")
    tls.verify_mode = ssl.CERT_REQUIRED
    identity = {"certificate": certificates / "client.pem", "key": certificates / "client.key"}
    with Service(tls) as service:
        for incomplete in (identity, {"ca_file": ca}):
            with (
                Broker(tmp_path, service.settings(**incomplete)) as broker,
                pytest.raises(AMQPConnectionError, match="320"),
            ):
                connect(broker.ports["amqp"], "ann")
        assert service.requests == []
        with Broker(tmp_path, service.settings(ca_file=ca, **identity)) as broker:
            connect(broker.ports["amqp"], "ann").close()


def test_a_certificate_login_has_no_password(tmp_path: Path, certificates: Path) -> None:
    tls = ssl.create_default_context(cafile=certificates / "ca.pem")
    tls.load_cert_chain(certificates / "client.pem", certificates / "client.key")
    listener = {
        "listeners.amqps": "127.0.0.1:0",
        "listeners.https": "off",
        "tls.certificate": certificates / "server.pem",
        "tls.key": certificates / "server.key",
        "tls.client_auth": "required",
        "tls.client_ca": certificates / "ca.pem",
    }
    with Service() as service, Broker(tmp_path, service.settings() | listener) as broker:
        parameters = pika.ConnectionParameters(
            port=broker.ports["amqps"],
            credentials=pika.credentials.ExternalCredentials(),
            ssl_options=pika.SSLOptions(tls, "localhost"),
        )
        pika.BlockingConnection(parameters).close()
        assert [list(asked) for _, path, asked in service.requests if path == "user"] == [
            ["username"]
        ]


def test_a_missing_url_is_reported(tmp_path: Path, service: Service) -> None:
    with pytest.raises(DidNotStart, match="auth.http.vhost_path.*must be a URL"):
        Broker(tmp_path, service.settings(vhost_path=None)).start()
