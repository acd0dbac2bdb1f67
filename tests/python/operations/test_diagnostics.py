"""Log levels at run time, and support bundles."""

import json
import socket
from pathlib import Path
from typing import Any

import pika
import pytest

from broker import Broker
from cluster import Cluster, words
from helpers import eventually
from node_cli import must
from test_audit_log import WITHIN_S, cli, names, wait_stored
from test_management import ask
from test_mqtt import api

SECRET = "planted-0123456789-abcdefghijklmnop"
# Nothing listens on port 1.
URL = f"http://127.0.0.1:1/{SECRET}?token={SECRET}"
AMQP_URL = f"amqp://{SECRET}:{SECRET}@127.0.0.1:1/{SECRET}"


def levels(broker: Broker) -> list[str | None]:
    response = ask(broker, "GET", "log-level")
    nodes = response.json if response.status == 200 else []
    return [node["log"] and node["log"]["level"] for node in nodes]


def bundle(broker: Broker, tmp_path: Path, *options: str) -> dict[str, Any]:
    file = tmp_path / "bundle.json"
    code, printed = cli(broker, "support-bundle", "--output", file, *options)
    assert code == 0, printed
    assert file.stat().st_mode & 0o077 == 0
    assert [line for line in file.read_text().splitlines() if "planted" in line] == []
    return json.loads(file.read_text())


def test_the_log_level_changes_and_expires(own_isthmus: Broker) -> None:
    broker = own_isthmus
    for body in {"level": "loud"}, {"level": ""}, {"level": "info", "duration_seconds": 0}:
        assert ask(broker, "PUT", "log-level", body).status == 400
    assert "no node '7'" in cli(broker, "log-level", "update", "debug", "--node", 7)[1]
    assert "DEBUG" not in broker.log()
    assert cli(broker, "log-level", "update", "debug")[0] == 0
    with socket.create_connection(("127.0.0.1", broker.ports["http"])) as client:
        client.sendall(b"\0\r\n\r\n")
        words(broker, "DEBUG", "HTTP connection ended")

    api(broker, "PUT", "log-level", {"level": "off"})
    assert ask(broker, "GET", "overview", user="nobody:x").status == 401
    api(broker, "PUT", "users/watcher", {"password": "x", "tags": "monitoring"})
    words(broker, 'name="watcher"')
    assert "login refused" not in broker.log()
    for method, path in ("DELETE", "log-level"), ("GET", "support-bundle"):
        assert ask(broker, method, path, user="watcher:x").status == 403

    api(broker, "PUT", "log-level", {"level": "isthmus_storage=debug"})
    assert set(levels(broker)) == {"info,isthmus_storage=debug"}
    assert "warn" in cli(broker, "log-level", "update", "warn", "--for", "1s")[1]
    eventually(lambda: set(levels(broker)) == {"info"}, WITHIN_S)
    assert names(broker)[-1].endswith(": warn for 1s")


def plant_secrets(broker: Broker) -> None:
    table = {"name": SECRET, SECRET: 1}
    shovel = {"src-uri": "amqp://", "src-queue": "orders", "dest-uri": AMQP_URL, "dest-queue": "q"}
    for path, body in {
        "users/app": {"password": SECRET, "tags": SECRET},
        "vhosts/v": {"description": SECRET, "tags": SECRET},
        "queues/%2F/orders": {"durable": True, "arguments": table | {"x-max-length": 7}},
        "global-parameters/cluster_tags": {"value": table},
        "parameters/shovel/%2F/out": {"value": shovel},
        "parameters/federation-upstream/%2F/up": {"value": {"uri": AMQP_URL}},
        "policies/%2F/p": {"pattern": "^orders$", "definition": {"federation-upstream": "up"}},
        "topics/%2F/uploads": {},
        "data-streams/%2F/clicks": {"shards": 1},
    }.items():
        response = ask(broker, "PUT", path, body)
        assert response.status < 300, (path, response.json)
    query = {"sql": f"SELECT '{SECRET}'", "owner": "guest", "paused": True}
    parameter = {"vhost": "/", "component": "query", "name": "q", "value": query}
    api(broker, "POST", "definitions", {"parameters": [parameter]})
    api(broker, "POST", "topics/%2F/uploads/subscriptions", {"protocol": "http", "endpoint": URL})
    record = {"partition_key": SECRET, "data": SECRET}
    api(broker, "POST", "data-streams/%2F/clicks/records", record)
    assert ask(broker, "GET", "overview", user=f"{SECRET}:{SECRET}").status == 401
    eventually(lambda: api(broker, "GET", "bridges/%2F/out")[1]["reason"], WITHIN_S)
    eventually(lambda: "error" in str(api(broker, "GET", "federation-links")), WITHIN_S)


