"""Configuration files, environment variables and `--set` keys of the previous release keep working."""

import json
import re
import subprocess
import tomllib

import pytest

from broker import Broker, binary
from helpers import eventually
from ports import Ports
from releases import ROOT, release_binary, release_file
from sites import Client
from versions import assert_kept

pytestmark = pytest.mark.soak_only
# Nothing listens here.
CLOSED = "127.0.0.1:9"
QUERY = {"in_group": "cn=admins,dc=example,dc=com"}
# The changelog lists these.
NEW_DEFAULTS = {
    "amqp.deduplicate_while_queued",
    "auth.http.http_method",
    "auth.ldap.resource_access_query",
    "auth.ldap.vhost_access_query",
    "aws.firehose.backlog_bytes",
    "aws.sns.sign_for_queues",
    "mqtt.queue_bytes_max",
    "mqtt.queue_messages_max",
    "trash.retention",
}


def flat(table, prefix=""):
    """Values by their dotted keys."""
    keys = {}
    for name, value in table.items():
        is_section = isinstance(value, dict) and value and not name.endswith("_query")
        keys |= flat(value, f"{prefix}{name}.") if is_section else {prefix + name: value}
    return keys


def toml(value):
    if isinstance(value, dict):
        return (
            "{"
            + ", ".join(f"{json.dumps(key)} = {toml(each)}" for key, each in value.items())
            + "}"
        )
    return "[" + ", ".join(map(toml, value)) + "]" if isinstance(value, list) else json.dumps(value)


def defaults():
    return flat(tomllib.loads(release_file("config/isthmus.toml")))


def current_defaults():
    return flat(tomllib.loads((ROOT / "config" / "isthmus.toml").read_text()))


def create_files(program, directory):
    """The old binary creates the certificates."""
    subprocess.run([program, "certs", "dev", "--out", directory / "certs"], check=True)
    (directory / "index").touch()
    (directory / "ca.cnf").write_text(
        "[ca]\ndefault_ca = own\n[own]\ndatabase = index\ncrlnumber = number\n"
    )
    (directory / "number").write_text("01\n")
    for command in (
        "req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -out ca.pem",
        "ca -gencrl -config ca.cnf -keyfile ca.key -cert ca.pem -md sha256 -crldays 1 -out ca.crl",
        (
            "req -x509 -newkey rsa:2048 -nodes -subj /CN=node -keyout node.key -out node.pem"
            " -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:false"
            " -addext subjectAltName=IP:127.0.0.1 -addext extendedKeyUsage=serverAuth,clientAuth"
        ),
    ):
        subprocess.run(
            ["openssl", *command.split()], cwd=directory, check=True, capture_output=True
        )
    (directory / "secret").write_text("a secret of sixteen bytes or more\n")
    (directory / "secret").chmod(0o600)
    (directory / "definitions.json").write_text(
        '{"queues": [{"vhost": "/", "name": "imported", "durable": true}]}'
    )


def switched_on(directory, peer_port):
    """Values for keys whose default is empty, zero or off."""
    ca, path = str(directory / "ca.pem"), lambda name: str(directory / name)
    sections = {
        "listeners": {"server_names": ["localhost=mqtt"], "proxy_protocol_from": ["127.0.0.2"]},
        "tls": {
            "certificate": path("certs/server.pem"),
            "key": path("certs/server.key"),
            "client_auth": "wanted",
            "client_ca": ca,
            "crls": path("ca.crl"),
        },
        "auth": {"backends": ["internal", "oauth2", "ldap"], "secret_file": path("secret")},
        "auth.oauth2": {
            "resource_server_id": "isthmus",
            "issuer": "https://issuer.example",
            "ca_file": ca,
            "jwks_url": f"https://{CLOSED}/keys",
            "default_key": "k",
            "leeway": "5s",
            "preferred_username_claims": ["name"],
            "additional_scopes_key": "roles",
            "resource_server_type": "rabbitmq",
            "scope_aliases": {"admin": "isthmus.tag:administrator"},
        },
        "auth.ldap": {
            "servers": [f"ldap://{CLOSED}"],
            "starttls": True,
            "ca_file": ca,
            "dn_lookup_attribute": "uid",
            "dn_lookup_base": "dc=example,dc=com",
            "dn_lookup_bind": "account",
            "account_dn": "cn=broker",
            "account_password": "password",
            "group_lookup_base": "dc=example,dc=com",
            "tag_queries": {"administrator": QUERY},
            "vhost_access_query": QUERY,
        },
        "definitions": {"file": path("definitions.json")},
        "amqp": {"anonymous_user": "guest", "anonymous_password": "guest"},
        "mqtt": {
            "vhost": "/",
            "keep_alive_max": "60s",
            "response_information": "replies/",
            "servers": ["1@127.0.0.1:1883"],
            "tls_servers": ["1@127.0.0.1:8883"],
        },
        "aws": {
            "url": "https://queues.example",
            "accounts": ["123456789012=things"],
            "anonymous_user": "guest",
        },
        "aws.sns": {"targets": ["127.0.0.1"], "ca_file": ca, "sign_for_queues": True},
        "aws.sns.mail": {
            "relay": f"smtps://{CLOSED}",
            "from": "sns@example.com",
            "user": "u",
            "password": "p",
        },
        "aws.sns.lambda": {"endpoint": f"https://{CLOSED}", "credentials": "environment"},
        "websocket": {"origins": ["https://app.example"]},
        "stomp": {"vhost": "/"},
        "openwire": {"vhost": "/", "prioritized_messages": True, "populate_user_id": True},
        "traces": {
            "endpoint": f"https://{CLOSED}",
            "headers": {"authorization": "Bearer t"},
            "ca_file": ca,
            "share": 0.5,
        },
        "cluster": {
            "node": 1,
            "nodes": [f"1@127.0.0.1:{peer_port}"],
            "listen": f"127.0.0.1:{peer_port}",
            "certificate": path("node.pem"),
            "key": path("node.key"),
            "ca": ca,
            "token": "a token of sixteen bytes or more",
        },
    }
    return {
        f"{section}.{key}": value
        for section, keys in sections.items()
        for key, value in keys.items()
    } | {
        "bridges": [{"name": "local", "from": {"queue": "imported"}, "to": {"queue": "bridged"}}],
        "bridge_grants": [
            {"vhosts": ["/"], "resources": [f"https://{CLOSED}/123456789012/shop-*"]}
        ],
        "secrets": {
            "billing": {"file": path("secret"), "hosts": [f"amqps://{CLOSED}"], "vhosts": ["/"]}
        },
    }


