"""A TLS connection that one thread reads while another writes.

`ssl.SSLSocket` cannot do that: it calls OpenSSL without a lock, so a read and a write at the same
time can corrupt the connection or crash the interpreter. Here OpenSSL works on buffers, under a
lock, and threads wait for the socket outside that lock.
"""

import io
import socket
import ssl
import threading

READ_SIZE = 65536


class DuplexTls(io.RawIOBase):
    """Does the handshake, as the client of `server_hostname` or else as a server.

    Only one thread may read at a time, and only one may write. The caller closes the socket.
    """

    def __init__(
        self, plain: socket.socket, context: ssl.SSLContext, server_hostname: str | None = None
    ) -> None:
        self._plain = plain
        self._lock = threading.Lock()
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(
            self._incoming, self._outgoing, server_hostname is None, server_hostname
        )
        while not self._advance_handshake():
            if not self._receive():
                raise ConnectionResetError("the connection ended during the TLS handshake")

    def _advance_handshake(self) -> bool:
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        finally:
            self._plain.sendall(self._outgoing.read())
        return True

    def _receive(self) -> bool:
        """Waits for records; False at the end. OpenSSL is not told of the end, because it would
        then refuse to write, too."""
        records = self._plain.recv(READ_SIZE)
        with self._lock:
            self._incoming.write(records)
        return bool(records)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: memoryview) -> int:
        while True:
            try:
                with self._lock:
                    return self._tls.read(len(buffer), buffer)
            except ssl.SSLWantReadError:
                if not self._receive():
                    return 0

    def makefile(self, _mode: str) -> io.BufferedReader:
        """What the other side sends, decrypted."""
        return io.BufferedReader(self)

    def sendall(self, data: bytes) -> None:
        """Encrypts and sends the data."""
        with self._lock:
            self._tls.write(data)
            records = self._outgoing.read()
        self._plain.sendall(records)

    def shutdown(self, how: int) -> None:
        """Shuts the socket down, without a closing alert."""
        self._plain.shutdown(how)
