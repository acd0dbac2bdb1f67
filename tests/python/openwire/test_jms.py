"""ActiveMQ's Java client and Spring JMS, from Debian. The scenarios are in tests/clients/java."""

import os
import re
import subprocess
import urllib.parse
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pika
import pytest

import jms_messages
from broker import Broker
from cluster import Cluster
from ports import Ports
from test_mqtt import api

pytestmark = [pytest.mark.jms, pytest.mark.timeout(120)]

SOURCES = Path(__file__).parents[2] / "clients" / "java"
JARS = [
    "activemq-broker",
    "activemq-client",
    "activemq-openwire-legacy",
    "geronimo-jms_1.1_spec",
    "hawtbuf",
    "slf4j-api",
    "slf4j-nop",
    "geronimo-j2ee-management-1.1-spec",
    "commons-logging",
    "spring3-jms",
    "spring3-core",
    "spring3-beans",
    "spring3-transaction",
    "spring3-context",
    "spring3-aop",
    "spring3-messaging",
]
QUICK_START = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
SCENARIOS = [
    f"{group} {method}"
    for group in ("Messages", "Queues", "Topics", "DeadLetters", "Spring", "Xa")
    for method in re.findall(r"public void (\w+)\(\)", (SOURCES / f"{group}.java").read_text())
]
KILLS = int(os.environ.get("ISTHMUS_TEST_KILLS", "20"))
SEED = int(os.environ.get("ISTHMUS_SEED", "1"))


class Java:
    """One JVM for all scenarios. It is replaced only after a scenario that hangs."""

    def __init__(self, classes: Path) -> None:
        self.path = ":".join([str(classes), *(f"/usr/share/java/{jar}.jar" for jar in JARS)])
        options = [*(f"-J{option}" for option in QUICK_START), "-proc:none", "-cp", self.path]
        subprocess.run(["javac", *options, "-d", classes, *SOURCES.glob("*.java")], check=True)
        self.process: subprocess.Popen[str] | None = None

    def run(self, scenario: str, url: str, **actions: Callable[..., object]) -> None:
        """Runs a scenario, and the actions that it asks for."""
        self.process = self.process or subprocess.Popen(
            ["java", *QUICK_START, "-cp", self.path, "Jms"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            bufsize=1,
        )
        try:
            print(scenario, url, file=self.process.stdin)
            while (line := self.process.stdout.readline()) not in ("ok\n", "failed\n", ""):
                print(line, end="")
                if line.startswith("ask "):
                    action, *arguments = line.split()[1:]
                    print(actions[action](*arguments), file=self.process.stdin)
        except BaseException:
            self.stop()
            raise
        assert line == "ok\n", scenario

    def stop(self) -> None:
        if self.process:
            self.process.kill()
            self.process.communicate()
        self.process = None


@pytest.fixture(scope="module")
def java(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Java]:
    java = Java(tmp_path_factory.mktemp("classes"))
    yield java
    java.stop()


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


@pytest.fixture(scope="module")
def activemq(java: Java, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The URL of an ActiveMQ, which ends with the JVM."""
    ports = Ports()
    url = f"tcp://127.0.0.1:{ports.take(1)[0]}"
    java.run("Reference start", url, directory=lambda: tmp_path_factory.mktemp("activemq"))
    yield url
    ports.release()


@pytest.mark.parametrize("scenario", [each for each in SCENARIOS if each.startswith("DeadLetters")])
def test_activemq_agrees(java: Java, activemq: str, scenario: str) -> None:
    java.run(scenario, activemq)


def run_generated(
    java: Java, method: str, url: str, queue: str, samples: list[jms_messages.Sample], folder: Path
) -> None:
    file = folder / "messages"
    file.write_text("".join(sample.line() for sample in samples))
    java.run(f"Generated {method}", url, queue=lambda: queue, file=lambda: file)


def test_generated_messages_reach_java_and_its_dead_letter_queue(
    java: Java, broker: Broker, activemq: str, name: str, tmp_path: Path
) -> None:
    samples = jms_messages.generate(SEED, name)
    samples[0].properties["half \ud83d"] = ("string", "a name that is not valid Unicode")
    for url in (activemq, f"tcp://127.0.0.1:{broker.ports['any']}"):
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
            sample.check(*next(received))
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
