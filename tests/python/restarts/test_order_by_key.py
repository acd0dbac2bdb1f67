"""Competing workers keep each key's order through requeues and a rolling restart."""

import os
import subprocess
import sys
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pika
import pytest
from celery import Celery

from cluster import STABLE_LEADER, Node
from fleet import api
from helpers import eventually
from java import QUICK_START, SOURCES, Java
from restarts.test_rolling_restarts import BalancedCluster, restart

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(300)]

KEYS = "abc"
PER_ROUND = 8
WITHIN_S = 90

Jobs = list[tuple[str, int]]


def keeps_order(
    cluster: BalancedCluster, workers: list[list[str]], send: Callable[[Node, Jobs], None]
) -> None:
    journal = cluster.directory / "journal"
    journal.touch()

    def done() -> Jobs:
        """Without repeats: a job runs again if a restart cuts off its acknowledgement."""
        lines = dict.fromkeys(journal.read_text().split("\n")[:-1])
        return [(key, int(number)) for key, number in map(str.split, lines)]

    def consumers() -> int:
        with cluster.leader().connect() as connection:
            return connection.channel().queue_declare("jobs", durable=True).method.consumer_count

    policy = {"pattern": "^jobs$", "definition": {"order-by-header": "customer"}}
    api(cluster.leader(), "policies/%2F/jobs", policy, "PUT")
    with ExitStack() as stack:
        log = stack.enter_context((cluster.directory / "workers.log").open("w"))
        for command in workers:
            environment = os.environ | {"JOURNAL": str(journal)}
            worker = subprocess.Popen(
                command, cwd=Path(__file__).parents[1], env=environment, stdout=log, stderr=log
            )
            stack.enter_context(worker)
            stack.callback(worker.kill)
        eventually(lambda: consumers() == 2, WITHIN_S)
        for at, node in enumerate(sorted(cluster.nodes.values(), key=cluster.leads)):
            numbers = range(at * PER_ROUND, (at + 1) * PER_ROUND)
            send(cluster.leader(), [(key, number) for key in KEYS for number in numbers])
            # The restart begins while the workers are busy with this round.
            eventually(lambda first=numbers[0]: any(n >= first for _, n in done()), WITHIN_S)
            restart(cluster, node)
        eventually(lambda: len(done()) == 3 * PER_ROUND * len(KEYS), WITHIN_S)
    for key in KEYS:
        assert [number for other, number in done() if other == key] == list(range(3 * PER_ROUND))


def test_celery_workers_with_late_acknowledgements(tmp_path: Path) -> None:
    def url(node: Node) -> str:
        return f"amqp://guest:guest@127.0.0.1:{node.amqp_port}//"

    def send(node: Node, jobs: Jobs) -> None:
        with Celery(broker=url(node), broker_transport_options={"confirm_publish": True}) as app:
            for key, number in jobs:
                app.send_task("work", [key, number], queue="jobs", headers={"customer": key})

    with BalancedCluster(tmp_path, STABLE_LEADER) as cluster:
        urls = ";".join(map(url, cluster.nodes.values()))
        worker = [sys.executable, "-m", "celery", "--app=restarts.ordered_tasks", f"--broker={urls}"]
        worker += ["worker", "--pool=solo", "--without-mingle", "--without-gossip"]
        keeps_order(cluster, [[*worker, f"--hostname={name}"] for name in ("one", "two")], send)


@pytest.mark.jms
def test_jms_consumers(tmp_path: Path) -> None:
    def send(node: Node, jobs: Jobs) -> None:
        with node.connect() as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            for key, number in jobs:
                headers = {"customer": key, "number": number}
                properties = pika.BasicProperties(delivery_mode=2, headers=headers)
                channel.basic_publish("", "jobs", b"job", properties)

    with BalancedCluster(tmp_path, STABLE_LEADER) as cluster:
        urls = ",".join(f"tcp://127.0.0.1:{node.ports['any']}" for node in cluster.nodes.values())
        source = SOURCES / "restarts" / "OrderedJobs.java"
        java = ["java", *QUICK_START, "-cp", Java(tmp_path).path, str(source)]
        keeps_order(cluster, [[*java, f"failover:({urls})?jms.checkForDuplicates=false"]], send)
