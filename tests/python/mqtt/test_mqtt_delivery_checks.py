"""What `mqtt.authorize_deliveries` does beyond Mosquitto; test_mqtt_reference.py has the rest."""

import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

import pika
import pytest

from broker import Broker
from helpers import channel_closes, eventually
from rawmqtt import DISCONNECT, Mqtt
from test_mqtt import api, permit


def restrict(broker: Broker, user: str) -> None:
    permit(broker, user)
    body = {"exchange": "amq.topic", "write": ".*", "read": r"^open\."}
    api(broker, "PUT", f"topic-permissions/%2F/{user}", body)


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    settings = {"mqtt.authorize_deliveries": "true"}
    with Broker(tmp_path_factory.mktemp("checks") / "data", settings) as started:
        restrict(started, "reader")
        yield started


def connect(broker: Broker, user: str, client_id: str = "", lasts_s: int = 0) -> Mqtt:
    password = "guest" if user == "guest" else "secret"
    return Mqtt(broker.ports["mqtt"], 5, client_id, user=user, password=password, lasts_s=lasts_s)


def test_by_default_the_subscription_is_refused(isthmus: Broker, name: str) -> None:
    restrict(isthmus, name)
    with connect(isthmus, name) as client:
        assert client.subscribe("#") == 0x87


def test_other_protocols_do_not_reach_what_was_withheld(broker: Broker) -> None:
    with connect(broker, "reader", "away", 60) as client:
        client.subscribe("#")
    with connect(broker, "guest") as writer:
        writer.publish("secret/a", b"hush")
    queue = "mqtt-subscription-awayqos1"
    parameters = pika.ConnectionParameters(
        *broker.amqp, credentials=pika.PlainCredentials("reader", "secret")
    )
    with pika.BlockingConnection(parameters) as connection:
        with channel_closes(403, "any topic"):
            connection.channel().basic_get(queue)
        with channel_closes(403, "any topic"):
            connection.channel().basic_get(f"DLQ.{queue}")
        channel = connection.channel()
        with channel_closes(403, "topic '#'"):
            channel.queue_bind(channel.queue_declare("").method.queue, "amq.topic", "#")
    look = {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}
    assert api(broker, "POST", f"queues/%2F/{queue}/get", look)[1][0]["payload"] == "hush"
    with connect(broker, "reader", "away", 60) as client:
        eventually(lambda: 'discarded_total{reason="forbidden"} 1\n' in broker.get("/metrics")[1])
        assert client.receives_nothing(0.1)
    connect(broker, "reader", "away").disconnect()


def test_a_restricted_member_takes_nothing_from_its_group(broker: Broker) -> None:
    with connect(broker, "reader") as restricted, connect(broker, "guest") as member:
        assert [each.subscribe("$share/g/secret/#") for each in (restricted, member)] == [1, 1]
        for number in range(20):
            member.publish("secret/a", bytes([number]))
        assert sorted(member.receive().payload[0] for _ in range(20)) == list(range(20))
        assert restricted.receives_nothing(0.1)


def test_losing_the_exchange_still_closes_the_connection(broker: Broker, name: str) -> None:
    restrict(broker, name)
    with connect(broker, name) as client:
        client.subscribe("#")
        api(broker, "PUT", f"permissions/%2F/{name}", {"configure": "", "write": "", "read": ""})
        assert client.read().body[0] == 0x87


def test_deliveries_wait_for_a_backend_and_survive_its_outage(tmp_path: Path) -> None:
    is_down = threading.Event()

    class Backend(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            key = dict(parse_qsl(urlsplit(self.path).query)).get("routing_key", "open")
            self.send_response(503 if is_down.is_set() else 200)
            self.end_headers()
            self.wfile.write(b"allow" if key.startswith("open") else b"deny")

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Backend) as backend:
        threading.Thread(target=backend.serve_forever, args=(0.01,), daemon=True).start()
        url = f"http://127.0.0.1:{backend.server_port}"
        settings = {
            f"auth.http.{path}_path": f"{url}/{path}"
            for path in ("user", "vhost", "resource", "topic")
        }
        settings |= {
            "auth.backends": "internal,http",
            "auth.http.cache": "0s",
            "auth.http.http_method": "get",
            "mqtt.authorize_deliveries": "true",
        }
        with Broker(tmp_path / "data", settings) as broker, connect(broker, "guest") as writer:
            with connect(broker, "remote", "remote", 60) as client:
                assert client.subscribe("#") == 1
                for number in range(20):
                    writer.publish(f"{('open', 'secret')[number % 2]}/{number}", b"x", qos=0)
                assert [client.receive().topic for _ in range(10)] == [
                    f"open/{n}" for n in range(0, 20, 2)
                ]
                is_down.set()
                writer.publish("open/late", b"x")
                assert client.read(DISCONNECT).body[0] == 0x89
            is_down.clear()
            with connect(broker, "remote", "remote", 60) as client:
                assert client.receive().topic == "open/late"
        backend.shutdown()
