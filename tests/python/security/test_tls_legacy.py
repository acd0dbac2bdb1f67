"""Legacy and pinned client certificates: what is accepted, and each check that still applies."""

import base64
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding

from broker import Broker
from fleet import Device, add_users, api, is_accepted, refusal
from fleet_pki import DAY_S, IS_CA, TLS12, TLS13, Identity, Pki
from helpers import eventually

EXAMPLE_OID = x509.ObjectIdentifier("2.999.1")
KINDS = {
    "version 1": {"version": 1},
    "CA:TRUE": {"critical": [IS_CA]},
    "policies": {
        "critical": [x509.CertificatePolicies([x509.PolicyInformation(EXAMPLE_OID, None)])]
    },
}
EXPIRED, FUTURE = (-2 * DAY_S, -DAY_S), (DAY_S, 2 * DAY_S)


class Fleet(Pki):
    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.revoked = {kind: self.issue("device", **options) for kind, options in KINDS.items()}
        self.pinned = self.issue("device", [IS_CA], is_self_signed=True)
        self.pinned_expired = self.issue("device", is_self_signed=True, valid_s=EXPIRED)
        self.pinned_revoked = self.issue("device")
        self.revoke(self.pinned_revoked, *self.revoked.values())
        constraints = x509.NameConstraints([x509.DNSName("example.com")], None)
        self.constrained_ca = self.issue("constrained", [IS_CA, constraints], is_self_signed=True)
        self.rsa_ca = self.issue("rsa", [IS_CA], key=rsa.generate_private_key(65537, 2048))


def paths(*identities: Identity) -> str:
    return ",".join(str(identity.pem) for identity in identities)


@pytest.fixture(scope="module")
def pki(tmp_path_factory: pytest.TempPathFactory) -> Fleet:
    return Fleet(tmp_path_factory.mktemp("pki"))


@pytest.fixture(scope="module")
def node(pki: Fleet) -> Iterator[Broker]:
    settings = pki.settings() | {
        "tls.legacy_client_certificates": "true",
        "tls.client_ca": paths(pki.ca, pki.constrained_ca, pki.rsa_ca),
        "tls.pinned_client_certificates": paths(pki.pinned, pki.pinned_expired, pki.pinned_revoked),
    }
    with Broker(pki.directory / "data", settings) as broker:
        add_users(broker, "device")
        yield broker


def assert_accepted(node: Broker, pki: Pki, identity: Identity) -> None:
    for version in (TLS12, TLS13):
        assert is_accepted(node.ports["mqtts"], pki.context(identity, version)), node.log()


def assert_refused(node: Broker, pki: Pki, identity: Identity, cause: str) -> None:
    for version in (TLS12, TLS13):
        context = pki.context(version=version)
        # Lets the client present a SHA-1 certificate.
        context.set_ciphers("DEFAULT:@SECLEVEL=0")
        context.load_cert_chain(identity.pem, identity.key_file)
        assert not is_accepted(node.ports["mqtts"], context)
    serial = identity.certificate.serial_number.to_bytes(20)[-8:].hex(":")
    eventually(lambda: refusal(node, serial)["count"] == 2)
    entry = refusal(node, serial)
    assert entry["client"] == "CN=device"
    assert cause in entry["reason"] + entry["remedy"]


def with_wrong_key(identity: Identity) -> Identity:
    """OpenSSL compares only the public half of a key file with the certificate."""
    secret = identity.key.private_numbers().private_value.to_bytes(32)
    wrong = base64.encodebytes(identity.encoded_key(Encoding.DER).replace(secret, b"\1" * 32))
    path = identity.pem.with_suffix(".wrong")
    label = "EC PRIVATE KEY-----\n"
    path.write_text(f"-----BEGIN {label}{wrong.decode()}-----END {label}")
    return Identity(identity.certificate, identity.key, identity.pem, path)


def issued_by(pki: Pki, issuer: Identity, version: int = 3) -> Identity:
    identity = pki.issue("device", issuer=issuer, version=version)
    identity.pem.write_text(identity.pem.read_text() + issuer.pem.read_text())
    return identity


def test_legacy_certificates_are_an_opt_in(pki: Fleet, tmp_path: Path) -> None:
    with Broker(tmp_path / "data", pki.settings()) as strict:
        add_users(strict, "device")
        for options in KINDS.values():
            identity = pki.issue("device", **options)
            assert_refused(strict, pki, identity, "tls.legacy_client_certificates")
        assert_refused(strict, pki, pki.pinned, "tls.pinned_client_certificates")
        assert_accepted(strict, pki, issued_by(pki, pki.issue("intermediate", [IS_CA])))


@pytest.mark.parametrize("kind", KINDS)
def test_a_legacy_certificate_logs_in(node: Broker, pki: Fleet, kind: str) -> None:
    assert_accepted(node, pki, pki.issue("device", **KINDS[kind]))
    assert_accepted(node, pki, pki.issue("device", key=pki.rsa_ca.key, **KINDS[kind]))


