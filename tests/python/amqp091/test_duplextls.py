"""The fault proxy's TLS, read by one thread while another writes."""

import os
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from amqp_endpoint import Endpoint
from duplextls import DuplexTls

CONNECTIONS = 50


def test_both_ends_read_while_they_write(certificates: Path) -> None:
    endpoint = Endpoint("localhost", 0, is_isthmus=False, certificates=certificates)
    server_context, client_context = endpoint.proxy_contexts()
    # More than the sockets hold, so a writer has to wait for the reader at the other end.
    data = os.urandom(1 << 20)

    def write(end: DuplexTls) -> None:
        end.sendall(data)
        end.shutdown(socket.SHUT_WR)

    with ThreadPoolExecutor(4) as threads:
        for _ in range(CONNECTIONS):
            near, far = socket.socketpair()
            with near, far:
                for each in (near, far):
                    each.settimeout(30)
                server = threads.submit(DuplexTls, far, server_context)
                ends = DuplexTls(near, client_context, "localhost"), server.result()
                reads = [threads.submit(end.makefile("rb").read) for end in ends]
                list(threads.map(write, ends))
                assert [each.result() == data for each in reads] == [True, True]
