"""The listeners that serve only metrics, like RabbitMQ's port 15692."""

import base64
import re
import ssl
import subprocess
import urllib.error
import urllib.request
from collections import Counter
from pathlib import Path

import pika
import pytest

from broker import Broker, DidNotStart, binary
from cluster import STABLE_LEADER, Cluster
from fleet import api
from helpers import eventually

LISTENER = {"listeners.prometheus": "127.0.0.1:0"}
PER_OBJECT = LISTENER | {"prometheus.per_object_metrics": "true"}
QUEUE = 'a "quoted" queue'
LABELS = r'{vhost="/",queue="a \"quoted\" queue"}'


def scrape(
    broker: Broker, path: str, login: str = "", tls: ssl.SSLContext | None = None
) -> tuple[int, str]:
    scheme, listener = ("https", "prometheus_tls") if tls else ("http", "prometheus")
    request = urllib.request.Request(f"{scheme}://localhost:{broker.ports[listener]}{path}")
    if login:
        request.add_header("authorization", f"Basic {base64.b64encode(login.encode()).decode()}")
    try:
        with urllib.request.urlopen(request, timeout=20, context=tls) as response:
            assert response.headers["content-type"].startswith("text/plain; version=0.0.4")
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def total(brokers: list[Broker], series: str, path: str = "/metrics") -> float:
    pages = [scrape(broker, path) for broker in brokers]
    assert [status for status, _ in pages] == [200] * len(brokers), pages
    pattern = rf"(?m)^{re.escape(series)} (\S+)$"
    return sum(float(value) for _, page in pages for value in re.findall(pattern, page))


def fill(broker: Broker) -> pika.BlockingConnection:
    connection = pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp, heartbeat=0))
    channel = connection.channel()
    channel.confirm_delivery()
    channel.queue_declare(QUEUE, durable=True)
    for _ in range(3):
        channel.basic_publish("", QUEUE, b"x", pika.BasicProperties(delivery_mode=2))
    return connection


def test_it_is_off_by_default(tmp_path: Path) -> None:
    with Broker(tmp_path / "data") as broker:
        assert not {"prometheus", "prometheus_tls"} & broker.ports.keys()
        with pytest.raises(urllib.error.HTTPError, match="503"):
            api(broker, "health/checks/protocol-listener/http%2Fprometheus")
        assert "rabbitmq_prometheus" not in api(broker, "nodes")[0]["enabled_plugins"]


def test_it_serves_metrics_without_a_login_and_nothing_else(tmp_path: Path) -> None:
    with Broker(tmp_path / "data", LISTENER) as broker, fill(broker):
        nodes = list({broker, broker.active})
        eventually(lambda: total(nodes, "rabbitmq_queue_messages_ready") == 3)
        assert "quoted" not in scrape(broker.active, "/metrics/")[1]
        assert total(nodes, f"rabbitmq_queue_messages_ready{LABELS}", "/metrics/per-object") == 3
        for query, count in [
            ("family=queue_coarse_metrics", 3),
            ("family=queue_coarse_metrics&vhost=other&vhost=%2F", 3),
            ("family=queue_coarse_metrics&vhost=other", 0),
            ("family=queue_consumer_count", 0),
        ]:
            series = f"rabbitmq_detailed_queue_messages{LABELS}"
            assert total(nodes, series, f"/metrics/detailed?{query}") == count, query
        for path in ("/", "/api/overview", "/api/cluster", "/health/live", "/ws", "/metrics/x"):
            assert scrape(broker, path, "guest:guest")[0] == 404, path
        api(broker, "health/checks/protocol-listener/http%2Fprometheus")
        assert "rabbitmq_prometheus" in api(broker, "nodes")[0]["enabled_plugins"]


