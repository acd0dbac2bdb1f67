"""Each subscription with an identifier gets its own copy, and no topic disconnects a subscriber."""

import struct
from contextlib import closing

import pytest

from interop import Amqp
from rawmqtt import PUBLISH, PUBREC, PUBREL, SUBACK, SUBSCRIBE, Mqtt, packet, text
from rawstomp import Stomp


class Handlers(Mqtt):
    """A client that chooses its handlers by Subscription Identifier."""

    def subscribe_as(self, identifier, filter, qos):
        body = self.next_id() + bytes([2, 0x0B, identifier]) + text(filter) + bytes([qos])
        self.write(packet(SUBSCRIBE, 2, body))
        assert self.answer(SUBACK).body[-1] == qos

    def copy(self):
        """The properties of the next delivery as its identifier, and the delivery."""
        found = self.read(PUBLISH)
        self.early.insert(0, found)
        delivery = self.receive()
        at = 2 + len(delivery.topic) + (2 if delivery.qos else 0)
        properties = found.body[at + 1:at + 1 + found.body[at]]
        assert properties[:1] in (b"", b"\x0b") and len(properties) <= 2
        return (properties[1] if properties else None), delivery

    def until(self, payload, count):
        """Acknowledges everything, until `count` copies of `payload` have come."""
        seen = []
        while sum(delivery.payload == payload for _, delivery in seen) < count:
            seen.append(self.copy())
            if seen[-1][1].qos:
                self.settle(seen[-1][1])
        return seen


@pytest.fixture
def port(isthmus):
    return isthmus.ports["mqtt"]


@pytest.mark.parametrize("receive_maximum", [1, 100])
@pytest.mark.parametrize("lasts_s", [0, 60])
def test_each_identifier_gets_each_message_once_and_in_order(port, name, receive_maximum, lasts_s):
    wanted = {1: ("/a/b", 0), 2: ("/#", 2), 3: ("/a/+", 1), 4: ("/+/b", 2), 5: ("/a/#", 0)}
    client = Handlers(port, client_id=name, lasts_s=lasts_s, receive_maximum=receive_maximum)
    with client, Mqtt(port) as publisher:
        for identifier, (filter, qos) in wanted.items():
            client.subscribe_as(identifier, name + filter, qos)
        client.subscribe(f"{name}/+/+", 1)
        client.subscribe(f"{name}/+/#", 0)
        payloads = [b"%d" % number for number in range(5)]
        for payload in payloads:
            publisher.publish(f"{name}/a/b", payload, 2)
        seen = client.until(payloads[-1], 6)
    for identifier, (_, qos) in (wanted | {None: ("", 1)}).items():
        own = [(it.payload, it.qos) for whose, it in seen if whose == identifier]
        assert own == [(payload, qos) for payload in payloads], identifier


@pytest.mark.parametrize("qos", [0, 1])
def test_a_retained_message_goes_only_to_the_new_subscription(port, name, qos):
    with Handlers(port, client_id=name, lasts_s=60) as client, Mqtt(port) as publisher:
        publisher.publish(f"{name}/gate", b"kept" * 5000, retain=True)
        client.subscribe_as(2, f"{name}/gate", qos)
        client.subscribe_as(1, f"{name}/#", qos)
        client.subscribe(f"{name}/+", qos)
        seen = client.until(b"kept" * 5000, 3)
        publisher.publish(f"{name}/gate", b"", retain=True)
        seen += client.until(b"", 3)
    expected = [(2, True), (1, True), (None, True), (None, False), (1, False), (2, False)]
    assert [(whose, it.retain) for whose, it in seen] == expected


def test_a_restart_repeats_only_the_qos_2_copies_that_were_not_taken(own_isthmus):
    def connect():
        return Handlers(own_isthmus.ports["mqtt"], client_id="flows", lasts_s=600)

    with connect() as client, Mqtt(own_isthmus.ports["mqtt"]) as publisher:
        for identifier, filter in enumerate(["a/b", "a/+", "a/#"], 1):
            client.subscribe_as(identifier, filter, 2)
        publisher.publish("a/b", b"first", 2)
        sent = dict(client.copy() for _ in range(3))
        client.write(packet(PUBREC, 0, struct.pack(">H", sent[2].id)))
        assert client.read(PUBREL).id == sent[2].id
    own_isthmus.restart()
    with connect() as client, Mqtt(own_isthmus.ports["mqtt"]) as publisher:
        assert client.read(PUBREL).id == sent[2].id
        publisher.publish("a", b"last", 2)
        seen = client.until(b"last", 1)
    assert seen[:-1] == [(whose, sent[whose]._replace(dup=True)) for whose in (1, 3)]
    with connect() as client, Mqtt(own_isthmus.ports["mqtt"]) as publisher:
        publisher.publish("a", b"end", 1)
        while (found := client.read()).kind == PUBREL:
            pass
        assert found.body.endswith(b"end")


@pytest.mark.parametrize("qos", [0, 1])
def test_subscribers_get_spaces_for_disallowed_characters(isthmus, port, name, qos):
    name = name.replace(".", "-")
    with Mqtt(port, 4) as wide, Mqtt(port, 4) as exact, Mqtt(port) as publisher:
        publisher.publish(f"{name}/a\r\n", b"kept", retain=True)
        wide.subscribe(f"{name}/#", qos)
        exact.subscribe(f"{name}/b\t", qos)
        # Enough of them to be written as a run.
        run = packet(PUBLISH, 0, text(f"{name}/b\t") + b"\0m")
        publisher.write(run * 4)
        publisher.publish(f"{name}/a\r\n", b"", retain=True)
        with closing(Amqp(isthmus)) as sender:
            sender.send(f"{name}.c\x7f\x85\uffff", [("delivery-mode", 2)], b"m")
        topics = [wide.receive().topic.removeprefix(name) for _ in range(7)]
        assert topics == ["/a  ", *["/b "] * 4, "/a  ", "/c   "]
        publisher.publish(name + "/" * 202 + "d", b"")
        assert wide.receive().topic == name + "/" * 200 + "  d"
        assert exact.receive().topic == f"{name}/b\t"


def test_an_mqtt_topic_does_not_disconnect_consumers_of_other_protocols(isthmus, channel, port, name):
    name = name.replace(".", "-")
    channel.queue_declare(name, exclusive=True)
    channel.queue_bind(name, "amq.topic", f"{name}.#")
    odd = ["a\r\n\nb:c", "é" * 200, "x" * 65_000, "/" * 300, "last"]
    with Stomp(isthmus.ports["stomp"]) as stomp, Mqtt(port) as publisher:
        stomp.subscribe(f"/topic/{name}.#", id="s")
        for number, suffix in enumerate(odd):
            assert publisher.publish(f"{name}/{suffix}", b"%d" % number) == 0
        expected = [b"%d" % number for number in range(len(odd))]
        assert [stomp.read("MESSAGE").body for _ in odd] == expected
    deliveries = channel.consume(name, auto_ack=True)
    assert [next(deliveries)[2] for _ in odd] == expected
