"""Checks the failover of a fleet of devices with client certificates.

    devices_scale.py [devices]

The failover runs with a tenth of the devices and with all (15,000). Each has its own P-256 certificate
and a persistent session, and one unacknowledged QoS 1 message when the leader is killed. CPU time is
that of both survivors, until every device has reconnected to the new leader and has its message.
"""

import contextlib
import resource
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from broker import Broker
from cluster import Cluster
from fleet import add_users, api
from fleet_pki import TLS13, Pki
from host import cpu_s
from rawmqtt import CONNACK, CONNECT, Mqtt, packet, text
from scaling_bounds import report_missed

CONCURRENT = 32
GROWTH_MAX = 1.3
# The broker's reserve of file descriptors, and its own files.
SPARE_FILES = 1500


def add_template(broker: Broker) -> None:
    add_users(broker, "devices")
    own = r"^devices\.{username}\."
    permission = {"exchange": "amq.topic", "read": own, "write": own}
    api(broker, "topic-permissions/%2F/devices", permission, "PUT")


class Fleet:
    def __init__(self, pki: Pki, numbers: range) -> None:
        self.pki = pki
        self.settings = pki.settings() | {
            "tls.crls": None,
            "auth.certificate_templates": f'{{ devices = "{pki.ca.pem}" }}',
        }
        self.names = [f"device-{number}" for number in numbers]
        self.identities = {name: pki.issue(name) for name in self.names}

    @contextlib.contextmanager
    def connected(self, port: int, action: str) -> Iterator[None]:
        """Each device connects, and then does `action`: "subscribe" or "receive"."""
        local = threading.local()

        def connect(name: str) -> Mqtt:
            # A context for each device would take more memory than the brokers.
            if not hasattr(local, "context"):
                local.context = self.pki.context(version=TLS13)
            local.context.load_cert_chain(self.identities[name].pem, self.identities[name].key_file)
            device = Mqtt(port, version=4, connect=False, context=local.context)
            # No keep-alive, because nothing services a device once it is connected.
            login = text("MQTT") + bytes([4, 0, 0, 0]) + text(name)
            device.write(packet(CONNECT, 0, login))
            assert device.read(CONNACK).body == bytes([action == "receive", 0]), name
            if action == "subscribe":
                assert device.subscribe(f"devices/{name}/commands") == 1
            elif action == "receive":
                delivery = device.receive()
                assert delivery.payload == name.encode()
                device.settle(delivery)
            return device

        with ThreadPoolExecutor(CONCURRENT) as pool:
            devices = list(pool.map(connect, self.names))
        yield
        for device in devices:
            device.socket.close()

    def send_commands(self, port: int) -> None:
        def send(first: int) -> None:
            with Mqtt(port) as publisher:
                for name in self.names[first::CONCURRENT]:
                    assert publisher.publish(f"devices/{name}/commands", name.encode()) == 0

        with ThreadPoolExecutor(CONCURRENT) as pool:
            list(pool.map(send, range(CONCURRENT)))


def failover(fleet: Fleet) -> float:
    """Returns the CPU time per device in microseconds."""
    count = len(fleet.names)
    directory = Path(tempfile.mkdtemp(dir=fleet.pki.directory))
    with Cluster(directory, fleet.settings) as cluster:
        old = cluster.leader()
        add_template(old)
        with fleet.connected(old.ports["mqtts"], "subscribe"):
            fleet.send_commands(old.ports["mqtt"])
            survivors = [node.pid for node in cluster.running if node is not old]
            killed_at, before_s = time.monotonic(), cpu_s(*survivors)
            cluster.kill(old.number)
        port = cluster.leader().ports["mqtts"]
        election_us = (cpu_s(*survivors) - before_s) / count * 1e6
        with fleet.connected(port, "receive"):
            cpu_us = (cpu_s(*survivors) - before_s) / count * 1e6
            print(
                f"{count:,} devices: reconnected after {time.monotonic() - killed_at:.1f} s, no "
                f"message lost; {cpu_us:.0f} µs of CPU per device, {election_us:.0f} µs of it "
                "before the new leader was ready",
                flush=True,
            )
    return cpu_us


def main() -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    count = min(int(sys.argv[1]) if len(sys.argv) > 1 else 15_000, files_max - SPARE_FILES)
    if count < 10:
        sys.exit(f"needs at least 10 devices, and an open file limit {SPARE_FILES} above that")
    with tempfile.TemporaryDirectory(prefix="isthmus-devices-") as directory:
        pki = Pki(Path(directory))
        small_us = failover(Fleet(pki, range(count // 10)))
        growth = failover(Fleet(pki, range(count))) / small_us
    print(f"CPU per device with ten times the devices: {growth:.2f} times")
    report_missed(["growth of CPU per device"] if growth > GROWTH_MAX else [])


if __name__ == "__main__":
    main()
