"""paho publishes and subscribes with a persistent session."""

import time
from collections.abc import Callable
from contextlib import suppress

import pytest
from paho.mqtt import client as mqtt
from paho.mqtt.packettypes import PacketTypes

from broker import Broker
from cuts import frames
from cuts.ledger import Ledger, Rule
from cuts.runner import TIMEOUT_S, Application, Scenario, check
from helpers import PATIENCE_S
from mqttclient import properties

pytestmark = [pytest.mark.cuts, pytest.mark.timeout(TIMEOUT_S)]


class Client:
    """Reconnects as `loop_forever` does, but without its delay."""

    def __init__(self, client_id: str, version: int, ledger: Ledger) -> None:
        self.ledger = ledger
        self.seen: set[str] = set()
        self.has_session = self.is_subscribed = False
        self.subscription: tuple[str, int] | None = None
        is_v5 = version == mqtt.MQTTv5
        expiry = properties(PacketTypes.CONNECT, SessionExpiryInterval=600)
        self.options = {"clean_start": False, "properties": expiry} if is_v5 else {}
        self.paho = mqtt.Client(
            mqtt.CallbackAPIVersion.VERSION2, client_id, None if is_v5 else False, protocol=version
        )
        self.paho.username_pw_set("guest", "guest")
        self.paho.on_connect = self.on_connect
        self.paho.on_message = self.on_message
        self.paho.on_publish = self.on_publish
        self.paho.on_subscribe = lambda *_: setattr(self, "is_subscribed", True)
        self.unconfirmed: dict[int, object] = {}

    def on_connect(self, _client, _data, flags, reason, _properties) -> None:
        assert not reason.is_failure, reason
        assert flags.session_present or not self.has_session, "the session is lost"
        self.has_session = True
        if self.subscription and not self.is_subscribed:
            self.paho.subscribe(*self.subscription)

    def on_message(self, _client, _data, message: mqtt.MQTTMessage) -> None:
        self.seen.add(text := message.payload.decode())
        self.ledger.record("result", text)
        if message.dup:
            self.ledger.record("redelivered", text)

    def on_publish(self, _client, _data, packet_id: int, reason, _properties) -> None:
        # MQTT 5 allows this response to a repeated PUBREL.
        assert not reason.is_failure or reason == "Packet identifier not found", reason
        del self.unconfirmed[packet_id]

    def wait(self, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while not condition() or self.paho.want_write():
            assert time.monotonic() < deadline, "the client hangs"
            if self.paho.loop(0.1):
                for number in self.unconfirmed.values():
                    self.ledger.record("in-doubt", number)
                self.paho.reconnect()

    def connect(self, port: int) -> None:
        self.paho.connect("127.0.0.1", port, keepalive=600, **self.options)
        self.wait(
            lambda: self.paho.is_connected() and (self.is_subscribed or not self.subscription)
        )

    def publish(self, topic: str, qos: int, *numbers: int) -> None:
        for number in numbers:
            self.ledger.record("expected", number)
            self.unconfirmed[self.paho.publish(topic, number, qos).mid] = number
        self.wait(lambda: not self.unconfirmed)

    def disconnect(self) -> None:
        """Waits for the close, so that the next login cannot overtake an acknowledgement."""
        with self.paho.socket().dup() as connection, suppress(ConnectionError):
            self.paho.disconnect()
            connection.settimeout(PATIENCE_S)
            while connection.recv(4096):
                pass


class Paho(Application):
    reader = staticmethod(frames.mqtt)

    def __init__(self, broker_port: int, version: int, role: str, qos: int) -> None:
        super().__init__(broker_port)
        self.role, self.qos = role, qos
        self.publisher = Client(f"{self.name}p", version, self.ledger)
        self.subscriber = Client(f"{self.name}s", version, self.ledger)
        self.subscriber.subscription = self.name, qos

    def exchange(self, port: int, *batches: list[int]) -> None:
        self.subscriber.connect(port if self.role == "subscriber" else self.broker_port)
        self.publisher.connect(port if self.role == "publisher" else self.broker_port)
        for batch in batches:
            self.publisher.publish(self.name, self.qos, *batch)
            self.subscriber.wait(lambda last=batch[-1]: str(last) in self.subscriber.seen)
        self.publisher.disconnect()
        self.subscriber.disconnect()

    def work(self, port: int) -> None:
        self.exchange(port, [1, 2], [3])

    def audit(self) -> None:
        """Whatever the sessions still hold arrives before a new message."""
        self.exchange(self.broker_port, [4])


def before(*names: str) -> list[str]:
    return [f"before {name}#1" for name in names]


SCENARIOS = {
    ("publisher", 1): Scenario(Rule.RETRY, before("client:PUBLISH", "broker:PUBACK")),
    ("publisher", 2): Scenario(
        Rule.EXACTLY_ONCE, before("broker:PUBREC", "client:PUBREL", "broker:PUBCOMP")
    ),
    ("subscriber", 1): Scenario(
        Rule.REDELIVERY, before("broker:PUBLISH", "client:PUBACK"), safe_after="client:PUBACK"
    ),
    ("subscriber", 2): Scenario(
        Rule.EXACTLY_ONCE, before("client:PUBREC", "broker:PUBREL", "client:PUBCOMP")
    ),
}


@pytest.mark.parametrize("version", [mqtt.MQTTv311, mqtt.MQTTv5], ids=["3.1.1", "5.0"])
@pytest.mark.parametrize(("role", "qos"), SCENARIOS)
def test_cuts(broker: Broker, version: int, role: str, qos: int, record_cuts: Callable) -> None:
    port = broker.ports["mqtt"]
    record_cuts(check(SCENARIOS[role, qos], lambda: Paho(port, version, role, qos)))
