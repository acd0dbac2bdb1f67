"""Client libraries with their defaults. Needs php-cli, php-stomp, libnet-stomp-perl and ruby-stomp."""

import subprocess
import sys
from pathlib import Path

import pytest

WORKERS = Path(__file__).resolve().parents[2] / "clients" / "stomp"
INTERPRETERS = {"php": "php", "pl": "perl", "rb": "ruby", "py": sys.executable}
BODIES = ["one", "grüße", "two\n\nparagraphs", "four"]

pytestmark = [
    pytest.mark.tools,
    pytest.mark.parametrize("language", INTERPRETERS),
    pytest.mark.parametrize("kind", ["text", "bytes"]),
]


def run_worker(clients, listener, language, kind, queue):
    """Returns the requests and their replies. A backlog makes several frames arrive together."""
    client = clients.stomp(listener=listener)
    for body in BODIES:
        client.put(queue, body, content_length=len(body.encode()) if kind == "bytes" else None)
    requests = clients.subscriber(queue, browser="true").take(len(BODIES))
    script, port = WORKERS / f"worker.{language}", str(clients.ports[listener])
    subprocess.run([INTERPRETERS[language], script, port, queue], check=True, timeout=90)
    replies = clients.subscriber(f"{queue}.out").take(len(BODIES) + 1)
    assert [reply.body.decode() for reply in replies] == [*BODIES, "end"]
    # A browser takes no turn with the worker, which the broker may not have closed yet.
    assert clients.subscriber(queue, browser="true").next_headers().get("browser") == "end"
    return zip(requests, replies[:-1], strict=True)


def test_a_worker_in_activemqs_dialect(clients, name, language, kind):
    for request, reply in run_worker(clients, "stomp", language, kind, f"/queue/{name}"):
        assert reply.headers["correlation-id"] == request.headers["message-id"]


def test_a_worker_in_rabbitmqs_dialect(ours, name, language, kind):
    run_worker(ours, "any", language, kind, f"/queue/{name}")
