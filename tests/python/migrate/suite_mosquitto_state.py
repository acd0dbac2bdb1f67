"""Imports through kills and beside a move, and the checks before Mosquitto is switched off."""

import subprocess
import time
from pathlib import Path

import pytest

from fleet import api
from helpers import eventually
from moving import NewBroker
from mqtt.test_mqtt_devices import OWN_TOPICS, Pki
from old_mosquitto import (
    backlog,
    connect,
    import_command,
    import_file,
    mosquitto,
    retained,
)
from rawmqtt import MESSAGE_EXPIRY

pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(900)]


def test_an_import_resumes_after_kills(tmp_path: Path) -> None:
    names, sent = [f"meter{n}" for n in range(8)], [b"%04d" % n * 1000 for n in range(900)]
    with mosquitto(tmp_path) as old, NewBroker(tmp_path / "new") as new:
        for name in names:
            with connect(old, name) as device:
                device.subscribe("all")
                device.subscribe(name)
        with connect(old) as sender:
            for payload in sent:
                sender.publish("all", payload)
        file, early = old.save(), {}
        for name in names[1:6:2]:
            with subprocess.Popen(import_command(new, file)) as running:
                eventually(lambda name=name: name in str(api(new, "sessions")), 300)
                new.kill()
                assert running.wait() == 1
            new.start()
            with connect(new, name) as device:
                # The kill may have come before the session was stored.
                early[name] = backlog(device, name) if not device.receives_nothing(2) else []
        import_file(new, file)
        for name in names:
            with connect(new, name) as device:
                assert [it.payload for it in early.get(name, []) + backlog(device, name)] == sent


def test_expiry_and_queue_limits_apply(tmp_path: Path) -> None:
    settings = {"mqtt.queue_messages_max": 5}
    with mosquitto(tmp_path) as old, NewBroker(tmp_path / "new", settings) as new:
        for name, seconds in ("brief", 4), ("lasting", 3600), ("full", 3600):
            with connect(old, name, lasts_s=seconds) as device:
                device.subscribe(name)
        with connect(old) as sender:
            sender.publish("lasting", b"stale", retain=True, properties={MESSAGE_EXPIRY: 4})
            sender.publish("lasting", b"fresh")
            for _ in range(6):
                sender.publish("full", b"x")
        file = old.save()
        time.sleep(5)
        result = import_file(new, file, status=2)
        assert (result["expired"], result["messages"], result["retained"]) == (3, 1, 0)
        assert "mqtt.queue_messages_max" in result["problems"][0]
        new.migrate("move", "--all", "--from", old.uri)
        assert "1 session is incomplete" in new.migrate("finish", "--all", status=1)


def test_a_certificate_resumes_its_session(tmp_path: Path) -> None:
    with mosquitto(tmp_path) as old:
        with connect(old, "pump", user="pump") as device:
            device.subscribe("#")
            device.subscribe("$SYS/broker/version")
            for name in "valve", "pump":
                device.publish(f"devices/{name}", name.encode())
        file, pki = old.save(), Pki(tmp_path, old.certificates())
    with NewBroker(tmp_path / "new", pki.settings | {"mqtt.authorize_deliveries": "true"}) as new:
        api(new, "users/devices", {"password": "unused", "tags": ""}, "PUT")
        api(new, "permissions/%2F/devices", {"configure": "", "read": ".*", "write": ".*"}, "PUT")
        topics = {"exchange": "amq.topic", "read": OWN_TOPICS, "write": OWN_TOPICS}
        api(new, "topic-permissions/%2F/devices", topics, "PUT")
        assert import_file(new, file, status=2)["subscriptions"] == 2
        with connect(new) as sender:
            sender.publish("devices/valve", b"later")
        with pki.connect(new, "pump", lasts_s=60) as device:
            assert [each.payload for each in backlog(device, "devices/pump")] == [b"pump"]


