"""`isthmus serve --ephemeral`."""

import json
import os
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from broker import binary
from helpers import eventually

SERVE = [str(binary()), "serve", "--ephemeral"]


@pytest.fixture
def start(tmp_path):
    processes = []

    def start(command=SERVE):
        environment = os.environ | {"TMPDIR": str(tmp_path)}
        processes.append(subprocess.Popen(command, stdout=subprocess.PIPE, env=environment))
        return processes[-1], json.loads(processes[-1].stdout.readline())

    yield start
    for process in processes:
        with process:
            process.kill()


def test_brokers_run_side_by_side_and_delete_their_data(start, tmp_path):
    brokers = {stop: start() for stop in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP)}
    for stop, (process, ready) in brokers.items():
        assert set(ready["endpoints"]) == {"amqp", "mqtt", "stomp", "stream", "any", "http", "aws"}
        for endpoint in ready["endpoints"].values():
            assert endpoint["host"] == "127.0.0.1"
            socket.create_connection((endpoint["host"], endpoint["port"])).close()
        assert Path(ready["data_dir"]) in tmp_path.iterdir()
        process.send_signal(stop)
        assert (process.wait(), process.stdout.read()) == (0, b"")
    assert not list(tmp_path.iterdir())


def test_it_stops_when_its_parent_is_killed(start):
    parent, ready = start(["sh", "-c", '"$@" & wait', "sh", *SERVE, "--set=listeners.mqtt=off"])
    assert "mqtt" not in ready["endpoints"]
    parent.kill()
    eventually(lambda: not Path(ready["data_dir"]).exists(), 30)


def test_a_configured_data_directory_is_rejected_and_kept(tmp_path):
    result = subprocess.run(
        [*SERVE, "--data-dir", tmp_path],
        env={"TMPDIR": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 1
    assert "data_dir: conflicts with --ephemeral" in result.stderr
    assert not list(tmp_path.iterdir())
