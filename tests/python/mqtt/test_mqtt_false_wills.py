"""The broker's own stalls and outages publish no wills of devices that are alive."""

import time
from pathlib import Path

import pytest

from cluster import Cluster, words
from helpers import eventually
from rawmqtt import PINGREQ, PINGRESP, Mqtt, packet

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(120)]


def test_pings_that_wait_for_a_stalled_leader_count(tmp_path: Path) -> None:
    # The long timeout prevents an election.
    with Cluster(tmp_path, {"cluster.election_timeout": "10s"}) as cluster:
        leader = cluster.leader()
        ports = [node.ports["mqtt"] for node in cluster.nodes.values()]
        devices = [Mqtt(port, keep_alive_s=2) for port in ports * 5]
        assert all(device.ping() for device in devices)
        leader.pause()
        for _ in range(4):
            time.sleep(1)
            for device in devices:
                device.write(packet(PINGREQ, 0, b""))
        leader.resume()
        for device in devices:
            for _ in range(4):
                device.read(PINGRESP)
            assert device.ping()


@pytest.mark.parametrize("hold", ["1s", "1m"])
def test_wills_wait_again_after_a_loss_of_the_majority(tmp_path: Path, hold: str) -> None:
    with Cluster(tmp_path, {"cluster.hold": hold, "mqtt.reconnect_grace": "4s"}) as cluster:
        leader = cluster.leader()
        first, second = (node for node in cluster.nodes.values() if node is not leader)

        def connect(node, name: str) -> Mqtt:
            return Mqtt(node.ports["mqtt"], 5, name, will=(f"status/{name}", b"offline", True))

        devices = [connect(first, name) for name in ("returns", "gone")]
        cluster.kill(first.number)
        # The leader notices this failure while it still has a majority.
        time.sleep(0.3)
        second.pause()
        time.sleep(6)
        second.resume()
        if hold == "1s":
            words(leader, "regained contact")
        eventually(lambda: cluster.leads(leader))
        time.sleep(1)
        devices.append(connect(leader, "returns"))
        with Mqtt(leader.ports["mqtt"]) as backend:
            assert backend.subscribe("status/#", 0) == 0
            assert backend.receive(15).topic == "status/gone"
            assert backend.receives_nothing(1)
