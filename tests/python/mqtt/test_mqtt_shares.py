"""The client that exhausts a shared resource is limited first, and a finding names it."""

import contextlib
import itertools
import json
import socket
import threading
import urllib.error
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from broker import Broker
from helpers import eventually
from node_cli import must
from rawmqtt import PUBACK, PUBLISH, SUBACK, SUBSCRIBE, Mqtt, packet, text
from test_mqtt import api, permit

MEMORY = {"alarms.memory": "256 MiB"}


def connect(broker: Broker, user: str, client_id: str | None = None, version: int = 5, **more) -> Mqtt:
    password = "guest" if user == "guest" else "secret"
    client_id = user if client_id is None else client_id
    return Mqtt(broker.ports["mqtt"], version, client_id, user=user, password=password, **more)


@contextlib.contextmanager
def fleet(tmp_path: Path, settings: dict) -> Iterator[Broker]:
    with Broker(tmp_path / "data", settings) as broker:
        for name in "camera", "pump":
            permit(broker, name)
            own = {"exchange": "amq.topic", "write": rf"^{name}\.", "read": ".*"}
            api(broker, "PUT", f"topic-permissions/%2F/{name}", own)
        yield broker


def findings(broker: Broker, kind: str) -> str:
    found = api(broker, "GET", "findings")[1]["findings"]
    return " ".join(f"{it['title']} {it['reason']}" for it in found if it["kind"] == kind)


def names(broker: Broker, kind: str, culprit: str) -> None:
    eventually(lambda: culprit in findings(broker, kind))
    assert "pump" not in findings(broker, kind)


def discarded(broker: Broker, reason: str) -> float:
    name = f'isthmus_messages_discarded_total{{reason="{reason}"}} '
    lines = broker.active.get("/metrics")[1].splitlines()
    return next(float(line.split()[-1]) for line in lines if line.startswith(name))


@pytest.mark.heavy
@pytest.mark.parametrize(("subscribed", "published", "lasts_s"), [(1, 0, 60), (0, 1, 60), (1, 1, 0)])
def test_a_device_that_stops_reading_blocks_nobody(
    tmp_path: Path, subscribed: int, published: int, lasts_s: int
) -> None:
    settings = MEMORY | {"mqtt.qos0_bytes_max": "1 GiB"}
    with fleet(tmp_path, settings) as broker, connect(broker, "guest") as application:
        camera, pump = connect(broker, "camera", lasts_s=lasts_s), connect(broker, "pump")
        assert camera.subscribe("frames", subscribed) == subscribed
        assert pump.subscribe("commands", 0) == 0
        for number in range(1200):
            size = (100, 200_000, 550_000)[number % 3]
            assert application.publish("frames", bytes(size), published) == 0
            if number % 10 == 0:
                assert application.publish("commands", b"%d" % number) == 0
                assert pump.receive().payload == b"%d" % number
        names(broker, "slow_subscriber", "Client camera")
        if lasts_s:
            assert discarded(broker, "maxlen") > 100
        else:
            eventually(lambda: len(api(broker, "GET", "mqtt/clients")[1]) == 2, 60)
            assert_backlog_is_in_trash(broker)
        assert api(broker, "GET", "losses")[1] == []


def assert_backlog_is_in_trash(broker: Broker) -> None:
    count = discarded(broker, "queue_deleted")
    assert count > 100
    eventually(lambda: [it["messages"] for it in api(broker, "GET", "trash")[1]] == [count])
    broker.kill()
    broker.start()
    [item] = api(broker, "GET", "trash")[1]
    assert api(broker, "PUT", "queues/%2F/frames", {"durable": True})[0] == 201
    assert api(broker, "POST", f"trash/{item['id']}/restore", {"to": "frames"})[0] < 300
    eventually(lambda: api(broker, "GET", "queues/%2F/frames")[1]["messages"] == count, 60)


