"""Large messages for slow devices, and for many devices."""

import contextlib
import os
import time
from pathlib import Path

import pytest

from broker import Broker
from cluster import Cluster
from rawmqtt import MESSAGE_EXPIRY, PINGREQ, Mqtt, packet

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(180)]

DEVICES = 100
IMAGE = os.urandom(8 << 20)


def size_of(directory: Path) -> int:
    return sum(path.stat().st_size for path in directory.rglob("*") if path.is_file())


def subscribe_all(stack: contextlib.ExitStack, port: int, qos: int, lasts_s: int) -> None:
    """The devices do not read the image."""
    for number in range(DEVICES):
        device = stack.enter_context(Mqtt(port, 5, f"device-{number}", lasts_s=lasts_s))
        assert device.subscribe("firmware", qos) == qos


def receives_image(port: int, number: int) -> bool:
    with Mqtt(port, 5, f"device-{number}", lasts_s=600) as device:
        got = device.receive()
        return got.retain and got.payload == IMAGE


@pytest.mark.parametrize("qos", [0, 1])
def test_a_device_publishes_while_it_downloads(tmp_path: Path, qos: int) -> None:
    with Broker(tmp_path / "data") as broker:
        port = broker.ports["mqtt"]
        with Mqtt(port) as backend, Mqtt(port, keep_alive_s=2) as device:
            assert backend.subscribe("telemetry", 0) == 0
            assert device.subscribe("firmware", qos) == qos
            assert backend.publish("firmware", bytes(15 << 20)) == 0
            # Longer than the keep alive allows.
            for number in range(8):
                time.sleep(0.5)
                device.publish("telemetry", b"%d" % number, 0)
                assert backend.receive().payload == b"%d" % number
            assert len(device.receive().payload) == 15 << 20


def test_a_device_that_never_reads_cannot_pile_up_replies(tmp_path: Path) -> None:
    with Broker(tmp_path / "data") as broker:
        port = broker.ports["mqtt"]
        with Mqtt(port) as backend, Mqtt(port) as device:
            assert device.subscribe("firmware") == 1
            assert backend.publish("firmware", IMAGE) == 0
            device.socket.settimeout(3)
            with pytest.raises(TimeoutError):
                for _ in range(1000):
                    device.write(packet(PINGREQ, 0, b"") * 32_768)
            assert backend.ping()


@pytest.mark.single_node("it measures one process")
@pytest.mark.parametrize("expiry", [{}, {MESSAGE_EXPIRY: 3600}], ids=["lasting", "expiring"])
@pytest.mark.parametrize(("qos", "lasts_s"), [(0, 0), (1, 0), (1, 600)])
def test_subscribers_share_a_retained_image(
    tmp_path: Path, qos: int, lasts_s: int, expiry: dict
) -> None:
    with Broker(tmp_path / "data") as broker, contextlib.ExitStack() as stack:
        backend = stack.enter_context(Mqtt(broker.ports["mqtt"]))
        assert backend.publish("firmware", IMAGE, retain=True, properties=expiry) in (0, 0x10)
        before = broker.anonymous_kib() << 10, size_of(broker.data_dir)
        subscribe_all(stack, broker.ports["mqtt"], qos, lasts_s)
        assert backend.publish("other", b"") in (0, 0x10)
        assert (broker.anonymous_kib() << 10) - before[0] < 10 * len(IMAGE)
        assert size_of(broker.data_dir) - before[1] < 10 * len(IMAGE)
        if not lasts_s:
            return
        # Queues keep the old image: first from the log, then from a checkpoint.
        assert backend.publish("firmware", b"newer", retain=True) in (0, 0x10)
        for stop, number in (broker.kill, 0), (broker.stop, DEVICES - 1):
            stop()
            broker.start()
            assert receives_image(broker.ports["mqtt"], number)
            assert (broker.anonymous_kib() << 10) - before[0] < 10 * len(IMAGE)
            assert size_of(broker.data_dir) - before[1] < 10 * len(IMAGE)


def test_a_shared_image_survives_paging_and_a_failover(tmp_path: Path) -> None:
    small = {"storage.segment_bytes": "4 MiB", "storage.checkpoint_after_bytes": "4 MiB"}
    with Cluster(tmp_path, small) as cluster, contextlib.ExitStack() as stack:
        leader = cluster.leader()
        backend = stack.enter_context(Mqtt(leader.ports["mqtt"]))
        assert backend.publish("firmware", IMAGE, retain=True) in (0, 0x10)
        subscribe_all(stack, leader.ports["mqtt"], 1, 600)
        for _ in range(40):
            assert backend.publish("firmware", bytes(1 << 20), retain=True) in (0, 0x10)
        for node in cluster.nodes.values():
            assert node.anonymous_kib() << 10 < DEVICES * len(IMAGE) / 3
            assert size_of(node.data_dir) < DEVICES * len(IMAGE) / 3
        cluster.kill(leader.number)
        port = cluster.leader().ports["mqtt"]
        assert all(receives_image(port, number) for number in (0, DEVICES // 2, DEVICES - 1))
