"""What autoscalers, checks and dashboards made for RabbitMQ ask for, and what they read."""

import functools
import http.client
import re
import shutil
import socket
import subprocess
import time
import urllib.parse

import pytest
from helpers import eventually
from pika.exceptions import UnroutableError
from test_management import ask
from test_monitoring import connect

BY_HOST_NAME = pytest.mark.single_node("asks for rabbit@HOST, which needs one node per host")


def test_keda(isthmus, name):
    """KEDA 2.18, `pkg/scalers/rabbitmq_scaler.go`, with the protocol `http`."""
    queues = [f"{name}.{end}" for end in "ab"]
    with connect(isthmus, name) as connection:
        channel = connection.channel()
        for queue in queues:
            channel.queue_declare(queue, durable=True)
            channel.basic_publish("", queue, b"x")
        channel.basic_get(queues[0])

        def queue_info(shown):
            stats = shown.get("message_stats", {})
            rates = [stats.get(f"{what}_details", {}).get("rate", 0)
                     for what in ("publish", "deliver_get")]
            assert all(isinstance(rate, (int, float)) for rate in rates)
            return [shown[field] for field in
                    ("name", "messages", "messages_ready", "messages_unacknowledged")]

        # Without a virtual host in its address it asks for this one.
        one = ask(isthmus, "GET", f"queues/%2F/{queues[0]}").json
        assert queue_info(one) == [queues[0], 1, 0, 1]
        pattern = urllib.parse.quote_plus(f"^{re.escape(name)}")
        query = f"page=1&use_regex=true&pagination=false&name={pattern}&page_size=100"
        page = ask(isthmus, "GET", f"queues/%2F?{query}").json
        assert page["page_count"] == 1
        assert [queue_info(shown) for shown in page["items"]] == [
            [queues[0], 1, 0, 1], [queues[1], 1, 1, 0]]
        none = ask(isthmus, "GET", "queues/%2F?page=1&use_regex=true&name=%5Enobody%24").json
        assert (none["items"], none["page_count"]) == ([], 0)
        for queue in queues:
            channel.queue_delete(queue)


def test_flower(isthmus, name):
    """Flower 2.2, `flower/utils/broker.py` and the page of the broker."""
    assert ask(isthmus, "PUT", f"queues/%2F/{name}", {"durable": True}).status == 201
    # It gives the virtual host as it stands in the URL of Celery's broker.
    shown = [queue for queue in ask(isthmus, "GET", "queues/%2F").json if queue["name"] == name]
    fields = ("messages", "messages_unacknowledged", "messages_ready", "consumers", "idle_since")
    # A queue in use has no time since when it is idle, as in RabbitMQ.
    assert [field for field in fields if field not in shown[0]] in ([], ["idle_since"])
    assert ask(isthmus, "DELETE", f"queues/%2F/{name}").status == 204


# What Zabbix 6.0's templates `RabbitMQ cluster by HTTP` and `RabbitMQ node by HTTP` take from the
# answers, but for the memory of single queues. Telegraf 1.x and Datadog's agent 7 read the same.
ZABBIX = {
    "overview": """object_totals.connections object_totals.channels object_totals.queues
        object_totals.consumers object_totals.exchanges queue_totals.messages
        queue_totals.messages_ready queue_totals.messages_unacknowledged message_stats.ack
        message_stats.ack_details.rate message_stats.confirm message_stats.deliver_get
        message_stats.deliver_get_details.rate message_stats.publish
        message_stats.publish_details.rate message_stats.return_unroutable message_stats.redeliver
        message_stats.redeliver_details.rate""",
    # `{$RABBITMQ.CLUSTER.NAME}@{HOST.NAME}`, with the macro as it comes.
    f"nodes/rabbit@{socket.gethostname()}?memory=true": """fd_used disk_free disk_free_limit
        mem_used mem_limit run_queue sockets_used sockets_total running mem_alarm disk_free_alarm
        uptime""",
    "queues/%2F/{name}": """messages messages_details.rate consumers messages_ready
        messages_ready_details.rate messages_unacknowledged messages_unacknowledged_details.rate
        message_stats.ack message_stats.deliver message_stats.deliver_get message_stats.publish
        message_stats.redeliver""",
}
CHECKED = ["alarms", "local-alarms", "certificate-expiration/1/months", "virtual-hosts",
           "node-is-mirror-sync-critical", "node-is-quorum-critical"]


@BY_HOST_NAME
def test_zabbix(isthmus, name):
    assert ask(isthmus, "PUT", f"queues/%2F/{name}", {"durable": True}).status == 201
    # As in RabbitMQ, a queue has no `message_stats` before its first message.
    message = {"routing_key": name, "payload": "x", "payload_encoding": "string", "properties": {}}
    assert ask(isthmus, "POST", "exchanges/%2F/amq.default/publish", message).json["routed"]
    for path, fields in ZABBIX.items():
        # The free space of the disk is measured a moment after the start.
        eventually(lambda path=path: ask(isthmus, "GET", path.format(name=name)).json.get(
            "disk_free", 0) is not None)
        answer = ask(isthmus, "GET", path.format(name=name)).json
        for field in fields.split():
            value = functools.reduce(lambda shown, key: shown[key], field.split("."), answer)
            assert isinstance(value, (int, float)), (path, field, value)
    for check in CHECKED:
        assert ask(isthmus, "GET", f"health/checks/{check}").json["status"] == "ok", check
    assert ask(isthmus, "DELETE", f"queues/%2F/{name}").status == 204


