"""Runs the Node.js clients' tests against the broker under test."""

import os
import subprocess
from pathlib import Path

import pytest

NODE_TESTS = Path(__file__).resolve().parents[2] / "clients" / "node"
# They mostly take a few seconds; a machine with other work may take ten times as long.
WITHIN_S = 100

pytestmark = pytest.mark.timeout(WITHIN_S + 10)


def run(script, environment):
    """Runs the tests of a script; they all pass."""
    ran = subprocess.run(
        ["node", "--test", "--test-reporter=spec", script], cwd=NODE_TESTS, timeout=WITHIN_S,
        check=False, text=True, env=os.environ | environment, stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT)
    print(ran.stdout)
    assert ran.returncode == 0, ran.stdout


def test_amqplib(transport):
    environment = {"ISTHMUS_TEST_URL": transport.url.removesuffix("//")}
    if transport.certificates:
        environment["ISTHMUS_TEST_CA"] = str(transport.certificates / "ca.pem")
    if transport.is_mutual:
        environment["ISTHMUS_TEST_CERTIFICATE"] = str(transport.certificates / "client.pem")
        environment["ISTHMUS_TEST_KEY"] = str(transport.certificates / "client.key")
    run("amqplib.test.js", environment)


def test_mqtt_js(isthmus):
    run("mqtt.test.js", {
        "ISTHMUS_TEST_MQTT": f"mqtt://127.0.0.1:{isthmus.ports['mqtt']}",
        "ISTHMUS_TEST_MQTT_WS": f"ws://127.0.0.1:{isthmus.ports['any']}/mqtt",
    })


def test_console_client(isthmus):
    page = f"http://127.0.0.1:{isthmus.ports['http']}/"
    run("console-mqtt.test.js", {"ISTHMUS_TEST_CONSOLE": page})
