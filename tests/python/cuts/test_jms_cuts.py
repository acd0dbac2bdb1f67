"""ActiveMQ's Java client over `failover:`. The applications are in tests/clients/java/cuts."""

import math
import os
import socket
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from cluster import Cluster
from cuts.frames import OpenWire
from cuts.ledger import Rule
from cuts.runner import TIMEOUT_S, Application, Scenario, check
from helpers import PATIENCE_S
from java import QUICK_START, SOURCES, Java
from production import PATIENT_TIMING

pytestmark = [pytest.mark.cuts, pytest.mark.jms, pytest.mark.timeout(TIMEOUT_S)]

USES_ACTIVEMQ = os.environ.get("ISTHMUS_CUTS_BROKER") == "activemq"
ACK, SEND = "client:MessageAck", "client:Message"


def consumer(*sample: str) -> Scenario:
    return Scenario(Rule.REDELIVERY, [f"before {ACK}#1", *sample], safe_after=ACK)


def once(*sample: str) -> Scenario:
    return Scenario(Rule.EXACTLY_ONCE, [*sample])


def around(request: str) -> list[str]:
    return [f"before client:{request}#1", f"before broker:{request}Response#1"]


SCENARIOS = {
    "Consumers.auto": consumer("before client:ConsumerInfo#2"),
    "Consumers.listener": consumer(),
    "Consumers.client": consumer(),
    "Consumers.dupsOk": consumer(),
    "Consumers.individual": consumer(),
    "Consumers.optimized": consumer(),
    "Consumers.prefetchZero": consumer(),
    "Consumers.durable": consumer("half-open broker:ConsumerInfoResponse#2"),
    "Consumers.durableDupsOk": consumer(),
    "Producers.sync": once(*around("ProducerInfo"), *around("Message")),
    "Producers.topic": once("half-open broker:MessageResponse#2"),
    "Producers.async": Scenario(Rule.AT_MOST_ONCE, [f"before {SEND}#1"], safe_after=SEND),
    "Producers.tracked": once(f"before {SEND}#3", "before broker:MessageResponse#3"),
    "Producers.trackedAsync": once("before broker:ProducerInfoResponse#2"),
    "Producers.transacted": Scenario(Rule.RETRY, around("Commit")),
    "LocalWorker.commit": once(*around("Commit")),
    "LocalWorker.rollback": once(*around("Rollback")),
    "LocalWorker.prefetchZero": once("before broker:MessageDispatch#2"),
    "LocalWorker.durable": once("before broker:CommitResponse#1"),
    "XaWorker.onePhase": once(*around("Commit")),
    "XaWorker.twoPhases": once(*around("End"), *around("Prepare"), *around("CommitPrepared")),
    "XaWorker.rollback": once(*around("Rollback")),
    "XaWorker.recover": once(*around("Recover")),
    "XaWorker.sendOnly": once(*around("Prepare"), *around("CommitPrepared")),
    "XaWorker.refusedSend": once(),
    # A new Bitronix pool would roll back the prepared transactions of parallel runs.
    "BitronixWorker.consumerCut": Scenario(Rule.EXACTLY_ONCE, around("Prepare"), threads=1),
    "BitronixWorker.producerCut": Scenario(Rule.EXACTLY_ONCE, around("Prepare"), threads=1),
}


@pytest.fixture(scope="module")
def jvm_port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    directory = tmp_path_factory.mktemp("cuts")
    jars = [f"/usr/share/java/{jar}.jar" for jar in ("btm", "geronimo-jta-1.2-spec")]
    path = ":".join([Java(directory).path, *jars])
    options = [*(f"-J{option}" for option in QUICK_START), "-proc:none", "-cp", path]
    subprocess.run(["javac", *options, "-d", directory, *SOURCES.glob("cuts/*.java")], check=True)
    command = ["java", *QUICK_START, f"-Dpatience={PATIENCE_S * 1000:.0f}", "-cp", path, "Run"]
    with subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE) as process:
        try:
            yield int(process.stdout.readline())
        finally:
            process.kill()


@pytest.fixture
def broker_port(request: pytest.FixtureRequest) -> int:
    if USES_ACTIVEMQ:
        return request.getfixturevalue("activemq").port
    return request.getfixturevalue("broker").ports["any"]


class Jms(Application):
    def __init__(self, broker_port: int, jvm_port: int, scenario: str) -> None:
        super().__init__(broker_port)
        self.reader = OpenWire()
        self.jvm_port = jvm_port
        self.group, self.method = scenario.split(".")

    def call(self, method: str, port: int) -> None:
        with socket.create_connection(("127.0.0.1", self.jvm_port)) as jvm:
            jvm.sendall(f"{self.name} {self.group} {method} {self.broker_port} {port}\n".encode())
            for line in jvm.makefile():
                if line == "done\n":
                    return
                self.ledger.record(*line.rstrip("\n").split(" ", 1))
        raise TimeoutError(f"{method} did not finish")

    def work(self, port: int) -> None:
        self.call(self.method, port)
        self.call("close", port)

    def audit(self) -> None:
        self.call("audit", self.broker_port)

    def is_client_bug(self, trace: list[str]) -> bool:
        # While disconnected, it discards acknowledgements and pulls, and can fail to notice.
        steps = [name for name in trace if name in ("client:Begin", ACK, "client:Commit")]
        if self.group == "LocalWorker" and steps[:2] == ["client:Begin", "client:Commit"]:
            return True
        return self.method == "prefetchZero" and not any("MessagePull" in name for name in trace)


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_cuts(broker_port: int, jvm_port: int, scenario: str, record_cuts: Callable) -> None:
    record_cuts(check(SCENARIOS[scenario], lambda: Jms(broker_port, jvm_port, scenario)))


def test_a_leader_transfer_repeats_no_tracked_message(jvm_port: int, tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, PATIENT_TIMING)
    ports = dict(enumerate(cluster.ports.take(3), 1))
    cluster.own_settings = {n: {"listeners.any": f"127.0.0.1:{at}"} for n, at in ports.items()}
    with cluster:
        port = ports[cluster.leader().number]
        producers = [Jms(port, jvm_port, f"Producers.tracked{mode}") for mode in ("", "Async")]
        for producer in producers:
            producer.call(producer.method, port)
        cluster.transfer()
        for producer in producers:
            for method in ("sendMore", "close", "audit"):
                producer.call(method, port)
            assert not list(producer.ledger.faults(Rule.EXACTLY_ONCE, math.inf)), producer.method