def test_an_import_completes_what_a_move_cannot_read(tmp_path: Path) -> None:
    (tmp_path / "acl").write_text("topic read $SYS/#\ntopic read open/#\nuser guest\ntopic #\n")
    with mosquitto(tmp_path, "acl_file acl") as old, NewBroker(tmp_path / "new") as new:
        with connect(old, "sleeper") as device:
            device.subscribe("open/cmd")
        with connect(old) as sender:
            sender.publish("hidden/one", b"x", retain=True)
            sender.publish("open/cmd", b"1", retain=True)
            new.migrate("move", "--all", "--from", old.uri)
            sender.publish("open/cmd", b"2")
            new.wait_idle("#")
            assert "1 offline session" in new.migrate("finish", "--all", status=1)
            assert "the moves can read 1" in new.migrate("finish", "#", status=1)
            assert "pause bridge" in import_file(new, old.save(), status=1)
            new.run("bridges", "pause", "move.#")
            file = old.save()
            sender.publish("open/cmd", b"3")
            assert import_file(new, file)["sessions"] == 1
            new.run("bridges", "resume", "move.#")
        new.wait_taken("#", "forward", 2)
        new.wait_idle("#")
        assert "1 imported session" in new.migrate("status", "--switch-off")
        new.migrate("finish", "--all")
        assert retained(new, "hidden") == {"one": b"x"}
        with connect(new, "sleeper") as device:
            assert [each.payload for each in backlog(device, "open/cmd")] == [b"1", b"2", b"3"]


def test_copies_keep_their_qos_and_outlast_the_old_brokers_state(tmp_path: Path) -> None:
    with mosquitto(tmp_path) as old, NewBroker(tmp_path / "new") as new:
        with connect(old) as sender:
            for n in range(5000):
                sender.publish(f"s/{n}", b"%d" % n, n % 2, retain=True)
        new.migrate("move", "--all", "--from", old.uri)
        old.stop()
        (tmp_path / "mosquitto.db").unlink()
        with connect(old.start()) as sender:
            sender.publish("s/5000", b"5000", 0, retain=True)
        new.wait_taken("#", "forward", 5001)
        new.wait_idle("#")
        assert "lost the move's session" in new.migrate("finish", "--all", status=1)
        new.migrate("finish", "#")
        with connect(new) as reader:
            reader.subscribe("s/#")
            found = {int(each.payload): each.qos for each in backlog(reader, "s")}
        assert found == {n: n % 2 for n in range(5001)}


def test_finish_copies_what_a_running_move_has_missed(tmp_path: Path) -> None:
    with mosquitto(tmp_path) as old, NewBroker(tmp_path / "new") as new:
        # MQTT 3.1.1 forwards new messages without their retain flag.
        new.migrate("move", "s/#", "--from", old.uri, "--option", "src-version=3.1.1")
        with connect(old) as sender:
            sender.publish("s/late", b"x", retain=True)
        new.wait_idle("s/#")
        assert retained(new, "s") == {}
        new.migrate("finish", "s/#")
        assert retained(new, "s") == {"late": b"x"}


def test_a_large_set_arrives_whole_or_finish_refuses(tmp_path: Path) -> None:
    """Mosquitto 2.0.20 truncates it, and 2.0.11 does not."""
    with mosquitto(tmp_path, "max_queued_messages 10") as old, NewBroker(tmp_path / "new") as new:
        with connect(old) as sender:
            for n in range(2000):
                sender.publish(f"s/{n}", bytes(30_000), retain=True)
        new.migrate("move", "s/#", "--from", old.uri)
        if new.wait_idle("s/#")["forward"]["stored"]["count"] < 2000:
            assert "max_queued_messages 0" in new.migrate("finish", "s/#", status=1)
            old.stop()
            old.config = "max_queued_messages 0"
            old.start()
            eventually(lambda: new.wait_idle("s/#")["forward"]["stored"]["count"] == 2000, 120)
        new.migrate("finish", "s/#")
        assert len(retained(new, "s")) == 2000


def test_no_command_ends_the_session_of_a_move_with_one_client_id(tmp_path: Path) -> None:
    config = "use_username_as_clientid true"
    with mosquitto(tmp_path, config) as old, NewBroker(tmp_path / "new") as new:
        source = ["--from", old.uri.replace("//", "//mover@")]
        move = ["move", "--all", *source, "--option", "migration-reconcile-retained=false"]
        assert "use_username_as_clientid" in new.migrate(*move[:-2], status=1)
        new.migrate(*move)
        new.run("bridges", "pause", "move.#")
        new.wait("#", lambda it: it["state"] == "paused")
        with connect(old, "guest") as sender:
            sender.publish("waiting", b"1")
        for words in ["status", "--switch-off"], ["rehearse", *source], move, ["rollback", "#"]:
            assert "a second connection" in new.migrate(*words, status=1)
        with connect(new) as subscriber:
            subscriber.subscribe("waiting")
            new.migrate("move", "--all")
            assert subscriber.receive().payload == b"1"
        new.wait_idle("#")
        new.migrate("finish", "#")
