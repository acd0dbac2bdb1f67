"""Starts, watches and stops an Isthmus broker of its own, on ports the system picks."""

import json
import os
import re
import shutil
import signal
import subprocess
import threading
import time
import urllib.request
from pathlib import Path

LISTENERS = ("amqp", "http", "mqtt", "stomp", "any", "aws")
READY_WITHIN_S = 30
# The broker gives clients ten seconds to answer its connection.close; a busy machine adds some.
STOPPED_WITHIN_S = 25
# Cheap hashes save CPU time in tests that create many users.
QUICK_PASSWORDS = {"auth.argon2_memory_bytes": "8 MiB", "auth.argon2_iterations": 1}
# For tests that measure the broker with its defaults.
DEFAULT_PASSWORDS = dict.fromkeys(QUICK_PASSWORDS)
# A new broker fills two log segments with zeros. Benchmarks and soak runs keep the default size.
IS_SHORT_TEST = "PYTEST_VERSION" in os.environ and not (
    os.environ.keys() & {"ISTHMUS_SOAK", "ISTHMUS_TIMING"})
SMALL_SEGMENTS = {"storage.segment_bytes": "4 MiB"} if IS_SHORT_TEST else {}
DEFAULT_SEGMENTS = dict.fromkeys(SMALL_SEGMENTS)


class DidNotStart(Exception):
    """The broker ended before it was ready; carries its exit code and what it printed."""

    def __init__(self, exit_code, output):
        super().__init__(f"broker ended with {exit_code} before it was ready:\n{output}")
        self.exit_code = exit_code
        self.output = output


def binary():
    """The broker under test: ISTHMUS_BIN, or the release build of this workspace."""
    if path := os.environ.get("ISTHMUS_BIN"):
        return Path(path)
    root = Path(__file__).resolve().parents[3]
    target = Path(os.environ.get("CARGO_TARGET_DIR", root / "target"))
    return target / "release" / "isthmus"


def http_port(ports, path):
    """Prometheus scrapes every node, and only the leader has the metrics of queues and clients."""
    return ports.get("leader_http", ports["http"]) if path.startswith("/metrics") else ports["http"]


