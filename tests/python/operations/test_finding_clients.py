"""Finding things: search, the filter of connections, MQTT clients, retained topics and selectors."""

import os
import subprocess
from contextlib import ExitStack
from urllib.parse import quote, urlencode

import boto3
import pika
import pytest

import rawamqp10
from broker import Broker, binary
from helpers import eventually
from mqttclient import Client
from rawopenwire import OpenWire
from rawstomp import Stomp
from test_management import ask

ALL = {"configure": ".*", "write": ".*", "read": ".*"}
HOOK = "https://robot:hunter2@hooks.invalid/needle"


def put(broker, path, body):
    answer = ask(broker, "PUT", path, body)
    assert answer.status in (201, 204), answer.json


def create_definitions(broker):
    put(broker, "vhosts/needle-vhost", {})
    put(broker, "permissions/needle-vhost/guest", ALL)
    put(broker, "users/needle-user", {"password": "secret", "tags": "management"})
    only_public = {"exchange": "amq.topic", "write": "^public", "read": "^public"}
    put(broker, "permissions/%2F/needle-user", ALL | {"configure": "^$"})
    put(broker, "topic-permissions/%2F/needle-user", only_public)
    for queue in "%2F/a-needle", "%2F/needle", "%2F/needles", "needle-vhost/needle-private":
        put(broker, f"queues/{queue}", {"durable": True})
    for queue in "from", "to", "selected":
        put(broker, f"queues/%2F/{queue}", {"durable": True})
    put(broker, "exchanges/%2F/needle-exchange", {"type": "topic"})
    put(broker, "policies/%2F/needle-policy", {"pattern": "^x", "definition": {"max-length": 1}})
    put(broker, "topics/%2F/needle-topic", {})
    hook = {"protocol": "https", "endpoint": HOOK}
    subscribed = ask(broker, "POST", "topics/%2F/needle-topic/subscriptions", hook)
    assert subscribed.status == 201, subscribed.json
    broker.subscription = subscribed.json
    key = {"id": "NEEDLEKEY", "secret": "a secret"}
    assert ask(broker, "POST", "access-keys", key).status == 201
    bridge = {"src-queue": "from", "dest-queue": "to"}
    put(broker, "parameters/shovel/%2F/needle-bridge", {"value": bridge})


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    """A broker with something of every kind."""
    settings = {"aws.sns.capture": "true"}
    with Broker(tmp_path_factory.mktemp("data") / "data", settings) as broker, ExitStack() as stack:
        create_definitions(broker)
        port = broker.ports["mqtt"]
        with Client(port, client_id="needle-offline", lasts_s=600) as offline:
            offline.subscribe("commands/+/reboot", 2, {"noLocal": True})
        will = {"topic": "gone/a.b", "payload": "bye"}
        online = stack.enter_context(Client(port, client_id="needle-online", will=will))
        online.subscribe("$share/pool/jobs/#", 1)
        online.subscribe("news", 0, {"retainAsPublished": True, "retainHandling": 2})
        stack.enter_context(Client(port, client_id="other", user="needle-user", password="secret"))
        online.publish("commands/7/reboot", b"now")
        online.publish("plant/needle/v1.2", b"x" * 1000, qos=2, retain=True)
        online.publish("public/1/temp", b"\xff\x00", retain=True)

        named = {"connection_name": "needle-app"}
        app = pika.ConnectionParameters(*broker.amqp, client_properties=named, heartbeat=0)
        stack.enter_context(pika.BlockingConnection(app))
        jms = stack.enter_context(rawamqp10.connect(broker.amqp[1], container_id="erp:1"))
        europe = rawamqp10.selector("region = 'eu'")
        jms.receiver("topic://prices", link={"name": "needle-durable"}, durable=2, filter=europe)
        jms.receiver("queue://selected", filter=rawamqp10.selector("size > 2"))
        stomp = stack.enter_context(Stomp(broker.ports["stomp"], **{"client-id": "till"}))
        stomp.subscribe("/queue/selected", selector="color = 'red'")
        eventually(lambda: ask(broker, "GET", "consumers/%2F?queue=from").json)
        yield broker


