"""The web console in Debian's Chromium."""

import os
import subprocess
from pathlib import Path

import pytest

from broker import Broker

NODE_TESTS = Path(__file__).resolve().parents[2] / "clients" / "node"


@pytest.mark.browser
@pytest.mark.timeout(180)
@pytest.mark.parametrize("tests", ["console", "stories"])
def test_console(tmp_path, tests):
    with Broker(tmp_path / "data") as broker:
        environment = {
            "ISTHMUS_TEST_CONSOLE": f"http://127.0.0.1:{broker.ports['http']}/",
            "ISTHMUS_TEST_URL": "amqp://guest:guest@{}:{}".format(*broker.amqp),
        }
        ran = subprocess.run(
            ["node", "--test", "--test-reporter=spec", f"browser/{tests}.test.js"], cwd=NODE_TESTS,
            timeout=150, text=True, env=os.environ | environment, stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT)
        assert ran.returncode == 0, ran.stdout
