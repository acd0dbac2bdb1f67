"""Clients without credentials, and client certificates that differ between listeners."""

import ssl
import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from broker import Broker, DidNotStart, binary
from cluster import Cluster
from helpers import eventually
from mqttclient import tls_context
from rawamqp10 import Client
from rawmqtt import Mqtt
from rawopenwire import CONNECTION, SESSION, OpenWire, Refused
from rawstomp import Stomp
from rawws import relay
from test_mqtt import api, permit

NOBODY = {"user": None, "password": None}
ANONYMOUS = "mqtt=visitor,any=visitor,http=visitor,mqtts=visitor,stomps=visitor"


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory, certificates: Path) -> Iterator[Broker]:
    settings = {
        **{
            f"listeners.{name}": "127.0.0.1:0"
            for name in ("amqps", "https", "mqtts", "stomps", "anys")
        },
        "listeners.anonymous_users": ANONYMOUS,
        "listeners.client_auth": "stomps=off,anys=wanted",
        "tls.client_auth": "required",
        "tls.certificate": certificates / "server.pem",
        "tls.key": certificates / "server.key",
        "tls.client_ca": certificates / "ca.pem",
    }
    with Broker(tmp_path_factory.mktemp("anonymous") / "data", settings) as started:
        permit(started, "visitor", configure="^public", read=r"^(public|amq\.topic)")
        yield started


def user_of(broker: Broker, client_id: str) -> str:
    return str(api(broker, "GET", f"sessions/%2F/{client_id}")[1]["user"])


def stomp_answer(port: int, login: str | None = None) -> str:
    with Stomp(port, connect=False) as client:
        client.send("CONNECT", accept_version="1.2", login=login, passcode=login)
        return str(client.read().command)


def test_only_the_named_listeners_admit_clients_without_credentials(broker: Broker) -> None:
    ports = broker.ports
    for listener in ("mqtt", "any"):
        with Mqtt(ports[listener], 4, "device", **NOBODY) as client:
            assert (client.reason, user_of(broker, "device")) == (0, "visitor")
    with Mqtt(ports["mqtt"], user="", password="") as client:
        assert client.reason == 0
    with Mqtt(ports["mqtt"], user="visitor", password="wrong") as client:
        assert client.reason == 0x86
    assert [stomp_answer(ports["any"], login) for login in (None, "")] == ["CONNECTED"] * 2
    assert stomp_answer(ports["stomp"]) == "ERROR"
    with Mqtt(
        ports["anys"], context=tls_context(Path(broker.settings["tls.key"]).parent), **NOBODY
    ) as client:
        assert client.reason == 0x87
    with Client(ports["any"]) as amqp:
        amqp.sasl("ANONYMOUS", None)
        assert amqp.read("outcome").code == 0


def test_the_fallback_accepts_any_credentials(tmp_path: Path) -> None:
    settings = {
        "listeners.anonymous_users": "any=visitor,http=visitor",
        "auth.anonymous_fallback": "true",
    }
    with Broker(tmp_path / "data", settings) as broker:
        permit(broker, "visitor")
        port = broker.ports["any"]
        logins = [("guest", "guest"), ("guest", "wrong"), ("unknown", "x"), ("unknown", None)]
        for number, (user, password) in enumerate(logins):
            with Mqtt(port, 4, f"c{number}", user=user, password=password):
                assert user_of(broker, f"c{number}") == ("visitor" if number else "guest")
            with Stomp(port, login=user, passcode=password), OpenWire(port) as jms:
                jms.request(CONNECTION, jms.login_fields(user, password))
        with Client(port) as amqp:
            amqp.log_in("unknown", "x")
        assert stomp_answer(broker.ports["stomp"], "unknown") == "ERROR"
        url = f"http://127.0.0.1:{broker.ports['http']}/api/whoami"
        request = urllib.request.Request(url, headers={"authorization": "Basic YTpi"})
        with pytest.raises(urllib.error.HTTPError, match="401"):
            urllib.request.urlopen(request)


def test_anonymous_clients_have_the_users_permissions(broker: Broker) -> None:
    with (
        Stomp(broker.ports["any"], login=None, passcode=None) as stomp,
        OpenWire(broker.ports["any"]) as jms,
    ):
        jms.request(CONNECTION, jms.login_fields(None, None))
        jms.request(SESSION, jms.object(121, 1))
        stomp.subscribe("/queue/public")
        jms.send("public")
        stomp.read("MESSAGE")
        with pytest.raises(Refused, match=r"SecurityException.*visitor"):
            jms.send("private")
        assert "visitor" in repr(stomp.refused("SUBSCRIBE", destination="/queue/private", id="2"))


@pytest.mark.parametrize("listener", ["http", "any"])
def test_websockets_are_anonymous_and_the_api_is_not(broker: Broker, listener: str) -> None:
    with relay(broker.ports[listener], "mqtt") as port, Mqtt(port, **NOBODY) as client:
        assert client.reason == 0
    with pytest.raises(urllib.error.HTTPError, match="401"):
        broker.get("/api/whoami")


