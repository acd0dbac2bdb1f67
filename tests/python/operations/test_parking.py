"""The broker parks what it gives up on, and an operator finds, redrives or deletes it."""

import itertools
import json
from pathlib import Path

import pika
import pytest

from broker import Broker
from cluster import STABLE_LEADER, Cluster
from encrypted import connect
from helpers import eventually
from test_cli import Cli
from test_management import ask
from test_mqtt import api
from test_trash import drain

PERSISTENT = pika.BasicProperties(delivery_mode=2)


@pytest.fixture
def cli(isthmus: Broker, tmp_path: Path) -> Cli:
    return Cli(isthmus, tmp_path)


def reject(broker: Broker, queue: str, *bodies: bytes) -> None:
    """Rejects messages in a queue whose dead-letter exchange does not exist."""
    with connect(broker) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        arguments = {"x-dead-letter-exchange": f"{queue}.dlx"}
        channel.queue_declare(queue, durable=True, arguments=arguments)
        for body in bodies:
            channel.basic_publish("", queue, body, PERSISTENT)
            channel.basic_reject(channel.basic_get(queue)[0].delivery_tag, requeue=False)


def parked(broker: Broker, queue: str) -> int:
    return api(broker, "GET", f"queues/%2F/{queue}")[1].get("parked", {}).get("messages", 0)


def test_jobs_at_the_default_delivery_limit_are_parked_and_redriven(isthmus, cli, name) -> None:
    cli(f"queues create {name} --type quorum")
    cli(f"publish {name} job-{name}")
    with connect(isthmus) as connection:
        channel = connection.channel()
        for method, _, _ in itertools.islice(channel.consume(name), 21):
            channel.basic_nack(method.delivery_tag, requeue=True)
    eventually(lambda: parked(isthmus, name) == 1)
    assert f"1 in amq.parked.{name}" in cli(f"queues show {name}")
    assert "more than 20 times" in cli(f"find job-{name}")

    def kinds() -> list[str]:
        found = api(isthmus, "GET", f"findings?name=amq.parked.{name}")[1]["findings"]
        return [finding["kind"] for finding in found]

    eventually(lambda: kinds() == ["parked"])
    assert "amq.parked" not in json.dumps(api(isthmus, "GET", "definitions")[1])
    assert "moved 1 message" in cli(f"queues redrive amq.parked.{name}")
    assert drain(isthmus, name) == [f"job-{name}".encode()]
    eventually(lambda: kinds() == [])


def test_parked_messages_have_the_permissions_of_their_source(isthmus, name) -> None:
    reject(isthmus, name, b"secret")
    eventually(lambda: parked(isthmus, name) == 1)
    for user, pattern in (f"{name}-owner", f"^{name}$"), (f"{name}-other", r"^amq\."):
        api(isthmus, "PUT", f"users/{user}", {"password": "hush-hush", "tags": "management"})
        grant = dict.fromkeys(("configure", "write", "read"), pattern)
        api(isthmus, "PUT", f"permissions/%2F/{user}", grant)
    path = f"queues/%2F/amq.parked.{name}"
    [message] = ask(isthmus, "GET", f"{path}/messages", user=f"{name}-owner:hush-hush").json[
        "messages"
    ]
    assert f"exchange '{name}.dlx' does not exist" in message["error"]
    for method, suffix in ("GET", "/messages"), ("DELETE", "/contents"), ("DELETE", ""):
        refused = ask(isthmus, method, path + suffix, user=f"{name}-other:hush-hush")
        assert refused.status in (401, 403), (method, suffix)
    with connect(isthmus) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        with pytest.raises(pika.exceptions.UnroutableError):
            channel.basic_publish("", f"amq.parked.{name}", b"forged", mandatory=True)
        with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="belongs to the broker"):
            channel.queue_bind(f"amq.parked.{name}", "amq.fanout")
    assert parked(isthmus, name) == 1


def test_the_trash_keeps_the_parked_messages_of_a_deleted_queue(isthmus, cli, name) -> None:
    reject(isthmus, name, b"a", b"b")
    eventually(lambda: parked(isthmus, name) == 2)
    assert "not empty" in cli(f"queues delete {name} --if-empty", code=1)
    cli(f"queues delete {name}")
    assert ask(isthmus, "GET", f"queues/%2F/amq.parked.{name}").status == 404
    assert "with 2 messages" in cli(f"trash restore {name}")
    assert parked(isthmus, name) == 2
    cli(f"queues redrive amq.parked.{name}")
    assert drain(isthmus, name) == [b"a", b"b"]


def test_a_policy_asks_for_discarding(isthmus, cli, name) -> None:
    assert "park or discard" in cli(f"policies create {name} ^{name}$ undeliverable=drop", code=1)
    cli(f"policies create {name} ^{name}$ undeliverable=discard")
    reject(isthmus, name, b"a")
    assert drain(isthmus, name) == []
    assert ask(isthmus, "GET", f"queues/%2F/amq.parked.{name}").status == 404


@pytest.mark.heavy
def test_parked_messages_survive_a_failover(tmp_path: Path) -> None:
    with Cluster(tmp_path, STABLE_LEADER) as cluster:
        leader = cluster.leader()
        reject(cluster.standby(), "jobs", b"a", b"b")
        eventually(lambda: "\nisthmus_parked_messages 2\n" in leader.get("/metrics")[1])
        # Its confirm follows the commit of the moves.
        reject(leader, "other", b"c")
        cluster.kill(leader.number)
        leader = cluster.leader(60)
        act = {"do": "return", "all": True}
        assert api(leader, "POST", "queues/%2F/amq.parked.jobs/messages/act", act)[1]["done"] == 2
        assert drain(leader, "jobs") == [b"a", b"b"]


@pytest.mark.heavy
@pytest.mark.single_node("the nodes would share the small disk")
def test_only_the_source_is_refused_before_the_disk_alarm(small_disk) -> None:
    disk = small_disk(256)
    settings = {"alarms.disk_free": "64 MiB", "storage.reserve_bytes": "8 MiB"}
    with Broker(disk.path / "data", settings) as broker, connect(broker) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        arguments = {"x-message-ttl": 0, "x-dead-letter-exchange": "missing"}
        channel.queue_declare("jobs", durable=True, arguments=arguments)
        channel.queue_declare("other", durable=True)
        confirmed = 0
        with pytest.raises(pika.exceptions.NackError):
            while confirmed < 4096:
                channel.basic_publish("", "jobs", bytes(64 << 10), PERSISTENT)
                confirmed += 1
                connection.sleep(0.003)
        channel.basic_publish("", "other", b"accepted", PERSISTENT)
        assert 'isthmus_alarm{kind="disk"} 0' in broker.get("/metrics")[1]
        eventually(lambda: parked(broker, "jobs") == confirmed)
        assert api(broker, "GET", "queues/%2F/jobs")[1]["parked"]["refuses_publishers"]

        api(broker, "DELETE", "queues/%2F/amq.parked.jobs/contents?permanent=true")
        message = {"routing_key": "jobs", "payload": "again", "payload_encoding": "string"}
        publish = "exchanges/%2F/amq.default/publish"
        eventually(lambda: ask(broker, "POST", publish, message | {"properties": {}}).status == 200)
