"""Certificates as they are found on devices, including outdated and invalid ones."""

import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

DAY_S = 86_400
IS_CA = x509.BasicConstraints(ca=True, path_length=None)
TLS12, TLS13 = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3
ECDSA_WITH_SHA256 = bytes.fromhex("300a06082a8648ce3d040302")
VERSION_3 = bytes.fromhex("a003020102")
Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey


@dataclass
class Identity:
    certificate: x509.Certificate
    key: Key
    pem: Path
    key_file: Path

    def encoded_key(self, encoding: Encoding) -> bytes:
        return self.key.private_bytes(encoding, PrivateFormat.TraditionalOpenSSL, NoEncryption())


def from_now(seconds: float) -> datetime:
    return datetime.now(UTC) + timedelta(seconds=seconds)


def der(tag: int, content: bytes) -> bytes:
    size = len(content).to_bytes(1 if len(content) < 256 else 2)
    return bytes([tag] if len(content) < 128 else [tag, 0x80 | len(size)]) + size + content


def as_version_1(certificate: x509.Certificate, signer: Key) -> x509.Certificate:
    """Neither cryptography nor OpenSSL 3.2 and later create these by default."""
    body = der(0x30, certificate.tbs_certificate_bytes.split(VERSION_3, 1)[1])
    signature = der(3, b"\0" + signer.sign(body, ec.ECDSA(SHA256())))
    return x509.load_der_x509_certificate(der(0x30, body + ECDSA_WITH_SHA256 + signature))


class Pki:
    """A CA, its revocation list and a server certificate."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.crl = directory / "crl.pem"
        self.ca = self.issue("ca", [IS_CA], is_self_signed=True)
        # So many names that the certificate exceeds a record of 1 KiB.
        hosts = ["localhost", *(f"broker-{number}.test" for number in range(70))]
        self.server = self.issue("server", [x509.SubjectAlternativeName(map(x509.DNSName, hosts))])
        self.revoke()

    def issue(
        self,
        name: str,
        critical: Sequence[x509.ExtensionType] = (),
        *,
        issuer: Identity | None = None,
        is_self_signed: bool = False,
        version: int = 3,
        valid_s: tuple[float, float] = (-DAY_S, 90 * DAY_S),
        key: Key | None = None,
    ) -> Identity:
        key = key or ec.generate_private_key(ec.SECP256R1())
        subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
        issuer = None if is_self_signed else issuer or self.ca
        issuer_name, signer = (issuer.certificate.subject, issuer.key) if issuer else (subject, key)
        serial = x509.random_serial_number()
        builder = x509.CertificateBuilder(issuer_name, subject, key.public_key(), serial)
        builder = builder.not_valid_before(from_now(valid_s[0]))
        builder = builder.not_valid_after(from_now(valid_s[1]))
        for extension in critical:
            builder = builder.add_extension(extension, critical=True)
        certificate = builder.sign(signer, SHA256())
        if version == 1:
            certificate = as_version_1(certificate, signer)
        pem = self.directory / f"{serial:x}.pem"
        identity = Identity(certificate, key, pem, pem.with_suffix(".key"))
        pem.write_bytes(certificate.public_bytes(Encoding.PEM))
        identity.key_file.touch(0o600)
        identity.key_file.write_bytes(identity.encoded_key(Encoding.PEM))
        return identity

    def revoke(self, *identities: Identity, valid_s: float = DAY_S) -> None:
        """Replaces the revocation list."""
        builder = x509.CertificateRevocationListBuilder(self.ca.certificate.subject)
        builder = builder.last_update(from_now(-60)).next_update(from_now(valid_s))
        for identity in identities:
            entry = x509.RevokedCertificateBuilder(identity.certificate.serial_number)
            builder = builder.add_revoked_certificate(entry.revocation_date(from_now(-60)).build())
        self.crl.write_bytes(builder.sign(self.ca.key, SHA256()).public_bytes(Encoding.PEM))

    def settings(self) -> dict[str, object]:
        return {
            "listeners.mqtts": "127.0.0.1:0",
            "listeners.anys": "127.0.0.1:0",
            "listeners.streams": "off",
            "tls.certificate": self.server.pem,
            "tls.key": self.server.key_file,
            "tls.client_auth": "wanted",
            "tls.client_ca": self.ca.pem,
            "tls.crls": self.crl,
        }

    def context(
        self, identity: Identity | None = None, version: ssl.TLSVersion = TLS13
    ) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.ca.pem)
        context.maximum_version = version
        if identity:
            context.load_cert_chain(identity.pem, identity.key_file)
        return context
