"""Prefetch, exclusive consumers, expiry and slow subscribers. See also DeliveryPolicies.java."""

from collections.abc import Iterator
from pathlib import Path

import pytest

import rawopenwire as wire
from broker import Broker
from helpers import eventually
from java import ActiveMq, Java, scenarios
from rawstomp import Stomp
from test_jolokia import BROKER, jolokia
from test_mqtt import api

pytestmark = pytest.mark.timeout(120)

POLICIES = [
    ("queues", "one", {"consumer-prefetch": 1}),
    ("queues", "pulled", {"consumer-prefetch": 0}),
    ("queues", "strict", {"prefetch-extension": False}),
    ("queues", "exclusive", {"exclusive-consumers": True}),
    ("queues", "ranked", {"prioritized-messages": True}),
    ("queues", "scanned", {"expiry-scan-period": 100}),
    ("queues", "Consumer", {"virtual-topic-selector-aware": True}),
    ("topics", "slow", {"consumer-prefetch": 1, "durable-prefetch": 2, "pending-message-limit": 2}),
]


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with Broker(tmp_path_factory.mktemp("delivery") / "data") as broker:
        for apply_to, word, definition in POLICIES:
            policy = {"pattern": rf"^{word}\.", "apply-to": apply_to, "definition": definition}
            api(broker, "PUT", f"policies/%2F/{word}", policy)
        yield broker


@pytest.fixture(scope="module")
def reference(classes: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ActiveMq]:
    with ActiveMq(classes, tmp_path_factory.mktemp("activemq"), "DeliveryPolicies") as activemq:
        yield activemq


@pytest.mark.parametrize("scenario", scenarios("DeliveryPolicies"))
@pytest.mark.jms
def test_isthmus(java: Java, broker: Broker, scenario: str) -> None:
    java.run(scenario, f"tcp://127.0.0.1:{broker.ports['any']}")


@pytest.mark.parametrize("scenario", scenarios("DeliveryPolicies"))
@pytest.mark.jms
@pytest.mark.reference
def test_activemq_agrees(java: Java, reference: ActiveMq, scenario: str) -> None:
    java.run(scenario, reference.url)


def test_a_stomp_subscriber_has_the_prefetch_and_the_limit_of_its_topic(broker: Broker) -> None:
    with Stomp(broker.ports["stomp"]) as slow, Stomp(broker.ports["stomp"]) as sender:
        slow.subscribe("/topic/slow.stomp", id="s", ack="client")
        for body in b"a b c d e".split():
            sender.request("SEND", body, destination="/topic/slow.stomp")
        for body in b"a d e".split():
            message = slow.read("MESSAGE")
            assert message.body == body
            slow.send("ACK", id=message.headers["ack"])


def test_a_selector_sees_the_content_type_of_another_protocol(broker: Broker) -> None:
    with (
        Stomp(broker.ports["stomp"]) as sender,
        wire.OpenWire(broker.ports["any"]).login() as client,
    ):
        for media in ("image/png", "image/gif"):
            sender.request("SEND", b"x", destination="/queue/images", **{"content-type": media})
        client.consume("queue://images", selector="JMS_AMQP_ContentType = 'image/gif'")
        message = client.receive()
        assert message and message.properties == {"JMS_AMQP_ContentType": "image/gif"}


def test_a_subscription_to_an_advisory_that_never_fires_is_a_finding(broker: Broker) -> None:
    def titles() -> list[str]:
        found = api(broker, "GET", "findings")[1]["findings"]
        return [one["title"] for one in found if one["kind"] == "unsupported_advisory"]

    with Stomp(broker.ports["stomp"]) as client:
        for kind in ("Expired", "SlowConsumer"):
            client.subscribe(f"/topic/ActiveMQ.Advisory.{kind}.Topic.>", id=kind)
        eventually(
            lambda: titles() == ["A client subscribes to the unsupported advisory SlowConsumer"]
        )


def test_jolokia_shows_the_backlog_of_a_durable_subscription(broker: Broker) -> None:
    def backlogs(attribute: str) -> list[tuple[object, ...]]:
        listed = jolokia(broker, f"/read/{BROKER}/{attribute}")["value"]
        names = [
            one["objectName"] for one in listed if "=Durable(shop_1_audit)" in one["objectName"]
        ]
        beans = [jolokia(broker, body={"type": "read", "mbean": name})["value"] for name in names]
        keys = ("ClientId", "DestinationName", "Active", "PendingQueueSize", "DispatchedQueueSize")
        return [tuple(bean[key] for key in keys) for bean in beans]

    with wire.OpenWire(broker.ports["any"]).login(client_id="shop:1") as client:
        client.consume("topic://sales.>", durable="audit", prefetch=1)
        for _ in range(3):
            client.send("topic://sales.eu")
        assert backlogs("DurableTopicSubscribers") == [("shop:1", "sales.>", True, 2, 1)]
    eventually(
        lambda: backlogs("InactiveDurableTopicSubscribers") == [("shop:1", "sales.>", False, 3, 0)]
    )
    assert backlogs("DurableTopicSubscribers") == []


def test_a_durable_subscription_has_the_dead_letter_queue_of_its_topic(broker: Broker) -> None:
    def set_policy(name: str, pattern: str, apply_to: str, queue: str) -> None:
        definition = {"dead-letter-queue": queue, "dead-letter-non-persistent": True}
        policy = {"pattern": pattern, "apply-to": apply_to, "definition": definition}
        api(broker, "PUT", f"policies/%2F/{name}", policy)

    def refuse(client: wire.OpenWire, dead_letter_queue: str) -> None:
        client.send("topic://billing.eu")
        client.ack(client.receive(), wire.POISON)
        with wire.OpenWire(broker.ports["any"]).login() as reader:
            reader.consume(f"queue://{dead_letter_queue}")
            reader.ack(reader.receive())

    set_policy("accounts", "^jms-subscription-accounts:", "queues", "DLQ.accounts")
    with wire.OpenWire(broker.ports["any"]).login(client_id="accounts") as client:
        client.consume("topic://billing.eu", durable="bills")
        set_policy("billing", r"^billing\.", "topics", "DLQ.{destination}")
        refuse(client, "DLQ.billing.eu")
        shown = api(broker, "GET", "queues/%2F/jms-subscription-accounts:bills")[1]
        assert shown["effective_policy_definition"]["dead-letter-queue"] == "DLQ.{destination}"
        api(broker, "DELETE", "policies/%2F/billing")
        refuse(client, "DLQ.accounts")
