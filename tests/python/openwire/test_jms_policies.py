"""Policies against the activemq.xml that they stand for. The scenarios are in Policies.java."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from broker import Broker
from java import ActiveMq, Java, scenarios
from test_mqtt import api

pytestmark = [pytest.mark.jms, pytest.mark.timeout(120)]

ORDERS = [
    {"queue": "orders.all"},
    {"queue": "orders.big", "selector": "text LIKE 'big%'"},
    {"topic": "orders.seen"},
]
POLICIES = [
    ("queues", r"^own\.", {"dead-letter-queue": "DLQ.{queue}", "dead-letter-non-persistent": False}),
    ("queues", "^jms-subscription-", {"dead-letter-queue": "DLQ.Topic.{destination}"}),
    ("queues", r"^shared\.", {"dead-letter-queue": "DEAD", "dead-letter-expired": False}),
    (
        "queues",
        r"^retried\.",
        {
            "delayed-retry-poison": True,
            "delayed-retry-min": 1000,
            "delayed-retry-multiplier": 1.5,
            "delivery-limit": 2,
        },
    ),
    ("queues", r"^idle\.", {"expires-when-empty": 1000}),
    ("queues", r"^Group\.[^.]+\.events\.", {"virtual-topic-prefix": "Group.*."}),
    ("queues", "^orders$", {"forward-to": ORDERS, "forward-mode": "only"}),
    ("queues", "^chained$", {"forward-to": [{"topic": "news"}]}),
    ("topics", "^news$", {"forward-to": [{"queue": "news.archive"}], "forward-mode": "only"}),
]


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with Broker(tmp_path_factory.mktemp("policies") / "data") as broker:
        for number, (apply_to, pattern, definition) in enumerate(POLICIES):
            policy = {"pattern": pattern, "apply-to": apply_to, "definition": definition}
            api(broker, "PUT", f"policies/%2F/p{number}", policy)
        yield broker


@pytest.fixture(scope="module")
def reference(classes: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ActiveMq]:
    with ActiveMq(classes, tmp_path_factory.mktemp("activemq"), "Policies") as activemq:
        yield activemq


@pytest.mark.parametrize("scenario", scenarios("Policies"))
def test_isthmus(java: Java, broker: Broker, scenario: str) -> None:
    def exists(name: str) -> bool:
        return any(queue["name"] == name for queue in api(broker, "GET", "queues/%2F")[1])

    java.run(scenario, f"tcp://127.0.0.1:{broker.ports['any']}", exists=exists)


@pytest.mark.parametrize("scenario", scenarios("Policies"))
@pytest.mark.reference
def test_activemq_agrees(java: Java, reference: ActiveMq, scenario: str) -> None:
    def exists(name: str) -> bool:
        answers: list[str] = []
        reference.jvm.run(
            "Policies tellIfQueueExists", reference.url, queue=lambda: name, answer=answers.append
        )
        return answers == ["true"]

    java.run(scenario, reference.url, exists=exists)
