"""Mocks of SQS, STS, IAM Identity Center and the metadata services, and certificates for them."""

import json
import ssl
import subprocess
import time
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

from proxies import Handler, Server
from sites import REGION, Json, Site, until

SESSION_TOKEN = "secret-session-token"


def in_seconds(seconds: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + seconds))


def element(name: str, content: Json | str) -> str:
    if isinstance(content, dict):
        content = "".join(element(*item) for item in content.items())
    return f"<{name}>{content}</{name}>"


class AwsHandler(Handler):
    """The id of each key that it issues says how the key was obtained."""

    server: "Aws"

    def serve(self) -> None:
        body, url = self.body(), urlsplit(self.path)
        self.server.headers.append(self.headers)
        key = self.headers.get("Authorization", "").partition("Credential=")[2].split("/")[0]
        if "X-Amz-Target" in self.headers:
            self.server.keys[json.loads(body)["QueueUrl"].rsplit("/", 1)[1]] = key
            self.answer(200, {"Attributes": {}})
        elif url.path == "/":
            self.sts(dict(parse_qsl(body.decode())), key)
        elif url.path == "/token":
            token = f"refreshed-by-{json.loads(body)['refreshToken']}"
            self.answer(200, {"accessToken": token, "expiresIn": 3600})
        elif url.path == "/federation/credentials":
            self.sso(dict(parse_qsl(url.query)), self.headers["x-amz-sso_bearer_token"])
        elif url.path.endswith(("/api/token", "/security-credentials/")):
            self.answer(200, "name")
        else:
            proof = self.headers["Authorization"] or self.headers["x-aws-ec2-metadata-token"]
            issued = {"AccessKeyId": f"{url.path.split('/')[1]}.{proof}", "SecretAccessKey": "s"}
            self.answer(200, issued | {"Token": SESSION_TOKEN, "Expiration": in_seconds(3600)})

    do_GET = do_PUT = do_POST = serve

    def sts(self, form: dict[str, str], key: str) -> None:
        action, role = form["Action"], form["RoleArn"].split("/")[1]
        if role == "denied":
            quoted = form.get("WebIdentityToken") or self.headers["X-Amz-Security-Token"]
            error = {"Code": "AccessDenied", "Message": f"not with {quoted}"}
            self.answer(403, element("ErrorResponse", {"Error": error}))
            return
        session = form["RoleSessionName"]
        parts = [role, key, *map(form.get, ("WebIdentityToken", "ExternalId", "DurationSeconds"))]
        parts.append(None if session.startswith(("isthmus-", "botocore-")) else session)
        issued = {"AccessKeyId": ".".join(filter(None, parts)), "SecretAccessKey": "s"}
        issued |= {"SessionToken": SESSION_TOKEN, "Expiration": in_seconds(3600)}
        user = {"Arn": f"arn:aws:sts::123456789012:assumed-role/{role}/{session}"}
        result = {f"{action}Result": {"Credentials": issued, "AssumedRoleUser": user}}
        self.answer(200, element(f"{action}Response", result))

    def sso(self, query: dict[str, str], token: str) -> None:
        key = f"{query['role_name']}.{query['account_id']}.{token}"
        issued = {"accessKeyId": key, "secretAccessKey": "s", "sessionToken": SESSION_TOKEN}
        self.answer(
            200, {"roleCredentials": issued | {"expiration": int(time.time() + 3600) * 1000}}
        )


class Aws(Server):
    """`keys` has the key that last signed a request for each queue."""

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        self.tls = tls
        self.keys: dict[str, str] = {}
        self.headers: list = []
        super().__init__(AwsHandler)
        if tls:
            self.url = f"https://localhost:{self.server_port}"

    def finish_request(self, request, address) -> None:
        if self.tls:
            with self.tls.wrap_socket(request, server_side=True) as secured:
                super().finish_request(secured, address)
        else:
            super().finish_request(request, address)

    def handle_error(self, *_: object) -> None:
        """Some handshakes are meant to fail."""


def grants(*sources: str) -> Json:
    """The setting that lets bridges use these credentials."""
    each = (f'{{credentials = "{name}", vhosts = ["/"], resources = ["*"]}}' for name in sources)
    return {"bridge_grants": f"[{', '.join(each)}]"}


def outcome(site: Site, name: str, url: str, **keys: str) -> str | None:
    """Starts a bridge to the queue `name` at `url`. Returns why it fails, if it does."""
    site.bridge(
        name,
        src_queue=name,
        dest_protocol="sqs",
        dest_uri=f"{url}/123456789012/{name}",
        **{"aws_region": REGION} | keys,
    )
    return first_error(site, name)


def first_error(site: Site, name: str) -> str | None:
    def is_decided(status: Json) -> bool:
        return status["last_error"] or status["state"] in ("running", "idle")

    error = until(lambda: site.status(name), is_decided)["last_error"]
    site.api("DELETE", f"parameters/shovel/%2F/{name}")
    return error and error["text"]


def openssl(directory: Path, arguments: str) -> None:
    subprocess.run(["openssl", *arguments.split()], cwd=directory, check=True, capture_output=True)


NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"


def self_signed(directory: Path, name: str, options: str = "-subj /CN=localhost") -> Path:
    """A certificate as manuals create it: it is a CA, and names its host only in the subject."""
    openssl(directory, f"req -x509 {NEW_KEY} {options} -keyout {name}.key -out {name}.pem")
    return directory / f"{name}.pem"


def serving(certificate: Path) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, certificate.with_suffix(".key"))
    return context