@pytest.mark.parametrize("tag", ["administrator", "management", "monitoring", "policymaker"])
def test_a_management_tag_locks_anonymous_clients_out(broker: Broker, tag: str) -> None:
    port = broker.ports["mqtt"]
    with Mqtt(port, **NOBODY) as subscriber, Mqtt(port, **NOBODY) as publisher:
        assert subscriber.subscribe("a") == 1
        api(broker, "PUT", "users/visitor", {"password": "secret", "tags": tag})
        try:
            assert (subscriber.read().body[0], publisher.publish("a", b"x")) == (0x87, 0x87)
            with (
                Mqtt(port, **NOBODY) as late,
                Mqtt(port, user="visitor", password="secret") as named,
            ):
                assert (late.reason, named.reason) == (0x87, 0)
        finally:
            api(broker, "PUT", "users/visitor", {"password": "secret", "tags": ""})
    eventually(lambda: "it has a management tag" in broker.log())


def test_a_certificate_comes_before_the_anonymous_user(
    broker: Broker, certificates: Path, tmp_path: Path
) -> None:
    known = tls_context(certificates, is_known=True)
    with Mqtt(broker.ports["mqtts"], 5, "certified", context=known, **NOBODY):
        assert user_of(broker, "certified") == "guest"
    for name in ("ca.pem", "ca.key"):
        (tmp_path / name).write_bytes((certificates / name).read_bytes())
    subprocess.run([binary(), "certs", "client", "--dir", tmp_path, "no-user"], check=True)
    unknown = tls_context(certificates)
    unknown.load_cert_chain(tmp_path / "clients/no-user.pem", tmp_path / "clients/no-user.key")
    with Mqtt(broker.ports["mqtts"], 5, "unknown", context=unknown, **NOBODY):
        assert user_of(broker, "unknown") == "visitor"
    with Mqtt(broker.ports["anys"], context=unknown, **NOBODY) as client:
        assert client.reason == 0x86


def test_each_listener_has_its_own_client_authentication(
    broker: Broker, certificates: Path
) -> None:
    bare, known = tls_context(certificates), tls_context(certificates, is_known=True)
    with pytest.raises((ssl.SSLError, ConnectionError, AssertionError)):
        Mqtt(broker.ports["mqtts"], context=bare)
    with Mqtt(broker.ports["anys"], context=bare) as client:
        assert client.reason == 0
    with Mqtt(broker.ports["anys"], 5, "wanted", context=known, **NOBODY):
        assert user_of(broker, "wanted") == "guest"
    with Stomp(broker.ports["stomps"], context=known, login=None, passcode=None) as unasked:
        assert "visitor" in repr(unasked.refused("SUBSCRIBE", destination="/queue/private", id="1"))


def test_the_cli_presents_a_certificate_and_hides_credentials(
    broker: Broker, certificates: Path
) -> None:
    def users(url: str, *options: str | Path) -> tuple[int, str]:
        command = [binary(), "users", "--url", url, "--ca", certificates / "ca.pem", *options]
        ran = subprocess.run(command, capture_output=True, text=True, check=False)
        return ran.returncode, ran.stdout + ran.stderr

    api(broker, "PUT", "users/ops", {"password": "hush/@", "tags": "administrator"})
    url = f"https://ops:hush%2F%40@localhost:{broker.ports['https']}"
    identity = (
        "--client-cert",
        certificates / "client.pem",
        "--client-key",
        certificates / "client.key",
    )
    code, said = users(url, *identity)
    assert code == 0 and "visitor" in said, said
    for (code, said), why in [
        (users(url), "Certificate"),
        (users(url.replace("%40", ""), *identity), "Login failed"),
        (users(url, *identity[:2]), "--client-cert"),
        (users("http://ops:hush@[::1]:1"), "[::1]:1: "),
    ]:
        assert code == 1 and why in said and "hush" not in said, said


@pytest.mark.parametrize(
    ("key", "value", "why"),
    [
        ("listeners.anonymous_users", "aws=visitor", "does not apply to `aws`"),
        ("listeners.anonymous_users", "mqtt=", "mqtt: must not be empty"),
        ("listeners.client_auth", "mqtt=required", "does not apply to `mqtt`"),
        ("listeners.client_auth", "mqtts=required", "needs tls.client_ca"),
    ],
)
def test_settings_without_effect_are_refused(
    tmp_path: Path, key: str, value: str, why: str
) -> None:
    with pytest.raises(DidNotStart, match=f"{key}: {why}"):
        Broker(tmp_path / "data", {key: value}).start()


@pytest.mark.heavy
def test_the_listener_of_the_accepting_node_decides(tmp_path: Path) -> None:
    own = {1: {"listeners.anonymous_users": ANONYMOUS}}
    with Cluster(tmp_path, own_settings=own) as cluster:
        permit(cluster.leader(), "visitor")
        for leader in (2, 1):
            if cluster.leader().number != leader:
                cluster.transfer(leader)
            ports = cluster.nodes[1].ports
            assert (stomp_answer(ports["any"]), stomp_answer(ports["stomp"])) == (
                "CONNECTED",
                "ERROR",
            )
            with relay(ports["http"], "mqtt") as port, Mqtt(port, **NOBODY) as client:
                assert client.reason == 0
            with Mqtt(cluster.nodes[3].ports["mqtt"], **NOBODY) as client:
                assert client.reason == 0x87