# The metrics of Grafana's dashboard 10991 (RabbitMQ-Overview): those of its present queries, and
# those of the revisions for RabbitMQ 3.8, which people have installed.
PRESENT = """
build_info channels channels_closed_total channels_opened_total connections connections_closed_total
connections_opened_total disk_space_available_bytes global_consumers
global_messages_acknowledged_total global_messages_confirmed_total
global_messages_delivered_consume_auto_ack_total global_messages_delivered_consume_manual_ack_total
global_messages_delivered_get_auto_ack_total global_messages_delivered_get_manual_ack_total
global_messages_get_empty_total global_messages_received_confirm_total
global_messages_received_total global_messages_redelivered_total global_messages_routed_total
global_messages_unroutable_dropped_total global_messages_unroutable_returned_total
global_publishers identity_info process_max_fds process_max_tcp_sockets process_open_fds
process_open_tcp_sockets process_resident_memory_bytes queue_messages_ready queue_messages_unacked
queues queues_created_total queues_declared_total queues_deleted_total resident_memory_limit_bytes
"""
EARLIER = """
channel_consumers channel_get_ack_total channel_get_empty_total channel_get_total
channel_messages_acked_total channel_messages_confirmed_total channel_messages_delivered_ack_total
channel_messages_delivered_total channel_messages_published_total
channel_messages_redelivered_total channel_messages_unconfirmed
channel_messages_unroutable_dropped_total channel_messages_unroutable_returned_total
queue_messages_published_total
"""


def metrics(broker):
    """Each metric of RabbitMQ's names, with its value."""
    connection = http.client.HTTPConnection("127.0.0.1", broker.active.ports["http"], timeout=20)
    connection.request("GET", "/metrics")
    text = connection.getresponse().read().decode()
    connection.close()
    return {name: float(value) for name, value in
            re.findall(r"^rabbitmq_(\w+)(?:\{.*\})? (\S+)", text, re.MULTILINE)}


def test_grafana_dashboard(own_isthmus, name):
    """Every panel has its figures, and they count what the panel says."""
    # The free space of the disk is measured a moment after the start.
    eventually(lambda: "disk_space_available_bytes" in metrics(own_isthmus))
    before = metrics(own_isthmus)
    assert not [metric for metric in (PRESENT + EARLIER).split() if metric not in before]
    with connect(own_isthmus, name) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(name)
        channel.queue_declare(name)
        for _ in range(3):
            channel.basic_publish("", name, b"x")
        with pytest.raises(UnroutableError):
            channel.basic_publish("", "nowhere", b"x", mandatory=True)
        channel.basic_publish("", "nowhere", b"x")
        for _ in range(4):
            channel.basic_get(name, auto_ack=True)
        channel.queue_delete(name)
        expected = {
            "channels_opened_total": 1, "channels": 1, "global_publishers": 1,
            "queues_created_total": 1, "queues_declared_total": 2, "queues_deleted_total": 1,
            "global_messages_received_total": 5, "global_messages_received_confirm_total": 5,
            "global_messages_confirmed_total": 5, "channel_messages_unconfirmed": 0,
            "global_messages_routed_total": 3, "global_messages_unroutable_returned_total": 1,
            "global_messages_unroutable_dropped_total": 1, "global_messages_get_empty_total": 1,
            "global_messages_delivered_get_auto_ack_total": 3,
        }

        def counted():
            now = metrics(own_isthmus)
            return {metric: now[metric] - before[metric] for metric in expected}

        # Figures are gathered once a second.
        deadline = time.monotonic() + 20
        while counted() != expected and time.monotonic() < deadline:
            time.sleep(0.2)
        assert counted() == expected
    eventually(lambda: metrics(own_isthmus)["channels_closed_total"] == 1)
    eventually(lambda: metrics(own_isthmus)["global_publishers"] == 0)


# Those of Debian's nagios-plugins-rabbitmq 1.2.0, with what they are told. Where they are not told
# the node, they take the first part of the address that they connect to.
NODE = ["--node", socket.gethostname()]
CHECKS = {
    "aliveness": [], "connections": [], "objects": [], "overview": [], "partition": NODE,
    "queue": ["--queue", "{name}"], "server": NODE, "watermark": NODE,
}


@pytest.mark.tools
@pytest.mark.skipif(not shutil.which("check_rabbitmq_server"),
                    reason="nagios-plugins-rabbitmq is not installed: make test-peers installs it")
@pytest.mark.parametrize("check", [pytest.param(check, marks=BY_HOST_NAME) if words == NODE else check
                                   for check, words in CHECKS.items()])
def test_nagios(isthmus, name, check):
    assert ask(isthmus, "PUT", f"queues/%2F/{name}", {"durable": True}).status == 201
    words = [word.format(name=name) for word in CHECKS[check]]
    command = [f"check_rabbitmq_{check}", "-H", "127.0.0.1", "--port",
               str(isthmus.ports["http"]), "-u", "guest", "-p", "guest", *words]
    # Without a client, `server` says that it does not know the number of sockets.
    with connect(isthmus, name):
        ran = subprocess.run(command, check=False, timeout=20, text=True, capture_output=True)
    assert ran.returncode == 0, ran
    assert ask(isthmus, "DELETE", f"queues/%2F/{name}").status == 204