def test_per_object_metrics_replace_the_totals_only_there(tmp_path: Path) -> None:
    with Broker(tmp_path / "data", PER_OBJECT) as broker, fill(broker):
        page = scrape(broker.active, "/metrics")[1]
        assert f"\nrabbitmq_queue_messages_ready{LABELS} 3\n" in page
        assert "\nrabbitmq_queue_messages_ready " not in page
        assert "\nisthmus_ready 1\n" in page
        families = Counter(re.findall(r"(?m)^# TYPE (\S+)", page))
        assert [name for name, count in families.items() if count > 1] == []
        assert "quoted" not in broker.get("/metrics")[1]
        with pytest.raises(urllib.error.HTTPError, match="401"):
            broker.get("/metrics/per-object")


def test_path_tls_and_authentication(tmp_path: Path) -> None:
    certificates = tmp_path / "tls"
    command = [binary(), "certs", "dev", "--out", certificates]
    subprocess.run(command, check=True, capture_output=True)
    settings = LISTENER | {
        "listeners.prometheus_tls": "127.0.0.1:0",
        "tls.certificate": certificates / "server.pem",
        "tls.key": certificates / "server.key",
        "prometheus.path": "/my/stats",
        "prometheus.authentication": "true",
    }
    with Broker(tmp_path / "data", settings) as broker:
        for tag in ("monitoring", "management"):
            api(broker, f"users/{tag}", {"password": "secret", "tags": tag}, "PUT")
        eventually(lambda: scrape(broker, "/my/stats", "management:secret")[0] == 403)
        for tls in (None, ssl.create_default_context(cafile=certificates / "ca.pem")):
            for path in ("/my/stats", "/my/stats/", "/my/stats/per-object", "/my/stats/detailed"):
                logins = ("", "management:secret", "monitoring:secret")
                assert [scrape(broker, path, login, tls)[0] for login in logins] == [401, 403, 200]
            assert scrape(broker, "/my/stats", "monitoring:wrong", tls)[0] == 401
            assert scrape(broker, "/metrics", "monitoring:secret", tls)[0] == 404


@pytest.mark.parametrize(
    ("key", "value", "error"),
    [
        ("prometheus.path", "/{name}", "must begin with /"),
        ("listeners.prometheus_tls", "127.0.0.1:0", "needs tls.certificate"),
        ("listeners.anonymous_users", "prometheus=guest", "does not apply"),
        ("prometheus.return_per_object_metrics", "true", "prometheus.per_object_metrics"),
    ],
)
def test_unusable_settings_are_refused(tmp_path: Path, key: str, value: str, error: str) -> None:
    with pytest.raises(DidNotStart, match=error):
        Broker(tmp_path / "data", {key: value}).start()


def test_a_sum_over_all_nodes_counts_everything_once(tmp_path: Path) -> None:
    with Cluster(tmp_path, PER_OBJECT | STABLE_LEADER) as cluster:
        ready = f"rabbitmq_queue_messages_ready{LABELS}"

        def is_counted_once() -> bool:
            names = (ready, "rabbitmq_queues", "rabbitmq_connections", "isthmus_cluster_leader")
            return [total(cluster.running, name) for name in names] == [3, 1, 1, 1]

        with fill(cluster.standby()):
            eventually(is_counted_once)
        for change_leader in (cluster.transfer, lambda: cluster.kill(cluster.leader().number)):
            change_leader()
            eventually(lambda: all(node.is_ready() for node in cluster.running))
            with cluster.standby().connect():
                eventually(is_counted_once)
                assert total([cluster.leader()], ready) == 3


def test_a_stuck_stream_consumer_has_rabbitmqs_lag_metric(tmp_path: Path) -> None:
    with Broker(tmp_path / "data", LISTENER) as broker, fill(broker) as connection:
        channel = connection.channel()
        channel.queue_declare("s", durable=True, arguments={"x-queue-type": "stream"})
        channel.basic_qos(prefetch_count=1)
        channel.basic_consume("s", lambda *_: None)
        for _ in range(10):
            channel.basic_publish("", "s", b"x")
        lag, nodes = 'stream_consumer_max_offset_lag{vhost="/",queue="s"}', [broker.active]
        eventually(lambda: total(nodes, f"rabbitmq_{lag}", "/metrics/per-object") == 9)
        detailed = "/metrics/detailed?family=stream_consumer_metrics"
        assert total(nodes, f"rabbitmq_detailed_{lag}", detailed) == 9
