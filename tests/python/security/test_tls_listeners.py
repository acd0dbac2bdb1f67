"""Record sizes, resumption, slow handshakes, proxies, origins, and the report of refused clients."""

import contextlib
import os
import select
import signal
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.error import HTTPError

import pytest

from broker import Broker, DidNotStart, binary
from cluster import Cluster
from fleet import Device, add_users, api, is_accepted, queue_backlog, refusal
from fleet_pki import DAY_S, TLS12, TLS13, Pki
from helpers import eventually
from rawmqtt import Mqtt, text

VERSIONS = pytest.mark.parametrize("version", [TLS12, TLS13], ids=["1.2", "1.3"])
TICKETS = {"listeners.tls13_tickets": "mqtts=true"}


@pytest.fixture(scope="module")
def pki(tmp_path_factory: pytest.TempPathFactory) -> Pki:
    return Pki(tmp_path_factory.mktemp("pki"))


@pytest.fixture(scope="module")
def node(pki: Pki) -> Iterator[Broker]:
    settings = {
        "listeners.tls_record_bytes_max": "anys=1 KiB",
        "listeners.tls_session_cache_bytes": "anys=4 KiB",
    }
    with Broker(pki.directory / "data", pki.settings() | TICKETS | settings) as broker:
        add_users(broker, "device")
        yield broker


def connect(
    port: int, context: ssl.SSLContext, session: ssl.SSLSession | None = None
) -> tuple[ssl.SSLSession, bool]:
    """Returns the TLS session, and whether it was resumed."""
    with Device(port, context, session=session) as device:
        assert device.is_accepted
        return device.socket.session, device.socket.session_reused


@VERSIONS
def test_a_listener_limits_its_records(node: Broker, pki: Pki, version: ssl.TLSVersion) -> None:
    context = pki.context(pki.issue("device"), version)
    backlog = queue_backlog(node, context, version.name)
    with Device(node.ports["anys"], context, version.name) as device:
        records = [device.buffer]
        while backlog[-1] not in b"".join(records):
            # OpenSSL returns one record at a time.
            records.append(device.socket.recv(65536))
            assert records[-1]
    assert max(map(len, records)) == 1024


@VERSIONS
def test_a_fleet_resumes_at_its_listener(node: Broker, pki: Pki, version: ssl.TLSVersion) -> None:
    context = pki.context(pki.issue("device"), version)
    # More than rustls's default cache holds. Both versions share the cache.
    count = 300 if version == TLS12 else 21
    sessions = [connect(node.ports["mqtts"], context)[0] for _ in range(count)]
    assert all(connect(node.ports["mqtts"], context, each)[1] for each in sessions[:20])
    assert not connect(node.ports["anys"], context, sessions[-1])[1]


def test_a_full_cache_evicts_the_oldest_session(node: Broker, pki: Pki) -> None:
    port, context = node.ports["anys"], pki.context(pki.issue("device"), TLS12)
    sessions = [connect(port, context)[0] for _ in range(20)]
    assert connect(port, context, sessions[-1])[1]
    assert not connect(port, context, sessions[0])[1]


def test_aws_alpn_name_and_no_tickets_by_default(node: Broker, pki: Pki) -> None:
    context = pki.context(pki.issue("device"))
    context.set_alpn_protocols(["x-amzn-mqtt-ca"])
    assert not connect(node.ports["anys"], context)[0].has_ticket


@pytest.mark.parametrize("cause", ["revoked", "certificate expired", "list has expired"])
def test_an_invalid_certificate_never_resumes(tmp_path: Path, cause: str) -> None:
    pki = Pki(tmp_path)
    settings = pki.settings() | TICKETS | {"tls.expired_crls": "refuse"}
    with Broker(tmp_path / "data", settings) as broker:
        add_users(broker, "device")
        port, lifetime_s = broker.ports["mqtts"], 8
        if cause == "list has expired":
            pki.revoke(valid_s=lifetime_s)
        valid_s = lifetime_s if cause == "certificate expired" else DAY_S
        identity, expires_at = pki.issue("device", valid_s=(-60, valid_s)), time.time() + lifetime_s
        if cause == "list has expired":
            eventually(lambda: "certificates reloaded" in broker.log())
        sessions = {}
        for context in (pki.context(identity, TLS12), pki.context(identity, TLS13)):
            # In TLS 1.3 this is a ticket that was issued without seeing the certificate.
            sessions[context], is_resumed = connect(port, context, connect(port, context)[0])
            assert is_resumed
        if cause == "revoked":
            pki.revoke(identity)
            broker.process.send_signal(signal.SIGHUP)
            eventually(lambda: "certificates reloaded" in broker.log())
        else:
            eventually(lambda: time.time() > expires_at + 1, 2 * lifetime_s)
        for context, session in sessions.items():
            assert not is_accepted(port, context, session=session)
        eventually(lambda: refusal(broker, cause)["count"] == 2)


