"""How many messages are in flight, and what happens to them when a client fails."""

import struct

import pytest

from helpers import eventually
from rawmqtt import PUBACK, PUBLISH, PUBREC, PUBREL, Mqtt, packet, text
from test_mqtt import api
from test_mqtt_shares import discarded, findings


@pytest.fixture
def port(isthmus):
    return isthmus.ports["mqtt"]


def burst(port, topic, count, qos=1):
    with Mqtt(port, 4) as client:
        client.write(b"".join(packet(PUBLISH, qos << 1, text(topic) + client.next_id() + b"%d" % number)
                              for number in range(count)))
        for _ in range(count):
            client.read(PUBACK if qos == 1 else PUBREC)


def exactly(client, count):
    deliveries = [client.receive() for _ in range(count)]
    assert client.receives_nothing(0.1)
    return deliveries


def acknowledge(client, kind, deliveries):
    client.write(b"".join(packet(kind, 0, struct.pack(">H", it.id)) for it in deliveries))


@pytest.mark.parametrize("version", [4, 5])
def test_the_window_doubles_when_a_full_one_is_acknowledged(port, name, version):
    with Mqtt(port, version) as client:
        client.subscribe(name)
        burst(port, name, 200)
        window = exactly(client, 20)
        acknowledge(client, PUBACK, window[:10])
        assert len(exactly(client, 10)) == 10
        assert client.receives_nothing(1.1)
        acknowledge(client, PUBACK, window[10:])
        assert len(exactly(client, 30)) == 30, "ten of the 40 are still unacknowledged"


def test_a_stated_receive_maximum_applies_at_once(port, name):
    with Mqtt(port, receive_maximum=100) as client:
        client.subscribe(name)
        burst(port, name, 200)
        assert exactly(client, 100)[-1].payload == b"99"


def test_a_client_that_acknowledges_in_batches_does_not_stall(port, name):
    with Mqtt(port, 4) as client:
        client.subscribe(name)
        burst(port, name, 50)
        assert exactly(client, 40)[-1].payload == b"39"


def test_mqtt_3_has_at_most_20_unfinished_qos_2_deliveries(port, name):
    with Mqtt(port, 4) as client:
        client.subscribe(name, 2)
        burst(port, name, 20)
        acknowledge(client, PUBACK, exactly(client, 20))
        burst(port, name, 20, qos=2)
        burst(port, name, 1)
        deliveries = exactly(client, 20)
        acknowledge(client, PUBREC, deliveries)
        for _ in deliveries:
            client.read(PUBREL)
        assert client.receives_nothing(0.1)
        client.settle(deliveries[0])
        assert client.receive().qos == 1


@pytest.mark.parametrize("version", [4, 5])
def test_a_crashed_publisher_can_reuse_its_packet_ids(own_isthmus, version):
    def connect(client_id):
        return Mqtt(own_isthmus.ports["mqtt"], version, client_id, lasts_s=60)

    def send(client, flags, packet_id, topic, payload):
        body = text(topic) + struct.pack(">H", packet_id) + (b"\0" if version == 5 else b"") + payload
        client.write(packet(PUBLISH, flags, body))
        assert client.read(PUBREC).body == struct.pack(">H", packet_id)

    with connect("backend") as backend:
        backend.subscribe("t/#")
    with connect("device") as device:
        for packet_id in range(1, 8):
            send(device, 4, packet_id, "t/a", b"old")
    own_isthmus.restart()
    with connect("device") as device:
        assert device.subscribe("other") == 1
        assert device.publish("t/a", b"qos 1") == 0
        send(device, 4, 3, "t/a", b"new")
        send(device, 12, 4, "t/a", b"new with DUP")
        send(device, 4, 5, "t/b", b"old")
        send(device, 12, 6, "t/a", b"old")
        send(device, 4, 7, "t/a", b"old")
    with connect("device") as device:
        send(device, 12, 3, "t/a", b"new")
    with connect("backend") as backend:
        assert [it.payload for it in exactly(backend, 11)[7:]] == [b"qos 1", b"new", b"new with DUP", b"old"]


@pytest.mark.parametrize("lasts_s", [0, 600])
def test_qos_2_messages_of_a_lost_group_member_are_reported(own_isthmus, lasts_s):
    broker, port = own_isthmus, own_isthmus.ports["mqtt"]
    with Mqtt(port, client_id="other", lasts_s=600) as other:
        other.subscribe("$share/g/t", 2)
        other.disconnect()
    with Mqtt(port, client_id="lost", lasts_s=lasts_s, receive_maximum=3) as lost:
        lost.subscribe("$share/g/t", 2)
        burst(port, "t", 5, qos=2)
        exactly(lost, 3)
    if lasts_s:
        eventually(lambda: "3 messages were sent" in findings(broker, "shared_stranded"))
        assert "Client lost" in findings(broker, "shared_stranded")
        assert api(broker, "GET", "mqtt/clients/%2F/lost")[1]["messages"] == 3
        assert discarded(broker, "session_ended") == 0
        api(broker, "DELETE", "sessions/%2F/lost")
    eventually(lambda: discarded(broker, "session_ended") == 3)
    with Mqtt(port, client_id="other", lasts_s=600) as other:
        assert [it.payload for it in exactly(other, 2)] == [b"3", b"4"]
