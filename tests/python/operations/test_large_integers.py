"""The CLI and the management API do not round integers."""

import json
import subprocess

from broker import binary

SIGNED = [2**53 + 1, 2**63 - 1, -(2**63)]


def cli(broker, *words):
    url = f"http://127.0.0.1:{broker.ports['http']}"
    return subprocess.check_output([binary(), *words, "--url", url], text=True)


def test_headers_and_arguments_keep_their_digits(own_isthmus):
    arguments = {f"a{at}": n for at, n in enumerate([*SIGNED, 2**64 - 1])}
    cli(own_isthmus, "queues", "create", "q", *(f"--argument={k}={n}" for k, n in arguments.items()))
    exported, = json.loads(cli(own_isthmus, "definitions", "export"))["queues"]
    assert arguments.items() <= exported["arguments"].items()

    headers = {f"h{at}": n for at, n in enumerate([*SIGNED, str(2**63 + 1), str(2**70 + 1)])}
    cli(own_isthmus, "publish", "q", "body", *(f"--header={k}={n}" for k, n in headers.items()))
    message, = json.loads(cli(own_isthmus, "get", "q", "--json"))
    assert message["properties"]["headers"] == headers