def test_a_quarter_of_the_connections_may_be_slow(pki: Pki, tmp_path: Path) -> None:
    settings = pki.settings() | {"limits.connections_max": 8}
    with Broker(tmp_path / "data", settings) as broker, contextlib.ExitStack() as stack:
        address = ("127.0.0.1", broker.ports["mqtts"])
        stalled = [stack.enter_context(socket.create_connection(address, 20)) for _ in range(6)]
        eventually(lambda: len(select.select(stalled, [], [], 0)[0]) == 4, 25)
        assert "limits.connections_max" in refusal(broker, "too many slow handshakes")["remedy"]
        for slow in set(stalled) - set(select.select(stalled, [], [], 0)[0]):
            with pki.context().wrap_socket(slow, server_hostname="localhost") as secured:
                assert secured.version() == "TLSv1.3"


def proxy_header(*names: bytes, client: int = 7, verify: int = 0, command: int = 1) -> bytes:
    tls = bytes([client, 0, 0, 0, verify]) + b"".join(b"\x22" + text(name) for name in names)
    addresses = bytes([192, 0, 2, 7, 127, 0, 0, 1, 1, 0, 1, 0])
    start = b"\r\n\r\n\0\r\nQUIT\n" + bytes([0x20 | command, 0x11])
    return start + text(addresses + b"\x20" + text(tls))


def test_only_a_verified_name_from_a_trusted_proxy_logs_in(tmp_path: Path) -> None:
    settings = {
        "listeners.proxy_protocol_from": '{ mqtt = ["127.0.0.1"], any = ["127.0.0.1"] }',
        "listeners.proxy_certificates": "mqtt=true",
    }
    valid = proxy_header(b"device")
    with Broker(tmp_path / "data", settings) as broker:
        assert broker.get("/health/live")[0] == 200
        add_users(broker, "device")
        assert is_accepted(broker.ports["mqtt"], None, header=valid)
        assert not is_accepted(broker.ports["any"], None, header=valid)
        for header in [
            b"",
            proxy_header(),
            proxy_header(b"device", verify=1),
            proxy_header(b"device", client=1),
            proxy_header(b"device", client=6),
            proxy_header(b"device", command=0),
            proxy_header(b"device", b"device"),
            proxy_header(b"device\0x"),
            valid.replace(b"\6device", b"\7device"),
        ]:
            assert not is_accepted(broker.ports["mqtt"], None, header=header), header
        broker.settings["listeners.proxy_protocol_from"] = "mqtt=127.0.0.2"
        assert not is_accepted(broker.restart().ports["mqtt"], None, header=valid)


@pytest.mark.parametrize(
    ("key", "value", "error"),
    [
        ("listeners.proxy_certificates", "mqtt=true", "listeners.proxy_protocol_from"),
        ("listeners.proxy_certificates", "mqtts=true", "does not apply"),
        ("listeners.tls_record_bytes_max", "mqtts=100", "from 512 bytes"),
        ("tls.legacy_client_certificates", "true", "needs tls.client_ca"),
        ("tls.pinned_client_certificates", "pins.pem", "has no effect"),
    ],
)
def test_ineffective_settings_are_refused(tmp_path: Path, key: str, value: str, error: str) -> None:
    with pytest.raises(DidNotStart, match=error), Broker(tmp_path / "data", {key: value}):
        pass


def upgrade_status(port: int, pki: Pki | None, host: str, origin: str) -> int:
    stream = socket.create_connection(("127.0.0.1", port), 20)
    if pki:
        context = pki.context()
        context.check_hostname = False
        stream = context.wrap_socket(stream, server_hostname=host)
    with stream:
        stream.sendall(
            f"GET /ws HTTP/1.1\r\nHost: {host}:443\r\nOrigin: {origin}\r\nUpgrade: websocket\r\n"
            "Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
            f"Sec-WebSocket-Key: {'A' * 22}==\r\n\r\n".encode()
        )
        return int(stream.recv(1024).split()[1])


