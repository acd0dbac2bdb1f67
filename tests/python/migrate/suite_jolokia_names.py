"""Durable subscriptions have ActiveMQ's MBean names, which monitoring tools are configured with."""

from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest

import rawopenwire as wire
from broker import Broker
from helpers import eventually
from old_activemq import OldActiveMq
from rabbitmq_api.survey import api

pytestmark = [
    pytest.mark.soak_only,
    pytest.mark.skipif(not OldActiveMq.is_installed(), reason=f"needs {OldActiveMq.package}"),
    pytest.mark.timeout(300),
]

BROKER = "jolokia/read/org.apache.activemq:type=Broker,brokerName=localhost"
TOPICS = {"audit": "sales.eu", "all of it": "sales.>", "a:b,c=d?*'\"": "*.eu", "é(1)": "a:b"}


def names(port: int, read: Callable[[str], list[dict[str, str]]]) -> list[list[str]]:
    """The names while the subscriptions are active, and afterwards."""

    def listed(attribute: str) -> list[str]:
        eventually(lambda: len(read(attribute)) == len(TOPICS), 60)
        return sorted(it["objectName"] for it in read(attribute))

    with ExitStack() as stack:
        for name, topic in TOPICS.items():
            client = stack.enter_context(wire.OpenWire(port).login(client_id=f"ID:{name}"))
            client.consume(f"topic://{topic}", durable=name)
        active = listed("DurableTopicSubscribers")
    return [active, listed("InactiveDurableTopicSubscribers")]


def test_durable_subscriptions_are_named_as_in_activemq(tmp_path: Path) -> None:
    with OldActiveMq(tmp_path / "old") as old, Broker(tmp_path / "data") as new:
        ours = names(new.ports["any"], lambda it: api(new.ports, "GET", f"{BROKER}/{it}")["value"])
        assert ours == names(old.port, old.read)
