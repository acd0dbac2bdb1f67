"""Bridges to AWS IoT Core, whose part Mosquitto plays. Only the TLS server name is that of AWS."""

import socket
import ssl
import subprocess
import time
from collections.abc import Iterator

import pytest

from broker import binary
from mqttclient import Client as Device
from peers import Mosquitto
from sites import PATIENCE_S, PORTS, Site, numbers, until

pytestmark = pytest.mark.bridge_peers

HOST = "example-ats.iot.eu-central-1.amazonaws.com"


class IotCore(Mosquitto):
    """Has AWS's limits where Mosquitto can, and a second listener that needs a certificate."""

    def command(self) -> list[str]:
        command, certs = super().command(), self.directory / "certificates"
        subprocess.run([binary(), "certs", "dev", "--out", certs, "--host", HOST], check=True, capture_output=True)
        (self.ports["mqtts"],) = PORTS.take(1)
        with (self.directory / "mosquitto.conf").open("a") as config:
            config.write(f"""user root
log_type all
max_inflight_messages 100
max_packet_size {146 << 10}
message_size_limit {128 << 10}
max_keepalive 1200
listener {self.ports["mqtts"]} 127.0.0.1
max_qos 1
cafile {certs}/ca.pem
certfile {certs}/server.pem
keyfile {certs}/server.key
require_certificate true
""")
        return command

    def uri(self, port: int | None = None) -> str:
        certs = self.certificates()
        files = f"cacertfile={certs}/ca.pem&certfile={certs}/client.pem&keyfile={certs}/client.key"
        return f"mqtts://127.0.0.1:{port or self.ports['mqtts']}?server_name_indication={HOST}&{files}"

    def log(self) -> str:
        return (self.directory / "output").read_text()


@pytest.fixture(scope="module")
def iot(tmp_path_factory: pytest.TempPathFactory) -> Iterator[IotCore]:
    server = IotCore(tmp_path_factory.mktemp("iot")).start()
    yield server
    server.stop()


def test_publishes_are_paced(near: Site, iot: IotCore, name: str) -> None:
    near.fill(name, numbers(100))
    with Device(iot.ports["mqtt"]) as device:
        device.subscribe(name)
        began = time.monotonic()
        near.bridge(name, src_queue=name, dest_protocol="mqtt", dest_uri=iot.uri(), dest_client_id=name)
        assert [device.receive().payload for _ in range(100)] == numbers(100)
    assert time.monotonic() - began >= 1
    assert near.status(name)["rate_limit"] == 90
    assert f"as {name} (p5, c1, k30" in iot.log()


def test_retained_messages_to_one_topic_are_a_second_apart(near: Site, iot: IotCore, name: str) -> None:
    near.bridge(name, src_exchange="amq.topic", src_exchange_key=name, dest_protocol="mqtt", dest_uri=iot.uri())
    near.wait_open(name)
    with Device(iot.ports["mqtt"]) as device, Device(near.ports["mqtt"]) as sensor:
        device.subscribe(name)
        began = time.monotonic()
        for payload in numbers(3):
            sensor.publish(name, payload, retain=True)
        assert [device.receive().payload for _ in range(3)] == numbers(3)
    assert time.monotonic() - began >= 2


@pytest.mark.parametrize("version", ["5.0", "3.1.1"])
def test_what_would_end_the_connection_is_dead_lettered(near: Site, iot: IotCore, name: str, version: str) -> None:
    refused = [
        ("a", bytes((128 << 10) + 1), {}, "the payload has 131073 bytes"),
        ("a/" * 8 + "a", b"", {}, "the topic has 9 levels"),
        ("$other/a", b"", {}, "reserves the topics"),
    ]
    if version == "5.0":
        refused.append(("a", b"", {"long": "x" * 8192}, "user properties"))
    accepted = [("a", bytes(128 << 10)), ("a/" * 7 + "a", b""), ("$aws/rules/r/" + "a/" * 7 + "a", b"")]
    for topic, body, headers, _ in refused:
        near.fill(name, [body], headers={"to": topic} | headers)
    for topic, body in accepted:
        near.fill(name, [body], headers={"to": topic})
    keys = {"dest_uri": iot.uri(), "dest_topic": "${header.to}", "dest_version": version, "dest_client_id": name}
    near.bridge(name, src_queue=name, dest_protocol="mqtt", **keys)
    near.wait(name, forwarded=len(accepted), rejected=len(refused))
    for letter, (*_, reason) in zip(near.take(f"bridge.{name}.dead-letters", len(refused)), refused, strict=True):
        assert reason in letter.headers["x-isthmus-error"]
    assert iot.log().count(f"as {name} (") == 1


def test_filters_are_sent_eight_at_a_time(near: Site, iot: IotCore, name: str) -> None:
    filters = [f"{name}/{n}" for n in range(51)]
    keys = {"src_protocol": "mqtt", "src_uri": iot.uri(), "src_client_id": name, "dest_queue": name}
    assert "50 topic filters" in near.try_bridge(name, src_topics=filters, **keys)[1]["reason"]
    near.bridge(name, src_topics=filters[:17], **keys)
    near.wait_open(name)
    with Device(iot.ports["mqtt"]) as device:
        for topic in (filters[0], filters[16]):
            device.publish(topic, topic.encode())
    assert near.bodies(name, 2) == [filters[0].encode(), filters[16].encode()]
    assert iot.log().count(f"Received SUBSCRIBE from {name}") == 3
    near.bridge(name, src_topics=filters[:1], **keys)
    until(lambda: iot.log().count(f"Received UNSUBSCRIBE from {name}") == 2)


def test_alpn_is_offered(near: Site, iot: IotCore, name: str) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(iot.certificates() / "server.pem", iot.certificates() / "server.key")
    context.set_alpn_protocols(["x-amzn-mqtt-ca"])
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(PATIENCE_S)
        uri = iot.uri(listener.getsockname()[1]) + "&alpn=other,x-amzn-mqtt-ca"
        near.bridge(name, src_queue=name, dest_protocol="mqtt", dest_uri=uri)
        with context.wrap_socket(listener.accept()[0], server_side=True) as secured:
            assert secured.selected_alpn_protocol() == "x-amzn-mqtt-ca"
