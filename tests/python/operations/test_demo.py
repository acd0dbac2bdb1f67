"""`isthmus demo` sends real traffic, and leaves everything else alone."""

import base64
import contextlib
import json
import os
import re
import signal
import subprocess
import urllib.parse
import urllib.request

import pytest

from broker import Broker, binary
from helpers import eventually

CONSUMED = [
    "analytics-orders", "emails", "invoices", "orders", "orders.export", "payments.fifo",
    "shipping", "stock-updates", "telemetry", "thumbnails", "virus-scans",
]


def api(broker, path, method="GET", body=None):
    request = urllib.request.Request(
        f"http://127.0.0.1:{broker.ports['http']}/api/{path}",
        data=None if body is None else json.dumps(body).encode(),
        headers={"Authorization": "Basic " + base64.b64encode(b"guest:guest").decode()},
        method=method,
    )
    with urllib.request.urlopen(request, timeout=20) as response:
        return json.loads(response.read() or "null")


def start(broker, *options):
    environment = {key: value for key, value in os.environ.items() if "ISTHMUS" not in key}
    return subprocess.Popen(
        [binary(), "demo", "--url", f"http://127.0.0.1:{broker.ports['http']}", *options],
        env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
    )


def demo(broker, *options):
    """The exit code and the output."""
    with start(broker, *options) as process:
        output = process.stdout.read()
    return process.returncode, output


@contextlib.contextmanager
def running(broker, *options):
    with start(broker, *options) as process:
        try:
            lines = []
            while "clients are connected" not in "".join(lines):
                lines.append(process.stdout.readline())
                assert lines[-1], lines
            assert f"Console: http://127.0.0.1:{broker.ports['http']}/" in "".join(lines)
            yield process
            process.send_signal(signal.SIGINT)
            assert process.wait(20) == 0
        finally:
            process.kill()


def connections(broker):
    return {one.get("user_provided_name"): one for one in api(broker, "vhosts/demo/connections")}


def test_every_protocol_has_traffic_and_everything_can_be_removed(own_isthmus):
    broker = own_isthmus
    api(broker, "queues/%2F/orders", "PUT", {"durable": True})
    message = {"routing_key": "orders", "payload": "mine", "payload_encoding": "string",
               "properties": {}}
    api(broker, "exchanges/%2F/amq.default/publish", "POST", message)
    before = api(broker, "definitions"), api(broker, "access-keys")

    def acknowledged():
        queues = api(broker, "queues/demo")
        return {queue["name"] for queue in queues if queue.get("message_stats", {}).get("ack")}

    with running(broker) as process:
        eventually(lambda: acknowledged() >= set(CONSUMED), 20)
        protocols = {name: one["protocol"] for name, one in connections(broker).items()}
        assert protocols["web-shop-1"] == "AMQP 0-9-1" and protocols["warehouse"] == "AMQP 1.0"
        assert protocols["sensor-12"].startswith("MQTT") and protocols["erp"].startswith("STOMP")
        assert api(broker, "retained/demo/amq.topic")["messages"] == 12
        eventually(lambda: api(broker, "data-streams/demo/truck-positions/consumers"), 20)
        findings = api(broker, "findings")["findings"]
        assert [one for one in findings if one["about"].get("vhost") != "/"] == []
        code, output = demo(broker)
        assert code == 1 and "another `isthmus demo` is running" in output
        process.send_signal(signal.SIGINT)
        assert "reconnecting" not in process.stdout.read()
        process.wait(20)
    assert not re.search("WARN|ERROR", broker.log().split(" ready ", 1)[1]), broker.log()

    with running(broker, "--faults"):
        closed = connections(broker)["warehouse"]["name"]
        api(broker, "connections/" + urllib.parse.quote(closed, safe=""), "DELETE")
        for queue in "orders.dead-letters", "thumbnails-dlq":
            eventually(lambda queue=queue: api(broker, f"queues/demo/{queue}")["messages"] > 0)
        eventually(lambda: connections(broker).get("warehouse", {}).get("name", closed) != closed, 10)
        assert api(broker, "queues/demo/invoices")["messages"] > 0
        assert len(api(broker, "topics/demo/uploads")["subscriptions"]) == 2

    assert demo(broker, "--remove")[0] == 0
    assert (api(broker, "definitions"), api(broker, "access-keys")) == before
    assert api(broker, "queues/%2F/orders")["messages"] == 1
    assert demo(broker, "--remove") == (0, "There is no demo on this broker.\n")


def test_protocols_without_a_listener_are_skipped(tmp_path):
    with Broker(tmp_path / "data", {"listeners.aws": "off", "listeners.mqtt": "off"}) as broker:
        code, output = demo(broker, "--duration", "100ms")
        assert code == 0, output
        assert "skipped: the listener aws is off" in output
        assert api(broker, "queues/demo/orders")["message_stats"]["publish"] > 0


@pytest.mark.parametrize("path, body", [("vhosts/demo", {}), ("users/demo-aws", {"password": "x"})])
def test_names_that_are_in_use_are_not_taken_over(isthmus, path, body):
    api(isthmus, path, "PUT", body)
    before = api(isthmus, "definitions")
    for options in ["--duration", "1s"], ["--remove"]:
        code, output = demo(isthmus, *options)
        assert code == 1 and "was not created by `isthmus demo`" in output
    assert api(isthmus, "definitions") == before
    api(isthmus, path, "DELETE")


def test_an_address_that_is_not_loopback_needs_an_option(isthmus):
    # Linux connects 0.0.0.0 to this machine, so the request reaches the test's own broker.
    command = [binary(), "demo", "--remove", "--url", f"http://0.0.0.0:{isthmus.ports['http']}"]
    refused = subprocess.run(command, capture_output=True, text=True, check=False)
    assert refused.returncode == 1 and "add --allow-remote" in refused.stderr
    allowed = subprocess.run([*command, "--allow-remote"], capture_output=True, text=True,
                             check=False)
    assert "add --allow-remote" not in allowed.stderr
