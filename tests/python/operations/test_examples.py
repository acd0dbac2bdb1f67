"""The tutorial, the examples and the manual's first steps work as they are written."""

import fcntl
import os
import shutil
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

import manual
import namespace
from broker import binary
from java import QUICK_START

ROOT = Path(__file__).resolve().parents[3]
PORTS = [1883, 4566, 4567, 5671, 5672, 8883, 14566, 15671, 15672, 25672, 61613, 61614, 61616, 61617]

pytestmark = pytest.mark.timeout(120)


@pytest.fixture
def isolation():
    """What precedes a command that needs the default ports."""
    if namespace.has_namespaces():
        yield namespace.ALONE
        return
    with Path(tempfile.gettempdir(), f"isthmus-default-ports-{os.getuid()}").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for port in PORTS:
            try:
                socket.create_server(("127.0.0.1", port)).close()
            except OSError:
                pytest.skip(f"port {port} is in use, and there are no network namespaces")
        yield []


@pytest.fixture
def follow(isolation, tmp_path):
    """Follows a page in `tmp_path`, with the broker under test and the tests' Python."""
    tools = tmp_path / ".bin"
    tools.mkdir()
    (tools / "isthmus").symlink_to(binary())
    inherited = namespace.environment()
    environment = {key: value for key, value in inherited.items() if not key.startswith("ISTHMUS")}
    environment["PATH"] = f"{tools}:{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment["JDK_JAVA_OPTIONS"] = " ".join(QUICK_START)

    def run(page):
        command = [*isolation, sys.executable, manual.__file__, page]
        with subprocess.Popen(command, cwd=tmp_path, env=environment) as reader:
            try:
                assert reader.wait() == 0
            finally:
                # It then ends what it has started.
                reader.terminate()

    return run


@pytest.mark.jms
def test_the_tutorial(follow):
    follow(ROOT / "docs" / "tutorial.md")


@pytest.mark.mosquitto
def test_devices_to_sqs_and_back(follow):
    follow(ROOT / "docs" / "guides" / "devices-to-sqs.md")


def test_removing_personal_data(follow):
    follow(ROOT / "docs" / "guides" / "remove-personal-data.md")


def test_deploying_definitions_from_git(follow, tmp_path):
    (tmp_path / "gitconfig").write_text("[user]\nname = test\nemail = test@localhost\n")
    guide = (ROOT / "docs" / "guides" / "deploy-from-git.md").read_text()
    (tmp_path / "guide.md").write_text(f"```sh\nexport GIT_CONFIG_GLOBAL=$PWD/gitconfig\n```\n{guide}")
    follow(tmp_path / "guide.md")


def test_replies_from_a_cloud_service(follow):
    follow(ROOT / "docs" / "guides" / "cloud-replies.md")


@pytest.mark.mosquitto
def test_the_example_in_the_readme(follow, tmp_path):
    commands = (ROOT / "README.md").read_text().split("```sh\n")[2].split("```")[0]
    start = "<!-- test: until ready -->\n```sh\nisthmus serve\n```"
    body = "<Body>too warm</Body>"
    page = f"{start}\n```sh\n{commands.strip()} | grep -o '{body}'\n```\n```text\n{body}\n```"
    (tmp_path / "readme.md").write_text(page)
    follow(tmp_path / "readme.md")


@pytest.mark.parametrize(
    "example", [pytest.param("legacy-app", marks=pytest.mark.jms), "sqs-bridge", "devices"]
)
def test_an_example_works_outside_the_checkout(follow, tmp_path, example):
    shutil.copytree(ROOT / "examples" / example, tmp_path, dirs_exist_ok=True)
    follow(tmp_path / "README.md")


def test_the_examples_pin_the_libraries_that_are_tested():
    tested = (ROOT / "tests" / "python" / "requirements.txt").read_text().split()
    files = list(ROOT.glob("examples/*/requirements.txt"))
    assert files
    for file in files:
        assert set(file.read_text().split()) <= set(tested), file


def test_the_commands_and_clients_in_the_guides(follow, tmp_path):
    pages = [(ROOT / "docs" / "guides" / "queues.md").read_text()]
    for name, output in [("reference/mqtt.md", "sensors/freezer -18.5"),
                         ("reference/amqp091.md", "Hello"),
                         ("reference/stomp.md", "Hello")]:
        program = (ROOT / "docs" / name).read_text().split("```python\n")[1].split("```")[0]
        pages.append(f"```sh\npython3 - <<'END'\n{program}END\n```\n```text\n{output}\n```")
    start = "<!-- test: until ready -->\n```sh\nisthmus serve\n```"
    (tmp_path / "guides.md").write_text("\n".join([start, *pages]))
    follow(tmp_path / "guides.md")
