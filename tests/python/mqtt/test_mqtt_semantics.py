"""$ topics, QoS 0 in sessions and the order of retained messages, compared with Mosquitto."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from broker import Broker
from helpers import eventually
from peers import Mosquitto
from rawmqtt import DISCONNECT, PUBLISH, SUBACK, SUBSCRIBE, Mqtt, packet, text
from test_mqtt import api, permit
from test_mqtt_reference import pytestmark as needs_mosquitto


class Reference(Mosquitto):
    def command(self) -> list[str]:
        command: list[str] = super().command()
        # The tests' namespace has no other user to switch to.
        with (self.directory / "mosquitto.conf").open("a") as config:
            config.write("user root\n")
        return command


@pytest.fixture(params=["isthmus", pytest.param("mosquitto", marks=needs_mosquitto)])
def port(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[int]:
    if request.param == "isthmus":
        yield request.getfixturevalue("isthmus").ports["mqtt"]
    else:
        peer = Reference(tmp_path).start()
        yield peer.ports["mqtt"]
        peer.stop()


def until_end(client: Mqtt) -> list[bytes]:
    payloads = []
    while (message := client.receive()).payload != b"end":
        payloads.append(message.payload)
        if message.qos:
            client.settle(message)
    return payloads


def send_alarm_and_readings(port: int, topic: str) -> None:
    with Mqtt(port) as sender:
        sender.publish(topic, b"alarm")
        for number in range(10):
            sender.publish(topic, b"%d" % number, qos=0)
        sender.publish(topic, b"end")


def backlog(port: int, name: str) -> list[bytes]:
    with Mqtt(port, 5, name, lasts_s=60) as device:
        device.subscribe(name)
        device.write(packet(DISCONNECT, 0, b""))
        assert device.read() is None
    send_alarm_and_readings(port, name)
    with Mqtt(port, 5, name, lasts_s=60) as device:
        payloads = until_end(device)
        device.publish(name, b"online", qos=0)
        assert device.receive().payload == b"online"
        return payloads


def test_dollar_topics_reach_only_filters_that_name_them(port: int, name: str) -> None:
    with Mqtt(port, 4) as named, Mqtt(port, 4) as wildcard:
        named.subscribe(f"$aws/{name}")
        wildcard.subscribe(f"+/{name}")
        with Mqtt(port, 4, will=(f"$aws/{name}", "will", False)) as device:
            device.publish(f"$aws/{name}", b"state")
        assert [named.receive().payload for _ in range(2)] == [b"state", b"will"]
        named.publish(f"aws/{name}", b"end")
        assert until_end(wildcard) == []


def test_dollar_topics_do_not_evict_the_backlog_of_a_wildcard(tmp_path: Path) -> None:
    with Broker(tmp_path / "data", {"mqtt.queue_messages_max": 4}) as broker:
        port = broker.ports["mqtt"]
        with Mqtt(port, 5, "backend", lasts_s=60) as backend:
            backend.subscribe("#")
            backend.subscribe("$jobs/#")
            backend.write(packet(DISCONNECT, 0, b""))
            assert backend.read() is None
        with Mqtt(port) as device:
            for topic in ["alarm", "$jobs/1", *["$aws/shadow"] * 5, "end"]:
                device.publish(topic, topic.encode())
        with Mqtt(port, 5, "backend", lasts_s=60) as backend:
            assert until_end(backend) == [b"alarm", b"$jobs/1"]


@pytest.mark.parametrize("kind", ["same-root", "delayed", "dead-lettered", "transient"])
def test_other_routes_do_not_evict_a_qos_1_backlog(tmp_path: Path, kind: str) -> None:
    with Broker(tmp_path / "data", {"mqtt.queue_messages_max": 2}) as broker:
        port, exchange, key = broker.ports["mqtt"], "amq.topic", "$aws.d1.shadow"
        with Mqtt(port, 5, "backend", lasts_s=60) as backend:
            backend.subscribe("#")
            backend.subscribe("$aws/+/jobs")
            backend.write(packet(DISCONNECT, 0, b""))
            assert backend.read() is None
        with Mqtt(port) as device:
            device.publish("$aws/d1/jobs", b"job")
            device.publish("end", b"end")
        properties: dict[str, object] = {"delivery_mode": 2}
        if kind == "transient":
            key, properties = "reading", {"delivery_mode": 1}
        elif kind == "delayed":
            exchange, properties["headers"] = "later", {"x-delay": 1}
            delayed = {"type": "x-delayed-message", "arguments": {"x-delayed-type": "fanout"}}
            api(broker, "PUT", "exchanges/%2F/later", delayed | {"durable": True})
            api(broker, "POST", "bindings/%2F/e/later/e/amq.topic", {})
        elif kind == "dead-lettered":
            exchange = "amq.fanout"
            arguments = {"x-message-ttl": 1, "x-dead-letter-exchange": "amq.topic"}
            api(broker, "PUT", "queues/%2F/expiring", {"durable": True, "arguments": arguments})
            api(broker, "POST", "bindings/%2F/e/amq.fanout/q/expiring", {})
        api(broker, "PUT", "queues/%2F/copies", {"durable": True})
        api(broker, "POST", "bindings/%2F/e/amq.topic/q/copies", {"routing_key": "#"})
        message = {"routing_key": key, "payload": "x", "payload_encoding": "string"}
        path = f"exchanges/%2F/{exchange}/publish"
        api(broker, "POST", path, message | {"properties": properties})
        eventually(lambda: api(broker, "GET", "queues/%2F/copies")[1]["messages"] == 1)
        with Mqtt(port, 5, "backend", lasts_s=60) as backend:
            assert until_end(backend) == [b"job"]


def test_offline_sessions_collect_no_qos_0(port: int, name: str) -> None:
    assert backlog(port, name) == [b"alarm"]


def test_collected_qos_0_never_evicts_qos_1(tmp_path: Path) -> None:
    settings = {"mqtt.queue_messages_max": 4, "mqtt.queue_qos0_messages": "true"}
    with Broker(tmp_path / "data", settings) as broker:
        port = broker.ports["mqtt"]
        assert backlog(port, "offline") == [b"alarm", b"8", b"9"]
        with Mqtt(port, receive_maximum=1) as slow:
            slow.subscribe("slow")
            slow.publish("slow", b"first")
            send_alarm_and_readings(port, "slow")
            assert until_end(slow) == [b"first", b"alarm", b"8", b"9"]


@pytest.mark.parametrize("lasts_s", [0, 60])
@pytest.mark.parametrize("is_own", [True, False], ids=["own", "other"])
def test_a_retained_message_is_not_overtaken(
    port: int, name: str, lasts_s: int, is_own: bool
) -> None:
    with Mqtt(port, 4, name, lasts_s=lasts_s) as client, Mqtt(port, 4) as other:
        for number in range(10):
            topic = f"{name}/{number}"
            other.publish(topic, b"old", retain=True)
            subscribe = packet(SUBSCRIBE, 2, client.next_id() + text(topic) + b"\1")
            publish = packet(PUBLISH, 0, text(topic) + b"new")
            client.write(subscribe + publish * is_own)
            for _ in range(0 if is_own else 20):
                other.write(publish)
            client.read(SUBACK)
            assert client.receive().payload == b"old"
            assert not is_own or client.receive().payload == b"new"
            other.publish(topic, b"", qos=0, retain=True)
            other.publish(topic, b"end", qos=0)
            assert b"old" not in until_end(client)


def test_a_long_recall_skips_superseded_messages(tmp_path: Path) -> None:
    with (
        Broker(tmp_path / "data", {"mqtt.queue_messages_max": 8}) as broker,
        Mqtt(broker.ports["mqtt"], receive_maximum=1) as client,
    ):
        for number in range(20):
            client.publish(
                f"t/{number:02}", b"end" if number == 19 else b"%d" % number, retain=True
            )
        client.subscribe("t/#")
        client.publish("t/18", b"new")
        assert set(until_end(client)) == {b"new"} | {b"%d" % number for number in range(18)}


def test_a_colon_selects_only_an_existing_virtual_host(own_isthmus: Broker) -> None:
    def is_accepted(user: str) -> bool:
        with Mqtt(own_isthmus.ports["mqtt"], user=user, password="secret") as client:
            return bool(client.reason == 0)

    permit(own_isthmus, "02:00:11")
    assert is_accepted("02:00:11") and is_accepted("/:02:00:11")
    api(own_isthmus, "PUT", "vhosts/02:00", {})
    assert not is_accepted("02:00:11")
    permit(own_isthmus, "11", "02:00")
    assert is_accepted("02:00:11")
