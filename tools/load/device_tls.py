"""The client side of TLS 1.3 with a P-256 certificate, only for generating load.

OpenSSL's client needs more CPU per handshake than the broker, so it would pace a storm. This one
verifies nothing and shares one key pair among all connections. The server's work is the same.
"""

import hashlib
import hmac
import itertools
import os

from cryptography.hazmat.primitives.asymmetric import ec, x25519
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256

ALERT, HANDSHAKE, DATA = 21, 22, 23
CLIENT_HELLO, CERTIFICATE, CERTIFICATE_VERIFY, FINISHED = 1, 11, 15, 20
GROUPS, SIGNATURES, VERSIONS, RESUMPTION_MODES, KEY_SHARE = 10, 13, 43, 45, 51
TLS12, TLS13, AES_128_GCM, X25519, ECDSA_P256 = b"\3\3", b"\3\4", b"\x13\1", b"\0\x1d", b"\4\3"
TAG_BYTES = 16
ZEROS = bytes(32)
SHARE = x25519.X25519PrivateKey.generate()


def sized(width: int, data: bytes) -> bytes:
    return len(data).to_bytes(width) + data


def expand(secret: bytes, label: bytes, context: bytes = b"", length: int = 32) -> bytes:
    info = length.to_bytes(2) + sized(1, b"tls13 " + label) + sized(1, context)
    return hmac.digest(secret, info + b"\1", "sha256")[:length]


def next_secret(secret: bytes, material: bytes) -> bytes:
    return hmac.digest(expand(secret, b"derived", hashlib.sha256().digest()), material, "sha256")


EARLY_SECRET = hmac.digest(ZEROS, ZEROS, "sha256")
EXTENSIONS = b"".join(kind.to_bytes(2) + sized(2, value) for kind, value in {
    GROUPS: sized(2, X25519),
    SIGNATURES: sized(2, ECDSA_P256),
    VERSIONS: sized(1, TLS13),
    # Makes the server issue session tickets, as it does for other clients.
    RESUMPTION_MODES: sized(1, b"\1"),
    KEY_SHARE: sized(2, X25519 + sized(2, SHARE.public_key().public_bytes_raw())),
}.items())


class Cipher:
    """Protects the records of one direction."""

    def __init__(self, secret: bytes) -> None:
        self.secret = secret
        self._aead = AESGCM(expand(secret, b"key", length=16))
        iv = int.from_bytes(expand(secret, b"iv", length=12))
        self._nonces = ((iv ^ number).to_bytes(12) for number in itertools.count())

    def encrypt(self, kind: int, content: bytes) -> bytes:
        header = bytes([DATA]) + TLS12 + (len(content) + 1 + TAG_BYTES).to_bytes(2)
        return header + self._aead.encrypt(next(self._nonces), content + bytes([kind]), header)

    def decrypt(self, header: bytes, content: bytes) -> tuple[int, bytes]:
        plain = self._aead.decrypt(next(self._nonces), content, header).rstrip(b"\0")
        return plain[-1], plain[:-1]


class TlsClient:
    """Sends `request` right after the handshake, and collects the `response`."""

    def __init__(self, certificate: bytes, key: ec.EllipticCurvePrivateKey, request: bytes) -> None:
        self._certificate, self._key, self._request = certificate, key, request
        self._transcript = hashlib.sha256()
        self._records = self._messages = self.response = b""

    def hello(self) -> bytes:
        body = TLS12 + os.urandom(32) + sized(1, b"") + sized(2, AES_128_GCM) + sized(1, b"\0")
        message = self._message(CLIENT_HELLO, body + sized(2, EXTENSIONS))
        return bytes([HANDSHAKE]) + TLS12 + sized(2, message)

    def receive(self, data: bytes) -> bytes:
        """Returns what must be sent in response."""
        data, output = self._records + data, b""
        while len(data) >= (end := 5 + int.from_bytes(data[3:5])):
            header, content, data = data[:5], data[5:end], data[end:]
            kind = header[0]
            if kind == HANDSHAKE:
                self._server_hello(content)
                continue
            if kind == DATA:
                kind, content = self._input.decrypt(header, content)
            if kind == ALERT:
                raise ConnectionAbortedError(f"TLS alert {content[1]}")
            if kind == HANDSHAKE:
                output += self._handshake(content)
            elif kind == DATA:
                self.response += content
        self._records = data
        return output

    def _message(self, kind: int, body: bytes) -> bytes:
        message = bytes([kind]) + sized(3, body)
        self._transcript.update(message)
        return message

    def _change_keys(self, secret: bytes, phase: bytes) -> None:
        self._secret, digest = secret, self._transcript.digest()
        self._input: Cipher = Cipher(expand(secret, b"s %b traffic" % phase, digest))
        self._output = Cipher(expand(secret, b"c %b traffic" % phase, digest))

    def _server_hello(self, message: bytes) -> None:
        self._transcript.update(message)
        prefix = KEY_SHARE.to_bytes(2) + sized(2, X25519 + sized(2, ZEROS)).removesuffix(ZEROS)
        share = x25519.X25519PublicKey.from_public_bytes(message.partition(prefix)[2][:32])
        self._change_keys(next_secret(EARLY_SECRET, SHARE.exchange(share)), b"hs")

    def _handshake(self, content: bytes) -> bytes:
        self._messages += content
        while len(self._messages) >= (end := 4 + int.from_bytes(self._messages[1:4])):
            message, self._messages = self._messages[:end], self._messages[end:]
            self._transcript.update(message)
            if message[0] == FINISHED:
                return self._finish()
        return b""

    def _finish(self) -> bytes:
        handshake = self._output
        self._change_keys(next_secret(self._secret, ZEROS), b"ap")
        chain = sized(3, sized(3, self._certificate) + sized(2, b""))
        flight = self._message(CERTIFICATE, sized(1, b"") + chain)
        signed = b" " * 64 + b"TLS 1.3, client CertificateVerify\0" + self._transcript.digest()
        signature = self._key.sign(signed, ec.ECDSA(SHA256()))
        flight += self._message(CERTIFICATE_VERIFY, ECDSA_P256 + sized(2, signature))
        key = expand(handshake.secret, b"finished")
        flight += self._message(FINISHED, hmac.digest(key, self._transcript.digest(), "sha256"))
        return handshake.encrypt(HANDSHAKE, flight) + self._output.encrypt(DATA, self._request)