def search(broker, text, **options):
    answer = ask(broker, "GET", f"search?q={quote(text)}", **options)
    assert answer.status == 200, answer.json
    return {group["kind"]: [i["name"] for i in group["items"]] for group in answer.json["groups"]}


def rows(broker, path, user="guest:guest", **query):
    answer = ask(broker, "GET", f"{path}?{urlencode({'page': 1} | query)}", user=user)
    assert answer.status == 200, answer.json
    return answer.json["items"]


def column(broker, path, field, **query):
    return [row[field] for row in rows(broker, path, **query)]


def test_search_finds_every_kind_with_the_best_matches_first(broker):
    found = search(broker, "NEEDLE")
    assert next(iter(found)) == "queue"
    assert set(found.pop("connection")) == {"needle-app", "needle-online", "needle-bridge", "other"}
    assert found == {
        "queue": ["needle", "needles", "needle-private", "a-needle"],
        "exchange": ["needle-exchange"],
        "topic": ["needle-topic"],
        "subscription": ["https://hooks.invalid/needle"],
        "mqtt_client": ["needle-online", "needle-offline"],
        "bridge": ["needle-bridge"],
        "jms_subscription": ["needle-durable"],
        "retained_topic": ["plant/needle/v1.2"],
        "user": ["needle-user"],
        "access_key": ["NEEDLEKEY"],
        "vhost": ["needle-vhost"],
        "policy": ["needle-policy"],
    }
    for text in broker.subscription["id"], broker.subscription["arn"]:
        assert list(search(broker, text)) == ["subscription"]
    assert search(broker, "arn:aws:sqs:us-east-1:000000000000:needles") == {"queue": ["needles"]}
    assert search(broker, "hunter2") == {}
    for query in "q=", "q=a&limit=0", "q=" + "a" * 1025:
        assert ask(broker, "GET", f"search?{query}").status == 400


def test_search_shows_only_what_the_caller_may_see(broker):
    found = search(broker, "needle", user="needle-user:secret")
    assert found["queue"] == ["needle", "needles", "a-needle"]
    assert found["connection"] == ["other"]
    assert not {"user", "access_key", "vhost", "mqtt_client", "subscription"} & set(found)


def test_the_search_command(broker):
    environment = os.environ | {"ISTHMUS_URL": f"http://127.0.0.1:{broker.ports['http']}"}
    command = [binary(), "search", "needle", "--limit", "2"]
    lines = subprocess.check_output(command, env=environment, text=True).splitlines()
    assert lines[1].split() == ["queue", "/", "needle"]
    assert any(line.split()[:3] == ["mqtt_client", "/", "needle-offline"] for line in lines)
    assert "raise --limit" in lines[-1]


def test_connections_are_filtered_and_sorted_by_client(broker):
    for sort in "client", "recv_oct":
        for text, client in ("needle-ON", "needle-online"), ("needle-user", "other"):
            assert column(broker, "connections", "client", name=text, sort=sort) == [client]
    clients = column(broker, "connections", "client", sort="client", name="127.0.0.1")
    assert clients == sorted(clients)
    assert {"erp:1", "needle-app", "till"} <= set(clients)
    [app] = rows(broker, "connections", protocol="amqp091")
    assert rows(broker, "connections", name=f"^{app['name']}$", use_regex="true")[0]["client"] == (
        "needle-app"
    )
    bridge = rows(broker, "connections", protocol="bridge")[0]
    assert (bridge["client"], bridge["peer_host"]) == ("needle-bridge", "internal")
    assert ask(broker, "GET", f"connections/{bridge['name']}").json["type"] == "direct"


def test_aws_connections_show_their_sdk_and_bytes(broker):
    sqs = boto3.client(
        "sqs",
        endpoint_url=f"http://127.0.0.1:{broker.ports['aws']}",
        region_name="us-east-1",
        aws_access_key_id="test",
        aws_secret_access_key="test",
    )
    sqs.send_message(QueueUrl=sqs.get_queue_url(QueueName="to")["QueueUrl"], MessageBody="x" * 9000)
    eventually(lambda: rows(broker, "connections", protocol="sqs")[0]["recv_oct"] > 9000)
    [shown] = rows(broker, "connections", protocol="sqs")
    assert shown["client"].startswith("Boto3/")
    assert 0 < shown["send_oct"] < 9000
    sqs.close()


