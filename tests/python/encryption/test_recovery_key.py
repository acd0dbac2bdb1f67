"""The recovery key opens data and backups whose master key is lost."""

import json
from pathlib import Path

import pytest

from broker import Broker
from encrypted import encrypted_broker, files_of, key_file, peek, publish, refused_start, run
from key_service import url_of

SETTING = "encryption.recovery_public_key"

pytestmark = pytest.mark.single_node("changes one node's keys and inspects its files")


def succeeds(*words: object) -> str:
    code, printed = run(*words)
    assert code == 0, printed
    return printed


def generate(file: Path) -> str:
    return json.loads(succeeds("encryption", "generate-recovery-key", file, "--json"))["public_key"]


def test_it_survives_rotations_and_leads_to_a_new_master_key(tmp_path: Path) -> None:
    private, backup = tmp_path / "recovery.key", tmp_path / "backup"
    public, recovery = generate(private), ("--recovery-key-file", private)
    new = key_file(tmp_path / "new.key")
    with encrypted_broker(tmp_path) as broker:
        publish(broker, "q", b"before")
        broker.settings[SETTING] = public
        succeeds("encryption", "rotate-data-key", "--wait", url_of(broker.restart()))
        key_file(tmp_path / "master.key")
        assert "--skip-key-check" in run("backup", url_of(broker), backup)[1]
        succeeds("encryption", "rotate-master-key", url_of(broker))
        publish(broker, "q", b"after")
        assert public[:25] in succeeds("encryption", "status", "--check", url_of(broker))
        assert public[:25] in succeeds("backup", url_of(broker), backup)
        assert "in use" in run("storage", "rekey", broker.data_dir, *recovery, "--key-file", new)[1]
        broker.kill()
    key_file(tmp_path / "master.key")
    assert "isthmus storage rekey" in refused_start(broker)
    assert "NOT checked" not in succeeds("storage", "verify", backup, *recovery)
    # After a crash, the end of the log may be unverified.
    assert run("storage", "salvage", broker.data_dir, tmp_path / "salvaged", *recovery)[0] in (0, 1)
    for name in ("KEYS", "KEYS.copy"):
        (broker.data_dir / name).unlink()
    for directory in (broker.data_dir, backup, tmp_path / "salvaged"):
        succeeds("storage", "rekey", directory, *recovery, "--key-file", new)
        with Broker(directory, {"encryption.key_file": new, SETTING: public}) as recovered:
            assert peek(recovered, "q") == [b"before", b"after"]


def test_it_can_be_changed_and_removed(tmp_path: Path) -> None:
    first, second, new = tmp_path / "first", tmp_path / "second", key_file(tmp_path / "new.key")

    def refusal(private: Path) -> str:
        before = files_of(broker.data_dir)
        options = ("--recovery-key-file", private, "--key-file", new)
        code, printed = run("storage", "rekey", broker.data_dir, *options)
        assert (code, files_of(broker.data_dir)) == (2, before)
        return printed

    settings = {SETTING: generate(first), "storage.segment_bytes": "1 MiB"}
    with encrypted_broker(tmp_path, settings) as broker:
        file = broker.data_dir / "KEYS.recovery"
        outdated = file.read_bytes()
        succeeds("encryption", "rotate-data-key", "--wait", url_of(broker))
        broker.stop()
        # As after a rotation by an earlier release.
        file.write_bytes(outdated)
        assert "data key" in refusal(first)
        assert "outdated" in succeeds("storage", "verify", broker.data_dir)
        broker.settings[SETTING] = generate(second)
        broker.start().stop()
        assert "wrong recovery key" in refusal(first)
        succeeds("storage", "verify", broker.data_dir, "--recovery-key-file", second)
        del broker.settings[SETTING]
        broker.start().stop()
        assert "no recovery key" in refusal(second)


def test_a_mistyped_or_useless_public_key_is_refused(tmp_path: Path) -> None:
    public, config = generate(tmp_path / "private"), tmp_path / "isthmus.toml"
    private = (tmp_path / "private").read_text().strip()
    mistyped = public[:20] + ("1" if public[20] == "0" else "0") + public[21:]
    for value, reason in (mistyped, "exactly"), (private, "exactly"), (public, "needs a master"):
        config.write_text(f'{SETTING} = "{value}"\n')
        code, printed = run("check", config)
        assert (code, reason in printed, private in printed) == (1, True, False), printed
