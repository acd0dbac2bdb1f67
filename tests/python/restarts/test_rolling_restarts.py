"""Applications run through HAProxy during rolling restarts."""

import os
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from cluster import Cluster, Node
from helpers import eventually
from restarts.applications import Applications
from restarts.ledger import CLIENTS, VARIABLE, Ledger

pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(1800)]

ROUNDS = int(os.environ.get("ISTHMUS_RESTART_ROUNDS", "10"))
LISTENERS = ("amqp", "mqtt", "any", "aws")
# Longer than the SQS queue's visibility timeout, and than the 15 s that Spring can take to recover.
QUIET_S = 20


class BalancedCluster(Cluster):
    def lay_out(self) -> None:
        """HAProxy needs ports that stay the same after a restart."""
        super().lay_out()
        for node in self.nodes.values():
            for name in ("mqtt", "any", "aws"):
                node.settings[f"listeners.{name}"] = f"127.0.0.1:{self.ports.take(1)[0]}"


@contextmanager
def haproxy(cluster: Cluster) -> Iterator[dict[str, int]]:
    ports = dict(zip(LISTENERS, cluster.ports.take(len(LISTENERS)), strict=True))
    text = (
        "global\n maxconn 200\n"
        "defaults\n mode tcp\n balance roundrobin\n option redispatch 1\n"
        " timeout connect 5s\n timeout client 1h\n timeout server 1h\n"
        " option httpchk GET /health/ready\n default-server check inter 1s fall 1 rise 1\n"
    )
    for name, port in ports.items():
        text += f"listen {name}\n bind 127.0.0.1:{port}\n"
        for number, node in cluster.nodes.items():
            text += f" server node-{number} 127.0.0.1:{node.ports[name]} port {node.http_port}\n"
    config = cluster.directory / "haproxy.cfg"
    config.write_text(text)
    with subprocess.Popen(["/usr/sbin/haproxy", "-db", "-q", "-f", config]) as process:
        try:
            eventually(lambda: all(map(is_listening, ports.values())))
            yield ports
        finally:
            process.kill()


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def wait_for_traffic(ledger: Ledger, applications: Applications) -> None:
    """Otherwise a restart could pass because the clients are still disconnected."""
    events = [(client, event) for client in CLIENTS for event in ("confirmed", "delivered")]
    before = {each: len(ledger.get(*each)) for each in events}
    deadline = time.monotonic() + 90
    while stalled := [each for each in events if len(ledger.get(*each)) < before[each] + 10]:
        assert time.monotonic() < deadline, f"no progress: {stalled}"
        time.sleep(0.5)
    eventually(lambda: all(device.is_connected() for device in applications.devices))


def restart(cluster: Cluster, node: Node) -> None:
    assert node.stop() == 0, node.log()
    with (cluster.directory / f"node-{node.number}.log").open("a") as log:
        log.write(node.log())
    node.start()
    eventually(lambda: all(each.is_ready() for each in cluster.nodes.values()))


def run(directory: Path) -> tuple[dict[str, int], dict[str, list[str]]]:
    """Returns the figures, and the messages that violate each guarantee."""
    ledger = Ledger(directory / "ledger")
    with (
        pytest.MonkeyPatch.context() as patch,
        BalancedCluster(directory, {"shutdown.drain_s": None}) as cluster,
        haproxy(cluster) as ports,
        Applications(ports, directory) as applications,
    ):
        patch.setenv(VARIABLE, str(ledger.path))
        applications.start()
        wait_for_traffic(ledger, applications)
        first_term = cluster.leader().status()["term"]
        for _ in range(ROUNDS):
            # The leader last, so that each round has one handover.
            for node in sorted(cluster.nodes.values(), key=cluster.leads):
                restart(cluster, node)
                wait_for_traffic(ledger, applications)
        terms = cluster.leader().status()["term"] - first_term

        applications.stop_publishers()
        time.sleep(QUIET_S)
        eventually(lambda: time.time() - ledger.path.stat().st_mtime > QUIET_S, 300)
        result = {"Terms": terms} | ledger.figures(), ledger.violations()
        # Shows that the monitor would have received a false will.
        applications.crash_device("crashed")
        eventually(lambda: "crashed" in ledger.get("paho", "will"))
    return result


def test_applications_only_reconnect(tmp_path: Path) -> None:
    figures, violations = run(tmp_path)
    print(f"\n| {ROUNDS} rolling restarts | |\n|---|---|")
    for row, figure in figures.items():
        print(f"| {row} | {figure} |")
    assert not {name: messages[:10] for name, messages in violations.items() if messages}
