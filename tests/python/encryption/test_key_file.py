"""The key file, refused starts, `isthmus check` and `isthmus storage` on encrypted data."""

import base64
import json
import re
import shutil
from pathlib import Path

import pytest

from broker import Broker
from encrypted import (
    encrypted_broker,
    files_of,
    key_file,
    new_key,
    peek,
    publish,
    refused_start,
    run,
)
from helpers import eventually
from key_service import stored_keys, url_of

BODY = b"a confidential body " * 500
# The polynomial of CRC32C. XOR with it changes data, but not its checksum.
KEEPS_CHECKSUM = bytes.fromhex("f176ec0501")

pytestmark = pytest.mark.single_node("changes one node's keys and inspects its files")


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """`data` with one message, its `backup`, and their `master.key`."""
    directory = tmp_path_factory.mktemp("original")
    with encrypted_broker(directory) as broker:
        publish(broker, "q", BODY)
        code, printed = run("backup", url_of(broker), directory / "backup")
        assert code == 0, printed
        assert broker.stop() == 0
    return directory


@pytest.fixture
def broker(original, tmp_path):
    """A stopped broker on a copy of the original."""
    shutil.copytree(original, tmp_path, dirs_exist_ok=True)
    return Broker(tmp_path / "data", {"encryption.key_file": tmp_path / "master.key"})


@pytest.fixture
def key(broker):
    return broker.settings["encryption.key_file"]


def check(directory, section):
    config = directory / "isthmus.toml"
    config.write_text(f'data_dir = "{directory / "data"}"\n[encryption]\n{section}\n')
    return run("check", config, "--strict")


def tamper(path, offset):
    content = bytearray(path.read_bytes())
    for index, byte in enumerate(KEEPS_CHECKSUM):
        content[offset + index] ^= byte
    path.write_bytes(content)


@pytest.mark.parametrize("directory", ["data", "backup"])
@pytest.mark.parametrize("cluster", [
    {},
    {"cluster.node": 1, "cluster.nodes": "1@127.0.0.1:7001", "cluster.listen": "127.0.0.1:0",
     "cluster.tls": "off"},
], ids=["single", "cluster"])
def test_a_wrong_or_missing_key_changes_nothing(broker, key, tmp_path, directory, cluster):
    broker.data_dir = tmp_path / directory
    broker.settings |= cluster
    needed = re.search(r"file:\w{16}", run("storage", "inspect", broker.data_dir)[1])[0]
    key_file(key)
    errors = [refused_start(broker)]
    key.unlink()
    errors.append(refused_start(broker))
    broker.settings["encryption.key_file"] = None
    errors.append(refused_start(broker))
    assert f"wrong master key: the data needs {needed}" in errors[0]
    assert f"encryption.key_file: cannot read {key}" in errors[1]
    assert f"needs master key {needed}, and no other key" in errors[1]
    assert f"master key {needed}, but no master key is configured" in errors[2]
    assert not any("damage" in error for error in errors)


def test_a_start_changes_to_the_first_key_of_a_file_from_windows(broker, key):
    new, old = new_key(), key.read_text().strip()
    key.write_text(f"# master keys\n\n {new.upper()} \n{old} # previous\n", "utf-16", newline="\r\n")
    with broker:
        assert "encryption at rest is enabled master_key=file:" in broker.log()
        limits = Path(f"/proc/{broker.pid}/limits").read_text()
        assert re.search(r"Max core file size +0 +0 ", limits)
        assert new not in broker.log().lower() and old not in broker.log()
        key_file(key, new)
        assert peek(broker.restart(), "q") == [BODY]


def test_the_data_key_rotates_by_age(broker):
    report = json.loads(run("storage", "inspect", "--json", broker.data_dir)[1])
    first = report["encryption"]["keys"][0]["id"]
    broker.settings["encryption.rotate_data_key_after"] = "1s"
    with broker:
        eventually(lambda: all(each["id"] != first for each in stored_keys(broker)), 60)
        assert peek(broker, "q") == [BODY]


def test_check_tries_the_key_on_the_data(broker, key, tmp_path):
    before, right, section = files_of(broker.data_dir), key.read_text(), f'key_file = "{key}"'
    code, printed = check(tmp_path, section)
    assert code == 0 and re.search(r"master key file:\w+ unlocks", printed), printed
    for content, expected in [
        (new_key(), "wrong master key"),
        (f"{right}\n{right[:40]}", "line 3 has 40 hex digits"),
        (base64.b64encode(bytes.fromhex(right)).decode(), "line 1 is in base64"),
    ]:
        code, printed = check(tmp_path, f'key_file = "{key_file(key, content)}"')
        assert code == 1 and expected in printed and content[:16] not in printed, printed
    assert "no master key is configured" in check(tmp_path, "")[1]
    key_file(key, right).chmod(0o644)
    assert "can be read by other users" in check(tmp_path, section)[1]
    assert files_of(broker.data_dir) == before


