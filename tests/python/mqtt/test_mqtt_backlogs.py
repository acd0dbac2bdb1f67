"""A session's backlog has no default limit, and ends only before it would set off the disk alarm."""

import time

import pytest

from broker import Broker
from cluster import STABLE_LEADER, Cluster
from helpers import eventually
from rawmqtt import PUBACK, PUBLISH, Mqtt, packet, text
from test_mqtt import api
from test_mqtt_shares import discarded

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(180)]

DISK_MIB = 128
FRAME = bytes(256 << 10)


def session(broker, name):
    return Mqtt(broker.ports["mqtt"], client_id=name, lasts_s=3600)


def exceed_old_limit(port, topic):
    """Publishes 101,000 messages."""
    with Mqtt(port, 4) as device:
        publishes = (packet(PUBLISH, 2, text(topic) + device.next_id() + b"m") for _ in range(500))
        burst = b"".join(publishes)
        for _ in range(202):
            device.write(burst)
            for _ in range(500):
                device.read(PUBACK)


def test_an_offline_session_keeps_a_long_backlog(own_isthmus):
    with session(own_isthmus, "backend") as backend:
        backend.subscribe("t")
    exceed_old_limit(own_isthmus.ports["mqtt"], "t")
    queue = "queues/%2F/mqtt-subscription-backendqos1"
    eventually(lambda: api(own_isthmus, "GET", queue)[1]["messages"] == 101_000)


def abandoned_session_ends(entrance, leader, filter):
    """Publishes more than the disk holds to a session that never returns."""
    for name, topic in ("abandoned", filter), ("pump", "commands"):
        with session(entrance, name) as client:
            assert client.subscribe(topic) == 1
    with Mqtt(entrance.ports["mqtt"]) as publisher:
        assert publisher.publish("commands", b"open") == 0
        for _ in range(DISK_MIB * 5):
            assert publisher.publish("frames", FRAME) in (0, 0x10)
            # At full speed, this small disk would fill within one pause of a busy machine.
            time.sleep(0.01)
    assert discarded(leader, "session_evicted") > DISK_MIB
    [line] = [line for line in leader.log().splitlines() if "MQTT session ended" in line]
    assert "abandoned" in line
    assert "disk alarm set" not in leader.log()
    with session(entrance, "abandoned") as abandoned, session(entrance, "pump") as pump:
        assert (abandoned.connack[0], pump.connack[0]) == (0, 1), "Session Present"
        assert pump.receive().payload == b"open"


@pytest.mark.single_node("mounts a small volume for one process")
@pytest.mark.parametrize("filter", ["frames", "$share/g/frames"])
def test_an_abandoned_session_ends_before_the_disk_alarm(tmp_path, small_disk, filter):
    broker = Broker(tmp_path / "data")
    broker.data_dir = small_disk(DISK_MIB).path / "data"
    with broker:
        abandoned_session_ends(broker, broker, filter)


def test_a_cluster_ends_an_abandoned_session_too(tmp_path, small_disk):
    class OnSmallDisks(Cluster):
        def lay_out(self):
            super().lay_out()
            for node in self.nodes.values():
                node.data_dir = small_disk(DISK_MIB).path / "data"

    with OnSmallDisks(tmp_path, STABLE_LEADER) as cluster:
        abandoned_session_ends(cluster.standby(), cluster.leader(), "frames")
        evicted = discarded(cluster.leader(), "session_evicted")
        cluster.kill(cluster.leader().number)
        [loss] = api(cluster.leader(60), "GET", "losses")[1]
        assert (loss["name"], loss["reason"]) == ("abandoned", "session_evicted")
        assert loss["messages"] == evicted
