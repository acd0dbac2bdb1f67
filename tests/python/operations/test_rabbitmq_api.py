"""Management routes and metrics have RabbitMQ 4.2's fields, or the difference is listed."""

import json
import re
import time
import tomllib
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path
from urllib.parse import quote

import pika
import pytest

from broker import Broker
from helpers import eventually
from rabbitmq_api import DIFFERENCES, RECORDING, WRITE_DIFFERENCES
from rabbitmq_api.events import connect
from rabbitmq_api.survey import KINDS, Ports, api, observe, populated, request
from rabbitmq_api.writes import observe_writes

RECORDED = json.loads(RECORDING.read_text())
LISTED = tomllib.loads(DIFFERENCES.read_text()).values()


def is_listed(kind: str, field: str) -> bool:
    kinds = {kind, "metric"} if kind.endswith("metric") else {kind}
    patterns = [it for reason in LISTED for of in kinds for it in reason.get(of, "").split()]
    return any(
        fnmatchcase(field.removeprefix("detailed_"), pattern + rest)
        for pattern in patterns
        for rest in ("", "[:.[]*", "_details[:.]*")
    )


def missing(expected: list[str], found: set[str]) -> list[str]:
    paths = {field.rpartition(":")[0] for field in found}
    untyped = {f"{path}:{kind}" for path in paths for kind in ("null", "untyped")}
    return sorted(set(expected) - found - untyped)


@pytest.fixture(scope="module")
def ports(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ports]:
    with Broker(tmp_path_factory.mktemp("data"), {"listeners.stream": "127.0.0.1:0"}) as broker:
        yield broker.ports | {"metrics": broker.active.ports["http"]}


def test_every_route_has_the_recorded_fields(ports: Ports) -> None:
    recorded = {route: it for routes, it in RECORDED["fields"].items() for route in routes.split()}
    assert recorded.keys() == KINDS.keys()
    lacking = {
        route: [field for field in fields.split() if not is_listed(KINDS[route], field)]
        for route, fields in recorded.items()
    }
    with populated(ports) as names:
        # Links have to start, and queues to become idle.
        deadline = time.monotonic() + 40
        while lacking and time.monotonic() < deadline:
            time.sleep(0.5)
            lacking = {
                route: rest
                for route, fields in lacking.items()
                if (rest := missing(fields, observe(ports, names, route)))
            }
    assert not lacking, "\n".join(f"{route}: {fields}" for route, fields in lacking.items())


def test_writes_get_the_recorded_responses(tmp_path: Path) -> None:
    with Broker(tmp_path / "data") as broker:
        seen = observe_writes(broker.ports)
        for path in "user-limits/guest/none", "user-limits/none/max-channels":
            assert request(broker.ports["http"], "DELETE", f"/api/{path}")[0] == 404
    assert seen.keys() == RECORDED["writes"].keys()
    different = {}
    for line, recorded in RECORDED["writes"].items():
        expected = re.sub(r"reason\S+", "reason:string", recorded)
        expected = expected.replace("properties:array", "properties:object")
        if missing(expected.split(), set(seen[line].split())):
            different[line] = seen[line].split()[0]
    listed = tomllib.loads(WRITE_DIFFERENCES.read_text()).values()
    assert different == {line: f"HTTP:{status}" for it in listed for line, status in it.items()}


def test_a_virtual_host_sums_the_message_statistics_of_its_queues(tmp_path: Path) -> None:
    with Broker(tmp_path / "data") as broker, connect(broker.ports) as connection:
        api(broker.ports, "PUT", "vhosts/idle", {})
        channel = connection.channel()
        channel.confirm_delivery()
        for queue in "a", "b":
            channel.queue_declare(queue)
            channel.basic_publish("", queue, b"m")
        channel.basic_get("a", auto_ack=True)
        used, idle = api(broker.ports, "GET", "vhosts")
        stats = used["message_stats"]
        assert (used["messages"], stats["publish"], stats["get_no_ack"]) == (1, 2, 1)
        assert "message_stats" not in idle


