"""The relay of `migrate start`, in front of a real RabbitMQ and a real ActiveMQ."""

import json
import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pika
import pytest

import rawamqp10
import rawws
from broker import binary
from cluster import Cluster
from helpers import PATIENCE_S
from members import Client, Member, until
from moving import Commands
from old_activemq import OldActiveMq, xml_with
from production import PATIENT_TIMING
from rawmqtt import Mqtt, connect_packet
from rawopenwire import CONNECTION, OpenWire, Refused
from rawstomp import Stomp
from rawstream import RawStream
from with_rabbitmq import RabbitMq

pytestmark = [pytest.mark.migration_peers, pytest.mark.timeout(300)]

ALL = dict.fromkeys(("configure", "write", "read"), ".*")
PLUGINS = ("management", "mqtt", "stomp", "stream", "amqp1_0")
RABBITMQ = """management.tcp.ip = 127.0.0.1
management.tcp.port = {0}
mqtt.listeners.tcp.default = 127.0.0.1:{1}
stomp.listeners.tcp.default = 127.0.0.1:{2}
stream.listeners.tcp.1 = 127.0.0.1:{3}
listeners.ssl.default = 127.0.0.1:{4}
"""
ACTIVEMQ_USERS = """<plugins><simpleAuthenticationPlugin><users>
  <authenticationUser username="admin" password="admin" groups="users"/>
  <authenticationUser username="guest" password="guest" groups="users"/>
  <authenticationUser username="billing" password="secret" groups="users"/>
</users></simpleAuthenticationPlugin></plugins>"""


@pytest.fixture(scope="module")
def tls(tmp_path_factory):
    folder = tmp_path_factory.mktemp("relay") / "tls"
    subprocess.run([binary(), "certs", "dev", "--out", folder], check=True, capture_output=True)
    return folder


def listed_ports(old):
    try:
        return {listener["port"] for listener in old.api("GET", "overview")["listeners"]}
    except OSError:
        return set()


@pytest.fixture(scope="module")
def old(tmp_path_factory, tls):
    config = f"{RABBITMQ}ssl_options.certfile = {tls}/server.pem\nssl_options.keyfile = {tls}/server.key\n"
    plugins = [f"rabbitmq_{name}" for name in PLUGINS]
    server = RabbitMq(tmp_path_factory.mktemp("old"), config=config, plugins=plugins, more_ports=5)
    server.start()
    try:
        ports = dict(zip(("http", "mqtt", "stomp", "stream", "amqps"), server.more_ports, strict=True))
        old = Client(ports | {"amqp": server.amqp_port})
        # The routes are those that RabbitMQ lists at the start of the migration.
        until(lambda: listed_ports(old), lambda listed: listed >= set(old.ports.values()), 90)
        yield old
    finally:
        server.kill()
        server.stop()


def source(old):
    return ["--from", old.uri(), "--management", f"http://guest:guest@127.0.0.1:{old.ports['http']}"]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, tls, old):
    """Three nodes that relay to RabbitMQ. Their route for MQTT over TLS leads back to a standby."""
    settings = PATIENT_TIMING | {
        "tls.certificate": tls / "server.pem",
        "tls.key": tls / "server.key",
        "outgoing.ca_file": tls / "ca.pem",
        "listeners.anys": "127.0.0.1:0",
        "listeners.proxy_protocol_from": '{ stomp = ["127.0.0.1"] }',
    }
    with Cluster(tmp_path_factory.mktemp("new"), settings) as cluster:
        here = Client(cluster.leader().ports)
        until(lambda: here.api("GET", "connections") == [])
        loop = f"mqtts://localhost:{cluster.standby().ports['anys']}"
        Commands(here.ports).migrate("start", *source(old), "--relay", loop)
        yield cluster


def trusting(tls):
    return ssl.create_default_context(cafile=tls / "ca.pem")


def add_user(broker, name, password):
    broker.api("PUT", f"users/{name}", {"password": password, "tags": ""})
    broker.api("PUT", f"permissions/{{vhost}}/{name}", ALL)


def login_obstacles(here):
    obstacles = here.api("POST", "migration/check", {})["obstacles"]
    return [obstacle["text"] for obstacle in obstacles if obstacle["kind"] == "login"]


def wait_refused(cluster, text):
    here = Client(cluster.leader().ports)
    until(lambda: json.dumps(here.api("GET", "refused-clients")), lambda seen: text in seen)


# First, because a start is also refused while RabbitMQ lists the next test's stream client.
def test_a_listener_that_requires_a_certificate_is_noticed(old, tls, tmp_path):
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=tls / "ca.pem")
    context.load_cert_chain(tls / "server.pem", tls / "server.key")
    context.verify_mode, context.minimum_version = ssl.CERT_REQUIRED, ssl.TLSVersion.TLSv1_3
    with (
        Member(tmp_path / "new", {"outgoing.ca_file": tls / "ca.pem"}) as new,
        socket.create_server(("127.0.0.1", 0)) as listener,
        ThreadPoolExecutor() as threads,
    ):
        listener.settimeout(PATIENCE_S)
        threads.submit(lambda: context.wrap_socket(listener.accept()[0], server_side=True))
        route = f"mqtts://localhost:{listener.getsockname()[1]}"
        request = {"from": [old.uri()], "management": source(old)[-1], "relay": [route]}
        assert "require a client certificate" in str(new.ask("POST", "migration/preview", request))


