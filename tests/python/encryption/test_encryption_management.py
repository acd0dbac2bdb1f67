"""Operating encryption at rest: the management API, the CLI, metrics, findings and the console."""

import json
import os
import re
import stat
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from broker import Broker, binary
from cluster import STABLE_LEADER, Cluster
from encrypted import key_file
from helpers import eventually
from test_management import ask

NODE_TESTS = Path(__file__).resolve().parents[2] / "clients" / "node"
# Findings and metrics reuse a status for up to 15 s.
REUSED_S = 60


def run(*words: object) -> subprocess.CompletedProcess[str]:
    command = [str(binary()), *map(str, words)]
    return subprocess.run(command, capture_output=True, text=True, timeout=100, check=False)


def cli(broker: Broker, *words: object) -> subprocess.CompletedProcess[str]:
    return run(*words, "--url", f"http://127.0.0.1:{broker.ports['http']}")


def printed(done: subprocess.CompletedProcess[str], code: int = 0) -> str:
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout


def generate_key(file: Path) -> str:
    """Returns the key's name."""
    return str(json.loads(printed(run("encryption", "generate-key", file, "--json")))["master_key"])


def api(broker: Broker, path: str) -> Any:
    answer = ask(broker, "GET", path)
    assert answer.status == 200, answer.json
    return answer.json


def post(broker: Broker, key: str, body: object = None, user: str = "guest:guest") -> Any:
    return ask(broker, "POST", f"encryption/rotate-{key}-key", body, user=user)


def settled(broker: Broker) -> Any:
    """The status of the clients' node, which is the last, once all files are converted."""
    return json.loads(printed(cli(broker, "encryption", "status", "--wait", "--json")))["nodes"][-1]


def findings(broker: Broker, expected: set[str]) -> dict[str, Any]:
    """Waits until exactly these findings about encryption are reported."""
    deadline = time.monotonic() + REUSED_S
    while True:
        listed = api(broker, "findings")["findings"]
        found = {one["kind"]: one for one in listed if re.search("encryption|key_", one["kind"])}
        if set(found) == expected:
            return found
        assert time.monotonic() < deadline, found
        time.sleep(0.1)


def metrics(broker: Broker) -> dict[str, int]:
    pairs = re.findall(r"^isthmus_encryption_(\w+) (\d+)$", broker.get("/metrics")[1], re.MULTILINE)
    return {name: int(value) for name, value in pairs}


@pytest.fixture
def master(tmp_path: Path) -> Path:
    generate_key(tmp_path / "master.key")
    return tmp_path / "master.key"


@pytest.fixture
def encrypted(tmp_path: Path, master: Path) -> Iterator[Broker]:
    with Broker(tmp_path / "data", {"encryption.key_file": master}) as broker:
        yield broker


def test_generate_key_writes_a_private_file_and_never_overwrites(tmp_path: Path) -> None:
    first, second = tmp_path / "first", tmp_path / "second"
    output = printed(run("encryption", "generate-key", first))
    key = first.read_text()
    assert re.fullmatch(r"[0-9a-f]{64}\n", key)
    assert key.strip() not in output
    assert stat.S_IMODE(first.stat().st_mode) == 0o600
    assert generate_key(second) not in output
    assert second.read_text() != key

    again = run("encryption", "generate-key", first)
    assert (again.returncode, first.read_text()) == (1, key)
    assert "the file exists" in again.stderr
    assert run("encryption", "generate-key", tmp_path / "missing" / "key").returncode == 1


@pytest.mark.single_node("needs a broker without encryption at rest")
def test_a_plain_broker_says_so_and_refuses_rotations(isthmus: Broker) -> None:
    (node,) = api(isthmus, "encryption")["nodes"]
    assert (node["state"], node["keys"], node["encrypted_bytes"]) == ("plain", [], 0)
    assert node["plain_bytes"] > 0
    assert "generate-key" in printed(cli(isthmus, "encryption"))
    checked = cli(isthmus, "encryption", "status", "--wait", "--check")
    assert checked.returncode == 1 and "not all data is encrypted" in checked.stderr
    assert re.search(r"^encryption +off$", cli(isthmus, "status").stdout, re.MULTILINE)
    assert metrics(isthmus) == {"enabled": 0}
    for key in "data", "master":
        refused = post(isthmus, key)
        assert refused.status == 412
        assert "not encrypted" in refused.json["reason"]
        assert [one["rotated"] for one in refused.json["nodes"]] == [False]
    refused = cli(isthmus, "encryption", "rotate-data-key")
    assert (refused.returncode, refused.stdout) == (1, "")
    assert "configure a master key" in refused.stderr


