"""Selectors, late logins, browsers, deleted queues and groups, on Isthmus and on ActiveMQ."""

import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from broker import Broker
from cluster import Cluster
from java import ActiveMq, Java, scenarios
from test_mqtt import api

pytestmark = [pytest.mark.jms, pytest.mark.timeout(120)]

SCENARIOS = scenarios("Selectors", "Lifecycle")
SEED = int(os.environ.get("ISTHMUS_SEED", "1"))
SETTINGS = {"limits.handshake_timeout": "1s"}


def outlast() -> None:
    time.sleep(1.5)


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with Broker(tmp_path_factory.mktemp("lifecycle") / "data", SETTINGS) as broker:
        yield broker


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_isthmus(java: Java, broker: Broker, scenario: str) -> None:
    def delete(queue: str) -> int:
        return api(broker, "DELETE", f"queues/%2F/{queue}")[0]

    url = f"tcp://127.0.0.1:{broker.ports['any']}"
    java.run(scenario, url, seed=lambda: SEED, outlast=outlast, delete=delete)


@pytest.mark.parametrize("scenario", SCENARIOS)
@pytest.mark.reference
def test_activemq(java: Java, activemq: ActiveMq, scenario: str) -> None:
    java.run(scenario, activemq.url, seed=lambda: SEED, outlast=outlast, delete=lambda _: "by client")


def test_a_late_login_through_a_standby(java: Java, tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, SETTINGS)
    addresses = dict(enumerate((f"127.0.0.1:{port}" for port in cluster.ports.take(3)), 1))
    cluster.own_settings = {n: {"listeners.any": at} for n, at in addresses.items()}
    with cluster:
        url = f"tcp://{addresses[cluster.standby().number]}"
        java.run("Lifecycle aConnectionIsFirstUsedLongAfterItWasOpened", url, outlast=outlast)
