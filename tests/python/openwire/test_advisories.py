"""Advisories and statistics destinations. The Java scenarios also run against ActiveMQ."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pika
import pytest
from proton import Message

import rawopenwire as wire
from broker import Broker
from helpers import eventually
from java import ActiveMq, Java, scenarios
from mqttclient import Client as Mqtt
from rawamqp10 import connect
from rawstomp import Stomp
from test_mqtt import api, permit

ADVISORY = "/topic/ActiveMQ.Advisory."
STATISTICS = "/queue/ActiveMQ.Statistics."
END_OF_LIST = {"ActiveMQ.Statistics.Destination.List.End.With.Null": "true"}
SCENARIOS = scenarios("Advisories")


@pytest.fixture(scope="module")
def reference(classes: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ActiveMq]:
    with ActiveMq(classes, tmp_path_factory.mktemp("activemq"), "Advisories") as activemq:
        yield activemq


@pytest.mark.jms
@pytest.mark.timeout(120)
@pytest.mark.parametrize("scenario", SCENARIOS)
@pytest.mark.reference
def test_activemq(java: Java, reference: ActiveMq, scenario: str) -> None:
    java.run(scenario, reference.url)


@pytest.mark.jms
@pytest.mark.timeout(120)
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_isthmus(java: Java, isthmus: Broker, scenario: str) -> None:
    java.run(scenario, f"tcp://127.0.0.1:{isthmus.ports['any']}")


@pytest.mark.jms
@pytest.mark.timeout(120)
@pytest.mark.parametrize("version", [1, 2, 3, 4, 5, 6, 8, 10])
def test_data_structures_of_older_versions(java: Java, isthmus: Broker, version: int) -> None:
    url = f"tcp://127.0.0.1:{isthmus.ports['any']}?wireFormat.version={version}"
    for method in ("structuresDescribeConsumersAndProducers", "connectionsComeAndGo"):
        java.run(f"Advisories {method}", url)


def stomp(broker: Broker, user: str = "guest", **headers: str) -> Stomp:
    login = {"login": user, "passcode": "guest" if user == "guest" else "secret"}
    return Stomp(broker.ports["stomp"], **login, **headers)


def advisory(client: Stomp) -> tuple[str, str, dict[str, Any], dict[str, str]]:
    """The next advisory: its topic without the prefix, its class and fields, and its headers."""
    frame = client.read("MESSAGE")
    [(kind, fields)] = json.loads(frame.body).items()
    return frame.headers["destination"].removeprefix(ADVISORY), kind, fields, frame.headers


def declare(broker: Broker, *queues: str, vhost: str = "%2F") -> None:
    for queue in queues:
        api(broker, "PUT", f"queues/{vhost}/{queue}", {"durable": True})


def test_clients_of_other_protocols_count(own_isthmus: Broker) -> None:
    declare(own_isthmus, "jobs")
    with stomp(own_isthmus) as watcher:
        watcher.subscribe(f"{ADVISORY}Consumer.>,{ADVISORY}Producer.>")

        def expect(topic: str, kind: str, count: int) -> dict[str, Any]:
            found, its_kind, fields, headers = advisory(watcher)
            counts = [headers.get("consumerCount"), headers.get("producerCount")]
            assert (found, its_kind, str(count) in counts) == (topic, kind, True), headers
            return fields

        with pika.BlockingConnection(pika.ConnectionParameters(*own_isthmus.amqp)) as connection:
            connection.channel().basic_consume("jobs", print)
            expect("Consumer.Queue.jobs", "ConsumerInfo", 1)
        expect("Consumer.Queue.jobs", "RemoveInfo", 0)
        with Mqtt(own_isthmus.ports["mqtt"], client_id="sensor") as mqtt:
            mqtt.subscribe("news/#", 0)
            assert expect("Consumer.Topic.news.>", "ConsumerInfo", 1)["clientId"] == "sensor"
            mqtt.unsubscribe("news/#")
            expect("Consumer.Topic.news.>", "RemoveInfo", 0)
        with connect(own_isthmus.ports["amqp"]) as client:
            link = client.sender("jobs")
            expect("Producer.Queue.jobs", "ProducerInfo", 1)
            client.detach(link)
            expect("Producer.Queue.jobs", "RemoveInfo", 0)


def test_amqp10_subscribers_see_connections_without_client_ids(own_isthmus: Broker) -> None:
    permit(own_isthmus, "anna")
    with connect(own_isthmus.ports["amqp"]) as client:
        link = client.receiver("topic://ActiveMQ.Advisory.Connection", 10)
        assert client.receive(link).body["ConnectionInfo"]["userName"] == "guest"
        with stomp(own_isthmus, "anna"):
            info = client.receive(link).body["ConnectionInfo"]
        assert info["userName"] == "anna" and "secret" not in str(info)
        removed = client.receive(link).body["RemoveInfo"]["objectId"]
        assert removed == {"connectionId": info["connectionId"]}


def test_subscribers_see_only_what_they_may_read(own_isthmus: Broker) -> None:
    permit(own_isthmus, "anna", read=r"^(amq\.topic|anna\..*)$")
    permit(own_isthmus, "bert", read="^$")
    api(own_isthmus, "PUT", "vhosts/other", {})
    declare(own_isthmus, "anna.early", "hidden.early")
    with stomp(own_isthmus, "bert") as bert:
        bert.refused("SUBSCRIBE", destination=f"{ADVISORY}Queue", id="s")
    with stomp(own_isthmus, "anna") as anna, stomp(own_isthmus) as guest:
        anna.subscribe(f"{ADVISORY}>", selector="consumerCount IS NULL")
        first = [advisory(anna)[:3] for _ in range(3)]
        assert [topic for topic, *_ in first].count("Connection") == 2
        assert [f["destination"] for t, _, f in first if t == "Queue"] == ["queue://anna.early"]

        declare(own_isthmus, "hidden.late")
        declare(own_isthmus, "anna.elsewhere", vhost="other")
        guest.subscribe("/temp-queue/private")
        guest.request("SEND", b"x", destination="/queue/hidden.late", expiration=0)
        declare(own_isthmus, "anna.late")
        assert advisory(anna)[2]["destination"] == "queue://anna.late"

        rights = {"exchange": "amq.topic", "write": "", "read": r"^ActiveMQ\.Advisory\.Expired\."}
        api(own_isthmus, "PUT", "topic-permissions/%2F/anna", rights)
        declare(own_isthmus, "anna.unseen")
        guest.request("SEND", b"x", destination="/queue/anna.late", expiration=0, colour="red")
        topic, _, fields, _ = advisory(anna)
        assert (topic, fields["properties"]["colour"]) == ("Expired.Queue.anna.late", "red")


def test_advisories_are_apart_from_published_messages(own_isthmus: Broker) -> None:
    with stomp(own_isthmus) as watcher, stomp(own_isthmus) as everything:
        watcher.subscribe(f"{ADVISORY}Queue")
        everything.subscribe("/topic/#")
        with connect(own_isthmus.ports["amqp"]) as client:
            client.put("topic://ActiveMQ.Advisory.Queue", Message("forged"))
            declare(own_isthmus, "real")
            assert advisory(watcher)[2]["destination"] == "queue://real"
            client.put("topic://last", Message("last"))
        assert [everything.read("MESSAGE").body for _ in range(2)] == [b"forged", b"last"]
    refused = pytest.raises(wire.Refused, match="only the broker sends")
    with wire.OpenWire(own_isthmus.ports["any"]).login() as client, refused:
        client.send("topic://ActiveMQ.Advisory.Queue")


def test_a_slow_subscriber_has_a_bounded_backlog(own_isthmus: Broker) -> None:
    def queues() -> list[dict[str, Any]]:
        return list(api(own_isthmus, "GET", "queues")[1])

    def backlog() -> int:
        [name] = [each["name"] for each in queues() if each["name"].startswith("jms-subscription-")]
        return int(api(own_isthmus, "GET", f"queues/%2F/{name}")[1]["messages"])

    declare(own_isthmus, "brief")
    with connect(own_isthmus.ports["amqp"]) as slow, stomp(own_isthmus) as sender:
        slow.receiver("topic://ActiveMQ.Advisory.Expired.Queue.brief", 0)
        eventually(lambda: len(queues()) == 2)
        for _ in range(3):
            sender.write(b"SEND\ndestination:/queue/brief\nexpiration:0\n\n\0" * 4000)
            sender.request("SEND", destination="/topic/nowhere")
        eventually(lambda: backlog() >= 10_000)
        # The rest allows for one queue and two connections.
        assert backlog() <= 10_003


def test_a_long_replay_is_complete_each_time(own_isthmus: Broker) -> None:
    names = [f"q{number}" for number in range(3000)]
    queues = [{"name": name, "durable": True, "auto_delete": False} for name in names]
    api(own_isthmus, "POST", "definitions/%2F", {"queues": queues})
    for _ in range(2):
        with stomp(own_isthmus) as watcher:
            watcher.subscribe(f"{ADVISORY}Queue")
            replayed = [advisory(watcher)[2]["destination"] for _ in names]
            assert sorted(replayed) == sorted(f"queue://{name}" for name in names)
            api(own_isthmus, "DELETE", f"queues/%2F/{names.pop()}")
            assert advisory(watcher)[2]["operationType"] == 1


def test_a_refused_durable_subscription_leaves_no_queue(own_isthmus: Broker) -> None:
    with stomp(own_isthmus) as client:
        durable = {"id": "s", "durable": "true", "auto-delete": "false"}
        error = client.refused("SUBSCRIBE", destination=f"{ADVISORY}Queue", **durable)
    assert "cannot be durable" in error
    assert api(own_isthmus, "GET", "queues")[1] == []


def statistics(client: Stomp, name: str) -> list[dict[str, Any]]:
    """The replies up to the empty one."""
    client.send(
        "SEND", destination=STATISTICS + name, **{"reply-to": "/temp-queue/r"} | END_OF_LIST
    )
    return list(iter(lambda: json.loads(client.read("MESSAGE").body), {}))


def test_statistics_obey_permissions_and_create_no_queue(own_isthmus: Broker) -> None:
    permit(own_isthmus, "anna", read=r"^anna\.", configure="^$")
    with stomp(own_isthmus) as guest, stomp(own_isthmus, "anna") as anna:
        for queue in ("anna.jobs", "hidden", "hidden"):
            guest.request("SEND", b"12345", destination=f"/queue/{queue}")
        sizes = [
            (each["destinationName"], each["size"]) for each in statistics(guest, "Destination.>")
        ]
        assert sizes == [("queue://anna.jobs", 1), ("queue://hidden", 2)]
        [own] = statistics(anna, "Destination.>")
        assert (own["destinationName"], own["averageMessageSize"]) == ("queue://anna.jobs", 5)
        assert statistics(anna, "Destination.hidden") == []
        anna.send("SEND", destination=STATISTICS + "Broker", **{"reply-to": "/temp-queue/r"})
        assert json.loads(anna.read("MESSAGE").body)["size"] == 1
        assert "reply address" in str(guest.refused("SEND", destination=STATISTICS + "Broker"))
    names = [queue["name"] for queue in api(own_isthmus, "GET", "queues")[1]]
    assert not [name for name in names if name.startswith("ActiveMQ.")]