def test_each_protocol_is_relayed_and_its_login_is_checked(old, cluster):
    port, here = cluster.standby().ports["any"], Client(cluster.leader().ports)
    add_user(old, "app", "secret")
    add_user(here, "app", "another")
    old.declare("orders")

    login = pika.PlainCredentials("app", "secret")
    with pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", port, credentials=login)) as it:
        it.channel().basic_publish("", "orders", b"amqp")
    with Stomp(port, login="app", passcode="secret") as client:
        assert "RabbitMQ" in client.connected.headers["server"]
    with Mqtt(port, 4, "sensor", user="app", password="secret") as client:
        assert client.reason == 0
    with Mqtt(port, 4, "sensor", user="stranger", password="wrong") as client:
        assert client.reason != 0
    with rawamqp10.Client(port) as client:
        client.log_in("app", "secret").open()
    with RawStream(port) as client:
        client.login("app", "secret")
        assert int(client.advertised["advertised_port"]) == old.ports["stream"]
    assert old.bodies("orders", 1) == [b"amqp"]

    protocols = ("AMQP 0-9-1", "AMQP 1.0", "MQTT", "STOMP", "Stream")
    texts = until(
        lambda: "\n".join(login_obstacles(here)), lambda it: all(name in it for name in protocols)
    )
    assert "'app'" in texts and "stranger" not in texts and "secret" not in texts
    assert "'app'" in Commands(here.ports).migrate("status")
    add_user(here, "app", "secret")
    assert login_obstacles(here) == []
    assert "login refused" not in cluster.leader().log()


def test_a_client_with_tls_is_relayed_with_tls(old, cluster, tls):
    parameters = pika.ConnectionParameters(
        "localhost",
        cluster.leader().ports["amqps"],
        ssl_options=pika.SSLOptions(trusting(tls), "localhost"),
    )
    with pika.BlockingConnection(parameters):
        listener = f":{old.ports['amqps']}"
        until(lambda: any(it["name"].endswith(listener) for it in old.api("GET", "connections")))


@pytest.mark.parametrize("listener", ["any", "http"])
def test_a_websocket_gets_one_message_for_each_stomp_frame(old, cluster, listener):
    queue, body = f"web-{listener}", b"x" * 300_000
    old.declare(queue)
    old.publish(queue, [body, b"short"])
    stream, *_ = rawws.upgrade(cluster.standby().ports[listener], "Sec-WebSocket-Protocol: v12.stomp")
    with stream:
        stream.settimeout(PATIENCE_S)
        stream.sendall(rawws.frame(b"CONNECT\naccept-version:1.2\nlogin:guest\npasscode:guest\n\n\0"))
        assert rawws.message(stream)[1].startswith(b"CONNECTED")
        stream.sendall(rawws.frame(f"SUBSCRIBE\nid:1\ndestination:/amq/queue/{queue}\n\n\0".encode()))
        for expected in (body, b"short"):
            message = rawws.message(stream)[1]
            assert message.startswith(b"MESSAGE") and message.endswith(b"\n\n" + expected + b"\0")


def test_a_remote_client_does_not_appear_local_to_the_old_broker(cluster):
    port = cluster.standby().ports["stomp"]
    for address, is_local in (("127.0.0.1", True), ("192.0.2.7", False)):
        with Stomp(port, connect=False) as client:
            client.write(f"PROXY TCP4 {address} 127.0.0.1 7 61613\r\n".encode())
            client.send("CONNECT", login="guest", passcode="guest")
            assert client.read("CONNECTED") if is_local else client.is_closed()
    wait_refused(cluster, "would take this remote client for a local one")


def test_a_route_that_leads_back_does_not_loop(cluster, tls):
    with Mqtt(cluster.leader().ports["anys"], connect=False, context=trusting(tls)) as client:
        client.write(connect_packet(4, "looping"))
        wait_refused(cluster, "leads back to this broker")


@pytest.mark.jms
def test_openwire_logins_are_read_in_each_encoding(java, tmp_path):
    with OldActiveMq(tmp_path / "old", xml_with(ACTIVEMQ_USERS)) as old, Member(tmp_path / "new") as new:
        management = old.jolokia.replace("//", "//admin:admin@")
        uri = old.url.replace("//", "//admin:admin@")
        Commands(new.ports).migrate("start", "--from", uri, "--management", management)
        port = new.ports["any"]
        for tight, cache in (("true", "true"), ("true", "false"), ("false", "true")):
            options = f"wireFormat.tightEncodingEnabled={tight}&wireFormat.cacheEnabled={cache}"
            java.run("Queues onlyWhatWasSeenCountsAsRedelivered", f"tcp://127.0.0.1:{port}?{options}")
        assert old.read("TotalEnqueueCount") > 0
        assert login_obstacles(new) == []

        with OpenWire(port) as client, pytest.raises(Refused):
            client.request(CONNECTION, client.login_fields("stranger", "wrong"))
        with OpenWire(port) as client:
            client.login("billing", "reports")
        (text,) = until(lambda: login_obstacles(new))
        assert "'billing'" in text and "OpenWire" in text
