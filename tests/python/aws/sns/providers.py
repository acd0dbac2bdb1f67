"""Mocks of FCM, ADM, APNs and an SMS gateway on loopback, and a broker that delivers to them."""

import base64
import contextlib
import json
import queue
import subprocess
import threading
import time
import urllib.error
import urllib.request
import uuid
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, unquote

import jwt
from botocore.client import BaseClient
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from broker import Broker

from .servers import PATIENCE_S, Request, Server

Answer = tuple[int, dict]


def pem(key: Any) -> str:
    plain = serialization.NoEncryption()
    form = serialization.PrivateFormat.PKCS8
    return key.private_bytes(serialization.Encoding.PEM, form, plain).decode()


def fcm_error(status: int, code: str) -> Answer:
    detail = {"@type": "type.googleapis.com/google.firebase.fcm.v1.FcmError", "errorCode": code}
    return status, {"error": {"code": status, "details": [detail]}}


class ProviderHandler(BaseHTTPRequestHandler):
    server: "Providers"

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"])).decode()
        status, answer = self.server.answer(Request(self.path, self.headers, body, time.monotonic()))
        text = json.dumps(answer).encode()
        with contextlib.suppress(OSError):
            self.send_response(status)
            self.send_header("content-length", str(len(text)))
            self.end_headers()
            self.wfile.write(text)

    def log_message(self, *_: object) -> None:
        pass


class Providers(Server):
    """FCM HTTP v1, ADM, their token endpoints, and an SMS gateway. `received` has the messages."""

    def __init__(self) -> None:
        super().__init__(ProviderHandler)
        self.url = f"http://127.0.0.1:{self.port}"
        self.key = rsa.generate_private_key(65537, 2048)
        self.access_tokens: list[str] = []
        self.is_down = False
        self.fcm_may_answer = threading.Event()
        self.fcm_may_answer.set()

    def service_account(self, **changes: str) -> str:
        account = {
            "type": "service_account",
            "project_id": "shop",
            "private_key_id": "key-1",
            "private_key": pem(self.key),
            "client_email": "push@shop.example",
            "token_uri": f"{self.url}/not-configured",
        }
        return json.dumps(account | changes)

    def answer(self, request: Request) -> Answer:
        if request.path in ("/token", "/auth/O2/token"):
            return self.exchange(dict(parse_qsl(request.body)))
        token = request.headers.get("authorization", "").removeprefix("Bearer ")
        if request.path != "/sms" and token not in self.access_tokens:
            return 401, {"reason": "AccessTokenExpired", "error": {"status": "UNAUTHENTICATED"}}
        is_down = self.is_down
        self.received.put(request)
        if is_down:
            return 503, {}
        if request.path == "/sms":
            return (410 if "5550199" in request.body else 202), {}
        return self.fcm(request) if request.path.startswith("/v1/") else self.adm(request)

    def exchange(self, form: dict[str, str]) -> Answer:
        if form["grant_type"] == "client_credentials":
            given = [form[name] for name in ("client_id", "client_secret", "scope")]
            if given != ["client", "s3cret&=", "messaging:push"]:
                return 401, {"error": "invalid_client"}
        else:
            assert form["grant_type"] == "urn:ietf:params:oauth:grant-type:jwt-bearer"
            try:
                claims = jwt.decode(
                    form["assertion"],
                    self.key.public_key(),
                    ["RS256"],
                    audience="https://oauth2.googleapis.com/token",
                    issuer="push@shop.example",
                    options={"require": ["exp", "iat"]},
                )
            except jwt.InvalidTokenError:
                return 400, {"error": "invalid_grant"}
            assert claims["scope"] == "https://www.googleapis.com/auth/firebase.messaging"
        self.access_tokens.append(uuid.uuid4().hex)
        return 200, {"access_token": self.access_tokens[-1], "expires_in": 3600}

    def fcm(self, request: Request) -> Answer:
        self.fcm_may_answer.wait(PATIENCE_S)
        message = request.json["message"]
        if request.path != "/v1/projects/shop/messages:send":
            return 404, {"error": {"status": "NOT_FOUND"}}
        if not all(isinstance(value, str) for value in message.get("data", {}).values()):
            return fcm_error(400, "INVALID_ARGUMENT")
        if message["token"].startswith("dead"):
            return fcm_error(404, "UNREGISTERED")
        return 200, {"name": "projects/shop/messages/1"}

    def adm(self, request: Request) -> Answer:
        _, messaging, registrations, token, messages = request.path.split("/")
        assert (messaging, registrations, messages) == ("messaging", "registrations", "messages")
        if request.headers["x-amzn-type-version"] != "com.amazon.device.messaging.ADMMessage@1.0":
            return 400, {"reason": "InvalidType"}
        if token.startswith("dead"):
            return 400, {"reason": "Unregistered"}
        return 200, {"registrationID": unquote(token).replace("old", "new")}

    def settings(self, grants: str) -> dict[str, str]:
        """Every address is on loopback."""
        return {
            "aws.sns.grants": grants,
            "aws.sns.sms.gateway": f"{self.url}/sms",
            "aws.sns.push.providers": "fcm,adm",
            "aws.sns.push.fcm_url": self.url,
            "aws.sns.push.fcm_token_url": f"{self.url}/token",
            "aws.sns.push.adm_url": self.url,
            "aws.sns.push.adm_token_url": f"{self.url}/auth/O2/token",
            "aws.sns.push.apns_url": self.url,
            "aws.sns.push.apns_sandbox_url": self.url,
        }


