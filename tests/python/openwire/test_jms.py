"""ActiveMQ's Java client and Spring JMS, from Debian. The scenarios are in tests/clients/java."""

import os
import urllib.parse
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pika
import pytest

import jms_messages
from broker import Broker
from cluster import Cluster
from java import ActiveMq, Java, scenarios
from ports import Ports
from test_mqtt import api

pytestmark = [pytest.mark.jms, pytest.mark.timeout(120)]

SCENARIOS = scenarios("Messages", "Queues", "Topics", "DeadLetters", "Spring", "Xa", "Details")
ISTHMUS_ONLY = {
    # These use other protocols, users or the management API.
    "Messages bodiesComeBackFromAmqp",
    "Messages refusedLoginsSayWhy",
    "Messages deletingASubscriptionTellsItsConsumer",
    "Topics aSubscriptionStoresOnlyWhatItSelects",
    "Xa anOperatorCompletesAnAbandonedTransaction",
    # docs/guides/activemq-differences.md has the reasons.
    "Queues aFailedSendFailsItsTransaction",
    "Xa theFailoverTransportRepeatsNothing",
}
KILLS = int(os.environ.get("ISTHMUS_TEST_KILLS", "20"))
SEED = int(os.environ.get("ISTHMUS_SEED", "1"))


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory, certificates: Path) -> Iterator[Broker]:
    """A broker that keeps its ports through restarts."""
    ports = Ports()
    plain, tls = ports.take(2)
    settings = {
        "listeners.any": f"127.0.0.1:{plain}",
        "listeners.anys": f"127.0.0.1:{tls}",
        "listeners.amqps": "off",
        "listeners.https": "off",
        "tls.certificate": certificates / "server.pem",
        "tls.key": certificates / "server.key",
    }
    with Broker(tmp_path_factory.mktemp("jms") / "data", settings) as broker:
        yield broker
    ports.release()


def actions(broker: Broker) -> dict[str, Callable[..., object]]:
    def restart() -> None:
        broker.kill()
        broker.start()

    def delete(queue: str) -> None:
        api(broker, "DELETE", f"queues/%2F/{queue}")

    def relay(queue: str) -> str:
        with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
            channel = connection.channel()
            channel.queue_declare(queue, durable=True)
            channel.queue_declare(f"{queue}.back", durable=True)
            while (got := channel.basic_get(queue, auto_ack=True))[0]:
                channel.basic_publish("", f"{queue}.back", got[2], got[1])
        return f"{queue}.back"

    def commit() -> None:
        [prepared] = api(broker, "GET", "transactions")[1]
        xid = urllib.parse.quote(prepared["xid"])
        api(broker, "POST", f"transactions/%2F/guest/{xid}/commit", {})

    return {"restart": restart, "delete": delete, "relay": relay, "commit": commit}


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_scenario(java: Java, broker: Broker, scenario: str) -> None:
    java.run(scenario, f"tcp://127.0.0.1:{broker.ports['any']}", **actions(broker))


@pytest.mark.parametrize("scenario", [each for each in SCENARIOS if each not in ISTHMUS_ONLY])
@pytest.mark.reference
def test_activemq_agrees(java: Java, activemq: ActiveMq, scenario: str) -> None:
    java.run(scenario, activemq.url, restart=activemq.restart)


def run_generated(
    java: Java, method: str, url: str, queue: str, samples: list[jms_messages.Sample], folder: Path
) -> None:
    file = folder / "messages"
    file.write_text("".join(sample.line() for sample in samples))
    java.run(f"Generated {method}", url, queue=lambda: queue, file=lambda: file)


def test_generated_messages_reach_java_and_its_dead_letter_queue(
    java: Java, broker: Broker, activemq: ActiveMq, name: str, tmp_path: Path
) -> None:
    samples = jms_messages.generate(SEED, name)
    samples[0].properties["half \ud83d"] = ("string", "a name that is not valid Unicode")
    for url in (activemq.url, f"tcp://127.0.0.1:{broker.ports['any']}"):
        for method in ("produce", "consume"):
            run_generated(java, method, url, name, samples, tmp_path)


@pytest.mark.parametrize("route", ["direct", "dead-lettered"])
@pytest.mark.parametrize("protocol", ["AMQP 0-9-1", "AMQP 1.0", "MQTT 5.0", "STOMP 1.2", "SQS"])
def test_generated_messages_reach_other_protocols(
    java: Java, broker: Broker, protocol: str, route: str, name: str, tmp_path: Path
) -> None:
    dead = {"x-message-ttl": 0, "x-dead-letter-exchange": "amq.topic"}
    dead["x-dead-letter-routing-key"] = name
    api(broker, "PUT", f"queues/%2F/{name}.expiring", {"durable": True, "arguments": dead})
    api(broker, "PUT", f"queues/%2F/{name}", {"durable": True})
    api(broker, "POST", f"bindings/%2F/e/amq.topic/q/{name}", {"routing_key": name})
    samples = jms_messages.generate(SEED, name)[:: 1 if route == "direct" else 3]
    url = f"tcp://127.0.0.1:{broker.ports['any']}"
    to = f"topic://{name}" if route == "direct" else f"{name}.expiring"
    with closing(jms_messages.subscribe(broker, protocol, name)) as received:
        run_generated(java, "produce", url, to, samples, tmp_path)
        for sample in samples:
            sample.check(*next(received), is_mqtt=protocol == "MQTT 5.0")
    api(broker, "DELETE", f"queues/%2F/{name}")


def test_failover_over_tls(java: Java, broker: Broker, certificates: Path) -> None:
    url = f"failover:(ssl://localhost:{broker.ports['anys']})?maxReconnectDelay=100"
    java.run(
        "Failover overTlsWithATrustStore",
        url,
        authority=lambda: certificates / "ca.pem",
        **actions(broker),
    )


@pytest.mark.timeout(600)
def test_nothing_is_lost_while_leaders_are_killed(java: Java, tmp_path: Path) -> None:
    cluster = Cluster(tmp_path)
    addresses = [f"127.0.0.1:{port}" for port in cluster.ports.take(3)]
    cluster.own_settings = {n: {"listeners.any": at} for n, at in enumerate(addresses, 1)}
    kills = iter(range(KILLS))

    def kill() -> str:
        if next(kills, None) is None:
            return "done"
        cluster.kill(cluster.leader().number)
        cluster.leader()
        cluster.start_nodes()
        return "killed"

    with cluster:
        nodes = ",".join(f"tcp://{address}" for address in addresses)
        url = f"failover:({nodes})?maxReconnectDelay=100"
        java.run("Failover leadersAreKilledUnderLoad", url, kill=kill)
