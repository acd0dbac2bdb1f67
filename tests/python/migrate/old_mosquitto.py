"""A Mosquitto with persistence and default limits, and what its tests share."""

import json
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from broker import Broker, binary
from helpers import eventually
from peers import Mosquitto
from ports import Ports
from rawmqtt import Delivery, Mqtt


class PersistentMosquitto(Mosquitto):
    config = ""

    def command(self) -> list[str]:
        path = self.directory / "mosquitto.conf"
        path.write_text(
            f"listener {self.ports['mqtt']} 127.0.0.1\nallow_anonymous true\nuser root\n"
            f"persistence true\nset_tcp_nodelay true\nsys_interval 1\n{self.config}\n"
        )
        return [self._path(), "-c", str(path)]

    @property
    def uri(self) -> str:
        return f"mqtt://127.0.0.1:{self.ports['mqtt']}"

    def save(self) -> Path:
        path = self.directory / "mosquitto.db"
        path.unlink(missing_ok=True)
        os.kill(self.pid(), signal.SIGUSR1)
        eventually(path.exists)
        return path


@contextmanager
def mosquitto(folder: Path, config: str = "") -> Iterator[PersistentMosquitto]:
    with Ports() as ports:
        server = PersistentMosquitto(folder)
        server.config, (server.ports["mqtt"],) = config, ports.take(1)
        try:
            yield server.start()
        finally:
            server.stop()


def connect(broker: Broker | Mosquitto, client_id: str = "", **options: Any) -> Mqtt:
    """With a client ID, the session is persistent."""
    options = {"lasts_s": 3600 * bool(client_id)} | options
    client = Mqtt(broker.ports["mqtt"], client_id=client_id, **options)
    assert client.reason == 0
    return client


def backlog(client: Mqtt, marker: str) -> list[Delivery]:
    """Acknowledges what the client gets before its own message to the topic `marker`."""
    assert client.publish(marker, b"end") == 0
    found: list[Delivery] = []
    while not found or found[-1].payload != b"end":
        found.append(client.receive())
        if found[-1].qos:
            client.settle(found[-1])
    assert client.ping()
    return found[:-1]


def retained(broker: Broker, root: str) -> dict[str, bytes]:
    with connect(broker) as client:
        client.subscribe(f"{root}/#")
        found = backlog(client, root)
    return {each.topic.removeprefix(f"{root}/"): each.payload for each in found if each.retain}


def import_command(broker: Broker, file: Path, *words: str) -> list[str]:
    url = f"http://127.0.0.1:{broker.ports['http']}"
    return [str(binary()), "migrate", "import", str(file), "--json", "--url", url, *words]


def import_file(broker: Broker, file: Path, *words: str, status: int = 0) -> Any:
    command = import_command(broker, file, *words)
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == status, done.stdout + done.stderr
    return done.stderr if status == 1 else json.loads(done.stdout)
