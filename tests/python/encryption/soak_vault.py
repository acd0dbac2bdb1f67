"""Master keys in a real Vault. Part of `make soak`; run it through support/namespace.py."""

import json
import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from broker import Broker
from encrypted import files_of, files_with, key_file, peek, publish, refused_start, run
from helpers import eventually
from key_service import health, master_keys, url_of, wait_for_log
from ports import Ports

pytestmark = pytest.mark.soak_only

ROOT = Path(__file__).resolve().parents[3]
BODY = b"a confidential body"


def program():
    if found := shutil.which("vault"):
        return found
    prefix = subprocess.check_output([ROOT / "tools/build/conda-install", "vault"], text=True)
    return Path(prefix.strip()) / "bin/vault"


class Vault:
    """A development server with TLS."""

    def __init__(self, directory, port):
        self.program, self.address = program(), f"https://127.0.0.1:{port}"
        self.ca, self.log = directory / "vault-ca.pem", directory / "log"
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(directory), "VAULT_TOKEN": "root",
                            "VAULT_ADDR": self.address}
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                [self.program, "server", "-dev-tls", f"-dev-tls-cert-dir={directory}",
                 "-dev-root-token-id=root", f"-dev-listen-address=127.0.0.1:{port}"],
                env=self.environment, stdout=log, stderr=log)

    def __call__(self, *words, stdin=None):
        environment = self.environment | {"VAULT_CACERT": str(self.ca), "VAULT_FORMAT": "json"}
        return subprocess.check_output([self.program, *words], env=environment, input=stdin, text=True)

    def unseal(self):
        self("operator", "unseal", re.search(r"Unseal Key: (\S+)", self.log.read_text())[1])

    def token(self, key):
        """A token with the guide's policy."""
        guide = (ROOT / "docs/guides/encryption.md").read_text()
        policy = re.search(r"```hcl\n(.*?)```", guide, re.DOTALL)[1].replace("isthmus", key)
        self("policy", "write", key, "-", stdin=policy)
        return json.loads(self("token", "create", f"-policy={key}"))["auth"]["client_token"]


@pytest.fixture(scope="module")
def vault(tmp_path_factory):
    with Ports() as ports:
        vault = Vault(tmp_path_factory.mktemp("vault"), ports.take(1)[0])
        try:
            eventually(lambda: "Root Token" in vault.log.read_text(), 100)
            vault("secrets", "enable", "transit")
            yield vault
        finally:
            vault.process.kill()
            vault.process.wait()


@pytest.fixture
def token(vault, name, tmp_path):
    """The file with a token for the new key `name`."""
    vault("write", "-f", f"transit/keys/{name}")
    return key_file(tmp_path / "token", vault.token(name))


@pytest.fixture
def broker(vault, token, name, tmp_path):
    """A running broker with one message, and a fixed HTTP port."""
    with Ports() as ports:
        settings = {"encryption.vault_address": vault.address, "encryption.vault_key": name,
                    "encryption.vault_token_file": token, "encryption.vault_ca_file": vault.ca,
                    "encryption.timeout": "60s", "listeners.http": f"127.0.0.1:{ports.take(1)[0]}"}
        with Broker(tmp_path / "data", settings) as broker:
            publish(broker, "q", BODY)
            yield broker


def test_a_start_waits_for_the_token_and_for_a_sealed_vault(vault, broker, token):
    assert broker.stop() == 0
    assert not files_with(broker.data_dir, BODY)
    before, saved = files_of(broker.data_dir), token.rename(token.with_name("saved"))
    broker.begin_start()
    assert "vault_token_file: cannot read" in wait_for_log(broker, "waiting for the key service")
    assert broker.stop() == 0
    saved.rename(token)
    vault("operator", "seal")
    try:
        broker.begin_start()
        assert "Vault is sealed" in wait_for_log(broker, "waiting for the key service")
        assert (health(broker, "live")[0], health(broker, "ready")[0]) == (200, 503)
        assert files_of(broker.data_dir) == before
    finally:
        vault.unseal()
    assert peek(broker.end_start(), "q") == [BODY]
    assert token.read_text().strip() not in broker.log()


def test_a_bad_token_and_a_mistyped_key_are_refused(vault, broker, token, name):
    assert broker.stop() == 0
    broker.settings["encryption.vault_key"] = "mistyped"
    assert "permission denied" in refused_start(broker)
    key_file(token, "root")
    assert "has no key mistyped" in refused_start(broker)
    assert "mistyped" not in vault("list", "transit/keys")
    broker.settings["encryption.vault_key"] = name
    key_file(token, "not-a-valid-one")
    error = refused_start(broker)
    assert f"vault:transit/{name}:v1" in error and "403" in error and "not-a-valid-one" not in error


def test_old_versions_can_be_retired_after_a_rotation(vault, broker, token, name, tmp_path):
    assert run("backup", url_of(broker), tmp_path / "backup")[0] == 0
    vault("write", "-f", f"transit/keys/{name}/rotate")
    vault("token", "revoke", token.read_text().strip())
    key_file(token, vault.token(name))
    code, printed = run("encryption", "rotate-master-key", url_of(broker))
    assert code == 0 and master_keys(broker) == {f"vault:transit/{name}:v2"}, printed
    vault("write", f"transit/keys/{name}/config", "min_decryption_version=2")
    assert peek(broker.restart(), "q") == [BODY]
    assert broker.stop() == 0
    broker.data_dir = tmp_path / "backup"
    assert f"vault:transit/{name}:v1" in refused_start(broker)


def test_a_hung_vault_affects_neither_clients_nor_a_stop(vault, broker):
    broker.settings["encryption.rotate_data_key_after"] = "1s"
    broker.restart()
    vault.process.send_signal(signal.SIGSTOP)
    try:
        port = int(vault.address.rpartition(":")[2])
        established = f" 0100007F:{port:04X} 01 "
        eventually(lambda: established in Path("/proc/net/tcp").read_text(), 60)
        publish(broker, "q", BODY)
        assert broker.stop() == 0
    finally:
        vault.process.send_signal(signal.SIGCONT)
    assert peek(broker.start(), "q") == [BODY, BODY]


def test_keys_and_sources_change(vault, broker, token, name, tmp_path):
    key_file(token, "root")
    vault("secrets", "enable", "-path=eu/transit", "transit")
    vault("write", "-f", "eu/transit/keys/other")
    broker.settings |= {"encryption.vault_mount": "eu/transit/", "encryption.vault_key": "other"}
    assert master_keys(broker.restart()) == {"vault:eu/transit/other:v1"}
    broker.settings |= {"encryption.key_file": key_file(tmp_path / "k"), "encryption.source": "file"}
    assert master_keys(broker.restart()).pop().startswith("file:")
    broker.settings |= {"encryption.source": "vault", "encryption.vault_mount": None,
                        "encryption.vault_key": name}
    assert master_keys(broker.restart()) == {f"vault:transit/{name}:v1"}
    assert peek(broker, "q") == [BODY]
