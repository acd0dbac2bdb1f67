"""Imports files that Mosquitto has written, and reconciles retained messages with it."""

import struct
from collections.abc import Iterator
from pathlib import Path
from urllib.error import HTTPError

import pytest

from differential.mosquitto.wire import Reader, pack
from fleet import api
from helpers import eventually
from moving import NewBroker
from old_mosquitto import (
    PersistentMosquitto,
    backlog,
    connect,
    import_file,
    mosquitto,
    retained,
)
from rawmqtt import PUBCOMP, PUBLISH, PUBREC, PUBREL, SUBACK, SUBSCRIBE, packet, text

pytestmark = pytest.mark.skipif(not PersistentMosquitto.is_installed(), reason="needs mosquitto")


@pytest.fixture
def old(tmp_path: Path) -> Iterator[PersistentMosquitto]:
    with mosquitto(tmp_path, "queue_qos0_messages true") as server:
        yield server


@pytest.fixture(scope="module")
def new(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NewBroker]:
    settings = {"listeners.anonymous_users": '{ mqtt = "visitor" }'}
    with NewBroker(tmp_path_factory.mktemp("new"), settings) as broker:
        everything = {"configure": ".*", "read": ".*", "write": ".*"}
        for user, tags in ("visitor", ""), ("limited", "management"):
            api(broker, f"users/{user}", {"password": "guest", "tags": tags}, "PUT")
            api(broker, f"permissions/%2F/{user}", everything, "PUT")
        topics = {"exchange": "amq.topic", "read": r"^own\.{client_id}$", "write": r"^own\."}
        api(broker, "topic-permissions/%2F/limited", topics, "PUT")
        yield broker


def test_a_sleeping_device_gets_its_messages_once(old: PersistentMosquitto, new: NewBroker) -> None:
    with connect(old, "sleeper", version=4) as device:
        device.subscribe("cmd/#", 2)
        device.subscribe("/news", 0)
    sent = [(f"cmd/a.{n}", bytes([n]) * 60_000, n % 3) for n in range(21)]
    with connect(old) as sender:
        for message in sent:
            sender.publish(*message, retain=message is sent[1])
    file = old.save()
    result = import_file(new, file)
    assert [result[key] for key in ("sessions", "subscriptions", "messages")] == [1, 2, 21]
    assert import_file(new, file)["messages"] == 0
    new.crash()
    assert retained(new, "cmd") == {"a.1": sent[1][1]}
    with connect(new, "sleeper", version=4) as device:
        assert device.connack[0] == 1
        got = backlog(device, "cmd")
        assert [each[:3] for each in got] == sent
        assert not any(each.retain for each in got)
        device.settle(device.receive())
        assert import_file(new, file, "--replace")["messages"] == 0
        assert backlog(device, "/news") == []
    with connect(new, "sleeper", lasts_s=0) as device:
        device.publish("cmd/a.1", b"", retain=True)
    again = import_file(new, file)
    assert (again["sessions"], again["retained"]) == (0, 0)


def test_properties_and_options_are_kept(old: PersistentMosquitto, new: NewBroker) -> None:
    no_local, retain_as_published = 4, 8
    with connect(old, "five") as device:
        wanted = text("five") + bytes([1 | no_local | retain_as_published])
        device.write(packet(SUBSCRIBE, 2, b"\0\1" + pack({"subscription_id": 300}) + wanted))
        device.read(SUBACK)
    properties = {
        "payload_format": 1,
        "content_type": "text/plain",
        "response_topic": "a/b.c",
        "correlation_data": "\xff\0",
        "user_property": [["k", "2"], ["k", "1"]],
    }
    with connect(old) as sender:
        packed = pack(properties | {"message_expiry": 3000})
        sender.write(packet(PUBLISH, 3, text("five") + b"\0\1" + packed + b"old"))
        sender.read()
    import_file(new, old.save())
    with connect(new, "five") as device, connect(new) as sender:
        _, flags, body = device.read(PUBLISH)
        reader = Reader(body[len(text("five")) + 2 :])
        got = reader.properties()
        assert 0 < got.pop("message_expiry") <= 3000
        assert (flags, got, reader.read()) == (3, properties | {"subscription_id": [300]}, b"old")
        device.publish("five", b"own")
        sender.publish("five", b"new", retain=True)
        assert device.receive()[1:5] == (b"new", 1, False, True)


def test_in_flight_messages_are_completed(old: PersistentMosquitto, new: NewBroker) -> None:
    with connect(old, "watcher") as watcher:
        watcher.subscribe("up", 2)
    upload = text("up") + b"\0\7\0reading"
    with connect(old, "flying") as device, connect(old) as sender:
        device.subscribe("down", 2)
        for payload, qos in (b"recorded", 2), (b"sent", 2), (b"unacknowledged", 1):
            sender.publish("down", payload, qos)
        recorded, sent, _ = (device.receive() for _ in range(3))
        device.write(packet(PUBREC, 0, struct.pack(">H", recorded.id)))
        device.read(PUBREL)
        device.write(packet(PUBLISH, 4, upload))
        device.read(PUBREC)
    file = old.save()
    assert [import_file(new, file)["messages"] for _ in range(2)] == [3, 0]
    with connect(new, "flying") as device:
        assert device.read(PUBREL).id == recorded.id
        device.write(packet(PUBCOMP, 0, struct.pack(">H", recorded.id)))
        device.write(packet(PUBLISH, 12, upload))
        device.answer(PUBREC)
        device.write(packet(PUBREL, 2, b"\0\7"))
        assert device.answer(PUBCOMP).body.rstrip(b"\0") == b"\0\7"
        first, second = backlog(device, "down")
        assert (first, second.payload) == (sent._replace(dup=True), b"unacknowledged")
    with connect(new, "watcher") as watcher:
        assert [each[1:3] for each in backlog(watcher, "up")] == [(b"reading", 2)]


