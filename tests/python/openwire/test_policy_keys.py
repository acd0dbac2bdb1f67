"""Forwarding, dead-letter queues and virtual topics across protocols, and who may define them.

test_jms_policies.py compares them with ActiveMQ.
"""

import base64
import json
import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import boto3
import pika
import pytest

import interop
import rawopenwire as wire
from broker import Broker, binary
from helpers import eventually, get_all
from rawstomp import Stomp
from test_mqtt import api, permit


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with Broker(tmp_path_factory.mktemp("policy-keys") / "data") as broker:
        yield broker


def policy(pattern: str, definition: dict[str, Any], apply_to: str = "queues") -> dict[str, Any]:
    return {"pattern": pattern, "apply-to": apply_to, "definition": definition}


def as_user(broker: Broker, user: str, method: str, path: str, body: Any) -> tuple[int, Any]:
    url = f"http://127.0.0.1:{broker.ports['http']}/api/{path}"
    login = "Basic " + base64.b64encode(f"{user}:secret".encode()).decode()
    headers = {"authorization": login, "content-type": "application/json"}
    request = urllib.request.Request(url, json.dumps(body).encode(), headers, method=method)
    try:
        with urllib.request.urlopen(request, timeout=20) as response:
            return response.status, json.loads(response.read() or "null")
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)


def bodies(broker: Broker, queue: str) -> list[bytes]:
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        return get_all(connection.channel(), queue)


def test_publishers_of_every_protocol_are_forwarded(broker: Broker) -> None:
    targets = [{"queue": "copies"}, {"topic": "seen.here"}]
    api(broker, "PUT", "policies/%2F/t", policy(r"^sent\.", {"forward-to": targets}, "topics"))
    api(broker, "PUT", "policies/%2F/q", policy("^sent$", {"forward-to": targets}))
    api(broker, "PUT", "queues/%2F/sent", {"durable": True})
    sent = []
    with closing(interop.speaker(broker, "MQTT 5.0")) as subscriber:
        subscriber.listen("seen")
        for protocol in ("AMQP 0-9-1", "AMQP 1.0", "MQTT 3.1.1", "STOMP 1.2"):
            with closing(interop.speaker(broker, protocol)) as speaker:
                speaker.send("sent.there", [], protocol.encode())
            sent.append(protocol.encode())
        keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
        endpoint = f"http://127.0.0.1:{broker.ports['aws']}"
        with closing(boto3.client("sqs", "us-east-1", endpoint_url=endpoint, **keys)) as sqs:
            url = sqs.get_queue_url(QueueName="sent")["QueueUrl"]
            sqs.send_message(QueueUrl=url, MessageBody="SQS")
        sent.append(b"SQS")
        for body in sent:
            message = subscriber.receive()
            assert (message.address, message.body) == ("seen/here", body)
    assert (bodies(broker, "copies"), bodies(broker, "sent")) == (sent, [b"SQS"])


def test_the_route_and_the_cli_know_forwarding(broker: Broker) -> None:
    targets = [{"queue": "eu", "selector": "region = 'eu'"}]
    words = ["policies", "create", "r", "^routed$", f"forward-to={json.dumps(targets)}"]
    url = f"http://127.0.0.1:{broker.ports['http']}"
    subprocess.run([binary(), *words, "forward-mode=divert", "--url", url], check=True)
    api(broker, "PUT", "queues/%2F/routed", {"durable": True})
    for region, queues in (("eu", ["eu"]), ("us", ["routed"])):
        message = {"routing_key": "routed", "properties": {"headers": {"region": region}}}
        route = api(broker, "POST", "exchanges/%2F/amq.default/route", message)[1]
        assert (route["queues"], route["forwarding"][0]["policy"]) == (queues, "r")
    wrong = policy("^x$", {"forward-to": [{"queue": "a", "selector": "a ="}]})
    with pytest.raises(urllib.error.HTTPError, match="400"):
        api(broker, "PUT", "policies/%2F/wrong", wrong)


def test_a_dead_letter_queue_is_reported(own_isthmus: Broker) -> None:
    api(own_isthmus, "PUT", "policies/%2F/p", policy(".*", {"dead-letter-queue": "DLQ.{queue}"}))
    with wire.OpenWire(own_isthmus.ports["any"]).login() as client:
        client.send("q", wire.Message(b"poison"))
        client.consume("q")
        client.ack(client.receive(), wire.POISON)

    def findings() -> list[tuple[str, str]]:
        found = api(own_isthmus, "GET", "findings")[1]["findings"]
        return [(each["kind"], each["about"].get("name")) for each in found]

    eventually(lambda: len(api(own_isthmus, "GET", "queues")[1]) == 2)
    eventually(lambda: ("dead_letters", "DLQ.q") in findings(), 15)


def forward(**target: str) -> dict[str, Any]:
    return {"forward-to": [target]}


ALLOWED = [
    policy(r"^team\.", {"dead-letter-queue": "team.dead.{queue}"}),
    policy(r"^team\.", {"expiry-queue": "{queue}.expired"}),
    policy(r"^(team\.a|one)$", forward(queue="team.b")),
    policy(r"^team\.", forward(topic="team.b"), "topics"),
    policy(r"^team\.x\.team\.", {"virtual-topic-prefix": "team.*."}),
    policy(r"^team\.", {"max-length": 1_000_000}, "quorum_queues"),
]
REFUSED = [
    policy(r"^team\.", {"dead-letter-queue": "other"}),
    policy(r"^team\.", {"dead-letter-queue": "DLQ.{queue}"}),
    policy(r"^team\.", {"expiry-queue": "{destination}.expired"}),
    policy("^one$", {"dead-letter-queue": "{queue}.dead"}),
    policy(r"team\.", forward(queue="team.b")),
    policy("^one", forward(queue="team.b")),
    policy(r"^team\.a$|^other$", forward(queue="team.b")),
    policy(r"^team\.", forward(queue="other")),
    policy(r"^team\.", forward(topic="other")),
    policy("^other$", forward(queue="team.b"), "topics"),
    policy(r"^team\.", {"virtual-topic-prefix": "team.*."}),
]


