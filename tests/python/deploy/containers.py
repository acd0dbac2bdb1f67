"""Runs the broker as a container engine would: with the Dockerfile's command, environment and files,
in namespaces with their own address, host name and read-only root directory.

The suites load it as a plugin too, for its fixture: PYTEST_DONT_REWRITE.
"""

import json
import os
import re
import shlex
import shutil
import socket
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from broker import binary
from helpers import eventually

ROOT = Path(__file__).resolve().parents[3]
# A user namespace of an unprivileged user has only root.
USER = 10001 if Path("/proc/self/uid_map").read_text().split()[2] != "1" else 0
PROGRAMS = ("sh", "head", "base64", "sleep")


def instructions(name):
    """The arguments of these instructions in the Dockerfile's final stage."""
    stage = (ROOT / "Dockerfile").read_text().split("\nFROM ")[-1].replace("\\\n", " ")
    return [line.split(" ", 1)[1] for line in stage.splitlines() if line.startswith(f"{name} ")]


ENV = dict(pair.split("=", 1) for line in instructions("ENV") for pair in line.split())
ENTRYPOINT = json.loads(instructions("ENTRYPOINT")[0])
CMD = json.loads(instructions("CMD")[0])
HEALTHCHECK = json.loads(instructions("HEALTHCHECK")[0].split(" CMD ")[1])


def run(script):
    subprocess.run(["sh", "-ec", script], check=True)


def volume(path, files=None):
    """A directory that belongs to the container's user."""
    path.mkdir(parents=True, exist_ok=True)
    for name, content in (files or {}).items():
        (path / name).write_bytes(content)
        (path / name).chmod(0o440)
    for each in [path, *path.iterdir()]:
        os.chown(each, USER, USER)
    return path


def image(root):
    """Copies the Dockerfile's files, except for the binary."""
    for line in instructions("COPY"):
        _, *sources, target = line.split()
        for source in (s for s in sources if s.startswith("/src/")):
            (root / target[1:].rpartition("/")[0]).mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / source.removeprefix("/src/"), root / target[1:])
    (root / "bin").symlink_to("usr/bin")
    (root / "usr/bin/isthmus").touch()
    for target, link in (line.split()[2:] for line in instructions("RUN") if line[:6] == "ln -s "):
        (root / link[1:]).symlink_to(target)


class Network:
    """A bridge in the tests' own network namespace, and the containers on it."""

    def __init__(self, directory):
        interfaces = [name for _, name in socket.if_nameindex()]
        assert interfaces == ["lo"], "run this through support/namespace.py"
        # Without an address of its own, a bridge takes another when a container is removed.
        run("ip link add name br0 address 02:00:00:00:00:01 up type bridge")
        run("ip address add 10.77.0.254/24 dev br0")
        self.directory, self.containers = directory, []
        self.hosts = directory / "hosts"
        self.hosts.write_text("127.0.0.1 localhost\n")

    def add(self, names, environment, mounts, command=None, fill=image):
        """`names` begins with the host name. `mounts` maps paths to (directory, is_read_only)."""
        number = len(self.containers) + 1
        with self.hosts.open("a") as hosts:
            hosts.write(f"10.77.0.{number} {' '.join(names)}\n")
        container = Container(self.directory / f"container-{number}", number, names[0])
        self.containers.append(container)
        fill(container.root)
        container.create(mounts, self.hosts, has_binary=fill is not image)
        container.environment = environment
        container.command = command or ENTRYPOINT + CMD
        return container

    def forget(self, host_name: str) -> None:
        """Comments out a host's lines in place, because running containers read the file."""
        with self.hosts.open("r+") as hosts:
            text = re.sub(rf"(?m)^1(?=\S+ {re.escape(host_name)}\s)", "#", hosts.read())
            hosts.seek(0)
            hosts.write(text)

    def close(self):
        for container in self.containers:
            container.remove()
        run("ip link delete br0")


class Container:
    def __init__(self, root, number, host_name):
        self.root, self.number, self.host_name = root, number, host_name
        self.address = f"10.77.0.{number}"
        self.log = root.with_suffix(".log")
        self.environment, self.command = {}, []
        self.holder = self.process = None

    def create(self, mounts, hosts, has_binary):
        """Starts a process that holds the namespaces, as a pod's sandbox does."""
        shared = ["/usr/lib", "/usr/lib64", "/dev", "/proc"]
        binds = {path: (Path(path), False) for path in shared if Path(path).exists()}
        binds |= {f"/usr/bin/{name}": (Path(shutil.which(name)), False) for name in PROGRAMS}
        binds |= {"/etc/hosts": (hosts, False)} | mounts
        if not has_binary:
            binds.setdefault("/usr/bin/isthmus", (binary(), False))
        script = [f"hostname {self.host_name}", f"mount --bind {self.root} {self.root}"]
        for path, (source, is_read_only) in binds.items():
            target = self.root / path[1:]
            target.parent.mkdir(parents=True, exist_ok=True)
            target.mkdir(exist_ok=True) if source.is_dir() else target.touch()
            script.append(shlex.join(["mount", "--rbind", str(source), str(target)]))
            if is_read_only:
                script.append(f"mount -o remount,bind,ro {target}")
        for name in ("lib", "lib64"):
            (self.root / name).symlink_to(f"usr/{name}")
        script += [f"mount -o remount,bind,ro {self.root}", "echo", "exec sleep infinity"]
        command = ["unshare", "--net", "--mount", "--uts", "sh", "-ec", "\n".join(script)]
        self.holder = subprocess.Popen(command, stdout=subprocess.PIPE)
        assert self.holder.stdout.readline(), "the mounts failed"
        inside = f"nsenter --target {self.holder.pid} --net ip"
        run(f"""ip link add name v{self.number} up master br0 type veth \\
                  peer name eth0 netns {self.holder.pid}
                {inside} link set lo up; {inside} link set eth0 up
                {inside} address add {self.address}/24 dev eth0""")

    def inside(self, command):
        enter = ["nsenter", f"--target={self.holder.pid}", "--net", "--mount", "--uts"]
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        user = [f"--userspec={USER}:{USER}"] if USER else []
        chroot = [shutil.which("chroot"), *user, self.root]
        return [*enter, "env", "-i", "PATH=/usr/bin", *variables, *chroot, *command]

    def exec(self, *command):
        return subprocess.run(self.inside(command), capture_output=True, text=True, check=False)

    def start(self):
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.inside(self.command), stdout=log, stderr=log)
        return self

    def wait_until(self, condition):
        def holds():
            assert self.process.poll() is None, self.log.read_text()
            return condition()

        eventually(holds, 60)
        return self

    def wait_until_healthy(self):
        return self.wait_until(lambda: self.exec(*HEALTHCHECK).returncode == 0)

    def stop(self, grace_s):
        self.process.terminate()
        assert self.process.wait(grace_s) == 0, self.log.read_text()

    def remove(self):
        if self.holder and self.holder.returncode is not None:
            return
        subprocess.run(["ip", "link", "delete", f"v{self.number}"], check=False)
        for process in filter(None, [self.process, self.holder]):
            process.kill()
            process.communicate()


@pytest.fixture
def network(tmp_path):
    with closing(Network(tmp_path)) as network:
        yield network