@pytest.mark.parametrize("kind", KINDS)
def test_every_check_still_applies(node: Broker, pki: Fleet, kind: str) -> None:
    def issue(**options: object) -> Identity:
        return pki.issue("device", **KINDS[kind], **options)

    same_name = pki.issue("ca", [IS_CA], is_self_signed=True)
    same_key = pki.issue("other", [IS_CA], is_self_signed=True, key=pki.ca.key)
    assert_refused(node, pki, issue(issuer=same_name), "unknown CA")
    assert_refused(node, pki, issue(issuer=same_key), "unknown CA")
    assert_refused(node, pki, issue(issuer=pki.constrained_ca), "unknown CA")
    assert_refused(node, pki, issue(is_self_signed=True), "self-signed")
    assert_refused(node, pki, issue(valid_s=EXPIRED), "expired")
    assert_refused(node, pki, issue(valid_s=FUTURE), "not valid yet")
    assert_refused(node, pki, pki.revoked[kind], "revoked")
    assert_refused(node, pki, with_wrong_key(issue()), "proof of its private key")


def test_other_extensions_are_enforced(node: Broker, pki: Fleet) -> None:
    for_servers = x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.SERVER_AUTH])
    assert_refused(node, pki, pki.issue("device", [IS_CA, for_servers]), "clientAuth")
    unknown = x509.UnrecognizedExtension(EXAMPLE_OID, b"\5\0")
    assert_refused(node, pki, pki.issue("device", [IS_CA, unknown]), "CriticalExtension")


def test_sha1_signatures_are_refused(node: Broker, pki: Fleet) -> None:
    assert_accepted(node, pki, pki.issue("device", [IS_CA], issuer=pki.rsa_ca))
    identity = pki.issue("device", [IS_CA], is_self_signed=True)
    command = ["openssl", "x509", "-in", identity.pem, "-sha1", "-CA", pki.rsa_ca.pem]
    command += ["-CAkey", pki.rsa_ca.key_file]
    command += ["-set_serial", str(identity.certificate.serial_number)]
    identity.pem.write_bytes(subprocess.check_output(command))
    assert_refused(node, pki, identity, "SHA-1")


@pytest.mark.parametrize("version", [1, 3])
def test_a_device_cannot_issue_certificates(node: Broker, pki: Fleet, version: int) -> None:
    assert_refused(node, pki, issued_by(pki, pki.issue("other", [IS_CA]), version), "unknown CA")
    assert_refused(node, pki, issued_by(pki, pki.pinned, version), "self-signed")


def test_pinned_certificates_are_checked(node: Broker, pki: Fleet) -> None:
    assert_accepted(node, pki, pki.pinned)
    assert_refused(node, pki, pki.pinned_expired, "expired")
    assert_refused(node, pki, pki.pinned_revoked, "revoked")
    assert_refused(node, pki, with_wrong_key(pki.pinned), "proof of its private key")


def test_pins_need_no_ca(pki: Fleet, tmp_path: Path) -> None:
    settings = pki.settings() | {"tls.client_ca": None, "tls.crls": None}
    settings["tls.pinned_client_certificates"] = pki.pinned.pem
    with Broker(tmp_path / "data", settings) as broker:
        add_users(broker, "device")
        assert_accepted(broker, pki, pki.pinned)
        assert_refused(broker, pki, pki.issue("device"), "unknown CA")


def test_templates_apply_to_pinned_and_legacy_certificates(pki: Fleet, tmp_path: Path) -> None:
    pins = [pki.pinned, pki.issue("device", is_self_signed=True, version=1)]
    settings = pki.settings() | {
        "tls.legacy_client_certificates": "true",
        "tls.pinned_client_certificates": paths(*pins),
        "auth.certificate_templates": f"{{ fleet = {[str(it.pem) for it in (pki.ca, *pins)]} }}",
    }
    with Broker(tmp_path / "data", settings) as broker:
        add_users(broker, "device", "fleet")
        for identity in pins + [pki.issue("device", **options) for options in KINDS.values()]:
            with Device(broker.ports["mqtts"], pki.context(identity)) as device:
                assert device.is_accepted
                assert {each["user"] for each in api(broker, "connections")} == {"fleet/device"}


def test_removing_a_pin_closes_its_connections(pki: Fleet, tmp_path: Path) -> None:
    pins, other = tmp_path / "pins.pem", pki.issue("device", is_self_signed=True)
    pins.write_text(pki.pinned.pem.read_text() + other.pem.read_text())
    settings = pki.settings() | {"tls.pinned_client_certificates": pins}
    with Broker(tmp_path / "data", settings) as broker:
        add_users(broker, "device")
        port = broker.ports["mqtts"]
        with (
            Device(port, pki.context(pki.pinned)) as first,
            Device(port, pki.context(other)) as last,
            Device(port, pki.context(pki.issue("device"))) as issued,
        ):
            assert first.is_accepted
            pins.write_text(other.pem.read_text())
            assert first.read() is None
            assert last.subscribe("open") == 1
            pins.write_text("")
            assert last.read() is None
            assert issued.subscribe("open") == 1


def test_a_bridge_presents_a_version_1_certificate(node: Broker, pki: Fleet) -> None:
    identity = pki.issue("bridge", version=1)
    files = f"cacertfile={pki.ca.pem}&certfile={identity.pem}&keyfile={identity.key_file}"
    uri = f"amqps://guest:guest@localhost:{node.ports['amqps']}?{files}"
    bridge = {"src-uri": "amqp://", "src-queue": "from", "dest-uri": uri, "dest-queue": "to"}
    api(node, "parameters/shovel/%2F/legacy", {"value": bridge}, "PUT")
    eventually(lambda: "CN=bridge" in [c["peer_cert_subject"] for c in api(node, "connections")])