def test_only_administrators_rotate_and_rotations_are_audited(encrypted: Broker) -> None:
    before = settled(encrypted)
    for tag in "management", "monitoring":
        assert ask(encrypted, "PUT", f"users/{tag}", {"password": "x", "tags": tag}).status == 201
        for key in "data", "master":
            assert post(encrypted, key, user=f"{tag}:x").status == 403
    assert ask(encrypted, "GET", "encryption", user="management:x").status == 403
    assert ask(encrypted, "GET", "encryption", user="monitoring:x").status == 200
    assert before["name"] in post(encrypted, "data", {"node": "nobody"}).json["reason"]
    assert post(encrypted, "data", {"nodes": [1]}).status == 400
    assert settled(encrypted)["keys"][0]["id"] == before["keys"][0]["id"]

    for key in "data", "master":
        assert post(encrypted, key, {"node": before["name"]}).status == 200
    changes = [(one["user"], one["changes"][0]) for one in api(encrypted, "activity")]
    rotations = [(user, one["kind"], one["name"]) for user, one in changes if "key" in one["kind"]]
    assert rotations[:2] == [("guest", f"{key}_key", before["name"]) for key in ("master", "data")]
    eventually(lambda: "master_key" in encrypted.log() and "data_key" in encrypted.log())


@pytest.mark.single_node("blocks one node's page files, and compares its keys, metrics and backup")
def test_a_data_key_rotation_shows_its_progress_and_errors(
    encrypted: Broker, master: Path, tmp_path: Path
) -> None:
    stream = {"durable": True, "arguments": {"x-queue-type": "stream"}}
    assert ask(encrypted, "PUT", "queues/%2F/events", stream).status == 201
    message = {"routing_key": "events", "payload": "x" * 2_000_000, "properties": {}}
    assert ask(encrypted, "POST", "exchanges/%2F/amq.default/publish", message).status == 200
    (first,) = settled(encrypted)["keys"]
    # Its checkpoint moves the stream into a page file.
    rotated = cli(encrypted, "encryption", "rotate-data-key", "--wait", "--json")
    ((second,),) = (node["keys"] for node in json.loads(printed(rotated))["nodes"])
    assert second["id"] != first["id"]

    # A directory under the name of the replacement makes the rewrite fail.
    obstacles = [file.with_suffix(".pag.tmp") for file in encrypted.data_dir.glob("*.pag")]
    assert obstacles
    for obstacle in obstacles:
        obstacle.mkdir()
    failed = printed(cli(encrypted, "encryption", "rotate-data-key", "--wait"), 1)
    assert re.search(r"re-encrypting, \d\d?% done.*error: .*\.pag\.tmp", failed, re.DOTALL)
    (node,) = api(encrypted, "encryption")["nodes"]
    old, third = node["keys"]
    assert (old["id"], old["active"], third["active"]) == (second["id"], False, True)
    assert f"the data key is now {third['id']}" in failed
    assert node["remaining_bytes"] == old["bytes"] > 2_000_000
    assert ".pag.tmp" in findings(encrypted, {"encryption_failing"})["encryption_failing"]["reason"]
    eventually(lambda: metrics(encrypted)["remaining_bytes"] > 2_000_000, REUSED_S)

    for obstacle in obstacles:
        obstacle.rmdir()
    eventually(lambda: api(encrypted, "encryption")["nodes"][0]["error"] is None, REUSED_S)
    node = settled(encrypted)
    assert (node["state"], node["percent_done"], node["plain_files"]) == ("encrypted", 100, 0)
    assert [(key["id"], key["bytes"]) for key in node["keys"]] == [
        (third["id"], node["encrypted_bytes"])
    ]
    expected = {"enabled": 1, "plain_bytes": 0, "remaining_bytes": 0}
    expected["data_key_created_timestamp_seconds"] = third["created_at"] // 1000
    eventually(lambda: metrics(encrypted).items() >= expected.items(), REUSED_S)
    assert metrics(encrypted)["encrypted_bytes"] > 2_000_000
    line = re.compile(r"^encryption +encrypted$", re.MULTILINE)
    eventually(lambda: line.search(cli(encrypted, "status").stdout), REUSED_S)
    backup = printed(cli(encrypted, "backup", tmp_path / "backup"))
    assert f"a restore needs master key {third['master_key']}" in backup
    printed(cli(encrypted, "encryption", "status", "--check"))
    shown = json.dumps([node, api(encrypted, "nodes")]) + failed + encrypted.log()
    assert master.read_text().strip() not in shown


