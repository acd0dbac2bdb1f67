"""Empty machines on one network, each with its own network, mount, UTS and PID namespace."""

import shlex
import shutil
import subprocess
from contextlib import ExitStack
from pathlib import Path

from broker import binary

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
# A user namespace of an unprivileged user has only root.
BROKER_UID = 999 if Path("/proc/self/uid_map").read_text().split()[2] != "1" else 0
PROGRAMS = ("bash", "cat", "cp", "getent", "install", "rm", "setpriv", "sh", "sleep", "true")
SUBSTITUTES = ("apt", "runuser", "scp", "systemctl")
PATH = "/usr/sbin:/usr/bin"
# The address of the test's own namespace.
GATEWAY = "10.0.0.254"


def run(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


def start_network(cleanup: ExitStack) -> None:
    run("ip link add name br0 address 02:00:00:00:00:01 up type bridge")
    cleanup.callback(run, "ip link delete br0")
    run(f"ip address add {GATEWAY}/24 dev br0")


class Machine:
    """Its root directory is `directory/host`, and it can change no other files of the host."""

    def __init__(self, directory: Path, host: str, address: str, hosts: str) -> None:
        self.root, self.host, self.address = directory / host, host, address
        self.name = host.partition(".")[0]
        for path in ("root", "run", "tmp", "usr/bin", "usr/lib", "usr/sbin", "var/log"):
            (self.root / path).mkdir(parents=True)
        for name in ("bin", "lib", "lib64"):
            (self.root / name).symlink_to(f"usr/{name}")
        for library in [Path("/usr/lib64"), *Path("/usr/lib").iterdir()]:
            if library.name != "isthmus":
                (self.root / library.relative_to("/")).symlink_to(f"/host{library}")
        ids = f"{BROKER_UID}:{BROKER_UID}"
        self.write("etc/passwd", f"root:x:0:0::/root:/bin/sh\nisthmus:x:{ids}::/:/bin/sh\n")
        self.write("etc/group", f"root:x:0:\nisthmus:x:{BROKER_UID}:\n")
        # Debian maps a machine's own name to loopback.
        self.write("etc/hosts", f"127.0.0.1 localhost\n127.0.1.1 {host} {self.name}\n{hosts}")
        self.write("etc/nsswitch.conf", "hosts: files\n")
        self.write("run/shell", "")
        self.install(*PROGRAMS)
        source = (HERE / "substitutes.py").read_text()
        for name in SUBSTITUTES:
            self.write(f"usr/bin/{name}", f"#!/host/usr/bin/python3\n{source}").chmod(0o755)

    def write(self, path: str, text: str) -> Path:
        file = self.root / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        return file

    def install(self, *programs: str) -> None:
        for name in programs:
            found = shutil.which(name, path=PATH)
            assert found, f"{name} is not installed"
            (self.root / "usr/bin" / name).symlink_to(f"/host{Path(found).resolve()}")

    def boot(self, cleanup: ExitStack) -> None:
        read_only = {
            "host/usr": Path("/usr"),
            "host/isthmus": binary(),
            "host/config": ROOT / "config",
            "host/packaging": ROOT / "packaging",
        }
        shared = {"dev": Path("/dev"), "proc": Path("/proc"), "machines": self.root.parent}
        script = [f"hostname {self.name}"]
        # The machines come first, so that they do not include this one's mounts.
        for path, source in reversed((read_only | shared).items()):
            target = self.root / path
            target.parent.mkdir(parents=True, exist_ok=True)
            target.mkdir() if source.is_dir() else target.touch()
            script.append(shlex.join(["mount", "--rbind", str(source), str(target)]))
            if path in read_only:
                script.append(shlex.join(["mount", "-o", "remount,bind,ro", str(target)]))
        # The first process reaps orphans. When its input closes, the kernel ends all others.
        script += ["mount -t proc proc " + shlex.quote(f"{self.root}/proc"), "echo", "cat; true"]
        namespaces = ["--net", "--mount", "--uts", "--pid", "--fork"]
        self.holder = cleanup.enter_context(
            subprocess.Popen(
                ["unshare", *namespaces, "bash", "-ec", "\n".join(script)],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
            )
        )
        assert self.holder.stdout.readline(), "the mounts failed"
        pid, link = self.holder.pid, f"v-{self.name}"
        run(f"ip link add name {link} up master br0 type veth peer name eth0 netns {pid}")
        cleanup.callback(run, f"ip link delete {link}")
        inside = f"nsenter --target {pid} --net ip"
        run(f"""{inside} link set lo up; {inside} link set eth0 up
                {inside} address add {self.address}/24 dev eth0""")

    def shell(self, block: str) -> str:
        """Runs commands as root and returns their output. Exports and the umask carry over."""
        script = (
            f"cd; ulimit -Sn 1024; . /run/shell; set -eo pipefail\n{block}"
            "{ export -p; umask -p; } > /run/shell"
        )
        pid = self.holder.pid
        enter = ["nsenter", f"--target={pid}", "--net", "--mount", "--uts"]
        enter += [f"--pid=/proc/{pid}/ns/pid_for_children"]
        login = ["env", "-i", f"PATH={PATH}", "HOME=/root", "chroot", self.root, "bash", "-c"]
        log = self.root / "var/log/shell"
        with log.open("w") as output:
            try:
                status = subprocess.call(
                    [*enter, *login, script],
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                    timeout=60,
                )
            except subprocess.TimeoutExpired:
                status = "a timeout"
        print(f"{self.name}# {block}{log.read_text()}")
        assert status == 0, f"{self.name} ended with {status}: {block}{log.read_text()}"
        return log.read_text()