def test_consumers_show_their_selectors(broker):
    selectors = column(broker, "consumers/%2F", "selector", queue="selected", sort="selector")
    assert selectors == ["color = 'red'", "size > 2"]
    [jms] = column(broker, "connections", "name", name="erp:1")
    selectors = column(broker, "consumers", "selector", connection=jms, sort="selector")
    assert selectors == ["region = 'eu'", "size > 2"]
    assert ["selector" in row for row in rows(broker, "consumers", queue="from")] == [False]
    assert rows(broker, "consumers/%2F", queue="missing") == []
    [durable] = rows(broker, "jms/subscriptions", name="prices")
    expected = {"name": "needle-durable", "client_id": "erp:1", "selector": "region = 'eu'"}
    assert durable.items() >= (expected | {"topics": ["prices"], "consumers": 1}).items()


def test_mqtt_clients_with_their_sessions_and_subscriptions(broker):
    fields = "client_id", "connected", "persistent", "subscriptions", "messages"
    listed = rows(broker, "mqtt/clients", sort="client_id")
    assert [tuple(row[field] for field in fields) for row in listed] == [
        ("needle-offline", False, True, 1, 1),
        ("needle-online", True, False, 2, 0),
        ("other", True, False, 0, 0),
    ]
    assert listed[0]["ends_at"] - listed[0]["disconnected_at"] == 600_000
    assert listed[1]["will"]["topic"] == "gone/a.b"
    for query in {"having": "persistent"}, {"without": "connected"}, {"having": "messages"}:
        assert column(broker, "mqtt/clients/%2F", "client_id", **query) == ["needle-offline"]

    [stored] = rows(broker, "mqtt/clients/%2F/needle-offline/subscriptions")
    assert (stored["filter"], stored["qos"], stored["no_local"]) == ("commands/+/reboot", 2, True)
    shared, news = rows(broker, "mqtt/clients/%2F/needle-online/subscriptions", sort="filter")
    assert shared["shared"] == {"group": "pool", "queue": "mqtt-shared-pool/jobs/#"}
    assert (news["qos"], news["retain_as_published"], news["retain_handling"]) == (0, True, 2)

    user = "needle-user:secret"
    assert column(broker, "mqtt/clients", "client_id", user=user) == ["other"]
    for client in "needle-offline", "needle-online":
        assert ask(broker, "GET", f"mqtt/clients/%2F/{client}", user=user).status == 404


def test_retained_messages_under_their_topics(broker):
    for text, topics in [
        ("V1.2", ["plant/needle/v1.2"]),
        ("+/+/temp", ["public/1/temp"]),
        ("plant/#", ["plant/needle/v1.2"]),
        ("plant/+", []),
        ("a/#/b", []),
    ]:
        assert column(broker, "mqtt/retained", "topic", name=text, system="false") == topics
    large, binary_payload = rows(broker, "mqtt/retained/%2F", system="false")
    assert (large["qos"], large["payload_bytes"], large["payload"]) == (2, 1000, "x" * 200)
    assert (binary_payload["payload"], binary_payload["payload_encoding"]) == ("/wA=", "base64")
    path = "mqtt/retained/%2F/" + quote("plant/needle/v1.2", safe="")
    assert ask(broker, "GET", path).json["payload"] == "x" * 1000

    user = "needle-user:secret"
    assert column(broker, "mqtt/retained", "payload", user=user, system="false") == [None, "/wA="]
    for method in "GET", "DELETE":
        assert ask(broker, method, path, user=user).status in (401, 403)


def test_jms_subscriptions_are_sorted(own_isthmus):
    for name in "dbfeac":
        with OpenWire(own_isthmus.ports["any"]).login(client_id=name) as client:
            client.consume("topic://prices", durable=name)
    assert column(own_isthmus, "jms/subscriptions", "name") == list("abcdef")
