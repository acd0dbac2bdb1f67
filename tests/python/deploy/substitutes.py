"""Stands in for apt, runuser, scp and systemctl inside the machines of machines.py.

Each accepts only the arguments that it can imitate. test_production_cluster.py lists the limits.
"""

import configparser
import os
import pwd
import re
import resource
import shutil
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

UNITS = Path("/etc/systemd/system")
HAPROXY_UNIT = """[Service]
ExecStart=/usr/sbin/haproxy -Ws -f /etc/haproxy/haproxy.cfg
"""


def install_isthmus() -> None:
    Path("/usr/bin/isthmus").symlink_to("/host/isthmus")
    Path("/usr/lib/isthmus/bin").mkdir(parents=True)
    Path("/usr/lib/isthmus/bin/rabbitmq-diagnostics").symlink_to("/usr/bin/isthmus")
    Path("/etc/isthmus").mkdir()
    shutil.copy("/host/config/production.toml", "/etc/isthmus/isthmus.toml")
    shutil.copy("/host/packaging/isthmus.service", UNITS)
    Path("/usr/bin/deb-systemd-helper").symlink_to("true")
    subprocess.run(["sh", "/host/packaging/deb/postinst", "configure"], check=True)


def install_haproxy() -> None:
    Path("/usr/sbin/haproxy").symlink_to("/host/usr/sbin/haproxy")
    Path("/etc/haproxy").mkdir()
    (UNITS / "haproxy.service").write_text(HAPROXY_UNIT)


def as_user(name: str) -> list[str]:
    uid = pwd.getpwnam(name).pw_uid
    return ["setpriv", f"--reuid={uid}", f"--regid={uid}", "--clear-groups"] if uid else []


def local_path(word: str) -> str:
    remote = re.fullmatch(r"root@([\w.]+):(.*)", word)
    return f"/machines/{remote[1]}{Path('/root', remote[2])}" if remote else word


def start(name: str) -> None:
    unit = configparser.ConfigParser(strict=False, interpolation=None)
    unit.read_string((UNITS / f"{name}.service").read_text())
    service = unit["Service"]
    environment = {"PATH": os.environ["PATH"], "NOTIFY_SOCKET": f"@{name}"}
    if file := service.get("EnvironmentFile"):
        lines = Path(file.removeprefix("-")).read_text().splitlines()
        environment.update(line.split("=", 1) for line in lines)
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    files = min(hard, service.getint("LimitNOFILE", 4096))
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
    with (
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notifications,
        open(f"/var/log/{name}.log", "a") as log,
    ):
        notifications.bind(f"\0{name}")
        notifications.settimeout(30)
        process = subprocess.Popen(
            as_user(service.get("User", "root")) + service["ExecStart"].split(),
            env=environment,
            cwd="/",
            umask=int(service.get("UMask", "0022"), 8),
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
        Path(f"/run/{name}.pid").write_text(str(process.pid))
        while b"READY=1" not in notifications.recv(4096):
            pass


def stop(name: str) -> None:
    file = Path(f"/run/{name}.pid")
    if file.exists():
        pid = int(file.read_text())
        os.kill(pid, signal.SIGTERM)
        while Path(f"/proc/{pid}").exists():
            time.sleep(0.05)


match [Path(sys.argv[0]).name, *sys.argv[1:]]:
    case ["apt", "install", "-y", package]:
        UNITS.mkdir(parents=True, exist_ok=True)
        if package == "haproxy":
            install_haproxy()
        else:
            assert Path(package).match("isthmus_*.deb") and Path(package).exists(), package
            install_isthmus()
    case ["runuser", "-u", user, "--", *command]:
        sys.exit(subprocess.call(as_user(user) + command))
    case ["scp", *arguments]:
        sys.exit(subprocess.call(["cp", *map(local_path, arguments)]))
    case ["systemctl", "start", name]:
        start(name)
    case ["systemctl", "stop", name]:
        stop(name)
    case ["systemctl", "restart", name]:
        stop(name)
        start(name)
    case command:
        sys.exit(f"no substitute for {command}")
