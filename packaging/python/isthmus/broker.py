"""Starts and stops `isthmus serve --ephemeral`."""

from __future__ import annotations

import json
import os
import selectors
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from importlib import metadata
from pathlib import Path
from typing import IO, Any, NamedTuple

# The broker takes settings from both, and the developer's values are meant for another broker.
IGNORED_VARIABLES = ("ISTHMUS_", "RABBITMQ_")
STOP_TIMEOUT_S = 10


class BrokerError(RuntimeError):
    """The broker did not start."""


class Endpoint(NamedTuple):
    """The address of a listener."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


@dataclass(frozen=True)
class Broker:
    """A running broker. The keys of `endpoints` are listener names, such as "mqtt"."""

    version: str
    pid: int
    data_dir: Path
    endpoints: Mapping[str, Endpoint]
    _log: IO[bytes] = field(repr=False)

    @property
    def amqp_url(self) -> str:
        """The URL of the virtual host "/", with the login of guest."""
        return f"amqp://guest:guest@{self.endpoints['amqp']}/%2F"

    @property
    def http_url(self) -> str:
        """The URL of the console and the management API."""
        return f"http://{self.endpoints['http']}"

    @property
    def aws_endpoint_url(self) -> str:
        """The endpoint of SQS, SNS, Kinesis and Firehose."""
        return f"http://{self.endpoints['aws']}"

    @property
    def boto3_options(self) -> dict[str, Any]:
        """Keyword arguments for `boto3.client` and `boto3.resource`."""
        return {
            "endpoint_url": self.aws_endpoint_url,
            "region_name": "us-east-1",
            "aws_access_key_id": "test",
            "aws_secret_access_key": "test",
        }

    def log(self) -> str:
        """The log so far. It is deleted at the end of the `with` block."""
        return _read(self._log)


@contextmanager
def serve(
    settings: Mapping[str, object] | None = None,
    *,
    config: str | os.PathLike[str] | None = None,
    timeout: float = 30,
) -> Iterator[Broker]:
    """Runs an empty broker on free loopback ports, and deletes its data afterwards.

    `settings` maps configuration keys to values, and overrides the file `config`.
    Raises `BrokerError` if the broker exits, or is not ready within `timeout` seconds.
    """
    command = [_binary(), "serve", "--ephemeral"]
    command += [f"--set={key}={_format(value)}" for key, value in (settings or {}).items()]
    if config is not None:
        command.append(f"--config={os.fspath(config)}")
    environment = {k: v for k, v in os.environ.items() if not k.startswith(IGNORED_VARIABLES)}
    # The log goes to a file, because an unread pipe would fill up.
    with (
        tempfile.TemporaryFile() as log,
        subprocess.Popen(
            command,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=log,
            # Ctrl-C in a debugger must not stop the broker.
            start_new_session=True,
        ) as process,
    ):
        broker = None
        try:
            broker = _wait_until_ready(process, log, timeout)
            yield broker
        finally:
            _stop(process)
            if broker:
                # A killed broker leaves its data behind.
                shutil.rmtree(broker.data_dir, ignore_errors=True)


def _binary() -> str:
    """Prefers the wheel's binary, which is on the PATH only in an activated environment."""
    with suppress(metadata.PackageNotFoundError):
        for file in metadata.files("isthmus") or []:
            if file.name == "isthmus" and os.path.isfile(file.locate()):
                return str(file.locate())
    if found := shutil.which("isthmus"):
        return found
    raise BrokerError("the isthmus binary was not found: install the wheel, or add it to the PATH")


def _format(value: object) -> str:
    if isinstance(value, (str, os.PathLike)):
        return os.fspath(value)
    return json.dumps(value, ensure_ascii=False, default=os.fspath)


def _read(log: IO[bytes]) -> str:
    # Seeking would also move the broker's write position.
    return os.pread(log.fileno(), os.fstat(log.fileno()).st_size, 0).decode(errors="replace")


def _wait_until_ready(process: subprocess.Popen[bytes], log: IO[bytes], timeout: float) -> Broker:
    assert process.stdout
    with selectors.DefaultSelector() as selector:
        selector.register(process.stdout, selectors.EVENT_READ)
        if not selector.select(timeout):
            raise BrokerError(f"the broker was not ready within {timeout} s:\n{_read(log)}")
    line = process.stdout.readline()
    if not line:
        raise BrokerError(f"the broker exited with status {process.wait()}:\n{_read(log)}")
    ready = json.loads(line)
    endpoints = {name: Endpoint(at["host"], at["port"]) for name, at in ready["endpoints"].items()}
    return Broker(ready["version"], ready["pid"], Path(ready["data_dir"]), endpoints, log)


def _stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    try:
        process.wait(STOP_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
