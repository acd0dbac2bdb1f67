"""Certificate logins, permission templates and blocked devices."""

import json
import ssl
import subprocess
import sys
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from broker import Broker, DidNotStart, binary
from cluster import STABLE_LEADER, Cluster
from fleet import refusal
from helpers import eventually
from rawmqtt import CONNACK, DISCONNECT, Mqtt, connect_packet, packet, text
from test_mqtt import api, permit

BAD_LOGIN, NOT_AUTHORIZED = 0x86, 0x87
WITH_WILL = b"\x04"
OWN_TOPICS = r"^(devices|\$aws\.things)\.({username}|{client_id})(\.|$)"


class Pki:
    """Only `fleet` has a template. `impostor` is trusted too, and has the same name."""

    def __init__(self, directory: Path, server: Path) -> None:
        self.directory, self.server = directory, server
        self.fleet, self.impostor, self.office = (
            self.issue(name, None, is_ca=True) for name in ("fleet", "fleet", "office")
        )
        self.factory = self.issue("factory", self.fleet, is_ca=True)
        trusted = directory / "trusted.pem"
        trusted.write_text(
            "".join(ca.read_text() for ca in (self.fleet, self.impostor, self.office, self.factory))
        )
        self.settings = {
            "listeners.mqtts": "127.0.0.1:0",
            "listeners.amqps": "off",
            "listeners.https": "off",
            "tls.certificate": server / "server.pem",
            "tls.key": server / "server.key",
            "tls.client_auth": "wanted",
            "tls.client_ca": trusted,
            "auth.certificate_templates": f'{{ devices = "{self.fleet}" }}',
        }

    def issue(
        self, name: str, ca: Path | None, is_ca: bool = False, digest: str = "sha256"
    ) -> Path:
        path = self.directory / f"{uuid.uuid4().hex}.pem"
        subject = "/CN=" + name.replace("/", r"\/").replace("+", r"\+")
        command: list[str | Path] = ["openssl", "req", "-x509", "-nodes", "-subj", subject]
        command += ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", f"-{digest}"]
        command += ["-out", path, "-keyout", path.with_suffix(".key")]
        command += ["-addext", f"basicConstraints=critical,CA:{str(is_ca).upper()}"]
        command += ["-CA", ca, "-CAkey", ca.with_suffix(".key")] if ca else []
        subprocess.run(command, check=True, capture_output=True)
        return path

    def connect(
        self, broker: Broker, name: str, ca: Path | None = None, chain: str = "", **connect: Any
    ) -> Mqtt:
        path = self.issue(name, ca or self.fleet)
        path.write_text(path.read_text() + chain)
        context = ssl.create_default_context(cafile=self.server / "ca.pem")
        context.load_cert_chain(path, path.with_suffix(".key"))
        defaults = {"client_id": name, "user": None, "password": None}
        return Mqtt(broker.ports["mqtts"], context=context, **defaults | connect)

    def user(self, broker: Broker, name: str, ca: Path | None = None, **connect: Any) -> str | int:
        """The user that a certificate logs in as, or the reason code of its refusal."""
        with Mqtt(broker.ports["mqtt"]) as watcher:
            watcher.subscribe("$presence/connected/#", 0)
            with self.connect(broker, name, ca, **{"client_id": ""} | connect) as device:
                return int(device.reason) or str(json.loads(watcher.receive().payload)["user"])


def cli(broker: Broker, *words: str) -> str:
    url = f"http://127.0.0.1:{broker.ports['http']}"
    return subprocess.check_output([binary(), words[0], "--url", url, *words[1:]], text=True)


def set_topics(broker: Broker, pattern: str) -> None:
    body = {"exchange": "amq.topic", "write": pattern, "read": pattern}
    api(broker, "PUT", "topic-permissions/%2F/devices", body)


def create_template(broker: Broker) -> None:
    cli(broker, "users", "create", "devices", "--no-password")
    set_topics(broker, OWN_TOPICS)
    cli(broker, "permissions", "create", "devices", "--write", "amq.topic", "--read", "amq.topic")


@pytest.fixture(scope="module")
def pki(tmp_path_factory: pytest.TempPathFactory, certificates: Path) -> Pki:
    return Pki(tmp_path_factory.mktemp("pki"), certificates)


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory, pki: Pki) -> Iterator[Broker]:
    with Broker(tmp_path_factory.mktemp("devices") / "data", pki.settings) as started:
        create_template(started)
        yield started


