"""Devices with client certificates: a failover of the whole fleet, and one node against Mosquitto.

    load_devices.py [devices]

The failover runs with a tenth of the devices and with all (15,000). Each has its own P-256 certificate
and a persistent session, and one unacknowledged QoS 1 message when the leader is killed. CPU time is
that of both survivors, until every device has reconnected to the new leader and has its message.

The comparison uses up to 1,500 devices. Memory is the growth of the anonymous resident set for
connected devices with a persistent subscription. CPU time covers a full handshake and a clean CONNECT.
"""

import contextlib
import resource
import ssl
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

from broker import Broker
from cluster import Cluster
from fleet import add_users, api
from fleet_pki import TLS12, TLS13, Pki
from peers import Mosquitto
from rawmqtt import CONNACK, CONNECT, Mqtt, packet, text
from speed_targets import report_missed
from with_rabbitmq import free_ports

CONCURRENT = 32
COMPARED_MAX = 1500
PAIRS = 5
GROWTH_MAX = 1.3
SHARE_MAX = 0.5
# The broker's reserve of file descriptors, and its own files.
SPARE_FILES = 1500
# For the allocator to release memory, and for closed connections to be cleaned up.
SETTLE_S = 1


def cpu_s(*pids: int) -> float:
    # Linux's ID of a process's CPU clock, which is finer than the ticks in /proc.
    return sum(time.clock_gettime((~pid << 3) | 2) for pid in pids)


def anonymous_kib(pid: int) -> int:
    time.sleep(SETTLE_S)
    return int(Path(f"/proc/{pid}/status").read_text().split("RssAnon:")[1].split()[0])


def add_template(broker: Broker) -> None:
    add_users(broker, "devices")
    own = r"^devices\.{username}\."
    permission = {"exchange": "amq.topic", "read": own, "write": own}
    api(broker, "topic-permissions/%2F/devices", permission, "PUT")


class Fleet:
    def __init__(self, pki: Pki, count: int) -> None:
        self.pki = pki
        self.settings = pki.settings() | {
            "tls.crls": None,
            "auth.certificate_templates": f'{{ devices = "{pki.ca.pem}" }}',
            # So that the clean connections leave the persistent sessions alone.
            "auth.any_device_client_id": "true",
        }
        self.names = [f"device-{number}" for number in range(count)]
        self.identities = {name: pki.issue(name) for name in self.names}

    @contextlib.contextmanager
    def connected(self, port: int, action: str, version: ssl.TLSVersion = TLS13) -> Iterator[None]:
        """Each device connects, and then does `action`: "subscribe", "receive" or "nothing"."""
        local = threading.local()

        def connect(name: str) -> Mqtt:
            # A context for each device would take more memory than the brokers.
            if not hasattr(local, "context"):
                local.context = self.pki.context(version=version)
            local.context.load_cert_chain(self.identities[name].pem, self.identities[name].key_file)
            device = Mqtt(port, version=4, connect=False, context=local.context)
            flags, client_id = (2, f"clean-{name}") if action == "nothing" else (0, name)
            # No keep-alive, because nothing services a device once it is connected.
            login = text("MQTT") + bytes([4, flags, 0, 0]) + text(client_id)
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


class TlsMosquitto(Mosquitto):
    def __init__(self, pki: Pki) -> None:
        super().__init__(pki.directory)
        self.pki = pki

    def command(self) -> list[str]:
        (self.ports["mqtts"],) = free_ports(1)
        config, server = self.directory / "mosquitto.conf", self.pki.server
        # If started as root, it would otherwise switch to a user who cannot read the key.
        config.write_text(
            f"user root\nlistener {self.ports['mqtts']} 127.0.0.1\ncafile {self.pki.ca.pem}\n"
            f"certfile {server.pem}\nkeyfile {server.key_file}\nrequire_certificate true\n"
            "use_identity_as_username true\nset_tcp_nodelay true\nlog_type error\n"
        )
        return [self._path(), "-c", str(config)]


def costs(fleet: Fleet, pid: int, port: int, version: ssl.TLSVersion) -> dict[str, float]:
    count, before_kib = len(fleet.names), anonymous_kib(pid)
    with fleet.connected(port, "subscribe", version):
        memory_kib = (anonymous_kib(pid) - before_kib) / count
    time.sleep(SETTLE_S)
    before_s = cpu_s(pid)
    with fleet.connected(port, "nothing", version):
        cpu_us = (cpu_s(pid) - before_s) / count * 1e6
    return {"KiB per device": memory_kib, "µs of CPU per handshake": cpu_us}


def pair(fleet: Fleet, version: ssl.TLSVersion) -> tuple[dict[str, float], dict[str, float]]:
    with Broker(Path(tempfile.mkdtemp(dir=fleet.pki.directory)), fleet.settings) as broker:
        add_template(broker)
        ours = costs(fleet, broker.pid, broker.ports["mqtts"], version)
    mosquitto = TlsMosquitto(fleet.pki).start()
    try:
        theirs = costs(fleet, mosquitto.pid(), mosquitto.ports["mqtts"], version)
    finally:
        mosquitto.stop()
    return ours, theirs


def compare(fleet: Fleet, version: ssl.TLSVersion) -> Iterator[str]:
    """Yields the missed targets."""
    pairs = [pair(fleet, version) for _ in range(PAIRS)]
    for what in pairs[0][0]:
        own, other = (median(each[side][what] for each in pairs) for side in (0, 1))
        label, ratio = f"{version.name}, {what}", own / other
        print(f"{label}: {own:.1f}, Mosquitto {other:.1f}, ratio {ratio:.2f}", flush=True)
        if ratio > SHARE_MAX:
            yield label


def main() -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    count = min(int(sys.argv[1]) if len(sys.argv) > 1 else 15_000, files_max - SPARE_FILES)
    if count < 10:
        sys.exit(f"needs at least 10 devices, and an open file limit {SPARE_FILES} above that")
    with tempfile.TemporaryDirectory(prefix="isthmus-devices-") as directory:
        pki = Pki(Path(directory))
        compared = Fleet(pki, min(count, COMPARED_MAX))
        missed = [*compare(compared, TLS12), *compare(compared, TLS13)]
        small_us = failover(Fleet(pki, count // 10))
        growth = failover(Fleet(pki, count)) / small_us
    print(f"CPU per device with ten times the devices: {growth:.2f} times")
    report_missed(missed + (["growth of CPU per device"] if growth > GROWTH_MAX else []))


if __name__ == "__main__":
    main()
