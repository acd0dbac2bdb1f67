"""Sends the requests of writes.txt, and describes each response."""

import json
from pathlib import Path

from .survey import Ports, api, fields, send

LINES = Path(__file__).with_name("writes.txt").read_text().splitlines()


def observe_writes(ports: Ports) -> dict[str, str]:
    """For each request: the status, the `Location` header, and the fields of the body."""
    node = api(ports, "GET", "overview")["node"]
    seen = {}
    for line in (it for it in LINES if it and not it.startswith("#")):
        method, route, *body = line.split(maxsplit=2)
        path = "/api/" + route.format(node=node)
        response, text = send(ports["http"], method, path, *map(json.loads, body))
        found = [f"HTTP:{response.status}"]
        if location := response.getheader("location"):
            found.append(f"Location:{location}")
        seen[line] = " ".join(found + sorted(set(fields(json.loads(text)) if text else [])))
    return seen