@pytest.mark.heavy
def test_stomp_subscribers_that_stop_reading_are_disconnected(tmp_path: Path) -> None:
    with fleet(tmp_path, MEMORY) as broker, connect(broker, "guest") as application:
        sockets = [socket.create_connection(("127.0.0.1", broker.ports["stomp"])) for _ in range(8)]
        for number, each in enumerate(sockets):
            each.sendall(b"CONNECT\naccept-version:1.2\nhost:/\nlogin:camera\npasscode:secret\n\n\0")
            each.sendall(b"SUBSCRIBE\nid:1\ndestination:/topic/frames.%d\n\n\0" % number)
        eventually(lambda: len(api(broker, "GET", "consumers")[1]) == 8)
        for number in range(1600):
            assert application.publish(f"frames/{number % 8}", bytes(200_000)) == 0
        names(broker, "slow_subscriber", "User camera")


@pytest.mark.timeout(200)
def test_a_window_of_skipped_acknowledgements_is_reported(tmp_path: Path) -> None:
    with fleet(tmp_path, {}) as broker:
        camera = connect(broker, "camera", receive_maximum=2)
        camera.subscribe("pump/t")
        for _ in range(3):
            connect(broker, "pump").publish("pump/t", b"1")
        eventually(lambda: "mqtt-subscription-cameraqos1" in findings(broker, "stuck"), 85)


def test_a_full_queue_names_its_subscriber(tmp_path: Path) -> None:
    with fleet(tmp_path, {"mqtt.queue_messages_max": 3}) as broker:
        camera, pump = connect(broker, "camera", receive_maximum=1), connect(broker, "pump")
        camera.subscribe("pump/#")
        for _ in range(10):
            assert pump.publish("pump/t", b"1") == 0
        names(broker, "slow_subscriber", "6 messages were dropped")


def fill_retained(client: Mqtt, prefix: str = "camera") -> int:
    numbers, count = itertools.count(1000), 0
    for size in 64 << 10, 4 << 10, 100, 1:
        while client.publish(f"{prefix}/{next(numbers)}", bytes(size), retain=True) == 0:
            count += 1
    return count


@pytest.mark.parametrize("pump_user", ["pump", "camera"])
def test_one_client_cannot_fill_the_retained_store(tmp_path: Path, pump_user: str) -> None:
    with fleet(tmp_path, {"limits.retained_bytes": "1 MiB"}) as broker:
        count = fill_retained(connect(broker, "camera"))
        names(broker, "retained_store", "Client camera (user camera) has no room")
        names(broker, "retained_store", "nearly full")
        broker.restart()
        assert connect(broker, "camera").publish("camera/more", b"1", retain=True) == 0x97
        pump, topic = connect(broker, pump_user, "pump"), f"{pump_user}/status"
        assert pump.publish(topic, bytes(50_000), retain=True) == 0

        listed = json.loads(must(broker, "retained", "list", "+/status", "--client-id", "pump", "--json"))
        assert [(it["topic"], it["user"]) for it in listed] == [(topic, pump_user)]
        said = must(broker, "retained", "delete", "#", "--client-id", "camera", "--yes")
        assert said.strip() == f"retained messages deleted: {count}"
        assert [it["topic"] for it in api(broker, "GET", "mqtt/retained?system=false")[1]] == [topic]
        assert connect(broker, "camera").publish("camera/more", b"1", retain=True) == 0


@pytest.mark.parametrize("query", ["", "&topic=a/%23/b", "&usr=camera&topic=%23"])
def test_deleting_retained_messages_needs_a_valid_selection(isthmus: Broker, query: str) -> None:
    with pytest.raises(urllib.error.HTTPError, match="400"):
        api(isthmus, "DELETE", f"mqtt/retained/%2F?permanent=true{query}")


def test_a_full_retained_share_delivers_wills_and_qos_0(tmp_path: Path) -> None:
    with fleet(tmp_path, {"limits.retained_bytes": "1 MiB"}) as broker:
        pump = connect(broker, "pump", will=("pump/status", b"offline" * 100, True))
        for topic in "pump/status", "pump/level":
            assert pump.publish(topic, b"old", retain=True) == 0
        fill_retained(pump, "pump/first")
        backend = connect(broker, "guest")
        backend.subscribe("pump/+", 0)
        assert [backend.receive().payload for _ in range(2)] == [b"old", b"old"]
        assert pump.publish("pump/level", b"new" * 400, retain=True) == 0x97
        pump.publish("pump/level", b"newer" * 400, qos=0, retain=True)
        assert backend.receive().payload == b"newer" * 400
        fill_retained(pump, "pump/second")
        pump.socket.close()
        assert backend.receive().payload == b"offline" * 100
        assert discarded(broker, "retained_limit") == 2
        assert api(broker, "GET", "mqtt/retained?topic=pump/%2B")[1] == [], "no stale value stays"


