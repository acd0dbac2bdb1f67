"""A temporary leader and replica on loopback, with every feature that has metrics."""

import json
import socket
import subprocess
import sys
import tempfile
import time
import tomllib
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")

TIMEOUT_S = 120
ENVIRONMENT = {
    "AWS_ACCESS_KEY_ID": "test",
    "AWS_SECRET_ACCESS_KEY": "test",
    "AWS_EC2_METADATA_DISABLED": "true",
}
HEADERS = {
    "Authorization": "Basic " + b64encode(b"guest:guest").decode(),
    "Accept": "text/plain",
    "Content-Type": "application/json",
}
# The alarms are set so that they do not depend on the machine.
CONFIG = """
data_dir = "data-{node}"
alarms = {{ memory = "4 GiB", disk_free = "1 MiB" }}
aws.firehose.targets = ["127.0.0.1"]
encryption.key_file = "master.key"
sql.local_worker = false
tls.directory = "certs"
traces.endpoint = "http://{sink}"
mesh = {{ name = "a", members = {{ a = "amqp://{sink}", b = "amqp://{sink}" }}, queues = "^jobs$" }}

[aws.cloudwatch]
queues = ["^none$"]
region = "us-east-1"
endpoint = "http://{sink}"
credentials = "environment"

[cluster]
node = {node}
role = "{role}"
nodes = {nodes}
tls = "off"
token = "0123456789abcdef0123456789abcdef"

[listeners]
"""


class NotReady(Exception):
    pass


def eventually(attempt: Callable[[], T]) -> T:
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            return attempt()
        except (NotReady, ConnectionError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


def request(address: str, method: str, path: str, body: object = None) -> str:
    def attempt() -> str:
        with closing(HTTPConnection(address, timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), HEADERS)
            response = connection.getresponse()
            text = response.read().decode()
        if response.status >= 300:
            error = NotReady if response.status == 503 else RuntimeError
            raise error(f"{method} {path}: {response.status} {text}")
        return text

    return eventually(attempt)


def create_objects(leader: str, sink: str) -> None:
    buffer = {"x-internal-purpose": "federation"}
    objects = {
        "queues/%2F/jobs": {"durable": True},
        "queues/%2F/federation:%20events%20-%3E%20c": {"durable": True, "arguments": buffer},
        "queues/%2F/events": {"durable": True, "arguments": {"x-queue-type": "stream"}},
        "streams/%2F/events/offsets/reader": {"to": "first"},
        "topics/%2F/orders": {},
        "data-streams/%2F/clicks": {},
        "delivery-streams/%2F/archive": {
            "HttpEndpointDestinationConfiguration": {
                "EndpointConfiguration": {"Url": f"http://{sink}"}
            }
        },
        "parameters/shovel/%2F/copy": {"value": {"src-queue": "in", "dest-queue": "out"}},
    }
    for path, body in objects.items():
        request(leader, "PUT", f"/api/{path}", body)
    record = {"partition_key": "key", "data": "data"}
    request(leader, "POST", "/api/data-streams/%2F/clicks/records", record)
    # An imported query needs no worker.
    query = {"component": "query", "vhost": "/", "name": "totals", "value": {"sql": "SELECT 1"}}
    request(leader, "POST", "/api/definitions", {"parameters": [query]})


def reserve_address(stack: ExitStack) -> str:
    reserved = stack.enter_context(socket.socket())
    reserved.bind(("127.0.0.1", 0))
    return f"127.0.0.1:{reserved.getsockname()[1]}"


@contextmanager
def node_process(broker: str, config: Path) -> Iterator[None]:
    command = [broker, "serve", "--config", config.name]
    with (
        tempfile.TemporaryFile("w+") as log,
        subprocess.Popen(command, cwd=config.parent, env=ENVIRONMENT, stdout=log, stderr=log) as it,
    ):
        try:
            yield
        except Exception:
            log.seek(0)
            sys.stderr.write(log.read())
            raise
        finally:
            it.kill()


@contextmanager
def running(broker: str) -> Iterator[list[str]]:
    """Yields the HTTP addresses of the leader and the replica."""
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:

        def run(*arguments: str) -> str:
            return subprocess.check_output([broker, *arguments], cwd=directory, env={}, text=True)

        run("certs", "dev")
        run("encryption", "generate-key", "master.key")
        defaults = tomllib.loads(run("generate", "example-config"))["listeners"]
        listeners = [name for name, it in defaults.items() if str(it).startswith("127.0.0.1:")]
        # Every outgoing connection goes to this port, which stays reserved and accepts none.
        sink = reserve_address(stack)
        with ExitStack() as released:
            peers = [f"{node}@{reserve_address(released)}" for node in (1, 2)]
            addresses = [reserve_address(released) for _ in peers]
        for node, role in enumerate(["voter", "replica"], start=1):
            text = CONFIG.format(node=node, role=role, nodes=json.dumps(peers[:node]), sink=sink)
            used = {"http": addresses[node - 1], "aws": "127.0.0.1:0", "amqps": "127.0.0.1:0"}
            text += "".join(f'{name} = "{used.get(name, "off")}"\n' for name in listeners)
            config = Path(directory, f"{node}.toml")
            config.write_text(text)
            stack.enter_context(node_process(broker, config))
            request(addresses[0], "GET", "/health/ready")
        create_objects(addresses[0], sink)
        yield addresses