class Broker:
    """One broker process on one data directory; it may be killed and started again.

    A setting that is None keeps the broker's default.
    """

    # Creates the other nodes of a cluster in which this broker is a standby; see topology.py.
    topology = None
    others = None

    def __init__(self, data_dir, settings=None, amqp="127.0.0.1:0"):
        self.data_dir = Path(data_dir)
        self.settings = {f"listeners.{name}": "127.0.0.1:0" for name in LISTENERS}
        self.settings["listeners.amqp"] = amqp
        self.settings |= {f"listeners.{name}": "off" for name in ("mqtts", "stomps", "anys", "awss")}
        if "tls.certificate" in (settings or {}):
            self.settings |= {f"listeners.{name}": "127.0.0.1:0" for name in ("amqps", "https")}
        self.settings |= QUICK_PASSWORDS | SMALL_SEGMENTS | (settings or {})
        # Another binary than the one under test.
        self.program = None
        self.extra_env = {}
        self.process = None
        self.ports = {}
        self.output = []
        self.ready_after_s = None

    def command(self):
        """The command line that starts this broker."""
        command = [str(self.program or binary()), "serve", "--data-dir", str(self.data_dir)]
        for key, value in self.settings.items():
            if value is not None:
                command += ["--set", f"{key}={value}"]
        return command

    def start(self):
        """Returns once every listener accepts; raises DidNotStart if the process ends before."""
        self.begin_start()
        return self.end_start()

    def begin_start(self):
        """Starts the process, without waiting; `end_start` waits."""
        self.output = []
        # Without the lines of the other nodes.
        self._own_output = []
        self.ports = {}
        self._ready = threading.Event()
        self._started_at = time.monotonic()
        command = self.command()
        if self.topology and "cluster.nodes" not in self.settings:
            self.others = self.others or self.topology()
            command = command + self.others.begin_start(self)
        self.process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE, text=True, errors="replace", env=os.environ | self.extra_env,
        )
        self._reader = threading.Thread(target=self._read_log, args=(self.process,), daemon=True)
        self._reader.start()

    def end_start(self, within_s=READY_WITHIN_S):
        """Waits for the process to be ready."""
        if not self._ready.wait(within_s):
            self.kill()
            raise DidNotStart(None, self.log())
        if not self.ports:
            self.process.wait(STOPPED_WITHIN_S)
            self.kill()
            raise DidNotStart(self.process.returncode, "".join(self._own_output))
        if self.others:
            try:
                self.others.end_start(self)
            except BaseException:
                self.kill()
                raise
        return self

    def record(self, line):
        self.output.append(line)

    def _read_log(self, process):
        for line in process.stderr:
            self._own_output.append(line)
            self.record(line)
            # A terminal's colours would stand between key and value.
            plain = re.sub(r"\x1b\[[0-9;]*m", "", line)
            if not self.ports and re.search(r"\bready\b", plain):
                ports = re.findall(r'\b(\w+)="?127\.0\.0\.1:(\d+)', plain)
                self.ports = {name: int(port) for name, port in ports}
                self.ready_after_s = time.monotonic() - self._started_at
                self._ready.set()
        self._ready.set()

    def log(self):
        """What the broker wrote to standard error since its last start."""
        return "".join(self.output)

    @property
    def active(self):
        """The node that runs the queues: this broker, or its leader on the production topology."""
        return self.others.leader if self.others else self

    @property
    def pid(self):
        return self.process.pid

    @property
    def amqp(self):
        """Host and port of the AMQP listener."""
        return "127.0.0.1", self.ports["amqp"]

    def kill(self):
        """SIGKILL: the process gets no chance to write anything more."""
        # The leader first, so that it cannot react to the loss of its clients.
        if self.others:
            self.others.kill()
        self.process.kill()
        self.end_stop()

    def stop(self):
        """SIGTERM: a clean stop; returns the exit code."""
        if self.process.poll() is None:
            self.begin_stop()
        return self.end_stop()

    def begin_stop(self):
        """SIGTERM, without waiting; `end_stop` waits. A second SIGTERM would end it at once."""
        self.process.send_signal(signal.SIGTERM)

    def end_stop(self):
        """The exit code of a process that is about to end."""
        try:
            self.process.wait(STOPPED_WITHIN_S)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
            raise
        finally:
            self._reader.join(STOPPED_WITHIN_S)
            self.process.stderr.close()
            others_code = self.others.stop() if self.others else 0
        return self.process.returncode or others_code

    def restart(self):
        """A clean stop and a start on the same data."""
        assert self.stop() == 0, self.log()
        return self.start()

    def copy_secret(self, backup: Path) -> None:
        """Adds the key ring's secret to a backup. A cluster uses its token instead."""
        if not self.others:
            shutil.copy(self.data_dir / "keys.secret", backup)

    def get(self, path):
        """Status and body of an HTTP GET."""
        url = f"http://127.0.0.1:{http_port(self.ports, path)}{path}"
        with urllib.request.urlopen(url, timeout=20) as response:
            return response.status, response.read().decode()

    def get_json(self, path):
        """The JSON that an HTTP GET answers."""
        return json.loads(self.get(path)[1])

    def rss_kib(self):
        """Resident memory of the process, including the pages of its executable."""
        return self._status_kib("VmRSS")

    def anonymous_kib(self):
        """Resident heap and stacks. Use it to measure growth: the kernel maps and drops many
        megabytes of the executable at any time."""
        return self._status_kib("RssAnon")

    def _status_kib(self, field):
        status = Path(f"/proc/{self.pid}/status").read_text()
        return int(re.search(rf"^{field}:\s+(\d+) kB", status, re.MULTILINE).group(1))

    def __enter__(self):
        return self.start()

    def __exit__(self, *_):
        try:
            if self.others:
                self.others.check_leader()
        finally:
            if self.process is not None and (self.others or self.process.poll() is None):
                self.kill()
