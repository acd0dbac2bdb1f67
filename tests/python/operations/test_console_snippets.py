"""The programs of the console's page "Connect a client" run as they are."""

import contextlib
import json
import os
import select
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from broker import Broker
from helpers import PATIENCE_S
from test_management import ask

ROOT = Path(__file__).resolve().parents[3]
PAGE = ROOT / "src" / "management" / "console" / "assets" / "pages" / "connect"
# The others need Java, Mosquitto's clients or the AWS CLI.
RUN = [f"python-{name}" for name in ("amqp", "amqp10", "mqtt", "stomp", "stream", "sqs", "sns")] + [
    f"node-{name}" for name in ("amqp", "amqp10", "sqs", "sns")
]
WRITE_ALL = """
const { PROTOCOLS, SNIPPETS } = await import(`${process.argv[1]}/snippets.js`)
const { AWS_SNIPPETS } = await import(`${process.argv[1]}/aws-snippets.js`)
const ports = JSON.parse(process.argv[2])
console.log(JSON.stringify(Object.fromEntries(Object.entries({ ...SNIPPETS, ...AWS_SNIPPETS }).map(
  ([name, { file, protocol, text }]) =>
    [name, [file, text('127.0.0.1', ports[PROTOCOLS[protocol].listener], 'guest')]]))))
"""


@pytest.fixture(scope="module")
def programs(tmp_path_factory):
    """A broker, and the name and the text of each program's file."""
    settings = {"listeners.stream": "127.0.0.1:0"}
    with Broker(tmp_path_factory.mktemp("snippets") / "data", settings) as broker:
        command = ["node", "--input-type=module", "-e", WRITE_ALL, PAGE, json.dumps(broker.ports)]
        yield broker, json.loads(subprocess.check_output(command))


@pytest.mark.browser
@pytest.mark.parametrize("name", RUN)
def test_a_program_receives_its_message(programs, tmp_path, name):
    broker, texts = programs
    file, text = texts[name]
    (tmp_path / file).write_text(text)
    (tmp_path / "node_modules").symlink_to(ROOT / "tests" / "clients" / "node" / "node_modules")
    # Otherwise the program could receive the message of the one before.
    ask(broker, "DELETE", "queues/%2F/hello")
    login = {"PASSWORD": "guest", "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
    with subprocess.Popen(
        [sys.executable, "-u", file] if file.endswith(".py") else ["node", file],
        cwd=tmp_path,
        env=os.environ | login | {"AWS_EC2_METADATA_DISABLED": "true"},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        bufsize=0,
        # Without a terminal, the password is read from stdin.
        start_new_session=True,
    ) as program:
        try:
            program.stdin.write(b"guest\n")
            output, deadline = b"", time.monotonic() + PATIENCE_S
            while b"Hello, Isthmus\n" not in output:
                left_s = max(0, deadline - time.monotonic())
                assert select.select([program.stdout], [], [], left_s)[0], output
                more = program.stdout.read(4096)
                assert more, output
                output += more
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(program.pid, signal.SIGKILL)
