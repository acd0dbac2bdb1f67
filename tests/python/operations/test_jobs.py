"""Restores, moves and redrives across a restart or a change of leader."""

import subprocess
import time
from pathlib import Path

import pytest

from broker import Broker, binary
from cluster import STABLE_LEADER
from encrypted import connect
from faults import Shim, ShimmedCluster
from helpers import eventually
from test_cli import Cli
from test_management import ask
from test_mqtt import api
from test_trash import PERSISTENT, kept

COUNT = 3_000
BODIES = [b"%04d" % number for number in range(COUNT)]
# A job syncs once for 100 messages, so it then takes at least six seconds.
SLOW_SYNC_S = 0.2
slows_the_disk = pytest.mark.single_node("delays the syncs of one process")


def fill(broker: Broker, queue: str) -> None:
    with connect(broker) as connection:
        channel = connection.channel()
        channel.queue_declare(queue, durable=True)
        for body in BODIES:
            channel.basic_publish("", queue, body, PERSISTENT)
        eventually(lambda: channel.queue_declare(queue, True).method.message_count == COUNT)


def consume(broker: Broker, queue: str) -> list[bytes]:
    with connect(broker) as connection:
        channel = connection.channel()
        count = channel.queue_declare(queue, True).method.message_count
        deliveries = channel.consume(queue, auto_ack=True)
        return [next(deliveries)[2] for _ in range(count)]


def last_job(broker: Broker) -> dict:
    answer = ask(broker, "GET", "jobs")
    return answer.json[-1] if answer.status == 200 and answer.json else {}


def ended(broker: Broker) -> dict:
    eventually(lambda: "ended_at" in last_job(broker), 60)
    return last_job(broker)


def interruptions(broker: Broker) -> list[dict]:
    findings = api(broker, "GET", "findings")[1]["findings"]
    return [finding for finding in findings if finding["kind"] == "job_interrupted"]


def begin(cli: Cli, line: str) -> subprocess.Popen:
    command = [binary(), *line.split()]
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    return subprocess.Popen(command, env=cli.env, text=True, **pipes)


def wait_until_answered(broker: Broker, queue: str) -> None:
    """Waits until the job that fills `queue` is older than the two seconds that its request waits."""
    eventually(lambda: last_job(broker).get("to") == queue and last_job(broker)["done"] > 0, 60)
    time.sleep(2.2)
    assert last_job(broker)["state"] == "running"


@slows_the_disk
def test_a_restore_outlasts_a_crash_and_the_retention_of_the_trash(tmp_path: Path) -> None:
    broker = Broker(tmp_path / "data")
    shim = Shim(broker)
    with broker:
        fill(broker, "orders")
        api(broker, "DELETE", "queues/%2F/orders?permanent=false")
        (item,) = api(broker, "GET", "trash")[1]
        shim.delay(SLOW_SYNC_S)
        started = ask(broker, "POST", f"trash/{item['id']}/restore", {})
        assert started.status == 202
        broker.kill()
        shim.set_clock(2 * 3600)
        broker.start()
        again = ask(broker, "POST", f"trash/{item['id']}/restore", {})
        assert again.status == 412 and "already being restored" in again.json["reason"]
        time.sleep(1.5)
        shim.delay(0)
        job = ended(broker)
        assert (job["id"], job["state"], job["interrupted"]) == (started.json["job"]["id"], "done", True)
        assert (job["done"], job["done_to"]) == (COUNT, {"orders": COUNT})
        assert kept(broker, "orders") == [] and interruptions(broker) == []
        assert consume(broker, "orders") == BODIES
        entries = Cli(broker, tmp_path)("audit-log list --filter restored")
        assert f"restored {COUNT} messages of queue orders" in entries.replace(",", "")
        assert "guest" in entries