@pytest.mark.heavy
def test_abandoned_sessions_limit_only_their_user(tmp_path: Path) -> None:
    def abandon(number: int) -> int:
        with connect(broker, "camera", f"random-{number}", lasts_s=600) as client:
            if client.reason == 0:
                filters = b"".join(text(f"{n}/{'x' * 2000}") + b"\1" for n in range(200))
                client.write(packet(SUBSCRIBE, 2, b"\0\1\0" + filters))
                client.read(SUBACK)
            return client.reason

    with fleet(tmp_path, MEMORY) as broker:
        assert next(filter(None, map(abandon, range(100)))) == 0x97
        names(broker, "session_limit", "User camera has too many persistent sessions")
        for _ in range(2):
            assert connect(broker, "pump", lasts_s=600).reason == 0
            assert connect(broker, "camera", "clean").reason == 0
            assert connect(broker, "camera", "random-0", lasts_s=600).connack[:2] == b"\1\0"
            broker.restart()


def test_too_many_subscriptions_name_their_client(tmp_path: Path) -> None:
    with fleet(tmp_path, {"mqtt.subscriptions_max": 2}) as broker:
        camera = connect(broker, "camera")
        assert [camera.subscribe(f"replies/{n}") for n in range(3)] == [1, 1, 0x97]
        names(broker, "session_limit", "Client camera (user camera) has too many subscriptions")


@pytest.mark.heavy
def test_deliveries_continue_after_a_skipped_acknowledgement(tmp_path: Path) -> None:
    with fleet(tmp_path, {}) as broker:
        camera, pump = connect(broker, "camera", version=4, lasts_s=1), connect(broker, "pump", version=4)
        camera.subscribe("pump/t")
        pump.publish("pump/t", b"skipped")
        camera.receive()
        for first in range(0, 33_000, 500):
            payloads = [b"%d" % number for number in range(first, first + 500)]
            pump.write(b"".join(packet(PUBLISH, 2, text("pump/t") + pump.next_id() + it) for it in payloads))
            for payload in payloads:
                pump.read(PUBACK)
                delivery = camera.receive()
                assert delivery.payload == payload
                camera.settle(delivery)
        names(broker, "missing_ack", "Client camera")
        assert camera.ping()
        again = connect(broker, "camera", version=4, lasts_s=1)
        assert again.receive().payload == b"skipped"
        assert again.receives_nothing()


@pytest.mark.parametrize("qos", [1, 2])
def test_forbidden_and_oversized_publishes_can_be_acknowledged(tmp_path: Path, qos: int) -> None:
    settings = {"mqtt.acknowledge_forbidden": "true", "mqtt.payload_bytes_max": "100"}
    with fleet(tmp_path, settings) as broker, connect(broker, "guest") as backend:
        backend.subscribe("#", 0)
        for version, expected in (4, [0, 0, 0]), (5, [0x87, 0x83, 0]):
            camera = connect(broker, "camera", version=version, lasts_s=60)
            sent = ("other/t", 1), ("camera/large", 101), ("camera/t", 100)
            assert [camera.publish(topic, bytes(size), qos) for topic, size in sent] == expected
            assert backend.receive().topic == "camera/t"
            assert connect(broker, "camera", "w", version, will=("camera/w", bytes(101), False)).reason != 0
        assert backend.receives_nothing()
        assert discarded(broker, "refused") == 4
        for part in "Client camera", "other/t", "camera/large":
            names(broker, "publishes_dropped", part)


