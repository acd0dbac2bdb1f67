"""Clients and findings while an HTTP backend or an OAuth 2.0 provider is down."""

import re
import time
from pathlib import Path
from typing import Any

import pytest
from pika.exceptions import AMQPConnectionError

from broker import Broker
from cluster import Cluster
from fleet import api
from helpers import channel_closes, connection_closes, eventually
from test_http_backend import Service, connect, decide
from test_users import Provider


def down(*_: object) -> tuple[int, str]:
    return 503, ""


def oauth2(service: Service) -> dict[str, str]:
    url = f"{service.url}/keys"
    return {"auth.oauth2.jwks_url": url, "auth.oauth2.resource_server_id": "isthmus"}


def backend_finding(broker: Broker, title: str = "") -> dict[str, Any] | None:
    findings = [each for each in api(broker, "findings")["findings"] if title in each["title"]]
    return next((each for each in findings if each["kind"] == "auth_backend"), None)


def test_only_permissions_in_use_outlast_an_outage(tmp_path: Path) -> None:
    with Service() as service, Broker(tmp_path, service.settings(cache="0s")) as broker:
        working, revoked = (connect(broker.ports["amqp"], "ann").channel() for _ in range(2))
        for channel in working, revoked:
            channel.confirm_delivery()
            channel.basic_publish("amq.topic", "a", b"m")
            channel.basic_publish("amq.direct", "a", b"m")
        service.decide = lambda *_: (200, "deny")
        with channel_closes(403):
            revoked.basic_publish("amq.direct", "a", b"m")
        service.decide = down
        for exchange in ["amq.topic", "amq.direct"] * 2:
            working.basic_publish(exchange, "a", b"m")
        with connection_closes(320):
            working.basic_publish("amq.topic", "new", b"m")
        channel = revoked.connection.channel()
        channel.confirm_delivery()
        with connection_closes(320):
            channel.basic_publish("amq.direct", "a", b"m")


def test_failing_backends_are_reported_until_they_recover(tmp_path: Path) -> None:
    provider = Provider(tmp_path)
    with Service() as service:
        service.decide = down
        settings = service.settings() | oauth2(service) | {
            "auth.backends": "internal,oauth2,http",
            "auth.oauth2.min_refresh_interval": "1s",
        }
        with Broker(tmp_path / "data", settings) as broker:
            failures = 0
            while str(finding := backend_finding(broker)).count("cannot verify logins") < 2:
                with pytest.raises(AMQPConnectionError, match="320"):
                    connect(broker.ports["amqp"], "ann", provider.token())
                failures += 1
                assert failures < 60
                time.sleep(0.5)
            assert finding["severity"] == "urgent" and "HTTP status 503" in finding["reason"]
            assert "failed_logins" not in str(api(broker, "findings"))
            page = str(broker.active.get("/metrics")[1])
            assert re.findall(r"auth_attempts_failed_total (\d+)", page) == [str(failures)]
            keys = 200, provider.jwks_file.read_text()
            service.decide = lambda path, asked: keys if path == "keys" else decide(path, asked)
            connect(broker.ports["amqp"], "ann").close()
            eventually(lambda: backend_finding(broker) is None)


@pytest.mark.heavy
def test_standbys_follow_a_key_rotation_and_report_failures(tmp_path: Path) -> None:
    provider = Provider(tmp_path)
    with Service() as service:
        service.decide = lambda *_: (200, provider.jwks_file.read_text())
        settings = oauth2(service) | {
            "auth.backends": "internal,oauth2",
            "auth.oauth2.min_refresh_interval": "1s",
        }
        with Cluster(tmp_path, settings) as cluster:

            def have_loaded(times: int) -> bool:
                loaded = "loaded the keys for access tokens"
                return all(node.log().count(loaded) >= times for node in cluster.running)

            eventually(lambda: have_loaded(1))
            provider = Provider(tmp_path, "two")
            connect(cluster.leader().amqp_port, "", provider.token()).close()
            eventually(lambda: have_loaded(2), 30)
            service.decide = down
            leader = cluster.transfer()
            connect(leader.amqp_port, "", provider.token()).close()

            cluster.standby().restart()
            title = "signing keys cannot be refreshed on node"
            eventually(lambda: backend_finding(leader, title), 60)
            finding = backend_finding(leader, title)
            assert finding["severity"] == "warning" and "503" in finding["reason"]
            service.decide = lambda *_: (200, provider.jwks_file.read_text())
            eventually(lambda: backend_finding(leader) is None, 30)
