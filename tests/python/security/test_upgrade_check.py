"""`isthmus upgrade check`, and the start that an expired CA prevents."""

import json
import shutil
import threading
from pathlib import Path

import pytest

from broker import Broker
from encrypted import connect, encrypted_broker, files_of, refused_start, run
from releases import release_binary_or_skip
from test_mqtt import api, permit
from test_tls_authorities import EXPIRED, Factories

ARCHIVES = Path(__file__).parents[1] / "upgrade" / "archives"
OLD_CA = "the CA 'CN=old factory'"


class Standalone(Broker):
    topology = None


def unpack(name, directory):
    """The data directory of the archive's broker, or of its first node."""
    shutil.unpack_archive(ARCHIVES / f"{name}.tar.xz", directory / name, filter="tar")
    return min((directory / name).rglob("FORMAT")).parent


def options(settings):
    return [f"--set={key}={value}" for key, value in settings.items()]


def check(*words, status=0):
    code, printed = run("upgrade", "check", "--json", *words)
    assert code == status, printed
    return json.loads(printed)


def details(report, action):
    return {each["object"]: each["detail"] for each in report[action]}


@pytest.fixture
def old(tmp_path):
    broker = Standalone(tmp_path / "data")
    broker.program = release_binary_or_skip()
    with broker:
        for flag in "forwarding-permissions", "policy-permissions", "fleet-protection":
            api(broker, "PUT", f"behaviours/{flag}", {"enabled": False})
        yield broker


@pytest.fixture
def expired_ca(tmp_path):
    pki = Factories(tmp_path)
    return pki.trusting(pki.ca, pki.factory("old factory", valid_s=EXPIRED))


def test_backends_that_relied_on_old_defaults_are_named(tmp_path):
    data = unpack("format-6-flags-off", tmp_path)
    settings = {"auth.backends": "ldap,http", "auth.ldap.servers": "ldap://127.0.0.1:9"}
    settings |= {f"auth.http.{it}_path": "http://127.0.0.1:9/" for it in ("user", "vhost", "resource")}
    report = check(data, *options(settings), status=1)
    (refusal,) = report["refusals"]
    assert refusal.startswith("auth.ldap.vhost_access_query: must be set")
    assert "set both to { constant = true }" in refusal
    assert "accepts POST" in details(report, "review")["auth.http.http_method"]
    settings |= {f"auth.ldap.{it}_access_query": "{constant=true}" for it in ("vhost", "resource")}
    assert check(data, *options(settings))["refusals"] == []


@pytest.mark.parametrize("name", ["format-2", "format-3", "format-5-backup", "format-6-flags-off"])
def test_old_data_is_described_and_not_changed(tmp_path, name):
    data = unpack(name, tmp_path)
    before = files_of(data)
    report = check(data)
    assert report["format"] == int(name.split("-")[1])
    assert not report["needs_stopped_cluster"]
    assert any(each.startswith("policy ") for each in details(report, "converted"))
    code, printed = run("upgrade", "check", "--data-dir", data)
    assert code == 0
    assert all(line in printed for line in report["behaviour_changes"])
    assert "an expired CA admits no clients" in printed
    assert "fleet-protection" not in printed
    assert files_of(data) == before


def test_enabled_flags_change_no_behaviour(tmp_path):
    assert check(unpack("format-6-flags-on", tmp_path))["behaviour_changes"] == []


def test_a_cluster_before_format_6_cannot_roll(tmp_path):
    code, printed = run("upgrade", "check", unpack("format-5-cluster", tmp_path))
    assert code == 0
    assert "data format 5, cluster member" in printed
    assert "upgrade all its members to 0.5, or stop all nodes" in printed


def test_encrypted_data_needs_its_key(tmp_path):
    data, key = unpack("format-5-flags-on", tmp_path), tmp_path / "format-5-flags-on" / "master.key"
    before = files_of(data)
    code, printed = run("upgrade", "check", data)
    assert (code, "--key-file" in printed) == (2, True), printed
    assert check(data, "--key-file", key) == check(data, f"--set=encryption.key_file={key}")
    assert files_of(data) == before


