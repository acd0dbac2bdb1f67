"""How long the import of 100,000 queues takes, and what it does to other clients.

    load_import.py [queues]

Reports a miss if it takes longer than 10 seconds, if another client's messages have a p99 above
50 ms meanwhile, or if the log does not tell its progress. Figures mean something on a quiet
machine only.
"""

import http.client
import json
import os
import sys
import tempfile
import time
from pathlib import Path

from broker import Broker
from steady import Steady, latency_for
from scaling_bounds import report_missed
from viewers import basic

QUEUES = 100_000
SECONDS_MAX = 10
P99_MS_MAX = 50
ALONE_S = 5
# The broker says every 5 seconds how far an import is.
SAYS_AFTER_S = 6


def queue_name(number):
    """The queues are named so that they can be counted through."""
    return f"orders.{number}"


def definitions(queues):
    """So many queues, as RabbitMQ exports them."""
    def queue(number):
        arguments = {"x-message-ttl": 86_400_000} if number % 2 else {}
        return {"name": queue_name(number), "vhost": "/", "durable": True, "auto_delete": False,
                "arguments": arguments}

    return json.dumps({"queues": [queue(number) for number in range(queues)]}).encode()


def import_definitions(broker, document):
    """Imports a document by the management API; returns how many seconds it took."""
    connection = http.client.HTTPConnection("127.0.0.1", broker.ports["http"], timeout=600)
    headers = {"content-type": "application/json", "authorization": basic()}
    started = time.monotonic()
    connection.request("POST", "/api/definitions", document, headers)
    response = connection.getresponse()
    answer = response.read()
    took_s = time.monotonic() - started
    connection.close()
    assert response.status == 204, f"{response.status} {answer[:1000]}"
    return took_s


def main():
    queues = int(sys.argv[1]) if len(sys.argv) > 1 else QUEUES
    with (tempfile.TemporaryDirectory(prefix="isthmus-import-") as directory,
          Broker(Path(directory) / "data") as broker):
        print(f"load average {os.getloadavg()[0]:.1f} before")
        alone = latency_for(broker, ALONE_S)
        document = definitions(queues)
        with Steady(broker) as steady:
            took_s = import_definitions(broker, document)
        during = steady.latency
        steps = sum("importing definitions" in line for line in broker.output)
    print(f"import of {queues:,} queues: {took_s:.1f} s; the log tells its progress {steps} times")
    for when, latency in (("before", alone), ("meanwhile", during)):
        print(f"messages {when}: p50 {latency.p50:.1f} ms, p99 {latency.p99:.1f} ms, "
              f"longest {latency.max:.0f} ms")
    missed = [text for is_missed, text in (
        (took_s > SECONDS_MAX, f"it took more than {SECONDS_MAX} s"),
        (during.p99 > P99_MS_MAX, f"the p99 of messages was above {P99_MS_MAX} ms"),
        (took_s > SAYS_AFTER_S and not steps, "the log does not tell its progress"),
    ) if is_missed]
    report_missed(missed)


if __name__ == "__main__":
    main()
