"""Builds the Dockerfile with buildah, and runs the image. Needs several user IDs: see `soak-deploy`."""

import json
import os
import re
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pika
import pytest

from base_images import build_mounts, fill_builder, fill_runtime, output
from containers import ROOT
from control_plane import until
from deploy_clients import amqp, http
from helpers import get_all
from suite_sql import SQL

pytestmark = [pytest.mark.soak_only, pytest.mark.image]

LOGIN = ("admin", "a password")
VARIABLES = ("ISTHMUS_DEFAULT_USER", "ISTHMUS_DEFAULT_PASS", "ISTHMUS_USER", "ISTHMUS_PASSWORD")


class Image:
    def __init__(self, directory: Path) -> None:
        assert [name for _, name in socket.if_nameindex()] == ["lo"], "needs a network namespace"
        # Cache mounts are kept in TMPDIR.
        self.buildah = ["env", f"TMPDIR={directory}", "buildah", "--storage-driver=vfs"]
        self.buildah += [f"--root={directory}/storage", f"--runroot={directory}/run"]
        bases = re.findall(r"^FROM (\S+)", (ROOT / "Dockerfile").read_text(), re.MULTILINE)
        for name, fill in zip(bases, (fill_builder, fill_runtime), strict=True):
            base = output(*self.buildah, "from", "scratch")
            fill(Path(output(*self.buildah, "mount", base)))
            output(*self.buildah, "commit", "--quiet", "--rm", base, name)
        options = ["--isolation=chroot", "--pull-never", "--format=docker", "--tag=isthmus"]
        options += [f"--volume={source}:{path}:ro" for path, source in build_mounts().items()]
        subprocess.run([*self.buildah, "bud", *options, ROOT], check=True)
        self.config = json.loads(output(*self.buildah, "inspect", "isthmus"))["Docker"]["config"]
        self.container = output(*self.buildah, "from", "--pull-never", "isthmus")
        # buildah would prefer its anonymous volume to one that is mounted at the same path.
        assert list(self.config["Volumes"]) == ["/var/lib/isthmus"]
        output(*self.buildah, "config", "--volume=/var/lib/isthmus-", self.container)
        self.root = Path(output(*self.buildah, "mount", self.container))


class Container:
    def __init__(self, image: Image, directory: Path, *options: str) -> None:
        self.image, self.data = image, directory / "lib"
        self.run = [*image.buildah, "run", "--isolation=chroot", *options]
        self.run += [f"--env={k}={v}" for k, v in zip(VARIABLES, 2 * LOGIN, strict=True)]
        for name in ("lib", "backups"):
            # As in Docker, a new volume starts as a copy of the image's directory.
            if not (directory / name).exists():
                output("cp", "--archive", image.root / f"var/{name}/isthmus", directory / name)
            self.run.append(f"--volume={directory / name}:/var/{name}/isthmus")
        self.run += [image.container, "--"]

    def exec(self, *command: str, status: int = 0) -> str:
        result = subprocess.run([*self.run, *command], capture_output=True, text=True, check=False)
        assert result.returncode == status, result.stdout + result.stderr
        return result.stdout + result.stderr

    @contextmanager
    def serving(self, *command: str) -> Iterator[None]:
        config = self.image.config
        process = subprocess.Popen([*self.run, *config["Entrypoint"], *(command or config["Cmd"])])
        try:
            until(lambda: process.poll() or http(("127.0.0.1", 15672), "/health/ready")[1], 120)
            self.exec(*config["Healthcheck"]["Test"][1:])
            yield
        finally:
            if process.poll() is None:
                # Chroot isolation shares our process IDs.
                broker = int((self.data / "isthmus.lock").read_text())
                os.kill(broker, signal.Signals[config["StopSignal"]])
            assert process.wait(60) == 0


@pytest.fixture(scope="module")
def image(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Image]:
    image = Image(tmp_path_factory.mktemp("buildah"))
    yield image
    output(*image.buildah, "rmi", "--all", "--force")


@pytest.mark.parametrize("user", [None, "54321:0", "1234:1234"])
def test_any_user_keeps_private_data_in_the_volume(
    image: Image, tmp_path: Path, user: str | None
) -> None:
    (tmp_path / "mounted.toml").write_text("limits.channels_max = 64")
    mount = f"--volume={tmp_path}/mounted.toml:/etc/isthmus/isthmus.toml:ro"
    container = Container(image, tmp_path, mount, *([f"--user={user}"] if user else []))
    with container.serving(), amqp(("127.0.0.1", 5672), LOGIN) as connection:
        assert connection._impl.params.channel_max == 64
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("orders", durable=True)
        channel.basic_publish("", "orders", b"kept", pika.BasicProperties(delivery_mode=2))
        container.exec("isthmus", "backup", "/var/backups/isthmus/today")
    with container.serving(), amqp(("127.0.0.1", 5672), LOGIN) as connection:
        assert get_all(connection.channel(), "orders") == [b"kept"]
    owner = int((user or "10001").split(":")[0])
    files = [*container.data.iterdir(), tmp_path / "backups/today"]
    assert {(file.stat().st_uid, file.stat().st_mode & 0o077) for file in files} == {(owner, 0)}
    other = Container(image, tmp_path, "--user=77:77")
    assert "give it to user 77" in other.exec("isthmus", "serve", status=1)


def test_the_image_runs_the_commands_of_rabbitmq_and_mosquitto(image: Image, tmp_path: Path) -> None:
    def is_open(port: int) -> bool:
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", port)) == 0

    for name in ("rabbitmq", "mosquitto"):
        (tmp_path / name).mkdir()
    (tmp_path / "enabled_plugins").write_text("[rabbitmq_management].")
    os.chown(tmp_path / "enabled_plugins", 10001, 10001)
    mount = f"--volume={tmp_path}/enabled_plugins:/etc/rabbitmq/enabled_plugins"
    script = "rabbitmq-plugins enable --offline rabbitmq_stomp && exec rabbitmq-server"
    with Container(image, tmp_path / "rabbitmq", mount).serving("sh", "-c", script):
        assert [is_open(port) for port in (5672, 61613, 1883)] == [True, True, False]
    with Container(image, tmp_path / "mosquitto").serving("mosquitto", "-c", "/mosquitto-no-auth.conf"):
        assert [is_open(port) for port in (5672, 61613, 1883)] == [False, False, True]


def test_the_image_has_the_worker_the_tools_and_the_notices(image: Image, tmp_path: Path) -> None:
    (tmp_path / "copy.sql").write_bytes(SQL)
    container = Container(image, tmp_path, f"--volume={tmp_path}/copy.sql:/copy.sql:ro")
    with container.serving():
        container.exec("rabbitmq-diagnostics", "-q", "ping")
        container.exec("isthmus", "queries", "create", "copy", "/copy.sql")
        until(lambda: "running" in container.exec("isthmus", "queries"), 120)
    notices = container.exec("cat", "/usr/share/doc/isthmus/THIRD-PARTY-NOTICES")
    assert all(name in notices for name in ("Lucide", "openraft", "datafusion-sql"))
