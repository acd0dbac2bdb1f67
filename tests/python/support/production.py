"""The production topology: three encrypted nodes with TLS between them, and clients at a standby."""

import atexit
import functools
import json
import secrets
import shutil
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

from broker import READY_WITHIN_S, Broker, DidNotStart, binary
from cluster import Cluster, Node
from ports import Ports

# A busy host must not cause an election. Each restart waits about 1.5 times as long for one.
PATIENT_TIMING = {"cluster.election_timeout": "3s", "cluster.heartbeat": "250ms"}
# The lowest number forms the cluster and leads first.
STANDBY = 3
PROXIES = "listeners.proxy_protocol_from"
PLAIN_LISTENERS = ("amqp", "mqtt", "stomp", "stream", "any", "aws")
TLS_LISTENERS = ("amqps", "mqtts", "stomps", "streams", "anys", "awss", "https")


@functools.cache
def production_settings() -> dict[str, object]:
    """Settings for every node of a cluster. The keys last as long as this process."""
    directory = Path(tempfile.mkdtemp(prefix="isthmus-cluster-keys-"))
    atexit.register(shutil.rmtree, directory)
    for command in (
        ["certs", "authority", "--dir", directory / "ca", "--name", "Isthmus cluster"],
        ["certs", "node", "--dir", directory / "ca", "127.0.0.1"],
        ["encryption", "generate-key", directory / "master.key"],
    ):
        # A test may have put invalid settings into the environment.
        subprocess.run([binary(), *command], check=True, stdout=subprocess.DEVNULL, env={})
    return {
        "cluster.tls": "on",
        "cluster.ca": directory / "ca/ca.pem",
        "cluster.certificate": directory / "ca/nodes/127.0.0.1.pem",
        "cluster.key": directory / "ca/nodes/127.0.0.1.key",
        "cluster.token": secrets.token_hex(16),
        "encryption.key_file": directory / "master.key",
    }


def options(settings: dict[str, Any]) -> list[str]:
    return [f"--set={key}={value}" for key, value in settings.items()]


class OtherNode(Node):
    """Runs the command of the clients' node, with its own data directory and ports."""

    def __init__(self, broker: Broker, number: int, ports: list[int], shared: dict[str, Any]) -> None:
        super().__init__(number, f"{broker.data_dir}-node-{number}", *ports, None)
        self.settings = shared | {"cluster.node": number}
        if PROXIES in broker.settings:
            # The fixture's own requests have no PROXY header.
            self.settings[PROXIES] = "127.0.0.254"
        for name in PLAIN_LISTENERS + TLS_LISTENERS:
            key = f"listeners.{name}"
            is_off = broker.settings.get(key, "off" if name in TLS_LISTENERS else None) == "off"
            self.settings[key] = "off" if is_off else "127.0.0.1:0"
        self.settings["listeners.amqp"] = f"127.0.0.1:{self.amqp_port}"
        self.settings["listeners.http"] = f"127.0.0.1:{self.http_port}"
        self.extra_env = broker.extra_env
        self._command = broker.command().copy()
        if "--data-dir" in self._command:
            self._command[self._command.index("--data-dir") + 1] = str(self.data_dir)
        else:
            self._command += ["--data-dir", str(self.data_dir)]
        self._shared_output = broker.output

    def command(self) -> list[str]:
        return self._command + options(self.settings)

    def record(self, line: str) -> None:
        super().record(line)
        self._shared_output.append(line)


class OtherNodes:
    """The two nodes that make a `Broker` a standby. They start, stop and are killed with it."""

    def __init__(self) -> None:
        self._reserved = Ports()
        self._ports = {number: self._reserved.take(3) for number in (1, 2, STANDBY)}
        self.nodes: list[OtherNode] = []
        self.leader: OtherNode | None = None
        self._term = None

    def begin_start(self, broker: Broker) -> list[str]:
        """Returns the options with which `broker` joins them."""
        self.kill()
        nodes = [f"{number}@127.0.0.1:{ports[0]}" for number, ports in self._ports.items()]
        shared = production_settings() | PATIENT_TIMING | {"cluster.nodes": json.dumps(nodes)}
        if any(key.startswith("encryption.") for key in broker.settings):
            del shared["encryption.key_file"]
        self.nodes = [OtherNode(broker, number, self._ports[number], shared) for number in (1, 2)]
        is_restart = all(any(node.data_dir.glob("log-*")) for node in self.nodes)
        if any(broker.data_dir.glob("log-*")) and not self.nodes[0].data_dir.exists():
            # A backup is restored on node 1, and the others join it empty.
            broker.data_dir.rename(self.nodes[0].data_dir)
            self.nodes[0].settings["cluster.nodes"] = nodes[0]
        for node in self.nodes:
            node.begin_start()
        # Otherwise `broker` could win the election, and run bridges and deliveries for a moment.
        deadline = time.monotonic() + READY_WITHIN_S
        while is_restart and self._is_electing() and time.monotonic() < deadline:
            time.sleep(0.1)
        return options(shared | {"cluster.node": STANDBY})

    def _is_electing(self) -> bool:
        are_running = all(node.is_running for node in self.nodes)
        return are_running and not any(map(Cluster.leads, self.nodes))

    def end_start(self, broker: Broker) -> None:
        """Waits until one of them leads, and `broker` is a standby that serves clients."""
        for node in self.nodes:
            node.end_start()
        deadline = time.monotonic() + 2 * READY_WITHIN_S
        while True:
            try:
                if self._is_formed(broker):
                    return
            except OSError:
                pass  # Requests fail during an election.
            if broker.process.poll() is not None or time.monotonic() > deadline:
                raise DidNotStart(broker.process.poll(), broker.log())
            time.sleep(0.05)

    def _is_formed(self, broker: Broker) -> bool:
        leader = next(filter(Cluster.leads, self.nodes), None)
        status = (leader or self.nodes[0]).api("/api/cluster")
        if not leader:
            if status.get("leader") == STANDBY and self.nodes[0].is_ready():
                self.nodes[0].api("/api/cluster/transfer", {})
            return False
        if not all(map(Node.is_ready, self.nodes)):
            return False
        has_http = "http" in broker.ports and PROXIES not in broker.settings
        if has_http and broker.get_json("/health/ready")["role"] != "standby":
            return False
        self.leader, self._term = leader, status["term"]
        broker.ports["leader_http"] = leader.http_port
        return True

    def check_leader(self) -> None:
        """After an election, the clients may have been connected to the leader."""
        if self.leader:
            status = self.leader.api("/api/cluster")
            assert (status["role"], status["term"]) == ("leader", self._term), (
                f"the leader has changed during the test:\n{self.leader.log()}"
            )

    def kill(self) -> None:
        nodes, self.nodes, self.leader = self.nodes, [], None
        for node in nodes:
            node.process.kill()
        for node in nodes:
            node.end_stop()

    def stop(self) -> int:
        """Returns the leader's exit code.

        The last node is killed: it would wait for seconds for a successor.
        """
        try:
            self.check_leader()
            return self.leader.stop() if self.leader else 0
        finally:
            self.kill()
