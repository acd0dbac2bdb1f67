"""A TCP relay that stands for the network between two brokers."""

import queue
import socket
import struct
import threading
import time
from contextlib import contextmanager, suppress

HEARTBEAT = b"\x08\x00\x00\x00\x00\x00\x00\xce"


class Relay:
    """Forwards connections to a port of 127.0.0.1, with `delay_s` in each direction."""

    def __init__(self, target_port, delay_s=0.0):
        self.target_port = target_port
        self.delay_s = delay_s
        # Both directions together. `payload_bytes` leaves out AMQP 0-9-1 heartbeats.
        self.bytes = 0
        self.payload_bytes = 0
        # Connections that have reached the target.
        self.accepted = 0
        self._lock = threading.Lock()
        self._connections = set()
        self._is_down = False
        self._passable = threading.Event()
        self._passable.set()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port = self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    @property
    def connections(self):
        """How many are open."""
        return len(self._connections)

    def reset(self):
        """Resets all connections and loses what is in flight. New connections work."""
        with self._lock:
            connections = list(self._connections)
        for connection in connections:
            connection.reset()

    def cut(self):
        """Resets all connections, and each new one until `heal`."""
        with self._lock:
            self._is_down = True
        self.reset()

    def partition(self):
        """Passes nothing and closes nothing until `heal`, which delivers what was held back.

        Call `reset` before `heal` to lose it instead.
        """
        self._passable.clear()

    def heal(self):
        self._is_down = False
        self._passable.set()

    @contextmanager
    def outage(self):
        self.cut()
        try:
            yield
        finally:
            self.heal()

    def close(self):
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self.cut()
        self._passable.set()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def _accept(self):
        with suppress(OSError):
            while True:
                client = self._listener.accept()[0]
                threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client):
        with client, socket.socket() as server:
            connection = Connection(client, server)
            with self._lock:
                if self._is_down:
                    return
                self._connections.add(connection)
            try:
                self._passable.wait()
                if not connection.is_reset and not server.connect_ex(self._target()):
                    self._forward(connection, client, server)
            finally:
                with self._lock:
                    self._connections.discard(connection)

    def _target(self):
        return "127.0.0.1", self.target_port

    def _forward(self, connection, client, server):
        with self._lock:
            self.accepted += 1
        threads = []
        for source, target in ((client, server), (server, client)):
            source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            in_flight = queue.SimpleQueue()
            for work, end in ((self._read, source), (self._write, target)):
                arguments = (connection, end, in_flight)
                threads.append(threading.Thread(target=work, args=arguments, daemon=True))
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

    def _read(self, connection, source, in_flight):
        with suppress(OSError):
            while not connection.is_reset and (data := source.recv(1 << 18)):
                with self._lock:
                    self.bytes += len(data)
                    self.payload_bytes += len(data) if data.replace(HEARTBEAT, b"") else 0
                in_flight.put((time.monotonic() + self.delay_s, data))
        in_flight.put((time.monotonic() + self.delay_s, b""))

    def _write(self, connection, target, in_flight):
        with suppress(OSError):
            while True:
                due, data = in_flight.get()
                if (wait_s := due - time.monotonic()) > 0:
                    time.sleep(wait_s)
                while not self._passable.wait(0.05) and not connection.is_reset:
                    pass
                if not data or connection.is_reset:
                    break
                target.sendall(data)
        connection.end()


class Connection:
    """Both sockets of a relayed connection."""

    def __init__(self, *ends):
        self.ends = ends
        self.is_reset = False

    def reset(self):
        self.is_reset = True
        for end in self.ends:
            with suppress(OSError):
                end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.end()

    def end(self):
        for end in self.ends:
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)