def test_a_device_gets_only_its_own_topics(broker: Broker, pki: Pki) -> None:
    with pki.connect(broker, "a.b") as device:
        assert device.subscribe("devices/a.b/#") == 1
        assert device.publish("devices/a.b/state", b"on") == 0
        assert device.receive().payload == b"on"
        for topic in "devices/a/b", "devices/axb", "devices/a.bc", "devices/devices":
            assert device.publish(topic, b"") == NOT_AUTHORIZED, topic
        for topic in "#", "devices/+/state", "$presence/#":
            assert device.subscribe(topic) == NOT_AUTHORIZED, topic


def test_names_with_wildcards_or_separators_are_refused(broker: Broker, pki: Pki) -> None:
    for name in "#", "+", "*", "a/b", "$aws":
        assert pki.user(broker, name) == BAD_LOGIN, name


def test_the_signing_ca_selects_the_template(broker: Broker, pki: Pki) -> None:
    assert pki.user(broker, "guest") == "devices/guest"
    assert pki.user(broker, "guest", pki.factory) == "devices/guest"
    batch = pki.issue("batch", pki.fleet, is_ca=True)
    assert pki.user(broker, "guest", batch, chain=batch.read_text()) == "devices/guest"
    assert pki.user(broker, "guest", pki.office) == "guest"
    assert pki.user(broker, "d1", pki.office) == BAD_LOGIN
    assert pki.user(broker, "d1", pki.office, chain=batch.read_text()) == BAD_LOGIN
    assert pki.user(broker, "d1", pki.impostor) == BAD_LOGIN


def test_only_a_tagged_user_replaces_the_template(broker: Broker, pki: Pki) -> None:
    permit(broker, "backend")
    Mqtt(
        broker.ports["mqtt"], 5, "backend", user="backend", password="secret", lasts_s=600
    ).disconnect()
    assert pki.user(broker, "backend", client_id="backend") == "devices/backend"
    cli(broker, "users", "update", "backend", "--tags", "certificate:devices")
    assert pki.user(broker, "backend", client_id="backend") == "backend"


def test_a_user_name_counts_only_with_its_password(broker: Broker, pki: Pki) -> None:
    assert pki.user(broker, "d2", user="guest") == "devices/d2"
    assert pki.user(broker, "d2", user="guest", password="wrong") == BAD_LOGIN
    assert pki.user(broker, "d2", user="guest", password="guest") == "guest"


def test_a_device_cannot_take_another_client_id(broker: Broker, pki: Pki) -> None:
    assert pki.user(broker, "d3", client_id="d4") == NOT_AUTHORIZED


def test_opt_ins_for_passwords_and_client_ids(tmp_path: Path, pki: Pki) -> None:
    settings = {"mqtt.prefer_certificate": "true", "auth.any_device_client_id": "true"}
    with Broker(tmp_path / "data", pki.settings | settings) as broker:
        assert pki.user(broker, "d1") == BAD_LOGIN
        eventually(lambda: "create the user 'devices'" in broker.log())
        create_template(broker)
        assert pki.user(broker, "d1", user="guest", password="guest") == "devices/d1"
        with pki.connect(broker, "d1", client_id="serial") as device:
            assert pki.user(broker, "d2", client_id="serial") == NOT_AUTHORIZED
            assert device.ping()


@pytest.mark.parametrize("is_listed", [True, False])
def test_a_name_from_a_proxy_is_never_taken_for_a_user(
    tmp_path: Path, pki: Pki, is_listed: bool
) -> None:
    settings = {
        "listeners.proxy_protocol_from": "mqtt=127.0.0.1",
        "listeners.proxy_certificates": "mqtt=true",
    }
    if is_listed:
        settings["auth.certificate_templates"] = '{ devices = "proxy" }'
    verified = b"\x20" + text(b"\7\0\0\0\0\x22" + text("guest"))
    header = b"\r\n\r\n\0\r\nQUIT\n\x21\x11" + text(bytes([127, 0, 0, 1] * 3) + verified)
    with Broker(tmp_path / "data", pki.settings | settings) as broker:
        create_template(broker)
        with Mqtt(broker.ports["mqtt"], connect=False) as device:
            device.write(header + connect_packet(user=None, password=None))
            assert device.read(CONNACK).body[1] == (0 if is_listed else BAD_LOGIN)
            if is_listed:
                assert device.subscribe("devices/guest/#") == 1
                assert device.subscribe("#") == NOT_AUTHORIZED


