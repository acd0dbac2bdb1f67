"""Moves topics and retained messages from Debian's Mosquitto and back."""

import contextlib
import signal
import time

import pytest

from helpers import eventually
from moving import BACKLOG, MARKER, NewBroker, Seen, check
from mqttclient import Client
from peers import Mosquitto
from ports import Ports

pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(3600)]


class OldMosquitto(Mosquitto):
    """With the settings that the guide asks for."""

    def command(self):
        config = self.directory / "mosquitto.conf"
        config.write_text(
            f"listener {self.ports['mqtt']} 127.0.0.1\nallow_anonymous true\nuser root\n"
            f"persistence true\npersistence_location {self.directory}/\nmax_queued_messages 0\n"
            "set_tcp_nodelay true\n")
        return [self._path(), "-c", str(config)]

    def crash(self):
        """Mosquitto loses what it has not saved, so it saves first. It then goes on for a moment."""
        saved = self.directory / "mosquitto.db"
        saved.unlink(missing_ok=True)
        self.process.send_signal(signal.SIGUSR1)
        eventually(saved.exists, 60)
        time.sleep(0.2)
        self.process.kill()
        self.process.wait()
        self.start()


@pytest.fixture
def old(tmp_path):
    (tmp_path / "old").mkdir()
    with Ports() as ports:
        server = OldMosquitto(tmp_path / "old")
        (server.ports["mqtt"],) = ports.take(1)
        yield server.start()
        server.stop()


@pytest.fixture
def new(tmp_path):
    with NewBroker(tmp_path / "new", {"mqtt.queue_messages_max": 2 * BACKLOG}) as broker:
        yield broker


def subscriber(broker):
    return Client(broker.ports["mqtt"], client_id="reader", lasts_s=3600)


def publish(broker, numbers):
    sent = []
    with Client(broker.ports["mqtt"]) as client:
        for number in numbers:
            topic, payload = f"plant/{number % 7}/a.b", f"{number} ".encode() + b"\xff" * (number % 300)
            client.send(topic, payload, 1, UserProperty=[("n", str(number))], ContentType="x/y")
            sent.append(Seen("device", number, (topic, payload, "x/y")))
            if number % 1000 == 0:
                client.wait_all_acknowledged()
        client.wait_all_acknowledged()
    return sent


def receive(broker):
    received = []
    with subscriber(broker) as client, contextlib.suppress(Exception):
        while message := client.receive(10):
            user = dict(message.properties.UserProperty)
            content = message.topic, message.payload, message.properties.ContentType
            received.append(Seen("device", int(user["n"]), content, MARKER in user))
    return received


def start(new, old):
    new.migrate("move", "--from", f"mqtt://127.0.0.1:{old.ports['mqtt']}", "--all")


@pytest.mark.parametrize("leg", ["forward", "back"])
def test_topics_move_through_kills(old, new, leg):
    source, target = (old, new) if leg == "forward" else (new, old)
    with subscriber(target) as client:
        client.subscribe("plant/#")
    start(new, old)
    if leg == "back":
        new.migrate("rollback", "#")
    bridge, step, sent = ("move.#" if leg == "forward" else "rollback.#"), BACKLOG // 4, []
    for part, kill in enumerate((new.crash, old.crash, new.crash, None)):
        # The backlog makes sure that messages are in flight at the kill.
        new.run("bridges", "pause", bridge)
        sent += publish(source, range(part * step, (part + 1) * step - 500))
        new.run("bridges", "resume", bridge)
        sent += publish(source, range((part + 1) * step - 500, (part + 1) * step))
        if kill == old.crash and leg == "back":
            # What it confirms after its last save would be lost without any bridge, too.
            old.stop()
            old.start()
        elif kill:
            kill()
        new.wait_taken("#", leg, (part + 1) * step)
    new.wait_idle("#", 900)
    print(f"{len(sent)} confirmed, {check(sent, receive(target))} duplicates")


def retained(broker):
    with Client(broker.ports["mqtt"]) as client:
        client.subscribe("state/#")
        return sorted(client.drain(quiet_s=2))


def test_retained_messages_move_and_go_back(old, new):
    values = [f"{number:04}".encode() for number in range(3000)]
    with Client(old.ports["mqtt"]) as client:
        for value in values:
            client.publish(f"state/{value.decode()}", value, qos=1, retain=True)
    start(new, old)
    new.wait_idle("#")
    assert retained(new) == values
    with Client(new.ports["mqtt"]) as client:
        client.publish("state/0000", b"changed", retain=True)
    with Client(old.ports["mqtt"]) as listener:
        listener.subscribe("state/#", options={"retainHandling": 2})
        new.migrate("rollback", "#")
        assert listener.drain(quiet_s=3) == [b"changed"]
    assert retained(old) == [*values[1:], b"changed"]
    new.wait_idle("#")
    new.migrate("finish", "#")


def test_sleeping_devices_and_retained_messages_keep_mosquitto_on(old, new):
    with subscriber(old) as client:
        for number in range(100):
            client.publish(f"state/{number}", b"on", retain=True)
    new.migrate("move", "plant/#", "--from", f"mqtt://127.0.0.1:{old.ports['mqtt']}")
    refusal = new.migrate("finish", "--all", status=1)
    assert "1 offline session" in refusal
    assert "retained: it has" in refusal
    assert "connected client" not in refusal
    new.migrate("finish", "plant/#")
    start(new, old)
    new.wait_idle("#")
    with subscriber(new):
        assert "0 of them imported" in new.migrate("status", "--switch-off", status=1)
