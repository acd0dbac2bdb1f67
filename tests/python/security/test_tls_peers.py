"""Embedded TLS libraries and HAProxy, from Debian's packages: `make peers-devices`."""

import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding

from broker import Broker
from fleet import Device, add_users, api, is_accepted, queue_backlog, refusal
from fleet_pki import TLS12, Pki

pytestmark = pytest.mark.devices

SOURCES = Path(__file__).parents[2] / "clients" / "c"
LIBRARIES = {
    "bearssl": ["-I/usr/include/bearssl", "-lbearssl"],
    "mbedtls": ["-lmbedtls", "-lmbedx509", "-lmbedcrypto"],
    "wolfssl": ["-lwolfssl"],
}
FRAGMENT_CODES = {None: 0, 512: 1, 1024: 2}
CBC = "AES128-SHA"


@pytest.fixture(scope="module")
def pki(tmp_path_factory: pytest.TempPathFactory) -> Pki:
    return Pki(tmp_path_factory.mktemp("pki"))


@pytest.fixture(scope="module")
def node(pki: Pki) -> Iterator[Broker]:
    settings = pki.settings() | {
        "tls.legacy_client_certificates": "true",
        "listeners.proxy_protocol_from": "any=127.0.0.1",
        "listeners.proxy_certificates": "any=true",
    }
    with Broker(pki.directory / "data", settings) as broker:
        add_users(broker, "device")
        yield broker


@pytest.mark.parametrize(("record_bytes", "x509_version"), [(None, 3), (512, 3), (1024, 1)])
@pytest.mark.parametrize(
    ("library", "version"), [("bearssl", 12), ("mbedtls", 12), ("wolfssl", 12), ("wolfssl", 13)]
)
def test_an_embedded_client_receives_its_backlog(
    node: Broker,
    pki: Pki,
    tmp_path: Path,
    library: str,
    version: int,
    record_bytes: int | None,
    x509_version: int,
) -> None:
    program = pki.directory / library
    if not program.exists():
        sources = [SOURCES / "device.c", SOURCES / f"{library}.c"]
        subprocess.run(["gcc", "-Wall", "-o", program, *sources, *LIBRARIES[library]], check=True)
    identity = pki.issue("device", version=x509_version)
    files = {
        tmp_path / "ca": pki.ca.certificate.public_bytes(Encoding.DER),
        tmp_path / "certificate": identity.certificate.public_bytes(Encoding.DER),
        tmp_path / "key": identity.encoded_key(Encoding.DER),
    }
    for path, content in files.items():
        path.write_bytes(content)
    client_id = f"{library}-{version}-{record_bytes}"
    backlog = queue_backlog(node, pki.context(identity), client_id)
    options = [node.ports["mqtts"], client_id, len(backlog), version, FRAGMENT_CODES[record_bytes]]
    output = subprocess.check_output([program, *map(str, options), *files], timeout=60)
    assert output.splitlines() == backlog


@pytest.fixture(scope="module")
def haproxy(node: Broker, pki: Pki) -> Iterator[int]:
    """Unlike the guide's, it forwards clients with a missing or invalid certificate too."""
    server = pki.issue("localhost", key=rsa.generate_private_key(65537, 2048))
    bundle, config = pki.directory / "haproxy.pem", pki.directory / "haproxy.cfg"
    bundle.write_text(server.pem.read_text() + server.key_file.read_text())
    with socket.create_server(("127.0.0.1", 0)) as listener:
        config.write_text(
            "global\n maxconn 100\n"
            "listen modems\n mode tcp\n timeout connect 30s\n timeout client 1h\n timeout server 1h\n"
            f" bind fd@{listener.fileno()} ssl crt {bundle} ciphers {CBC} ca-file {pki.ca.pem}"
            " verify optional crt-ignore-err all ca-ignore-err all\n"
            f" server isthmus 127.0.0.1:{node.ports['any']} send-proxy-v2-ssl-cn"
            " proxy-v2-options ssl-cipher\n"
        )
        command = ["/usr/sbin/haproxy", "-db", "-f", config]
        with subprocess.Popen(command, pass_fds=[listener.fileno()]) as process:
            yield listener.getsockname()[1]
            process.kill()


def test_a_cbc_modem_logs_in_through_haproxy(node: Broker, pki: Pki, haproxy: int) -> None:
    modem = pki.context(pki.issue("device"), TLS12)
    backlog = queue_backlog(node, modem, "modem")
    modem.set_ciphers(CBC)
    assert not is_accepted(node.ports["mqtts"], modem)
    assert "listeners.proxy_certificates" in refusal(node, "no cipher suite")["remedy"]
    with Device(haproxy, modem, "modem") as device:
        for payload in backlog:
            delivery = device.receive()
            assert delivery.payload == payload
            device.settle(delivery)
        (shown,) = [each for each in api(node, "connections") if each["ssl_cipher"] == CBC]
        assert (shown["user"], shown["peer_cert_subject"]) == ("device", "CN=device")
        with Device(haproxy, modem, session=device.socket.session) as resumed:
            assert resumed.is_accepted and resumed.socket.session_reused


def test_unverified_clients_of_haproxy_are_refused(node: Broker, pki: Pki, haproxy: int) -> None:
    assert not is_accepted(haproxy, pki.context())
    assert not is_accepted(haproxy, pki.context(pki.issue("device", is_self_signed=True)))
    assert refusal(node, "the proxy could not verify")["client"] == "device"