def test_changes_of_the_key_file_are_reported_until_the_rotation(
    encrypted: Broker, master: Path, tmp_path: Path
) -> None:
    (before,) = settled(encrypted)["keys"]
    name = generate_key(tmp_path / "next.key")
    old, new = (file.read_text().strip() for file in (master, tmp_path / "next.key"))
    key_file(master, new, old)
    assert name in findings(encrypted, {"master_key_unused"})["master_key_unused"]["reason"]
    key_file(master, new)
    missing = findings(encrypted, {"master_key_missing"})["master_key_missing"]
    assert missing["severity"] == "urgent"
    assert before["master_key"] in printed(cli(encrypted, "encryption", "status"), 1)

    for word in "now", "still":
        assert f"is {word} {name}" in printed(cli(encrypted, "encryption", "rotate-master-key"))
    findings(encrypted, set())
    (after,) = settled(encrypted.restart())["keys"]
    assert (after["id"], after["master_key"]) == (before["id"], name)


@pytest.mark.heavy
def test_a_cluster_with_a_plain_node_and_a_node_that_is_down(
    tmp_path: Path, master: Path
) -> None:
    with_key = {number: {"encryption.key_file": master} for number in (1, 2)}
    with Cluster(tmp_path, STABLE_LEADER, own_settings=with_key) as cluster:
        cluster.transfer(1)
        standby = cluster.nodes[2]

        def states() -> list[tuple[int, str]]:
            answer: Any = ask(standby, "GET", "encryption").json
            return [(node["node"], node["state"]) for node in answer.get("nodes", [])]

        def keys() -> list[str]:
            return [node["keys"][-1]["id"] for node in api(standby, "encryption")["nodes"][:2]]

        eventually(lambda: states() == [(1, "encrypted"), (2, "encrypted"), (3, "plain")], 60)
        mixed = findings(standby, {"encryption_mixed"})["encryption_mixed"]
        assert mixed["reason"].endswith("not encrypted on isthmus-3@127.0.0.1.")
        first = keys()
        printed(cli(standby, "encryption", "rotate-data-key", "--node", 2, "--wait"))
        second = keys()
        assert [old == new for old, new in zip(first, second, strict=True)] == [True, False]
        partial = post(standby, "master")
        assert partial.status == 412
        assert partial.json["reason"].startswith("rotated on 2 of 3 nodes; isthmus-3@127.0.0.1: ")

        cluster.kill(3)
        eventually(lambda: states() == [(1, "encrypted"), (2, "encrypted"), (3, "unreachable")])
        assert "unreachable" in printed(cli(standby, "encryption", "status", "--wait"), 1)
        partial = post(standby, "data")
        assert partial.status == 502
        assert [node["data_key"] for node in partial.json["nodes"]] == [*keys(), None]
        assert not set(keys()) & set(second)


@pytest.mark.browser
@pytest.mark.timeout(240)
def test_the_console(encrypted: Broker) -> None:
    console = {"ISTHMUS_TEST_CONSOLE": f"http://127.0.0.1:{encrypted.ports['http']}/"}
    ran = subprocess.run(
        ["node", "--test-reporter=spec", "browser/encryption.test.js"],
        cwd=NODE_TESTS,
        env=os.environ | console,
        capture_output=True,
        text=True,
        timeout=220,
        check=False,
    )
    printed(ran)
