"""How many messages are in flight, and what happens to them when a client fails."""

import struct

import pytest

from rawmqtt import PUBACK, PUBLISH, PUBREC, PUBREL, Mqtt, packet, text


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
def test_the_window_grows_only_while_the_client_keeps_up(port, name, version):
    with Mqtt(port, version) as client:
        client.subscribe(name)
        burst(port, name, 200)
        window = exactly(client, 20)
        acknowledge(client, PUBACK, window[:10])
        assert len(exactly(client, 10)) == 10
        assert client.receives_nothing(1.1)
        acknowledge(client, PUBACK, window[10:])
        acknowledge(client, PUBACK, exactly(client, 10))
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