def test_an_oversized_packet_names_its_client(tmp_path: Path) -> None:
    with fleet(tmp_path, {"mqtt.packet_bytes_max": "1 KiB"}) as broker:
        assert connect(broker, "camera", version=4).publish("camera/t", bytes(2000)) is None
        names(broker, "publishes_dropped", "Client camera (user camera) is disconnected for a packet")
        assert "the maximum is 1024" in findings(broker, "publishes_dropped")


def test_a_publish_is_not_acknowledged_while_its_permission_is_unknown(tmp_path: Path) -> None:
    class Backend(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.rfile.read(int(self.headers.get("content-length", 0)))
            self.send_response(500 if self.path.startswith("/topic") else 200)
            self.send_header("content-length", "5")
            self.end_headers()
            self.wfile.write(b"allow")

        do_POST = do_GET

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Backend) as backend:
        threading.Thread(target=backend.serve_forever, args=(0.01,), daemon=True).start()
        url = f"http://127.0.0.1:{backend.server_port}"
        settings = {f"auth.http.{it}_path": f"{url}/{it}" for it in ("user", "vhost", "resource", "topic")}
        settings |= {"auth.backends": "internal,http", "mqtt.acknowledge_forbidden": "true"}
        with Broker(tmp_path / "data", settings) as broker:
            for qos in 1, 2:
                assert connect(broker, "remote", version=4, lasts_s=1).publish("t", b"1", qos) is None
        backend.shutdown()


def test_an_offline_session_can_have_a_lower_limit(tmp_path: Path) -> None:
    with fleet(tmp_path, {"mqtt.offline_messages_max": 2}) as broker, connect(broker, "pump") as pump:
        camera = connect(broker, "camera", lasts_s=60)
        camera.subscribe("pump/t")
        camera.disconnect()
        eventually(lambda: not api(broker, "GET", "mqtt/clients/%2F/camera")[1]["connected"])
        for payload in b"1", b"2", b"3":
            assert pump.publish("pump/t", payload) == 0
        camera = connect(broker, "camera", lasts_s=60)
        for payload in b"4", b"5", b"6":
            assert pump.publish("pump/t", payload) == 0
        assert b"".join(camera.receive().payload for _ in range(5)) == b"12456"
        assert discarded(broker, "maxlen") == 1


@pytest.mark.single_node("it changes the settings of one node")
def test_qos_0_subscriptions_follow_the_setting_for_offline_clients(tmp_path: Path) -> None:
    with fleet(tmp_path, {"mqtt.queue_qos0_messages": "true"}) as broker:
        with connect(broker, "camera", lasts_s=600) as camera:
            assert camera.subscribe("pump/t", 0) == 0
        for is_queued in True, False:
            broker.settings["mqtt.queue_qos0_subscriptions"] = str(is_queued).lower()
            broker.restart()
            with connect(broker, "pump") as pump:
                camera = connect(broker, "camera", lasts_s=600)
                assert camera.ping()
                pump.publish("pump/t", b"online")
                assert (camera.receive().payload, camera.receives_nothing()) == (b"online", True)
                camera.disconnect()
                eventually(lambda: not api(broker, "GET", "mqtt/clients/%2F/camera")[1]["connected"])
                pump.publish("pump/t", b"0", qos=0)
                pump.publish("pump/t", b"1")
                assert len(api(broker, "GET", "exchanges/%2F/amq.topic/bindings/source")[1]) == is_queued
            with connect(broker, "camera", lasts_s=600) as camera:
                for payload in [b"0", b"1"] * is_queued:
                    assert camera.receive()[1:3] == (payload, 0)
                assert camera.receives_nothing()


def test_a_finding_names_a_client_that_another_users_session_locks_out(tmp_path: Path) -> None:
    with fleet(tmp_path, {}) as broker:
        connect(broker, "camera", "device", lasts_s=600).disconnect()
        assert connect(broker, "pump", "device").reason == 0x87
        eventually(lambda: "Client device (user pump)" in findings(broker, "session_conflict"))
        assert "belongs to user camera" in findings(broker, "session_conflict")
        assert "transfer-session" in broker.log()
        assert api(broker, "PUT", "sessions/%2F/device/owner", {"user": "pump"})[0] == 204
        assert connect(broker, "pump", "device").reason == 0
