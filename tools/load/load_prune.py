"""Measures how an import with pruning grows with its size, and what it does to other clients.

    load_prune.py [--objects N] [--pairs N]

A broker has N objects of an earlier import: exchanges, queues, bindings and a few policies. The next
files keep half of them, and replace the rest. That is previewed and applied, while another client sends
2,000 transient messages/s. It runs with N and with a tenth of N. Figures mean something on a quiet
machine only.
"""

import argparse
import http.client
import json
import statistics
import tempfile
import time
from pathlib import Path
from typing import Any

from broker import Broker
from figures import Figures, alternate, print_comparison, ratio
from scaling_bounds import report_missed
from steady import Steady, latency_for
from viewers import basic

GROWTH_MAX = 12
P99_GROWTH_MAX = 3
ALONE_S = 5
# An exchange, and so many queues with a binding each.
QUEUES_PER_GROUP = 12
GROUP_SIZE = 1 + 2 * QUEUES_PER_GROUP
POLICIES = 10
VHOST = "shop"

TIME = "Preview and import, s"
P99 = "The other client's p99, ms"
P99_RATIO = "The same as a multiple of its p99 without an import"


def definitions(groups: range) -> bytes:
    def named(name: str, **fields: object) -> dict[str, object]:
        return {"vhost": VHOST, "name": name} | fields

    queues = [(f"events.{group}", f"orders.{group}.{at}") for group in groups for at in range(QUEUES_PER_GROUP)]
    return json.dumps({
        "vhosts": [{"name": VHOST}],
        "policies": [named(f"limit.{group}", pattern=rf"^orders\.{group}\.", definition={"max-length": 1000})
                     for group in groups[:POLICIES]],
        "exchanges": [named(f"events.{group}", type="topic") for group in groups],
        "queues": [named(queue) for _, queue in queues],
        "bindings": [{"vhost": VHOST, "source": exchange, "destination": queue, "destination_type": "queue",
                      "routing_key": queue} for exchange, queue in queues],
    }).encode()


def post(broker: Broker, path: str, document: bytes, status: int) -> Any:
    connection = http.client.HTTPConnection("127.0.0.1", broker.ports["http"], timeout=600)
    connection.request("POST", f"/api/{path}", document, {"content-type": "application/json", "authorization": basic()})
    response = connection.getresponse()
    answer = response.read()
    connection.close()
    assert response.status == status, f"{response.status} {answer[:1000]!r}"
    return json.loads(answer or "null")


def measure(objects: int) -> Figures:
    groups = objects // GROUP_SIZE
    before, after = definitions(range(groups)), definitions(range(groups // 2, groups // 2 + groups))
    with (tempfile.TemporaryDirectory(prefix="isthmus-prune-") as directory,
          Broker(Path(directory) / "data") as broker):
        post(broker, "definitions", before, 204)
        alone = latency_for(broker, ALONE_S)
        with Steady(broker) as steady:
            started = time.monotonic()
            pruning = post(broker, "definitions-preview?prune=true", after, 200)["pruning"]
            # 204 means that the broker has compared itself with the files again.
            post(broker, f"definitions?prune=true&preview-id={pruning['id']}", after, 204)
            took_s = time.monotonic() - started
    assert len(pruning["deleted"]) >= groups // 2 * GROUP_SIZE
    return {TIME: took_s, P99: steady.latency.p99, P99_RATIO: ratio(steady.latency.p99, alone.p99)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--objects", type=int, default=50_000)
    parser.add_argument("--pairs", type=int, default=5)
    options = parser.parse_args()
    sizes = (options.objects, options.objects // 10)
    runs = alternate({f"{size:,} objects": lambda size=size: measure(size) for size in sizes}, options.pairs)
    print_comparison("Import with pruning", runs)
    large, small = runs.values()
    growth = statistics.median(ratio(one[TIME], other[TIME]) for one, other in zip(large, small, strict=True))
    report_missed([text for is_missed, text in (
        (growth > GROWTH_MAX, f"ten times the objects took more than {GROWTH_MAX} times as long"),
        (statistics.median(run[P99_RATIO] for run in large) > P99_GROWTH_MAX,
         f"the other client's p99 grew more than {P99_GROWTH_MAX} times"),
    ) if is_missed])


if __name__ == "__main__":
    main()