def test_a_changed_template_applies_to_open_connections(broker: Broker, pki: Pki) -> None:
    set_topics(broker, OWN_TOPICS + "|^news$")
    with pki.connect(broker, "d5") as device:
        assert device.subscribe("news") == 1
        set_topics(broker, OWN_TOPICS)
        assert device.read(DISCONNECT).body[0] == NOT_AUTHORIZED


def test_an_intermediate_ca_does_not_silently_lose_its_template(tmp_path: Path, pki: Pki) -> None:
    unverifiable = pki.issue("line-1", pki.fleet, is_ca=True, digest="sha512")
    orphan = pki.issue("line-2", pki.factory, is_ca=True)
    trusted = tmp_path / "trusted.pem"
    trusted.write_text("".join(ca.read_text() for ca in (pki.fleet, unverifiable, orphan)))
    settings = pki.settings | {"tls.client_ca": trusted}
    with pytest.raises(DidNotStart, match="the issuer of 'CN=line-1' has a template"):
        Broker(tmp_path / "refused", settings).start()
    settings["auth.certificate_templates"] = f'{{ devices = ["{pki.fleet}", "{unverifiable}"] }}'
    with pytest.raises(DidNotStart, match="the issuer of 'CN=line-2' cannot be verified"):
        Broker(tmp_path / "undecided", settings).start()
    with pytest.raises(DidNotStart, match="has or inherits a template"):
        Broker(tmp_path / "both", settings | {"auth.cas_without_template": trusted}).start()
    settings["auth.cas_without_template"] = orphan
    with Broker(tmp_path / "data", settings) as broker:
        create_template(broker)
        assert pki.user(broker, "guest", unverifiable) == "devices/guest"
        assert pki.user(broker, "guest", orphan) == "guest"
        added = pki.issue("line-3", pki.factory, is_ca=True)
        trusted.write_text(trusted.read_text() + added.read_text())
        eventually(lambda: any("reload failed" in it and "line-3" in it for it in broker.output))


def test_a_forbidden_dollar_will_is_dropped(broker: Broker, pki: Pki) -> None:
    assert pki.user(broker, "d8", will=("other", "gone", False)) == NOT_AUTHORIZED
    with Mqtt(broker.ports["mqtt"]) as watcher:
        watcher.subscribe("$aws/things/+/will")
        for thing in "other", "d8":
            will = (f"$aws/things/{thing}/will", thing, False)
            with pki.connect(broker, "d8", will=will) as device:
                assert device.reason == 0
                device.write(packet(DISCONNECT, 0, WITH_WILL))
                assert device.read() is None
        assert watcher.receive().payload == b"d8"


def test_refused_devices_are_listed_with_the_setting(broker: Broker, pki: Pki) -> None:
    assert pki.user(broker, "d6", client_id="serial-6") == NOT_AUTHORIZED
    assert "auth.any_device_client_id" in refusal(broker, "serial-6")["reason"]
    for _ in range(2):
        assert pki.user(broker, "d6", user="placeholder", password="") == BAD_LOGIN
    eventually(lambda: refusal(broker, "placeholder")["count"] == 2)
    assert "mqtt.prefer_certificate" in refusal(broker, "placeholder")["reason"]
    with Mqtt(broker.ports["mqtt"], 5, "serial-7", user=None, password=None):
        assert "listeners.anonymous_users" in refusal(broker, "serial-7")["reason"]


def test_a_ca_cannot_have_two_templates(tmp_path: Path, pki: Pki) -> None:
    twice = {"auth.certificate_templates": f'{{ a = "{pki.fleet}", b = "{pki.fleet}" }}'}
    with pytest.raises(DidNotStart, match="already has another template"):
        Broker(tmp_path / "data", pki.settings | twice).start()


