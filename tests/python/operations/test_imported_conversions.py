"""An import converts the definitions of an earlier release, and says so."""

import json
import subprocess

import pytest

from broker import Broker, binary
from test_management import ask

POLICY = "policy 'retries' in vhost '/'"


@pytest.fixture
def file(tmp_path):
    """A policy that applied to classic queues in its release, despite its `delivery-limit`."""
    definition = {"delivery-limit": 5, "dead-letter-exchange": "amq.fanout"}
    policy = {"vhost": "/", "name": "retries", "pattern": "^jobs$", "apply-to": "queues"}
    document = {
        "product_name": "Isthmus",
        "product_version": "0.5.0",
        "behaviours": [{"name": "policy-queue-types", "enabled": False}],
        "policies": [policy | {"definition": definition}],
        "queues": [{"vhost": "/", "name": "jobs", "durable": True}],
    }
    path = tmp_path / "definitions.json"
    path.write_text(json.dumps(document))
    return path


def run(*words):
    return subprocess.run([binary(), *words], capture_output=True, text=True, check=True)


def assert_converted(broker):
    effective = ask(broker, "GET", "queues/%2F/jobs").json["effective_policy_definition"]
    assert effective["dead-letter-exchange"] == "amq.fanout"
    assert "behaviours" not in ask(broker, "GET", "definitions").json
    broker.stop()
    assert any("upgrade: converted" in line and POLICY in line for line in broker.log().splitlines())


def test_the_preview_and_the_import_name_each_conversion(tmp_path, file):
    with Broker(tmp_path / "data") as broker:
        url = f"http://127.0.0.1:{broker.ports['http']}"
        command = ["definitions", "import", file, "--url", url]
        conversions = json.loads(run(*command, "--dry-run", "--json").stdout)["conversions"]
        assert ("convert", POLICY) in [(one["action"], one["object"]) for one in conversions]
        assert f"converted: {POLICY}: " in run(*command, "--dry-run").stdout
        assert ask(broker, "GET", "policies").json == []
        assert f"converted: {POLICY}: " in run(*command, "--strict").stderr

        export = tmp_path / "export.json"
        run("definitions", "export", export, "--url", url)
        assert "converted" not in run("definitions", "import", export, "--url", url).stderr
        assert_converted(broker)


def test_an_import_at_startup_is_converted(tmp_path, file):
    with Broker(tmp_path / "data", {"definitions.file": str(file)}) as broker:
        assert_converted(broker)


def test_check_names_the_conversions_of_the_configured_file(tmp_path, file):
    config = tmp_path / "isthmus.toml"
    config.write_text(f'data_dir = "{tmp_path}/data"\n[definitions]\nfile = "{file}"\n')
    assert POLICY in run("check", config).stderr
