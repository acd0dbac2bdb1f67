"""Three chained services move one at a time from each old broker to three nodes, under load."""

import contextlib
import itertools
import json
import os
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pika
import pytest

import mqttclient
import suite_move_activemq
import suite_move_mosquitto
import suite_move_rabbitmq
from chain import PATIENCE_S, QUEUES, Chain
from chain_aws import continue_to_aws
from chain_clients import Amqp, Client, Mqtt, Stomp
from cluster import Cluster
from moving import Commands
from old_activemq import OldActiveMq
from with_rabbitmq import RabbitMq

pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(3600)]

RATE = float(os.environ.get("ISTHMUS_CHAIN_RATE", "50"))

activemq, mosquitto, rabbitmq = (
    suite_move_activemq.old,
    suite_move_mosquitto.old,
    suite_move_rabbitmq.old,
)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path / "cluster", {"cluster.election_timeout": "5s"}) as nodes:
        yield nodes


class Migration:
    def __init__(self, cluster: Cluster, client: type[Client], listener: str, port: int) -> None:
        self.cluster, self.client, self.listener, self.old_port = cluster, client, listener, port
        self.chain, self.nodes = Chain(RATE), itertools.cycle(cluster.nodes.values())
        self.old = partial(client, port)

    def new(self, source: str | None) -> Client:
        port = next(self.nodes).ports.get(self.listener)
        if port is None:
            raise ConnectionError("the node is starting")
        return self.client(port, source)

    def migrate(self, *words: str, **options: object) -> str:
        return Commands(self.cluster.leader(PATIENCE_S).ports).migrate(*words, **options)

    def relocate(self, queue: str, command: str) -> None:
        """Moves the consumer of `queue` with a backlog, or rolls it back."""
        self.chain.consumers[queue].stop()
        self.chain.produce(2)
        self.chain.consumers[queue].start(self.new if command == "move" else self.old)
        self.migrate(command, queue)
        self.chain.flow()

    def wait_for_yes(self) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while True:
            try:
                return print(self.migrate("status", "--switch-off"))
            except AssertionError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(2)

    def run(self, source: list[str], password: str, crash_old: Callable[[], None]) -> None:
        with contextlib.closing(self.chain) as chain:
            for each in (*chain.consumers.values(), chain.producer):
                each.start(self.old)
            chain.flow()
            print(self.migrate("prepare", "--all", *source, password=password))
            # The service in the middle goes first: both its neighbours are at the old broker.
            self.relocate("payments", "move")
            with chain.outage():
                self.cluster.kill(self.cluster.leader(PATIENCE_S).number)
                chain.flow()
                self.cluster.heal()
            self.relocate("receipts", "move")
            with chain.outage():
                crash_old()
            self.relocate("payments", "rollback")
            chain.producer.stop()
            chain.producer.start(self.new)
            refusal = self.migrate("finish", "--all", status=1)
            print(refusal)
            assert "connected" in refusal
            for queue in ("orders", "shipments", "payments"):
                self.relocate(queue, "move")
            self.migrate("move", "--all")
            self.wait_for_yes()
            self.migrate("finish", "--all")
            assert json.loads(self.migrate("status", "--json")) == []
            chain.flow()
            chain.producer.stop()
            chain.settle()
            print(f"{chain.produced} messages, {chain.ledger.duplicates} duplicates around kills")


class TopicMigration(Migration):
    def relocate(self, queue: str, command: str) -> None:
        """With a session at both brokers, a subscriber would get the messages in flight twice."""
        port = self.old_port if command == "move" else self.cluster.leader().ports["mqtt"]
        with self.chain.paused():
            self.chain.consumers[queue].stop()
            with mqttclient.Client(port, client_id=queue):
                pass
            Commands(self.cluster.leader().ports).wait(
                "#", lambda move: move["state"] == "prepared" and move["last_moved_seconds"] != 0
            )
            self.chain.consumers[queue].start(self.new if command == "move" else self.old)
        self.chain.flow()


@pytest.mark.rabbitmq4
def test_from_rabbitmq_to_aws(rabbitmq: RabbitMq, cluster: Cluster, tmp_path: Path) -> None:
    for broker in (rabbitmq, cluster.leader()):
        with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
            channel = connection.channel()
            channel.exchange_declare("shop", "topic", durable=True)
            for queue, kind in zip(QUEUES, itertools.cycle(("classic", "quorum"))):
                channel.queue_declare(queue, durable=True, arguments={"x-queue-type": kind})
                channel.queue_bind(queue, "shop", f"{queue}.*")
    source = [
        "--from",
        f"amqp://guest@127.0.0.1:{rabbitmq.amqp_port}",
        "--management",
        rabbitmq.management,
    ]
    migration = Migration(cluster, Amqp, "amqp", rabbitmq.amqp_port)
    migration.run(source, "guest", partial(suite_move_rabbitmq.crash, rabbitmq))
    continue_to_aws(migration, tmp_path / "aws")


def test_from_activemq(activemq: OldActiveMq, cluster: Cluster) -> None:
    source = ["--from", activemq.url, "--management", activemq.jolokia.replace("//", "//admin@")]
    migration = Migration(cluster, Stomp, "any", activemq.stomp_port)
    migration.run(source, "admin", partial(suite_move_activemq.crash, activemq))


def test_from_mosquitto(mosquitto: suite_move_mosquitto.OldMosquitto, cluster: Cluster) -> None:
    migration = TopicMigration(cluster, Mqtt, "mqtt", mosquitto.ports["mqtt"])

    def crash() -> None:
        # Mosquitto loses what it confirms after its last save, also without a move.
        with migration.chain.paused():
            mosquitto.crash()

    migration.run(["--from", f"mqtt://127.0.0.1:{mosquitto.ports['mqtt']}"], "", crash)