def test_what_cannot_be_read_is_not_called_ready(tmp_path):
    data = unpack("format-3", tmp_path)
    (data / "FORMAT").write_text("damaged")
    (tmp_path / "empty").mkdir()
    (tmp_path / "list.json").write_text("[]")
    for path in data, tmp_path / "empty", tmp_path / "missing", tmp_path / "list.json":
        code, printed = run("upgrade", "check", path)
        assert (code, str(path) in printed) == (2, True), printed
    assert not (tmp_path / "missing").exists()


def test_a_definitions_file(tmp_path):
    data, file = unpack("format-6-flags-off", tmp_path), tmp_path / "definitions.json"
    manifest = json.loads((tmp_path / "format-6-flags-off" / "manifest.json").read_text())
    file.write_text(json.dumps(manifest["export"]))
    converted = details(check(file), "converted")
    assert converted
    configured = details(check(data, f"--set=definitions.file={file}"), "converted")
    assert {f"{each} in {file}" for each in converted} < set(configured)


@pytest.mark.parametrize("flags", ["off", "on"])
def test_scopes_and_variables(tmp_path, monkeypatch, flags):
    monkeypatch.setenv("HTTPS_PROXY", "http://user:hidden@127.0.0.1:3128")
    config = tmp_path / "isthmus.toml"
    config.write_text("""
        [auth]
        backends = ["internal", "oauth2"]
        [auth.oauth2]
        resource_server_id = "isthmus"
        jwks_url = "http://127.0.0.1:1/keys"
        scope_aliases = { reader = "isthmus.read:*/*", writer = "isthmus.write:*/*/*" }
        [auth.oidc]
        issuer = "http://127.0.0.1:1"
        client_id = "console"
        groups = { staff = "tag:management configure:*/* write:shop/events" }
    """)
    report = check(unpack(f"format-6-flags-{flags}", tmp_path), "--config", config)
    found = details(report, "review")
    for name, expected in {
        "alias 'reader' in auth.oauth2.scope_aliases": "'read:*/*' to 'read:*/*/*'.",
        "group 'staff' in auth.oidc.groups": "change 'write:shop/events' to 'write:shop/events/*'.",
        "environment variable HTTPS_PROXY": "now use this proxy",
    }.items():
        assert (expected in found.get(name, "")) == (flags == "off"), found
    assert any("scopes in OAuth 2.0 tokens" in it for it in report["not_checked"]) == (flags == "off")
    assert "'writer'" not in str(report)
    assert "hidden" not in str(report)


@pytest.mark.parametrize("name", ["format-2", "format-5-flags-on", "format-6-flags-off"])
def test_an_expired_ca_prevents_the_upgrade(tmp_path, expired_ca, name):
    data, key = unpack(name, tmp_path), tmp_path / name / "master.key"
    settings = expired_ca | ({"encryption.key_file": key} if key.exists() else {})
    before = files_of(data)
    [refusal] = check(data, *options(settings), status=1)["refusals"]
    assert OLD_CA in refusal
    config = tmp_path / "isthmus.toml"
    config.write_text(f'data_dir = "{data}"')
    code, printed = run("check", config, *options(settings))
    assert (code, refusal in printed) == (1, True), printed
    assert refusal in refused_start(Standalone(data, settings))
    assert files_of(data) == before


def test_a_renewed_ca_does_not_prevent_it(tmp_path):
    pki = Factories(tmp_path)
    expired = pki.factory(valid_s=EXPIRED)
    settings = pki.trusting(pki.ca, expired, pki.factory(key=expired.key))
    assert check(unpack("format-2", tmp_path), *options(settings))["refusals"] == []


