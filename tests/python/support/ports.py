"""Ports for processes that are started more than once, or must be known before they start."""

import socket


class Ports:
    """Ports of 127.0.0.1 that are kept from everybody who does not ask for them by number.

    Each is bound by a socket that does not listen. Whoever names the port may listen on it besides,
    as a broker does with SO_REUSEADDR; the system gives it to nobody, neither to a listener nor as
    the port that a connection goes out from, also while the broker that uses it is down.
    """

    def __init__(self):
        self._sockets = []

    def take(self, count):
        """So many more of them."""
        return [self._take() for _ in range(count)]

    def _take(self):
        kept = socket.socket()
        self._sockets.append(kept)
        # Only now: who sets it before may be given a port that another one with the option keeps.
        kept.bind(("127.0.0.1", 0))
        kept.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        return kept.getsockname()[1]

    def release(self):
        """Anybody may have them."""
        while self._sockets:
            self._sockets.pop().close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.release()
