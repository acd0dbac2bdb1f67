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
from urllib.parse import quote, unquote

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
const { ports, ...target } = JSON.parse(process.argv[2])
console.log(JSON.stringify(Object.fromEntries(Object.entries({ ...SNIPPETS, ...AWS_SNIPPETS }).map(
  ([name, { file, protocol, text }]) =>
    [name, [file, text({ ...target, host: '127.0.0.1', port: ports[PROTOCOLS[protocol].listener] })]]))))
"""


@pytest.fixture(scope="module", params=["/", "team a%20"])
def programs(tmp_path_factory, request):
    """A broker, a virtual host's path, and the name and the text of each program's file."""
    settings = {"listeners.stream": "127.0.0.1:0"}
    with Broker(tmp_path_factory.mktemp("snippets") / "data", settings) as broker:
        vhost = quote(request.param, safe="")
        ask(broker, "PUT", f"vhosts/{vhost}", {})
        ask(broker, "PUT", f"permissions/{vhost}/guest", {"configure": ".*", "write": ".*", "read": ".*"})
        account = ask(broker, "GET", f"vhosts/{vhost}/aws-account").json["id"]
        target = {"ports": broker.ports, "user": "guest", "vhost": request.param, "account": account}
        command = ["node", "--input-type=module", "-e", WRITE_ALL, PAGE, json.dumps(target)]
        yield broker, vhost, json.loads(subprocess.check_output(command))


@pytest.mark.browser
@pytest.mark.parametrize("name", RUN)
def test_a_program_receives_its_message(programs, tmp_path, name):
    broker, vhost, texts = programs
    file, text = texts[name]
    (tmp_path / file).write_text(text)
    (tmp_path / "node_modules").symlink_to(ROOT / "tests" / "clients" / "node" / "node_modules")
    # Otherwise the program could receive the message of the one before.
    ask(broker, "DELETE", f"queues/{vhost}/hello")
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
            assert {one["vhost"] for one in ask(broker, "GET", "connections").json} <= {unquote(vhost), ""}
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(program.pid, signal.SIGKILL)