def test_the_author_of_a_redirection_needs_permissions(own_isthmus: Broker) -> None:
    mine = r"^(team\..*|one|amq\.topic)$"
    permit(own_isthmus, "anna", write=mine, read=mine)
    topics = {"exchange": "amq.topic", "write": r"^team\.", "read": r"^team\."}
    api(own_isthmus, "PUT", "topic-permissions/%2F/anna", topics)
    api(own_isthmus, "PUT", "users/anna", {"password": "secret", "tags": "policymaker"})
    for each in ALLOWED + REFUSED:
        status, answer = as_user(own_isthmus, "anna", "PUT", "policies/%2F/p", each)
        assert (status in (201, 204)) == (each in ALLOWED), (each, answer)
        assert each in ALLOWED or answer["reason"].startswith("policy key '"), answer

    api(own_isthmus, "PUT", "users/anna", {"password": "secret", "tags": "administrator"})
    # An import drops the unknown key, and must still check the rest.
    hidden = policy("^other$", forward(queue="team.b") | {"unknown": 1})
    named = [each | {"vhost": "/", "name": f"i{n}"} for n, each in enumerate([ALLOWED[0], hidden])]
    _, answer = as_user(own_isthmus, "anna", "POST", "definitions", {"policies": named})
    assert [(each["object"]["name"], each["code"]) for each in answer["left_out"]] == [
        ("i1", "forbidden")
    ]
    assert [each["name"] for each in api(own_isthmus, "GET", "policies")[1]] == ["i0", "p"]

    new = {
        "vhosts": [{"name": "new"}],
        "permissions": [{"user": "anna", "vhost": "new", "configure": "", "write": ".*", "read": ".*"}],
        "policies": [policy(".*", forward(queue="all")) | {"vhost": "new", "name": "p"}],
    }
    assert as_user(own_isthmus, "anna", "POST", "definitions", new) == (204, None)


def test_a_virtual_topic_is_collected_for_those_who_may_read_it(broker: Broker) -> None:
    queues = [f"Consumer.{how}.VirtualTopic.secret" for how in ("api", "import", "send")]
    api(broker, "PUT", f"queues/%2F/{queues[0]}", {"durable": True})
    imported = {"vhost": "/", "name": queues[1], "durable": True}
    api(broker, "POST", "definitions", {"queues": [imported]})
    with wire.OpenWire(broker.ports["any"]).login() as client:
        client.send(queues[2], wire.Message(b"direct"))
        client.send("topic://VirtualTopic.secret", wire.Message(b"published"))
    permit(broker, "bert", read=r"^Consumer\.")
    api(broker, "PUT", "users/bert", {"password": "secret", "tags": "management"})
    for queue in queues:
        refused = pytest.raises(wire.Refused, match=r"collects the topic 'VirtualTopic\.secret'")
        with wire.OpenWire(broker.ports["any"]).login("bert") as client, refused:
            client.consume(queue)
        get = {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"}
        _, answer = as_user(broker, "bert", "POST", f"queues/%2F/{queue}/get", get)
        assert "collects the topic" in answer["reason"]
        assert bodies(broker, queue)[-1:] == [b"published"]


def test_a_creator_without_access_to_a_virtual_topic_collects_nothing(broker: Broker) -> None:
    permit(broker, "carl", read=r"^Consumer\.")
    declared, sent_to = (f"Consumer.{how}.VirtualTopic.pay" for how in ("declare", "send"))
    login = pika.PlainCredentials("carl", "secret")
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp, "/", login)) as connection:
        connection.channel().queue_declare(declared, durable=True)
    with wire.OpenWire(broker.ports["any"]).login("carl") as client:
        client.send(sent_to, wire.Message(b"deleted"))
        api(broker, "DELETE", f"queues/%2F/{sent_to}")
        client.send(sent_to, wire.Message(b"direct"))
    with wire.OpenWire(broker.ports["any"]).login() as client:
        client.send("topic://VirtualTopic.pay", wire.Message(b"secret"))
    assert (bodies(broker, declared), bodies(broker, sent_to)) == ([], [b"direct"])
    assert api(broker, "GET", f"queues/%2F/{sent_to}")[1]["arguments"] == {}


def test_a_jms_header_is_a_last_value_key(broker: Broker) -> None:
    api(broker, "PUT", "policies/%2F/lv", policy("^groups$", {"last-value-key": "JMSXGroupID"}))
    with Stomp(broker.ports["stomp"]) as client:
        for body in (b"a1", b"b1", b"a2"):
            group = body[:1].decode()
            client.request("SEND", body, destination="/queue/groups", JMSXGroupID=group)
    assert bodies(broker, "groups") == [b"b1", b"a2"]


def test_an_author_needs_only_the_names_of_a_wildcard(broker: Broker) -> None:
    own = r"^(orders|DLQ\.orders)(\.|$)"
    permit(broker, "dora", read=own, write=own)
    api(broker, "PUT", "users/dora", {"password": "secret", "tags": "policymaker"})
    definition = policy(r"^orders(\.|$)", {"dead-letter-queue": "DLQ.{queue}"})
    assert as_user(broker, "dora", "PUT", "policies/%2F/orders", definition)[0] == 201