@pytest.mark.parametrize("listener", ["any", "http"])
def test_a_name_in_the_certificate_is_a_valid_origin(node: Broker, pki: Pki, listener: str) -> None:
    port, own = node.ports[f"{listener}s"], "broker-1.test"
    for origin in (f"https://{own}:443", f"https://{own}"):
        assert upgrade_status(port, pki, own, origin) == 101
    for origin in (f"http://{own}:443", f"https://{own}:8443", "https://broker-2.test"):
        assert upgrade_status(port, pki, own, origin) == 403
    assert upgrade_status(port, pki, "other.test", "https://other.test:443") == 403
    assert upgrade_status(node.ports[listener], None, own, f"https://{own}:443") == 403


def test_failed_logins_are_explained_and_rate_limited(pki: Pki, tmp_path: Path) -> None:
    with Broker(tmp_path / "data", pki.settings()) as broker:
        context = pki.context(pki.issue("stranger"))
        for _ in range(30):
            assert not is_accepted(broker.ports["mqtts"], context, client_id="lamp-7")
        eventually(lambda: refusal(broker, "lamp-7")["count"] == 30)
        lines = [line for line in broker.output if "login refused" in line]
        assert len(lines) == 10
        assert "lamp-7" in lines[0] and "no user 'stranger'" in lines[0]
        with Mqtt(broker.ports["mqtt"], client_id="lamp-8", password="top-secret") as client:
            assert b"internal" not in client.connack
        assert "password is wrong" in refusal(broker, "lamp-8")["reason"]
        url = f"http://127.0.0.1:{broker.ports['http']}"
        table = subprocess.check_output([binary(), "connections", "refused", "--url", url])
        assert b"lamp-8" in table and b"top-secret" not in table
        api(broker, "users/viewer", {"password": "secret", "tags": "management"}, "PUT")
        with pytest.raises(HTTPError, match="401|403"):
            api(broker, "refused-clients", login="viewer:secret")


@pytest.mark.browser
def test_the_console_shows_refused_clients(node: Broker, pki: Pki) -> None:
    assert not is_accepted(node.ports["mqtts"], pki.context(pki.issue("meter-7", version=1)))
    subprocess.run(
        ["node", "--test", "browser/refused.test.js"],
        cwd=Path(__file__).parents[2] / "clients" / "node",
        env=os.environ | {"ISTHMUS_TEST_CONSOLE": f"http://127.0.0.1:{node.ports['http']}/"},
        check=True,
    )


@pytest.mark.heavy
def test_a_standby_passes_on_what_tls_has_shown(pki: Pki, tmp_path: Path) -> None:
    settings = pki.settings() | {
        "listeners.proxy_protocol_from": "mqtt=127.0.0.1",
        "listeners.proxy_certificates": "mqtt=true",
    }
    with Cluster(tmp_path, settings) as cluster:
        leader, ports = cluster.leader(), cluster.standby().ports
        add_users(leader, "device")
        assert is_accepted(ports["mqtt"], None, header=proxy_header(b"device"))
        assert upgrade_status(ports["anys"], pki, "broker-1.test", "https://broker-1.test") == 101
        for listener in ("mqtts", "https"):
            assert not is_accepted(ports[listener], pki.context(pki.issue(listener, version=1)))
            assert "version 1" in refusal(leader, f"CN={listener}")["reason"]


def test_failed_management_logins_are_listed_and_rate_limited(tmp_path: Path) -> None:
    with Broker(tmp_path / "data") as broker:
        for number in range(12):
            with pytest.raises(OSError, match="401"):
                api(broker, "whoami", login=f"operator-{number}:wrong")
        assert refusal(broker, "operator-11")["protocol"] == "HTTP"
    lines = [line for line in broker.output if "login refused" in line and "operator-" in line]
    assert len(lines) == 10
    assert "error" in lines[0]


def test_max_fragment_length_does_not_split_a_tls_13_handshake(pki: Pki, tmp_path: Path) -> None:
    with Broker(tmp_path / "data", pki.settings()) as broker:
        command = ["openssl", "s_client", "-tls1_3", "-maxfraglen", "512", "-msg", "-connect"]
        command.append(f"127.0.0.1:{broker.ports['mqtts']}")
        trace = subprocess.check_output(command, input="", text=True, timeout=60)
    flight = trace[trace.index("EncryptedExtensions") : trace.index("Finished")]
    assert "CertificateVerify" in flight
    assert "RecordHeader" not in flight