@pytest.fixture
def every_key(tmp_path):
    create_files(release_binary(), tmp_path)
    with Ports() as ports:
        keys = defaults()
        keys |= {
            key: value
            for key, value in switched_on(tmp_path, *ports.take(1)).items()
            if key in keys
        }
        keys |= {
            key: "127.0.0.1:0"
            for key, value in keys.items()
            if key.startswith("listeners.") and str(value).startswith("127.")
        }
        keys["data_dir"] = str(tmp_path / "data")
        # An empty table has no form on the command line.
        yield {key: value for key, value in keys.items() if value != {}}


class Configured(Broker):
    def __init__(self, arguments, environment):
        super().__init__("")
        self.arguments, self.environment = arguments, environment

    def command(self):
        return ["env", *self.environment, self.program or binary(), "serve", *self.arguments]


def as_file(keys, directory):
    (directory / "isthmus.toml").write_text(
        "".join(f"{key} = {toml(value)}\n" for key, value in keys.items())
    )
    return Configured(["--config", directory / "isthmus.toml"], [])


def as_text(value):
    return value if isinstance(value, str) else toml(value)


def as_arguments(keys, _directory):
    return Configured([f"--set={key}={as_text(value)}" for key, value in keys.items()], [])


def as_environment(keys, _directory):
    return Configured(
        [],
        [
            f"ISTHMUS__{key.replace('.', '__').upper()}={as_text(value)}"
            for key, value in keys.items()
        ],
    )


@pytest.mark.parametrize("form", [as_file, as_arguments, as_environment])
def test_a_configuration_with_every_key_starts(tmp_path, every_key, form, monkeypatch):
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "test")
    broker, listeners = form(every_key, tmp_path), []
    for broker.program in (release_binary(), None):
        with broker:
            client = Client(**broker.ports)
            eventually(lambda client=client: client.ask("GET", "queues/%2F/imported")[0] == 200)
            client.publish("imported", [b"m"])
            assert client.bodies("bridged" if "bridges" in every_key else "imported", 1) == [b"m"]
            listeners.append(set(broker.ports))
            assert broker.stop() == 0, broker.log()
    assert listeners[0] <= listeners[1]


def test_only_documented_defaults_have_changed():
    assert_kept(
        {key: value for key, value in defaults().items() if key not in NEW_DEFAULTS},
        current_defaults(),
    )


def candidates(default):
    """Values of the same kind, within and beyond the key's range."""
    if type(default) is int:
        return [0, 1, 2, 1000, 65535, 10**6, 10**9]
    if re.fullmatch(r"\d+ [KMG]iB", str(default)):
        return [0, "1 KiB", "4 KiB", "64 KiB", "1 MiB", "8 MiB", "16 MiB", "512 MiB", "64 GiB"]
    if re.fullmatch(r"\d+(ms|s|m|h|d)", str(default)):
        return ["0s", "10ms", "100ms", "1s", "60s", "1h", "365d"]
    return []


def test_values_that_were_valid_stay_valid(tmp_path):
    """Each is the only key in its file, so it must also fit the new defaults of the others."""

    def problems(program):
        done = subprocess.run(
            [program, "check", file], cwd=tmp_path, capture_output=True, text=True, check=False
        )
        return done.returncode and done.stderr

    file, valid, refused = tmp_path / "isthmus.toml", 0, {}
    for key, default in defaults().items():
        for value in candidates(default):
            file.write_text(f"{key} = {toml(value)}\n")
            if not problems(release_binary()):
                valid += 1
                if found := problems(binary()):
                    refused[key, value] = found
    print(f"{valid} valid values")
    assert valid and not refused, refused


@pytest.mark.parametrize("name", ["isthmus", "development", "production", "tls-edge", "cluster"])
def test_shipped_files_pass_the_check(tmp_path, name):
    file = tmp_path / f"{name}.toml"
    # "auto" needs this machine's name in cluster.nodes.
    file.write_text(release_file(f"config/{file.name}").replace('node = "auto"', "node = 1"))
    done = subprocess.run(
        [binary(), "check", file], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
