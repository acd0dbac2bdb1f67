"""Clients keep connecting to a planned broker without manual steps, and no others can."""

import http.client
import socket
import ssl
from contextlib import closing
from datetime import UTC, datetime, timedelta

import boto3
import botocore.config
import pytest
from botocore.exceptions import ClientError
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import pkcs12
from proton import Message

import rawamqp10
from node_cli import must
from ports import Ports
from test_plan import isthmus, planned
from test_plan_access import plan

HANDSHAKE = {
    "Origin": "https://app.example", "Connection": "Upgrade", "Upgrade": "websocket",
    "Sec-WebSocket-Key": "A" * 22 + "==", "Sec-WebSocket-Version": "13",
    "Sec-WebSocket-Protocol": "v12.stomp",
}


def activemq(uris, more=""):
    connectors = "".join(f'<transportConnector uri="{uri}"/>' for uri in uris)
    return f"""<beans><broker xmlns="http://activemq.apache.org/schema/core">{more}
      <transportConnectors>{connectors}</transportConnectors></broker></beans>"""


def on_planned_ports(tmp_path, *listeners):
    broker = planned(tmp_path / "out", tmp_path / "data")
    broker.settings |= {f"listeners.{name}": None for name in listeners}
    return broker


def test_settings_that_are_left_behind_are_reported(tmp_path):
    usage = '<systemUsage><systemUsage sendFailIfNoSpace="true"/></systemUsage>'
    report = plan(tmp_path, {"activemq.xml": activemq(["tcp://127.0.0.1:61616"], usage)}, 0)
    assert "systemUsage sendFailIfNoSpace" in report
    assert "a send blocks instead of failing" in report
    (tmp_path / "rabbitmq").mkdir()
    report = plan(tmp_path / "rabbitmq", {"rabbitmq.conf": "default_consumer_prefetch = 10"})
    assert "the plan lacks the users" in report
    assert "set it in each application" in report


def test_only_the_websocket_port_is_open_to_web_pages(tmp_path):
    with Ports() as ports:
        tcp, ws = ports.take(2)
        uris = f"tcp://127.0.0.1:{tcp}", f"ws://127.0.0.1:{ws}"
        plan(tmp_path, {"activemq.xml": activemq(uris)}, 0)
        with on_planned_ports(tmp_path, "any") as broker:
            for port, status in {ws: 101, tcp: 403, broker.ports["http"]: 403}.items():
                with closing(http.client.HTTPConnection("127.0.0.1", port)) as browser:
                    browser.request("GET", "/ws", headers=HANDSHAKE)
                    assert browser.getresponse().status == status


def test_activemqs_amqp_clients_keep_their_user_ids_and_queue_names(tmp_path):
    with Ports() as ports:
        (port,) = ports.take(1)
        plan(tmp_path, {"activemq.xml": activemq([f"amqp://127.0.0.1:{port}"])}, 0)
        with on_planned_ports(tmp_path, "amqp"), rawamqp10.connect(port, "admin", "admin") as client:
            claims = Message("a", user_id=b"admin", properties={"isthmus-user-id": "x", "k": "v"})
            client.put("shop::orders", claims, Message("b", user_id=b"anonymous"))
            got = [each.message for each in client.drain(client.receiver("/queues/shop::orders"))]
    assert [(each.body, each.user_id, each.properties) for each in got] == [
        ("a", b"", {"isthmus-user-id": "admin", "k": "v"}), ("b", b"anonymous", None)]


def test_elasticmq_clients_keep_their_keys_for_sqs_only(tmp_path):
    plan(tmp_path, {"elasticmq.conf": "queues { jobs {} }"}, 0)
    with planned(tmp_path / "out", tmp_path / "data") as broker:
        def connect(service, key, **config):
            session = boto3.Session(key, "anything", region_name="elasticmq")
            return session.client(service, endpoint_url=f"http://127.0.0.1:{broker.ports['aws']}",
                                  config=botocore.config.Config(**config))

        unsigned = connect("sqs", "x", signature_version=botocore.UNSIGNED)
        for sqs in (connect("sqs", "x"), connect("sqs", "test"), unsigned):
            url = sqs.get_queue_url(QueueName="jobs")["QueueUrl"]
            sqs.send_message(QueueUrl=url, MessageBody="a")
            assert sqs.receive_message(QueueUrl=url, WaitTimeSeconds=5)["Messages"][0]["Body"] == "a"
        assert "Messages" not in sqs.receive_message(QueueUrl=url, WaitTimeSeconds=2)
        for call in (
            connect("sns", "x").list_topics, connect("sns", "test").list_topics,
            connect("sns", "x", signature_version=botocore.UNSIGNED).list_topics,
            connect("kinesis", "x").list_streams, connect("sts", "x").get_session_token,
        ):
            with pytest.raises(ClientError):
                call()
        credential = "AWS4-HMAC-SHA256 Credential=x/20270101/r/sqs/aws4_request, SignedHeaders=host, Signature=0"
        for body, headers, status in (
            ("Action=ListQueues", {"Authorization": credential}, 200),
            ("Action=ListTopics&Version=2010-03-31", {"Authorization": credential}, 403),
            ("Action=ListQueues", {"Origin": "https://app.example"}, 403),
        ):
            with closing(http.client.HTTPConnection("127.0.0.1", broker.ports["aws"])) as other:
                form = {"Content-Type": "application/x-www-form-urlencoded"}
                other.request("POST", "/", body, form | headers)
                assert other.getresponse().status == status