@slows_the_disk
def test_a_restore_that_cannot_continue_keeps_the_rest(tmp_path: Path) -> None:
    broker = Broker(tmp_path / "data")
    shim = Shim(broker)
    with broker:
        fill(broker, "orders")
        api(broker, "DELETE", "queues/%2F/orders/contents?permanent=false")
        limit = {"max-length": COUNT - 100, "overflow": "reject-publish"}
        api(broker, "PUT", "policies/%2F/limit", {"pattern": "^orders$", "definition": limit})
        (item,) = api(broker, "GET", "trash")[1]
        shim.delay(SLOW_SYNC_S)
        assert ask(broker, "POST", f"trash/{item['id']}/restore", {}).status == 202
        broker.stop()
        shim.delay(0)
        shim.set_clock(2 * 3600)
        broker.start()
        job = ended(broker)
        assert (job["state"], job["done"]) == ("failed", COUNT - 100)
        eventually(lambda: interruptions(broker))
        (finding,) = interruptions(broker)
        assert finding["about"]["name"] == "orders" and "is full" in finding["reason"]
        assert "isthmus trash restore" in finding["advice"]
        time.sleep(1.5)
        assert api(broker, "GET", "trash")[1][0]["expires_at"] == job["ended_at"] + 3_600_000
        first = consume(broker, "orders")
        Cli(broker, tmp_path)("trash restore orders")
        assert first + consume(broker, "orders") == BODIES
        eventually(lambda: not interruptions(broker))


@slows_the_disk
def test_jobs_keep_their_users_and_can_be_dismissed_after_a_restart(tmp_path: Path) -> None:
    def create_user() -> None:
        api(broker, "PUT", "users/operator", {"password": "secret-word", "tags": "management"})
        everything = dict.fromkeys(("configure", "write", "read"), ".*")
        api(broker, "PUT", "permissions/%2F/operator", everything)

    broker, login = Broker(tmp_path / "data"), "operator:secret-word"
    shim = Shim(broker)
    with broker:
        fill(broker, "orders")
        create_user()
        shim.delay(SLOW_SYNC_S)
        request = {"do": "delete", "all": True}
        act = "queues/%2F/orders/messages/act?permanent=true"
        started = ask(broker, "POST", act, request, user=login)
        path = f"jobs/{started.json['id']}"
        broker.kill()
        shim.delay(0)
        broker.start()
        job = ended(broker)
        assert (job["state"], job["interrupted"]) == ("failed", True)
        assert ask(broker, "GET", path, user=login).json == job
        assert 0 < len(consume(broker, "orders")) <= COUNT - job["done"]
        eventually(lambda: interruptions(broker))
        assert ask(broker, "DELETE", path, user=login).json["state"] == "stopped"
        eventually(lambda: not interruptions(broker))
        assert job["id"] not in str(api(broker, "GET", "definitions")[1])

        api(broker, "DELETE", "users/operator")
        create_user()
        broker.restart()
        assert ask(broker, "GET", path, user=login).status == 404
        assert last_job(broker)["state"] == "stopped"


@pytest.mark.heavy
def test_commands_wait_through_a_standby_while_the_leader_changes(tmp_path: Path) -> None:
    def slow_down(seconds: float) -> None:
        for shim in cluster.shims.values():
            shim.delay(seconds)

    with ShimmedCluster(tmp_path, STABLE_LEADER) as cluster:
        standby = cluster.standby()
        third, cli = cluster.standby(other_than=[standby]), Cli(standby, tmp_path)
        fill(standby, "orders")
        cli("queues delete orders --yes")
        slow_down(SLOW_SYNC_S)
        with begin(cli, "trash restore orders") as restore:
            wait_until_answered(standby, "orders")
            cluster.transfer(third.number)
            slow_down(0)
            output, errors = restore.communicate(timeout=60)
        assert restore.returncode == 0, errors
        assert output.replace(",", "") == f"restored queue orders with {COUNT} messages\n"
        assert last_job(standby)["interrupted"] and kept(standby, "orders") == []

        cli("queues create archive")
        slow_down(SLOW_SYNC_S)
        with begin(cli, "queues move orders --to archive") as move:
            wait_until_answered(standby, "archive")
            cluster.kill(cluster.leader().number)
            slow_down(0)
            output, errors = move.communicate(timeout=60)
        assert move.returncode == 1 and output.startswith("moved at least "), (output, errors)
        assert "a change of leader interrupted it" in errors and "repeat it" in errors
        eventually(lambda: interruptions(standby))
        assert interruptions(standby)[0]["title"] == "A move from queue orders is incomplete"
        cli("queues move orders --to archive")
        eventually(lambda: not interruptions(standby))
        assert consume(standby, "archive") == BODIES
