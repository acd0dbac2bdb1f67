"""The wheel's Python package, from source. suite_packages.py tests the installed wheel."""

import os
import subprocess
import sys
from pathlib import Path

from broker import binary

SOURCE = Path(__file__).resolve().parents[3] / "packaging/python"
USER_TESTS = """
import os, signal
import pika, pytest
from isthmus import BrokerError, serve

@pytest.mark.isthmus({"limits.channels_max": 1, "listeners.server_names": ["a.test=mqtt"]})
def test_settings(isthmus):
    with pika.BlockingConnection(pika.URLParameters(isthmus.amqp_url)) as connection:
        connection.channel()
        with pytest.raises(pika.exceptions.NoFreeChannels):
            connection.channel()

def test_cleanup_after_a_kill(isthmus):
    with serve() as second:
        assert second.endpoints["mqtt"] != isthmus.endpoints["mqtt"] and second.data_dir.is_dir()
        os.kill(second.pid, signal.SIGKILL)
    assert not second.data_dir.exists()

def test_the_error_has_the_log():
    with pytest.raises(BrokerError, match="limits.mistyped"), serve({"limits.mistyped": 1}):
        pass
"""


def test_the_fixture_and_the_context_manager(tmp_path):
    (tmp_path / "test_user.py").write_text(USER_TESTS)
    (tmp_path / "isthmus").symlink_to(binary())
    (tmp_path / "tmp").mkdir()
    environment = {
        "PATH": f"{tmp_path}:{os.environ['PATH']}",
        "PYTHONPATH": str(SOURCE),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "TMPDIR": str(tmp_path / "tmp"),
        # These must not reach the broker.
        "ISTHMUS_CONFIG": "missing.toml",
        "RABBITMQ_DEFAULT_USER": "developer",
        "RABBITMQ_DEFAULT_PASS": "secret",
    }
    command = [sys.executable, "-m", "pytest", "-p", "isthmus.pytest_plugin", "-Werror"]
    subprocess.run(command, cwd=tmp_path, env=environment, check=True)
    assert list((tmp_path / "tmp").iterdir()) == []
