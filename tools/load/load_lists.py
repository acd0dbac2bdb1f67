"""How long a page of each list of the console takes, and what the broker's own checks cost.

    load_lists.py [ROWS]

The broker gets ROWS (by default 100,000) queues with a message each, bindings, users, SNS
subscriptions, offline MQTT sessions and retained messages.
"""

import http.client
import json
import os
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from broker import Broker
from rawmqtt import Mqtt

PAGE = "page=1&page_size=50"
REQUESTS = [
    f"queues?{PAGE}&sort=messages_ready&sort_reverse=true&without=internal",
    f"queues?{PAGE}&name=4242&without=internal",
    f"exchanges/%2F/amq.topic/bindings/source?{PAGE}&sort=routing_key",
    f"users?{PAGE}&sort=name&name=device-1&with_vhosts=true",
    f"topic-subscriptions?{PAGE}&sort=endpoint",
    f"mqtt/clients?{PAGE}&name=device-1",
    f"mqtt/retained?{PAGE}&sort=topic",
    "search?q=4242",
    "flow/%2F",
    "findings",
]
RUNS = 5
IDLE_S = 20
WORKERS = 16


def request(broker: Broker, path: str, body: object = None) -> float:
    """Returns the seconds that it took."""
    connection = http.client.HTTPConnection("127.0.0.1", broker.ports["http"], timeout=600)
    method, text = ("GET", None) if body is None else ("POST", json.dumps(body))
    started = time.perf_counter()
    connection.request(method, f"/api/{path}", text, {"Authorization": "Basic Z3Vlc3Q6Z3Vlc3Q="})
    response = connection.getresponse()
    content = response.read()
    if response.status >= 300 or b'"left_out"' in content[:20]:
        sys.exit(f"{path}: {response.status} {content[:500]!r}")
    return time.perf_counter() - started


def define(broker: Broker, rows: int) -> None:
    def each(**fields: str) -> list[dict[str, object]]:
        return [{key: text.format(n) for key, text in fields.items()} for n in range(rows)]

    queue = {"vhost": "/", "destination": "queue-{}", "destination_type": "queue"}
    subscriptions = each(vhost="/", topic="news", protocol="sqs", endpoint="queue-{}")
    for document in [
        {"queues": each(vhost="/", name="queue-{}"), "topics": [{"vhost": "/", "name": "news"}]},
        {"bindings": each(source="amq.topic", routing_key="plant.{}.state", **queue)},
        {"users": each(name="device-{}", password_hash="", tags="")},
        {"subscriptions": [one | {"subscriber": {"user": "guest"}} for one in subscriptions]},
    ]:
        request(broker, "definitions", document)


def connect_devices(broker: Broker, rows: int) -> None:
    def device(number: int) -> None:
        with Mqtt(broker.ports["mqtt"], client_id=f"device-{number}", lasts_s=3600) as client:
            client.subscribe(f"commands/{number}")
            client.publish(f"plant/{number}/state", b"x" * (number % 500 + 1), retain=True)

    with ThreadPoolExecutor(WORKERS) as pool:
        list(pool.map(device, range(rows)))


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def main() -> None:
    rows = int(sys.argv[1]) if len(sys.argv) > 1 else 100_000
    with tempfile.TemporaryDirectory() as directory, Broker(Path(directory) / "data") as broker:
        define(broker, rows)
        connect_devices(broker, rows)
        for path in REQUESTS:
            median = statistics.median(request(broker, path) for _ in range(RUNS))
            print(f"{median * 1000:8.0f} ms  {path}", flush=True)
        before = cpu_seconds(broker.pid)
        time.sleep(IDLE_S)
        print(f"{(cpu_seconds(broker.pid) - before) / IDLE_S:8.1%} of a core while idle")
        print(f"{broker.rss_kib() / 1024:8.0f} MiB")


if __name__ == "__main__":
    main()
