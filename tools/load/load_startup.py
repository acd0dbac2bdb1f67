"""Compares `isthmus serve --ephemeral` with moto's server: the time until CreateQueue has succeeded.

    load_startup.py [pairs]
"""

import json
import socket
import subprocess
import sys
import time
from http.client import HTTPResponse
from pathlib import Path

from broker import binary
from figures import Figures, alternate, print_comparison
from load_sqs import request
from with_rabbitmq import free_ports

TIMEOUT_S = 60


def create_queue(port: int) -> None:
    """Without an SDK, whose own start-up and retry delays would count."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            connection = socket.create_connection(("127.0.0.1", port), TIMEOUT_S)
            break
        except ConnectionRefusedError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.002)
    with connection, HTTPResponse(connection) as response:
        connection.sendall(request(port, "CreateQueue", QueueName="first"))
        response.begin()
        body = response.read()
        assert response.status == 200 and json.loads(body)["QueueUrl"].endswith("/first"), body


def measure(command: list[str], port: int | None = None) -> Figures:
    """Without `port`, the server prints its endpoints."""
    started = time.monotonic()
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          stderr=subprocess.DEVNULL) as server:
        try:
            assert server.stdout
            if port is None:
                line = server.stdout.readline() or sys.exit(f"{' '.join(command)} did not start")
                port = json.loads(line)["endpoints"]["aws"]["port"]
            create_queue(port)
            return {"Time to the first SQS response, ms": (time.monotonic() - started) * 1e3}
        finally:
            server.terminate()


def isthmus() -> Figures:
    return measure([str(binary()), "serve", "--ephemeral"])


def moto() -> Figures:
    [port] = free_ports(1)
    program = Path(sys.executable).with_name("moto_server")
    return measure([str(program), "-H", "127.0.0.1", "-p", str(port)], port)


def main() -> None:
    servers = {"Isthmus": isthmus, "moto": moto}
    # Fills the page cache and Python's bytecode cache.
    alternate(servers, 1)
    print_comparison("Start-up", alternate(servers, int(sys.argv[1]) if sys.argv[1:] else 5))


if __name__ == "__main__":
    main()