@pytest.mark.parametrize("blocked", ["lost", "devices/lost"])
def test_a_blocked_device_is_disconnected(broker: Broker, pki: Pki, blocked: str) -> None:
    with (
        pki.connect(broker, "lost") as lost,
        pki.connect(broker, "kept") as kept,
        Mqtt(broker.ports["mqtt"]) as watcher,
    ):
        watcher.subscribe("$presence/disconnected/lost")
        cli(broker, "devices", "block", blocked)
        assert lost.read(DISCONNECT).body[0] == NOT_AUTHORIZED
        assert json.loads(watcher.receive().payload)["reason"] == "blocked"
        assert kept.ping()
    assert pki.user(broker, "lost") == BAD_LOGIN
    assert pki.user(broker, "lost", user="guest", password="guest") == BAD_LOGIN
    assert cli(broker, "devices", "list").split() == [blocked]
    exported = api(broker, "GET", "definitions")[1]["global_parameters"]
    assert {"name": f"blocked-device:{blocked}", "value": True} in exported
    cli(broker, "devices", "unblock", blocked)
    assert pki.user(broker, "lost") == "devices/lost"


@pytest.mark.parametrize("user", ["devices/stolen", "devices"])
def test_a_device_is_blocked_by_its_user_or_template(broker: Broker, pki: Pki, user: str) -> None:
    with pki.connect(broker, "stolen") as device, Mqtt(broker.ports["mqtt"]) as watcher:
        watcher.subscribe("$presence/disconnected/stolen")
        assert "devices/stolen" in cli(broker, "devices", "block", "--username", user)
        assert device.read(DISCONNECT)
        assert json.loads(watcher.receive().payload)["reason"] == "blocked"
    assert pki.user(broker, "stolen") == NOT_AUTHORIZED
    cli(broker, "devices", "unblock", "--username", user)


def test_a_blocked_certificate_is_admitted_after_the_duration(broker: Broker, pki: Pki) -> None:
    cli(broker, "devices", "block", "noisy", "--for", "1h")
    assert pki.user(broker, "noisy") == BAD_LOGIN
    cli(broker, "devices", "block", "noisy", "--for", "100ms")
    eventually(lambda: pki.user(broker, "noisy") == "devices/noisy")


@pytest.mark.parametrize("version", ["1", "2"], ids=["AWSIoTPythonSDK", "awsiotsdk"])
def test_aws_iot_sdks_receive_a_backlog(broker: Broker, pki: Pki, version: str) -> None:
    name = f"thing-{version}"
    path = pki.issue(name, pki.fleet)
    command = [sys.executable, Path(__file__).with_name("aws_iot_device.py"), version]
    command += [str(broker.ports["mqtts"]), pki.server / "ca.pem", path, path.with_suffix(".key")]
    subprocess.run([*command, name, "0"], check=True)
    backlog = [str(number) for number in range(20)]
    with Mqtt(broker.ports["mqtt"]) as backend:
        for payload in backlog:
            assert backend.publish(f"$aws/things/{name}/jobs", payload.encode()) == 0
    assert subprocess.check_output([*command, name, "20"], text=True).split() == backlog


@pytest.mark.heavy
def test_templates_blocks_and_presence_in_a_cluster(tmp_path: Path, pki: Pki) -> None:
    with Cluster(tmp_path, STABLE_LEADER | pki.settings) as cluster:
        leader, standby = cluster.leader(), cluster.standby()
        create_template(leader)
        assert pki.user(standby, "guest") == "devices/guest"
        assert pki.user(standby, "guest", pki.office) == "guest"
        with pki.connect(standby, "lost") as lost:
            cli(leader, "devices", "block", "lost")
            assert lost.read(DISCONNECT).body[0] == NOT_AUTHORIZED

        standby.kill()
        templates = standby.settings.pop("auth.certificate_templates")
        standby.start()
        cluster.wait_whole()
        assert pki.user(standby, "guest") == BAD_LOGIN
        standby.kill()
        standby.settings["auth.certificate_templates"] = templates
        standby.start()
        leader = cluster.wait_whole()

        with Mqtt(leader.ports["mqtt"], 5, "watcher", lasts_s=600) as watcher:
            watcher.subscribe("$presence/+/d1")
            watcher.subscribe("$presence/reset")
            with pki.connect(standby, "d1") as device:
                first = json.loads(watcher.receive().payload)
                assert first["port"] == device.socket.getsockname()[1]
                leader.kill()
        leader = cluster.leader(within_s=60)
        assert pki.user(leader, "lost") == BAD_LOGIN
        with (
            pki.connect(leader, "d1"),
            Mqtt(leader.ports["mqtt"], 5, "watcher", lasts_s=600) as watcher,
        ):
            events = [json.loads(watcher.receive().payload) for _ in range(3)]
        assert [event["event"] for event in events] == ["connected", "reset", "connected"]
        assert first["term"] == events[0]["term"] < events[1]["term"] == events[2]["term"]