def test_a_bundle_has_no_secrets_or_messages(tmp_path: Path) -> None:
    settings = {
        "limits.channels_max": 99,
        "amqp.anonymous_password": SECRET,
        "auth.http.user_path": URL,
        "aws.sns.push.fcm_token_url": f"http://127.0.0.1:1/{SECRET}",
        "aws.sns.targets": "127.0.0.1",
        "aws.sns.ports": "1",
        "traces.endpoint": f"http://127.0.0.1:1/{SECRET}",
        "traces.headers": f'{{ authorization = "{SECRET}" }}',
        "outgoing.proxy": f"http://user:{SECRET}@127.0.0.1:1",
        "bridges": f'[{{ name = "b", from = {{ queue = "in" }}, '
        f'to = {{ amqp = "{AMQP_URL}", queue = "q" }} }}]',
    }
    broker = Broker(tmp_path / "data", settings)
    broker.extra_env = {"ISTHMUS__AUTH__LDAP__ACCOUNT_PASSWORD": SECRET, "OTHER": SECRET}
    with broker:
        plant_secrets(broker)
        key = api(broker, "POST", "access-keys", {})[1]
        properties = {"connection_name": SECRET, "name": SECRET, "product": URL}
        parameters = pika.ConnectionParameters(*broker.amqp, client_properties=properties)
        with pika.BlockingConnection(parameters) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.basic_publish("", "orders", SECRET, pika.BasicProperties(headers=properties))
            for path in "refused-clients", "bridges", "federation-links", "queries", "vhosts":
                assert SECRET in str(api(broker, "GET", path)), path
            saved = bundle(broker, tmp_path, "--timeout", "1m")
        assert key["secret"] not in str(saved)
        assert saved["missing"] == {}
        parts = saved["parts"]
        assert parts["configuration"]["limits.channels_max"] == "99"
        assert parts["configuration"]["outgoing.proxy"] == "http://127.0.0.1:1"
        assert parts["health"]["status"] == "ready"
        assert "isthmus_ready 1" in parts["metrics"]
        queues = {queue["name"]: queue for queue in parts["queues"]["items"]}
        assert queues["orders"]["arguments"]["x-max-length"] == 7

    broker.ports["http"] = 1
    saved = bundle(broker, tmp_path, "--set", f"amqp.anonymous_password={SECRET}")
    assert set(saved["missing"]) == {"management_api", "health", "metrics"}
    assert saved["parts"]["local_configuration"]["amqp.anonymous_password"] == "[redacted]"


def test_a_bundle_needs_only_the_local_credential(own_isthmus: Broker, tmp_path: Path) -> None:
    must(own_isthmus, "users", "delete", "guest")
    must(own_isthmus, "support-bundle", "--output", tmp_path / "bundle.json")
    assert {"bridges", "clock"} <= json.loads((tmp_path / "bundle.json").read_text())["parts"].keys()


@pytest.mark.heavy
@pytest.mark.timeout(300)
def test_a_cluster_that_loses_its_nodes(tmp_path: Path) -> None:
    def change(node: Broker, *arguments: object) -> None:
        eventually(lambda: cli(node, "log-level", *arguments)[0] == 0, WITHIN_S)

    def is_audited(node: Broker) -> bool:
        # An election between a change and its entry loses the entry.
        change(node, "update", "warn")
        wait_stored(node)
        return bool(names(node))

    with Cluster(tmp_path, {"cluster.token": SECRET, "cluster.hold": "100ms"}) as cluster:
        standby = cluster.standby()
        eventually(lambda: is_audited(standby), WITHIN_S)
        change(standby, "reset", "--node", 2)
        eventually(lambda: levels(standby) == ["warn", "info", "warn"], WITHIN_S)
        eventually(lambda: bundle(standby, tmp_path)["missing"] == {}, WITHIN_S)

        cluster.leader().kill()
        leader = cluster.leader(WITHIN_S)
        [survivor] = [node for node in cluster.running if node is not leader]
        eventually(lambda: any(name.endswith(": warn") for name in names(survivor)), WITHIN_S)

        leader.kill()
        expected = "changed on 1 of 3 nodes"
        eventually(lambda: expected in cli(survivor, "log-level", "reset")[1], WITHIN_S)
        eventually(lambda: ask(survivor, "GET", "queues").status == 503, WITHIN_S)
        saved = bundle(survivor, tmp_path)
        assert "queues" in saved["missing"]
        assert saved["parts"]["configuration"]["cluster.node"] == str(survivor.number)
        assert {"health", "metrics"} <= set(saved["parts"])