def test_check_tries_the_key_without_encrypted_data_too(broker, key, tmp_path):
    (tmp_path / "new").mkdir()
    code, printed = check(tmp_path / "new", f'key_file = "{key}"')
    assert code == 0 and re.search(r"master key file:\w+ works", printed), printed
    assert "generate-key" in check(tmp_path / "new", f'key_file = "{key}.missing"')[1]
    for name in "KEYS", "KEYS.copy":
        (broker.data_dir / name).unlink()
    code, printed = check(tmp_path, f'key_file = "{key}"')
    assert code == 1 and "the file is missing" in printed, printed


def test_a_key_in_the_data_directory_is_refused(broker, key):
    key.symlink_to(key.rename(broker.data_dir / "master.key"))
    assert "is inside the data directory" in refused_start(broker)


@pytest.mark.parametrize(("section", "expected"), [
    ("decrypt = true", "encryption.decrypt: needs the master key"),
    ('source = "kms"\nkey_file = "k"', "encryption.source: needs encryption.kms_key_id"),
    ('key_file = "k"\nkms_key_id = "k"\nkms_region = "r"', "to choose the current master key"),
    ('kms_key_id = "alias/k"', "needs encryption.kms_region"),
    ('kms_key_id = "arn:aws:kms:a:1:key/k"\nkms_region = "b"', "is a key in a"),
    ('kms_region = "r"', "encryption.kms_region: needs encryption.kms_key_id"),
    ('vault_address = "https://vault.example"', "needs encryption.vault_key"),
    ('vault_key = "transit/k"', "must be only the key's name"),
    ('vault_key = "k"\nvault_address = "https://vault.example"', "needs encryption.vault_token_file"),
    ('vault_key = "k"\nvault_address = "http://vault.example"\nvault_token_file = "t"',
     "would send keys unencrypted"),
    ('rotate_data_key_after = "0s"', 'at least 1s, or "off"'),
])
def test_contradictory_settings_are_refused(tmp_path, section, expected):
    code, printed = check(tmp_path, section)
    assert code == 1 and expected in printed, printed


def test_verify_says_what_it_has_checked(broker, key, tmp_path):
    before, configured = files_of(broker.data_dir), f"--set=encryption.key_file={key}"
    for options, is_unlocked in [
        ([], False),
        ([configured, "--no-key"], False),
        ([configured], True),
        (["--key-file", key], True),
    ]:
        code, printed = run("storage", "verify", broker.data_dir, *options)
        assert code == 0 and ("NOT checked" in printed) != is_unlocked, printed
        report = json.loads(run("storage", "inspect", "--json", broker.data_dir, *options)[1])
        encryption = report["encryption"]
        assert (encryption["unlocked"], encryption["plain_bytes"]) == (is_unlocked, 0)
        assert encryption["keys"][0]["bytes"] > len(BODY)
        assert (report["queues"] is not None) == is_unlocked
    code, printed = run("storage", "verify", broker.data_dir, "--key-file", key_file(tmp_path / "k"))
    assert code == 2 and "wrong master key" in printed and "damage" not in printed.lower(), printed
    assert files_of(broker.data_dir) == before


def in_the_body(segment):
    """An offset in the longest record of a segment."""
    content, offset, records = segment.read_bytes(), 4096, []
    while content[offset + 4:offset + 6] == b"IR":
        length = int.from_bytes(content[offset + 8:offset + 12], "little")
        records.append((length, offset))
        offset += 64 + (length + 7) // 8 * 8
    return max(records)[1] + 100


@pytest.mark.parametrize(("directory", "pattern", "offset"), [
    ("data", "log-*.seg", in_the_body),
    ("backup", "checkpoint-*.ckp", lambda _: 160),
    # The creation time of the data key.
    ("data", "KEYS*", lambda _: 35),
], ids=["log", "checkpoint", "keys"])
def test_tampering_is_named(broker, key, tmp_path, directory, pattern, offset):
    broker.data_dir = tmp_path / directory
    files = sorted(broker.data_dir.glob(pattern))
    for path in files:
        tamper(path, offset(path))
    assert run("storage", "verify", broker.data_dir)[0] == 0
    code, printed = run("storage", "verify", broker.data_dir, "--key-file", key)
    assert code == 1 and re.search(rf"{files[0].name}.*tampered with", printed), printed
    broker.begin_start()
    assert broker.end_stop() == 1
    assert re.search(rf"{files[0].name}.*tampered with", broker.output[-1]), broker.log()
