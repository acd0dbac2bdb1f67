"""Destinations as clients of ActiveMQ and Artemis write them."""

from collections.abc import Iterator

import pytest

from broker import Broker
from rawamqp10 import connect
from rawstomp import Stomp
from test_mqtt import api, permit


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    settings = {
        "stomp.split_at_commas": "true",
        "stomp.anycast_prefixes": "jms.queue.",
        "stomp.multicast_prefixes": "jms.topic.",
        "amqp.anycast_prefixes": "to:",
        "amqp.multicast_prefixes": "to:all:",
    }
    with Broker(tmp_path_factory.mktemp("dialects") / "data", settings) as started:
        permit(started, "app", configure="^$", read=r"^(jobs|missing|shop\.(a|b))$")
        yield started


def as_app(broker: Broker) -> Stomp:
    return Stomp(broker.ports["stomp"], login="app", passcode="secret")


def destination(client: Stomp) -> str:
    return str(client.read("MESSAGE").headers["destination"])


def test_prefixes_select_the_kind_and_are_removed(broker: Broker) -> None:
    with Stomp(broker.ports["stomp"]) as stomp, connect(broker.ports["amqp"]) as amqp:
        stomp.subscribe("jms.topic.news")
        amqp.put("to:all:news", "x")
        assert destination(stomp) == "/topic/news"
        stomp.request("SEND", b"y", destination="jms.queue.orders", content_length=1)
        assert amqp.bodies(amqp.receiver("to:orders")) == [b"y"]
        assert api(broker, "GET", "queues/%2F/orders")[0] == 200


def test_every_comma_separates_destinations(broker: Broker) -> None:
    with Stomp(broker.ports["stomp"]) as client:
        client.request("SEND", destination="/queue/a, b,a")
        client.subscribe("/queue/b,a")
        assert {destination(client), destination(client)} == {"/queue/a", "/queue/b"}
        client.request("SEND", b"last", destination="/queue/a")
        assert client.read("MESSAGE").body == b"last"


def test_an_existing_queue_needs_no_configure_permission(broker: Broker) -> None:
    for queue in ("jobs", "private"):
        body = {"durable": True, "arguments": {"x-max-priority": 9}}
        api(broker, "PUT", f"queues/%2F/{queue}", body)
    with as_app(broker) as client:
        client.request("SEND", destination="/queue/jobs")
    for command, to in ("SEND", "missing"), ("SUBSCRIBE", "missing"), ("SUBSCRIBE", "jobs,private"):
        with as_app(broker) as client:
            assert "Access refused" in client.refused(command, destination=f"/queue/{to}")
    with as_app(broker) as client:
        client.subscribe("/queue/jobs")
        assert destination(client) == "/queue/jobs"


def test_a_wildcard_follows_the_readable_queues(broker: Broker) -> None:
    with Stomp(broker.ports["stomp"]) as sender, as_app(broker) as client:
        sender.request("SEND", destination="/queue/shop.secret,shop.a")
        client.subscribe("/queue/shop.>", ack="client-individual")
        assert destination(client) == "/queue/shop.a"
        api(broker, "DELETE", "queues/%2F/shop.a")
        sender.request("SEND", destination="/queue/shop.a,shop.b")
        messages = [client.read("MESSAGE").headers for _ in range(2)]
        assert {each["destination"] for each in messages} == {"/queue/shop.a", "/queue/shop.b"}
        for each in messages:
            client.request("ACK", id=each["ack"])
        client.request("UNSUBSCRIBE", id="s")
        sender.request("SEND", b"later", destination="/queue/shop.b")
        client.request("DISCONNECT")
        assert not client.early
        sender.subscribe("/queue/shop.b")
        assert sender.read("MESSAGE").body == b"later"


def test_a_wildcard_leaves_subscriptions_alone(broker: Broker) -> None:
    with Stomp(broker.ports["stomp"]) as client:
        client.subscribe("/topic/t.tail", durable="true")
        client.request("UNSUBSCRIBE", id="s")
        client.request("SEND", destination="/topic/t.tail")
        client.subscribe("/queue/*.tail", id="wildcard")
        client.subscribe("/topic/t.tail", durable="true")
        assert client.read("MESSAGE").headers["subscription"] == "s"


@pytest.mark.parametrize(
    "arguments",
    [
        {"x-max-length-bytes": 1000, "x-overflow": "reject-publish"},
        {"x-internal-purpose": "federation"},
    ],
)
def test_a_wildcard_skips_the_buffers_of_links(
    broker: Broker, name: str, arguments: dict[str, object]
) -> None:
    api(broker, "PUT", f"queues/%2F/bridge.{name}", {"durable": True, "arguments": arguments})
    with Stomp(broker.ports["stomp"]) as client:
        client.request("SEND", destination=f"/amq/queue/bridge.{name}")
        client.subscribe("/queue/bridge.>", id="wildcard")
        client.subscribe(f"/amq/queue/bridge.{name}")
        assert client.read("MESSAGE").headers["subscription"] == "s"