def test_message_bytes_include_unacknowledged_and_leased_messages(ports: Ports) -> None:
    with connect(ports) as connection:
        channel = connection.channel()
        channel.queue_declare("sizes", durable=True)
        # Each message is a run, so the measurement needs several slices.
        for size in range(1, 1501):
            properties = pika.BasicProperties(delivery_mode=1 + size % 2, timestamp=size)
            channel.basic_publish("", "sizes", b"x" * size, properties)
        eventually(lambda: api(ports, "GET", "queues/%2F/sizes")["messages_ready"] == 1500)
        api(ports, "POST", "queues/%2F/sizes/receive", {"count": 1, "visibility_timeout": 600})
        channel.basic_qos(prefetch_count=1199)
        channel.basic_consume("sizes", lambda *_: None, arguments={"x-consumer-timeout": 600_000})

        def is_delivered() -> bool:
            connection.process_data_events()
            return api(ports, "GET", "queues/%2F/sizes")["messages_ready"] == 300

        eventually(is_delivered)
        expected = {
            "message_bytes": sum(range(1501)),
            "message_bytes_unacknowledged": sum(range(1201)),
            "messages_persistent": 750,
            "message_bytes_persistent": None,
            "messages_ram": 1500,
            "head_message_timestamp": 1201,
        }
        single = api(ports, "GET", "queues/%2F/sizes")
        for queue in single, api(ports, "GET", "queues?page=1&name=sizes")["items"][0]:
            assert {field: queue.get(field) for field in expected} == expected
        assert single["consumer_details"][0]["consumer_timeout"] == 600_000
        sample = f'rabbitmq_queue_messages_bytes{{vhost="/",queue="sizes"}} {sum(range(1501))}\n'
        assert sample in request(ports["metrics"], "GET", "/metrics/per-object")[1]


@pytest.mark.parametrize(("path", "label"), [("", "aggregated"), ("/per-object", "per-object")])
def test_metrics_are_unique_and_name_their_source(ports: Ports, path: str, label: str) -> None:
    page = request(ports["metrics"], "GET", f"/metrics{path}")[1]
    names = re.findall(r"# TYPE (\S+)", page)
    assert len(names) == len(set(names))
    cluster = api(ports, "GET", "global-parameters/internal_cluster_id")["value"]
    assert f'permanent_id="{cluster}",rabbitmq_endpoint="{label}"' in page


def test_every_protocol_of_a_listener_check_counts(ports: Ports) -> None:
    path = "/api/health/checks/protocol-listener/amqp,"
    assert [request(ports["http"], "GET", path + it)[0] for it in ("mqtt", "mqtts")] == [200, 503]


def test_a_closed_connection_gets_rabbitmqs_text(ports: Ports) -> None:
    connection = connect(ports)
    connection.channel().queue_declare("closing", exclusive=True)
    name = api(ports, "GET", "queues/%2F/closing")["owner_pid_details"]["name"]
    api(ports, "DELETE", f"connections/{quote(name)}")
    with pytest.raises(pika.exceptions.ConnectionClosedByBroker) as closed:
        connection.sleep(60)
    assert closed.value.reply_text == "CONNECTION_FORCED - Closed via management plugin"


def test_upstreams_are_validated_and_shown_as_in_rabbitmq(ports: Ports) -> None:
    api(ports, "PUT", "vhosts/down", {})
    api(ports, "PUT", "permissions/down/guest", {"configure": ".*", "write": ".*", "read": ".*"})
    path = "parameters/federation-upstream/down/up"
    status, text = request(ports["http"], "PUT", f"/api/{path}", {"value": {}})
    assert (status, json.loads(text)["reason"]) == (400, "Validation failed: 'uri' is missing")
    uri = f"amqp://127.0.0.1:{ports['amqp']}/%2f"
    api(ports, "PUT", path, {"value": {"uri": uri}})
    api(ports, "PUT", "exchanges/down/news", {"type": "topic", "durable": True})
    policy = {"pattern": "^news$", "definition": {"federation-upstream": "up"}}
    api(ports, "PUT", "policies/down/news", policy)
    eventually(lambda: [it["uri"] for it in api(ports, "GET", "federation-links/down")] == [uri])