def test_commands_need_no_administrator(tmp_path):
    conf = {"rabbitmq.conf": "load_definitions = definitions.json\n",
            "definitions.json": '{"users": [{"name": "app", "password": "secret", "tags": []}]}'}
    assert "users create NAME" in plan(tmp_path, conf, 0)
    with planned(tmp_path / "out", tmp_path / "data") as broker:
        must(broker, "users", "create", "root", "--tags", "administrator", "--no-password")
        listed = must(broker, "users")
    assert "root" in listed
    assert "guest" not in listed


def certificate(name, issuer=None, is_ca=False):
    key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(UTC)
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    builder = x509.CertificateBuilder(
        issuer[1].subject if issuer else subject, subject, key.public_key(),
        x509.random_serial_number(), now - timedelta(1), now + timedelta(90),
    ).add_extension(x509.BasicConstraints(is_ca, None), True)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), False)
    return key, builder.sign(issuer[0] if issuer else key, hashes.SHA256())


@pytest.fixture
def stores(tmp_path):
    """Writes the stores, and returns the CA and a self-signed client that they trust."""
    (tmp_path / "source").mkdir()
    ca, peer = certificate("ca", is_ca=True), certificate("peer")
    password = serialization.BestAvailableEncryption(b"store-pw")
    keys = pkcs12.serialize_key_and_certificates(b"b", *certificate("localhost", ca), [ca[1]], password)
    trusted = [pkcs12.PKCS12Certificate(it[1], b"%d" % n) for n, it in enumerate((ca, peer))]
    (tmp_path / "source/broker.ks").write_bytes(keys)
    (tmp_path / "source/broker.ts").write_bytes(pkcs12.serialize_java_truststore(trusted, password))
    (tmp_path / "source/legacy.ks").write_bytes(bytes.fromhex("feedfeed00000002"))
    return ca, peer


CONTEXT = """<sslContext><sslContext keyStore="file:${activemq.conf}/broker.ks" keyStorePassword="store-pw"
  trustStore="broker.ts" trustStorePassword="store-pw"/></sslContext>"""
ARTEMIS = """<core><security-enabled>false</security-enabled><acceptors><acceptor name="a">
  tcp://127.0.0.1:PORT?protocols=STOMP,AMQP;sslEnabled=true;needClientAuth=true;keyStorePath=/etc/broker.ks;\
keyStorePassword=store-pw;trustStorePath=broker.ts;trustStorePassword=store-pw</acceptor></acceptors></core>"""
SOURCES = {
    "activemq.xml": activemq(["ssl://127.0.0.1:PORT?needClientAuth=true"], CONTEXT),
    "broker.xml": ARTEMIS,
}


@pytest.mark.parametrize("name", SOURCES)
def test_key_stores_are_used(tmp_path, stores, name):
    ca, peer = stores

    def is_accepted(port, identity):
        pem, file = serialization.Encoding.PEM, tmp_path / "client.pem"
        key = identity[0].private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        file.write_bytes(key + identity[1].public_bytes(pem))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=ca[1].public_bytes(pem).decode())
        context.load_cert_chain(file)
        with context.wrap_socket(socket.create_connection(("127.0.0.1", port)), server_hostname="localhost") as tls:
            try:
                tls.sendall(b"CONNECT\naccept-version:1.2\n\n\0")
                return tls.recv(100).startswith(b"CONNECTED")
            except (ssl.SSLError, ConnectionError):
                return False

    with Ports() as ports:
        (port,) = ports.take(1)
        assert "store-pw" not in plan(tmp_path, {name: SOURCES[name].replace("PORT", str(port))}, 0)
        with on_planned_ports(tmp_path, "anys"):
            clients = (certificate("shop", ca), peer, certificate("other"), certificate("child", peer))
            assert [is_accepted(port, it) for it in clients] == [True, True, False, False]


@pytest.mark.parametrize(("old", "new", "cause"), [
    ("store-pw", "wrong", "the password is wrong"),
    ("broker.ks", "legacy.ks", "keytool -importkeystore"),
    ("broker.ts", "missing.ts", "missing.ts was not found"),
    ("trustStore=", 'crlPath="revoked.crl" trustStore=', "may restrict clients"),
    ("=true", "=true&amp;transport.verifyHostName=true", "restricts its clients"),
])
def test_tls_stays_closed_if_a_store_is_not_enough(tmp_path, stores, old, new, cause):
    xml = SOURCES["activemq.xml"].replace("PORT", "61617").replace(old, new)
    assert cause in plan(tmp_path, {"activemq.xml": xml})
    assert "store" not in (tmp_path / "out/isthmus.toml").read_text().replace(str(tmp_path), "")


def test_reports_are_wrapped_and_begin_with_what_needs_action(tmp_path):
    xml = activemq(["tcp://127.0.0.1:61616", "vm://x:1", "ssl://127.0.0.1:61617"])
    (tmp_path / "activemq.xml").write_text(xml)
    lines = isthmus("migrate", "plan", ".", "--verbose", status=2, cwd=tmp_path).splitlines()
    assert [line for line in lines if line.isupper() and line.isalpha()] == [
        "MANUAL", "UNSUPPORTED", "CHANGED", "SAME"]
    assert max(map(len, lines)) <= 80