def test_a_ca_that_admitted_nobody_does_not_prevent_it(tmp_path, expired_ca):
    data = unpack("format-6-flags-on", tmp_path)
    assert check(data, *options(expired_ca))["refusals"] == []
    with Standalone(data, expired_ca):
        assert check(data)["format"] == 7


def test_new_data_starts_with_an_expired_ca_and_has_nothing_to_upgrade(tmp_path, expired_ca):
    with encrypted_broker(tmp_path / "new", expired_ca) as broker:
        broker.restart()
        key = broker.settings["encryption.key_file"]
        code, printed = run("upgrade", "check", broker.data_dir, "--key-file", key)
        assert (code, "already in this release's format" in printed) == (0, True), printed


@pytest.mark.soak
@pytest.mark.heavy
def test_the_previous_release_opens_data_whose_upgrade_was_refused(old, expired_ca):
    permit(old, "anna")
    old.stop()
    assert OLD_CA in refused_start(Standalone(old.data_dir, expired_ca))
    assert api(old.start(), "GET", "users/anna")[0] == 200


@pytest.mark.soak
@pytest.mark.heavy
def test_routes_and_users_to_review(old):
    permit(old, "O=Works,%20CN=device-7")
    permit(old, "sensor", configure="^own", write=r"^(own|amq\.topic$)", read="^own")
    keys = {"exchange": "amq.topic", "write": r"^readings\.", "read": ".*"}
    api(old, "PUT", "topic-permissions/%2F/sensor", keys)
    dead_letters = {"x-dead-letter-exchange": "amq.topic"}
    with connect(old) as connection:
        channel = connection.channel()
        for prefix in "own", "other":
            channel.exchange_declare(f"{prefix}.bound", durable=True)
            channel.exchange_bind("amq.topic", f"{prefix}.bound")
            alternate = {"alternate-exchange": "amq.topic"}
            channel.exchange_declare(f"{prefix}.alternate", durable=True, arguments=alternate)
            for key in "readings.late", "admin.reboot":
                arguments = dead_letters | {"x-dead-letter-routing-key": key}
                channel.queue_declare(f"{prefix}.{key}", durable=True, arguments=arguments)
    for name, definition in ("moves", {"dead-letter-exchange": "own.bound"}), ("expires", {"expires": 10**9}):
        api(old, "PUT", f"policies/%2F/{name}", {"pattern": "^payroll$", "definition": definition})
    found = details(check(old.data_dir), "review")
    assert "'CN=device-7,O=Works'" in found.pop("user 'O=Works, CN=device-7'")
    assert set(found) == {
        "exchange 'own.bound' in vhost '/'",
        "exchange 'own.alternate' in vhost '/'",
        "queue 'own.admin.reboot' in vhost '/'",
    }
    assert all("user 'sensor'" in detail for detail in found.values())
    api(old, "PUT", "users/sensor/tags", {"tags": ["policymaker"]})
    policies = [it for it in details(check(old.data_dir), "review") if it.startswith("policy")]
    assert policies == ["policy 'moves' in vhost '/'"]


@pytest.mark.soak
@pytest.mark.heavy
def test_it_reads_a_busy_broker_without_disturbing_it(old):
    old.settings |= {"storage.segment_bytes": "1 MiB", "storage.checkpoint_after_bytes": "4 MiB"}
    old.restart()
    is_done, confirmed = threading.Event(), []

    def publish():
        with connect(old) as connection:
            channel = connection.channel()
            channel.queue_declare("load", durable=True, arguments={"x-queue-type": "quorum"})
            channel.confirm_delivery()
            while not is_done.is_set():
                channel.basic_publish("", "load", bytes(20_000))
                confirmed.append(1)

    publisher = threading.Thread(target=publish)
    publisher.start()
    try:
        for _ in range(20):
            assert check(old.data_dir)["format"] == 6
    finally:
        is_done.set()
        publisher.join()
    old.restart()
    with connect(old) as connection:
        assert connection.channel().queue_declare("load", passive=True).method.message_count == len(confirmed)