EVERYTHING = '{users = ["guest"], vhosts = ["*"], sms = ["*"], push = ["*"]}'


class Apns:
    """The process of apns.mjs."""

    def __init__(self, process: subprocess.Popen) -> None:
        self.url = f"https://127.0.0.1:{int(process.stdout.readline())}"
        self.received: queue.Queue = queue.Queue()

        def read() -> None:
            for line in process.stdout:
                self.received.put(json.loads(line))

        threading.Thread(target=read, daemon=True).start()

    def next(self) -> dict:
        return self.received.get(timeout=PATIENCE_S)


@contextlib.contextmanager
def running_apns(certificates: Path, key: Any) -> Iterator[Apns]:
    public = certificates / "apns-public.pem"
    form = serialization.PublicFormat.SubjectPublicKeyInfo
    public.write_bytes(key.public_key().public_bytes(serialization.Encoding.PEM, form))
    command = ["node", Path(__file__).with_name("apns.mjs"), certificates, public]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            yield Apns(process)
        finally:
            process.terminate()


class Application:
    def __init__(self, sns: BaseClient, platform: str, **attributes: str) -> None:
        self.sns, self.name = sns, f"a{uuid.uuid4().hex[:12]}"
        self.arn = sns.create_platform_application(
            Name=self.name, Platform=platform, Attributes=attributes
        )["PlatformApplicationArn"]

    def set(self, **attributes: str) -> None:
        self.sns.set_platform_application_attributes(
            PlatformApplicationArn=self.arn, Attributes=attributes
        )

    def endpoint(self, token: str = "device", **parameters: Any) -> str:
        return self.sns.create_platform_endpoint(
            PlatformApplicationArn=self.arn, Token=token, **parameters
        )["EndpointArn"]


def structure(**payloads: Any) -> dict[str, str]:
    """The parameters of a publish with a payload for each platform."""
    texts = {k: v if isinstance(v, str) else json.dumps(v) for k, v in payloads.items()}
    return {"MessageStructure": "json", "Message": json.dumps(texts)}


def total(broker: Broker, series: str) -> int:
    """A counter of SNS, by its name without the common prefix."""
    url = f"http://127.0.0.1:{broker.active.ports['http']}/metrics"
    with urllib.request.urlopen(url, timeout=20) as response:
        lines = response.read().decode().splitlines()
    [line] = [line for line in lines if line.startswith(f"isthmus_sns_{series} ")]
    return int(line.split()[-1])


def discarded(broker: Broker, reason: str) -> int:
    return total(broker, f'notifications_discarded_total{{reason="{reason}"}}')


def open_as(broker: Broker, user: str, path: str, body: Any = None) -> Any:
    """The response of the management API to a user of `permit`, also if it is an error."""
    request = urllib.request.Request(
        f"http://127.0.0.1:{broker.ports['http']}/api/{path}",
        data=None if body is None else json.dumps(body).encode(),
        headers={"authorization": "Basic " + base64.b64encode(f"{user}:secret".encode()).decode()},
    )
    try:
        return urllib.request.urlopen(request, timeout=20)
    except urllib.error.HTTPError as error:
        return error
