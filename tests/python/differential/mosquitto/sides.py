"""Starts a broker for each scenario, from the same files."""

import base64
import getpass
import hashlib
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from broker import QUICK_PASSWORDS, Broker, binary
from differential import NotComparable
from migrate.from_plan import Plan
from peers import Mosquitto
from ports import Ports

from .connection import PASSWORD
from .runner import Runner


def write_configuration(scenario: dict, folder: Path, port: int) -> None:
    lines = [f"listener {port} 127.0.0.1", f"user {getpass.getuser()}", "set_tcp_nodelay true"]
    lines += ["persistence true", f"persistence_location {folder}/"]
    lines += [f"{key} {value}" for key, value in scenario["settings"].items()]
    salt = b"twelve bytes"
    digest = hashlib.pbkdf2_hmac("sha512", PASSWORD.encode(), salt, 101)
    hashed = b"$".join(map(base64.b64encode, (salt, digest))).decode()
    passwords = [f"{name}:$7$101${hashed}" for name in scenario["users"]]
    folder.mkdir()
    for key, content in ("password_file", passwords), ("acl_file", scenario.get("acl")):
        if content:
            (folder / key).write_text("\n".join(content) + "\n")
            lines.append(f"{key} {folder / key}")
    (folder / "mosquitto.conf").write_text("\n".join(lines) + "\n")


class Original:
    def __init__(self, folder: Path, port: int) -> None:
        self.command, self.port = [Mosquitto._path(), "-c", folder / "mosquitto.conf"], port

    def start(self) -> None:
        self.process = subprocess.Popen(self.command, stderr=subprocess.DEVNULL)
        while self.process.poll() is None:
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", self.port)) == 0:
                    return
            time.sleep(0.02)
        raise NotComparable

    def restart(self) -> None:
        self.process.terminate()
        self.process.wait()
        self.start()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class Planned(Broker):
    def __init__(self, folder: Path, _port: int) -> None:
        self.plan = Plan(folder, folder.with_name("plan"))
        super().__init__(self.plan.out / "data")
        if any(it["outcome"] == "manual" for it in self.plan.items):
            raise NotComparable

    def command(self) -> list:
        settings = {"listeners.http": "off", "storage.segment_bytes": "1 MiB", **QUICK_PASSWORDS}
        options = [f"--set={key}={value}" for key, value in settings.items()]
        return [binary(), "serve", "--config", self.plan.out / "isthmus.toml", *options]


@contextmanager
def side(kind: type[Original | Planned], directory: Path) -> Iterator[Callable]:
    def run(scenario: dict, patience: float) -> dict:
        with tempfile.TemporaryDirectory(dir=directory) as name, Ports() as ports:
            folder, (port,) = Path(name) / "source", ports.take(1)
            write_configuration(scenario, folder, port)
            broker = kind(folder, port)
            broker.start()
            try:
                return Runner(scenario, port, broker.restart, patience).run()
            finally:
                broker.kill()

    yield run


peer, isthmus = partial(side, Original), partial(side, Planned)
