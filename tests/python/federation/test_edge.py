"""The edge broker of docs/guides/federation.md, over TLS and through a relay."""

import os
import re
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

import mqttclient
from broker import binary
from members import DUPLICATE, Member, Mesh, numbers, until
from relay import Relay

PAGE = Path(__file__).resolve().parents[3] / "docs" / "guides" / "federation.md"
GUIDE = PAGE.read_text().split("\n## Edge brokers\n")[1]
AT_HUB, AT_EDGE = re.findall(r"^```sh\n(.*?)^```", GUIDE, re.MULTILINE | re.DOTALL)
CONFIG, SET_HEADERS = re.findall(r"^```toml\n(.*?)^```", GUIDE, re.MULTILINE | re.DOTALL)
PASSWORD = "from-the-manual"


def replaced(example, changes):
    """Fails if the example has changed, so that no test uses its real address."""
    for old, new in changes.items():
        assert old in example, (old, example)
        example = example.replace(old, str(new))
    return example


def run(script, broker):
    variables = {
        "ISTHMUS_PROGRAM": str(binary()),
        "ISTHMUS_URL": f"http://127.0.0.1:{broker.ports['http']}",
        "ISTHMUS_NEW_PASSWORD": PASSWORD,
    }
    command = ["bash", "-euc", 'isthmus() { "$ISTHMUS_PROGRAM" "$@"; }\n' + script]
    done = subprocess.run(
        command, env=os.environ | variables, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr


def with_tls(certificates):
    return {
        "listeners.amqps": "127.0.0.1:0",
        "listeners.https": "off",
        "listeners.streams": "off",
        "tls.certificate": certificates / "server.pem",
        "tls.key": certificates / "server.key",
    }


class Edge(Member):
    def __init__(self, directory, name, hub, certificates, *, limit=10**9, saves_bandwidth=False):
        super().__init__(directory / name)
        self.relay = Relay(hub.ports["amqps"], delay_s=0.025)
        self.config, password = directory / f"{name}.toml", directory / f"{name}.password"
        password.write_text(PASSWORD)
        password.chmod(0o600)
        site = {
            "plant-7": name,
            "hub.example": f"localhost:{self.relay.port}",
            "/etc/isthmus/hub-ca.pem": certificates / "ca.pem",
        }
        config, self.script = CONFIG, AT_EDGE
        if saves_bandwidth:
            config = replaced(config, {'name = "uplink"\n': 'name = "uplink"\n' + SET_HEADERS})
            self.script = replaced(self.script, {'"overflow"': '"max-hops": 2, "overflow"'})
        own = {"/etc/isthmus/hub-password": password, "1_000_000_000": limit}
        self.config.write_text(replaced(config, site | own))
        self.script = replaced(self.script, site)
        run(replaced(AT_HUB, {"plant-7": name}), hub)

    def command(self):
        return [*super().command(), "--config", str(self.config)]

    def __enter__(self):
        try:
            run(self.script, self.start())
            self.wait_links(1)
            self.wait_bridge("running", "idle")
        except BaseException as error:
            self.__exit__(type(error))
            raise
        return self

    def __exit__(self, *error):
        super().__exit__(*error)
        self.relay.close()

    def bridge(self):
        return self.api("GET", "bridges/{vhost}/uplink")

    def wait_bridge(self, *states):
        until(lambda: self.api("GET", "bridges"), lambda seen: seen and seen[0]["state"] in states)

    def dropped(self):
        metrics = self.api("GET", "/metrics/per-object")
        line = r'^rabbitmq_queue_messages_dropped_total\{.*"bridge\.uplink".*\} (\d+)$'
        return sum(map(int, re.findall(line, metrics, re.MULTILINE)))

    def device(self, **options):
        return mqttclient.Client(self.ports["mqtt"], user="devices", password=PASSWORD, **options)


@pytest.fixture
def hub(tmp_path, certificates):
    with Member(tmp_path / "hub", with_tls(certificates)) as hub:
        hub.declare("readings")
        hub.bind("readings", "amq.topic", "sensors.#")
        yield hub


def test_an_outage_keeps_the_newest_messages_in_order_and_unmarked(tmp_path, hub, certificates):
    bodies = [b"%0100d" % n for n in range(60)]
    with Edge(tmp_path, "plant-7", hub, certificates, limit=40 * 100) as edge:
        with edge.device() as device:
            device.publish("nobody/subscribes", b"dropped at the hub")
            device.publish("sensors/1", b"before")
        assert hub.bodies("readings", 1) == [b"before"]
        until(lambda: edge.bridge()["counts"]["forwarded"])
        hub.stop()
        until(lambda: (edge.bridge()["last_error"] or {}).get("count", 0) >= 3)
        with edge.device() as device:
            for body in bodies[:30]:
                device.publish("sensors/1", body, MessageExpiryInterval=3600)
        edge.kill()
        edge.start()
        edge.wait_bridge("retrying")
        with edge.device() as device:
            for body in bodies[30:]:
                device.publish("sensors/1", body, MessageExpiryInterval=3600)
        until(edge.dropped, lambda count: count == 20)
        # The time to live is accurate to one second.
        time.sleep(1.1)
        edge.relay.target_port = hub.start().ports["amqps"]
        edge.api("POST", "bridges/{vhost}/uplink/restart")
        got = hub.take("readings", 40)
        assert [message.body for message in got] == bodies[20:]
        assert not any(DUPLICATE in message.headers for message in got)
        assert all(0 < int(message.properties.expiration) < 3_599_000 for message in got)


def test_what_was_in_flight_during_a_crash_is_marked(tmp_path, hub, certificates):
    body = bytes(20_000)
    with Edge(tmp_path, "plant-7", hub, certificates) as edge:
        edge.relay.partition()
        before = edge.relay.bytes
        edge.publish("sensors.1", [body], "amq.topic")
        until(lambda: edge.relay.bytes > before + len(body))
        edge.kill()
        edge.relay.reset()
        edge.relay.heal()
        edge.start()
        [message] = hub.take("readings", 1)
        assert (message.body, message.headers[DUPLICATE]) == (body, True)


def test_both_directions_catch_up_and_batches_are_large(tmp_path, hub, certificates):
    with Edge(tmp_path, "plant-7", hub, certificates) as edge, edge.device() as device:
        device.subscribe("commands/#")
        # The bridge's own binding, "#", must not pull all of the hub's topics to the edge.
        hub.wait_bound("amq.topic", "commands.#", "sensors.#")
        with edge.relay.outage():
            edge.wait_bridge("retrying")
            edge.publish("sensors.1", numbers(3000), "amq.topic")
            hub.publish("commands.valve", numbers(5), "amq.topic")
        assert hub.bodies("readings", 3000) == numbers(3000)
        assert [device.receive().payload for _ in range(5)] == numbers(5)
        assert edge.bridge()["counts"]["requests"] < 100


def assert_one_copy_each(brokers):
    """Each broker publishes in three rounds. An echo would arrive ahead of a later round."""
    for number in range(3):
        sent = sorted(b"%d from %d" % (number, at) for at in range(len(brokers)))
        for body, broker in zip(sent, brokers, strict=True):
            broker.publish("chat.all", [body], "amq.topic")
        for broker in brokers:
            assert sorted(broker.bodies("chat", len(sent))) == sent


def subscribe(brokers):
    for broker in brokers:
        broker.declare("chat")
        broker.bind("chat", "amq.topic", "chat.#")


def test_edges_of_a_mesh_get_each_message_once(tmp_path, certificates):
    mesh = Mesh(tmp_path, ["east", "west"], with_tls(certificates), exchanges=r"^amq\.topic$")
    with mesh, ExitStack() as stack:
        east, west = mesh
        hubs = {"plant-1": east, "plant-2": east, "plant-3": west}
        edges = [
            stack.enter_context(Edge(tmp_path, name, hub, certificates))
            for name, hub in hubs.items()
        ]
        subscribe([*edges, east])
        # West has no subscriber of its own, so east learns the key from west's edge alone.
        east.wait_bound("amq.topic", *["chat.#"] * 4)
        west.wait_bound("amq.topic", *["chat.#"] * 2)
        assert_one_copy_each([*edges, east])
        assert all(edge.links()[0]["dropped"] > 0 for edge in edges)


def test_the_hub_can_drop_the_echoes(tmp_path, hub, certificates):
    with (
        Edge(tmp_path, "plant-1", hub, certificates, saves_bandwidth=True) as one,
        Edge(tmp_path, "plant-2", hub, certificates, saves_bandwidth=True) as other,
    ):
        subscribe([one, other, hub])
        hub.wait_bound("amq.topic", "sensors.#", *["chat.#"] * 3)
        assert_one_copy_each([one, other, hub])
        assert [edge.links()[0]["dropped"] for edge in (one, other)] == [0, 0]
