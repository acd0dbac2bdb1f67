"""Records what RabbitMQ 4.2's tools answer to the commands in rabbitmqctl.jsonl, in their order.

    RABBITMQ_PREFIX=… tools/python tests/python/operations/rabbitmqctl_recording.py

A case with `only` keeps just the matches of that pattern: the rest describes Erlang or one broker.
"""

import json
import re
import shlex
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pika

import namespace
from with_rabbitmq import RabbitMq, installed

RECORDING = Path(__file__).with_name("rabbitmqctl.jsonl")
Case = dict[str, Any]


def cases(state: str | None = None) -> list[Case]:
    """The cases for a healthy broker, or for one in the state `alarm` or `stopped`."""
    recorded = map(json.loads, RECORDING.read_text().splitlines())
    return [case for case in recorded if case.get("state") == state]


@contextmanager
def application(port: int) -> Iterator[None]:
    """A connected client, with queues and messages for the lists to show."""
    parameters = pika.ConnectionParameters("127.0.0.1", port, heartbeat=0)
    with pika.BlockingConnection(parameters) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        arguments = {"x-max-length": 9, "x-queue-type": "classic"}
        channel.queue_declare("jobs", durable=True, arguments=arguments)
        channel.queue_bind("jobs", "amq.direct", "key")
        channel.basic_qos(prefetch_count=1)
        channel.basic_consume("jobs", lambda *_: None, consumer_tag="worker")
        for _ in range(3):
            channel.basic_publish("", "jobs", b"x")
        yield


@dataclass
class Tools:
    """The tools of one broker."""

    programs: Path
    environment: dict[str, str]
    directory: Path
    node: str
    port: int

    def run(self, command: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        command = command.replace("{node}", self.node).replace("{port}", str(self.port))
        program, *arguments = shlex.split(command)
        return subprocess.run(
            [self.programs / program, *arguments],
            env=self.environment,
            cwd=self.directory,
            input=stdin,
            capture_output=True,
            text=True,
            check=False,
        )

    def observe(self, case: Case) -> Case:
        done = self.run(case["command"])
        assert done.returncode == 0 or done.stderr or done.stdout, f"a silent failure: {case}"
        output = done.stdout.replace(self.node, "{node}").replace(str(self.port), "{port}")
        if "only" in case:
            output = "\n".join(sorted(re.findall(case["only"], output)))
        return case | {"status": done.returncode, "output": output}


def main() -> None:
    namespace.enter()
    with tempfile.TemporaryDirectory() as directory:
        server = RabbitMq(directory, plugins=("rabbitmq_federation", "rabbitmq_shovel")).start()
        try:
            programs, port = Path(installed("rabbitmqctl")).parent, server.amqp_port
            tools = Tools(programs, server.environment(), Path(directory), server.name, port)
            with application(port):
                observed = [tools.observe(case) for case in cases()]
            tools.run("rabbitmqctl set_disk_free_limit 1000000GB").check_returncode()
            observed += map(tools.observe, cases("alarm"))
        finally:
            server.stop()
        observed += map(tools.observe, cases("stopped"))
    RECORDING.write_text("".join(json.dumps(case) + "\n" for case in observed))


if __name__ == "__main__":
    main()