def test_owners_and_their_permissions_apply(old: PersistentMosquitto, new: NewBroker) -> None:
    anonymous = {"user": None, "password": None}
    logins = {"pump": {"user": "limited"}, "kiosk": anonymous, "kiosk2": anonymous}
    logins |= {"lost": {"user": "deleted"}, "pilot": {}}
    for name, login in logins.items():
        with connect(old, name, **login) as device:
            device.subscribe(f"own/{name}")
            device.subscribe("secret")
    with connect(old) as sender:
        sender.publish("secret", b"secret")
        sender.publish("own/pump", b"start")
    file = old.save()
    with connect(new, "pilot") as pilot:
        pilot.subscribe("own/pilot")
        problems = "\n".join(import_file(new, file, "--default-owner=", status=2)["problems"])
        pilot.publish("secret", b"later")
        assert backlog(pilot, "own/pilot") == []
    assert "'pump': subscription 'secret'" in problems
    assert "'pump': message 'secret'" in problems
    assert "'lost': there is no user 'deleted'" in problems
    assert "'pilot': its client has already connected" in problems
    again = import_file(new, file, "--owner=lost=guest", "--skip=pilot", status=2)
    assert (again["sessions"], len(again["problems"])) == (1, 1)
    with connect(new, "pump", user="limited") as device:
        assert [each.payload for each in backlog(device, "own/pump")] == [b"start"]
    for name in "kiosk", "kiosk2":
        with connect(new, name, **anonymous) as device:
            assert [it.payload for it in backlog(device, f"own/{name}")] == [b"secret", b"later"]
    assert "MQTT import" in str(api(new, "activity"))
    with pytest.raises(HTTPError, match=r"40[13]"):
        api(new, "migrations/%2F/mqtt-import", {}, "POST", "limited:guest")


def test_a_newer_file_needs_replace(old: PersistentMosquitto, new: NewBroker) -> None:
    with connect(old, "trial") as device:
        device.subscribe("trial")
    with connect(old) as sender:
        sender.publish("trial", b"1", retain=True)
        import_file(new, old.save())
        sender.publish("trial", b"2", retain=True)
    file = old.save()
    assert "--replace" in import_file(new, file, status=2)["problems"][0]
    import_file(new, file, "--replace")
    with connect(new, "trial") as device:
        assert [each.payload for each in backlog(device, "trial")] == [b"1", b"2"]
    assert retained(new, "trial") == {"trial": b"2"}


def test_damaged_files_and_other_formats(old: PersistentMosquitto, new: NewBroker) -> None:
    with connect(old, "legacy") as device:
        device.subscribe("legacy")
        device.publish("legacy", b"kept", retain=True)
    whole, copy = old.save().read_bytes(), old.directory / "copy.db"
    for content, error in [
        (b"", "truncated"),
        (whole[:-1], "truncated"),
        (b"listener 1883", "not a Mosquitto database"),
        (whole[:22] + b"\4" + whole[23:], "format 4"),
        (whole[:26] + b"\x63" + whole[27:], "byte 23 is damaged"),
    ]:
        copy.write_bytes(content)
        assert error in import_file(new, copy, status=1)
    # Format 5 differs only in its client records, which have no port and no user.
    end = whole.rindex(b"legacyguest")
    copy.write_bytes(whole[: end - 32])
    assert "truncated" in import_file(new, copy, status=2)["problems"][0]
    client = struct.pack(">II", 6, 22) + whole[end - 24 : end - 8] + b"legacy"
    copy.write_bytes(whole[:22] + b"\5" + whole[23 : end - 32] + client + whole[end + 11 :])
    assert "--default-owner" in import_file(new, copy, status=2)["problems"][0]
    import_file(new, copy, "--default-owner=guest")
    old.stop()
    copy.rename(old.directory / "mosquitto.db")
    for broker in old.start(), new:
        with connect(broker, "legacy") as device:
            assert device.receive().payload == b"kept"


def test_retained_messages_are_reconciled(tmp_path: Path) -> None:
    will = ("s/status", b"offline", True)
    with (
        mosquitto(tmp_path) as old,
        NewBroker(tmp_path / "new") as new,
        connect(old, will=will) as there,
    ):
        for name in "pilot", "updated", "deleted", "cleared", "status":
            there.publish(f"s/{name}", b"old", retain=True)
        with connect(new) as here:
            here.publish("s/pilot", b"new", retain=True)
            new.migrate("move", "--all", "--from", old.uri)
            assert len(retained(new, "s")) == 5
            here.publish("s/cleared", b"", retain=True)
        new.kill()
        there.publish("s/updated", b"queued", retain=True)
        there.publish("s/updated", b"missed", qos=0, retain=True)
        there.publish("s/deleted", b"", qos=0, retain=True)
        new.start()
        expected = {"pilot": b"new", "updated": b"missed", "status": b"old"}
        eventually(lambda: retained(new, "s") == expected)
        with connect(new, will=will) as moved, connect(old) as watcher:
            moved.publish("s/status", b"online", retain=True)
            watcher.subscribe("s/status")
            there.socket.close()
            assert [watcher.receive().payload for _ in range(2)] == [b"old", b"offline"]
            watcher.publish("s/after", b"will", retain=True)
            eventually(lambda: "after" in retained(new, "s"))
            assert retained(new, "s")["status"] == b"online"


def test_an_owner_is_given_for_a_client_id_with_an_equals_sign(
    old: PersistentMosquitto, new: NewBroker
) -> None:
    with connect(old, "CN=pump", user="unknown") as device:
        device.subscribe("pump")
    assert import_file(new, old.save(), "--owner", "CN=pump=guest")["sessions"] == 1
