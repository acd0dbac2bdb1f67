"""An import warns about each behaviour flag that it disables."""

import json
import re
import subprocess

import pytest

from broker import Broker, binary
from test_management import ask

FLAG = "policy-permissions"


@pytest.fixture
def file(tmp_path):
    """Definitions that disable only FLAG: the last entry of a flag applies."""
    entries = [(FLAG, False), ("typed-selectors", False), ("typed-selectors", True)]
    flags = [{"name": name, "enabled": enabled} for name, enabled in entries]
    path = tmp_path / "definitions.json"
    path.write_text(json.dumps({"behaviours": flags}))
    return path


def printed_flags(*words):
    done = subprocess.run([binary(), *words], capture_output=True, text=True, check=True)
    return re.findall(r"warning: .* the behaviour flag ([\w-]+)", done.stderr)


def logged_flags(broker):
    return re.findall(r'WARN.*disables a behaviour flag.*flag="?([\w-]+)', broker.log())


def disabled_flags(broker):
    return [flag["name"] for flag in ask(broker, "GET", "behaviours").json if not flag["enabled"]]


def test_only_the_import_that_disables_a_flag_warns(tmp_path, file):
    with Broker(tmp_path / "data") as broker:
        url = f"http://127.0.0.1:{broker.ports['http']}"
        command = ["definitions", "import", file, "--url", url]
        assert printed_flags(*command, "--vhost", "/") == []
        assert disabled_flags(broker) == []
        first, second = printed_flags(*command, "--strict"), printed_flags(*command)
        assert disabled_flags(broker) == [FLAG]
        broker.stop()
    assert (first, second) == ([FLAG], [])
    assert logged_flags(broker) == [FLAG]


def test_an_import_at_startup_warns(tmp_path, file):
    with Broker(tmp_path / "data", {"definitions.file": str(file)}) as broker:
        assert disabled_flags(broker) == [FLAG]
        assert logged_flags(broker) == [FLAG]


def test_check_warns_about_the_configured_file(tmp_path, file):
    config = tmp_path / "isthmus.toml"
    config.write_text(f'data_dir = "{tmp_path}/data"\n[definitions]\nfile = "{file}"\n')
    assert printed_flags("check", config) == [FLAG]
