"""Purged and deleted queues can be restored from the trash."""

import json
import threading
from pathlib import Path

import boto3
import pika
import pytest

from broker import Broker
from cluster import STABLE_LEADER, Cluster
from encrypted import connect
from helpers import eventually
from test_cli import Cli
from test_management import ask
from test_mqtt import api
from test_previews import fill, ready

PERSISTENT = pika.BasicProperties(delivery_mode=2)


@pytest.fixture
def cli(isthmus: Broker, tmp_path: Path) -> Cli:
    return Cli(isthmus, tmp_path)


def kept(broker: Broker, queue: str) -> list[int]:
    return [item["messages"] for item in api(broker, "GET", "trash")[1] if item["queue"] == queue]


def drain(broker: Broker, queue: str) -> list[bytes]:
    with connect(broker) as connection:
        channel = connection.channel()
        return list(iter(lambda: channel.basic_get(queue, auto_ack=True)[2], None))


def test_a_purge_is_undone_behind_newer_messages(isthmus, cli, name) -> None:
    fill(isthmus, name, 250)
    code, screen = cli.on_terminal(f"queues purge {name}", "y")
    assert code == 0 and f"isthmus trash restore {name}" in screen, screen
    assert ready(cli, name) == 0 and kept(isthmus, name) == [250]
    assert "amq.trash" not in json.dumps(api(isthmus, "GET", "queues")[1])
    assert "amq.trash" not in json.dumps(api(isthmus, "GET", "definitions")[1])
    fill(isthmus, name, 1)
    assert cli(f"trash restore {name}") == f"restored 250 messages to queue {name}\n"
    assert drain(isthmus, name) == [b"%04d" % number for number in [0, *range(250)]]
    assert "is not in the trash" in cli(f"trash restore {name}", code=1)
    assert f"restored 250 messages of queue {name}" in cli(f"audit-log list --filter {name}")


def test_a_purge_of_no_messages_promises_no_restore(cli, name) -> None:
    cli(f"queues create {name}")
    cli(f"queues publish {name} later --delay 10m")
    screen = cli.on_terminal(f"queues purge {name}", "y")[1]
    assert "still has 1 unacknowledged or delayed" in screen and "trash restore" not in screen


def test_a_deleted_queue_returns_with_its_settings_and_unacknowledged_messages(
    isthmus, cli, name
) -> None:
    cli(f"queues create {name} --type quorum --argument x-max-length=9 --retention 2h")
    before = cli.json(f"queues show {name}")
    with connect(isthmus) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_bind(name, "amq.topic", f"{name}.#")
        for body in b"held", b"ready":
            channel.basic_publish("amq.topic", name, body, PERSISTENT)
        assert channel.basic_get(name)[2] == b"held"
        cli(f"queues delete {name}")
        assert cli(f"trash restore {name}") == f"restored queue {name} with 2 messages\n"
        channel.basic_publish("amq.topic", name, b"new", PERSISTENT)
        method = channel.basic_get(name)[0]
        assert (method.exchange, method.routing_key) == ("amq.topic", name)
    after = cli.json(f"queues show {name}")
    assert all(after[field] == before[field] for field in ("arguments", "attributes", "type"))
    eventually(lambda: ready(cli, name) == 3)
    assert drain(isthmus, name) == [b"held", b"ready", b"new"]


def test_a_restore_stops_at_the_length_limit_and_keeps_the_rest(isthmus, cli, name) -> None:
    fill(isthmus, name, 5)
    cli(f"queues purge {name}")
    cli(f"queues create {name}.small --argument x-max-length=2")
    assert "is full" in cli(f"trash restore {name} --to {name}.small", code=1)
    assert "does not exist" in cli(f"trash restore {name} --to {name}.missing", code=1)
    cli(f"queues create {name}.instant --argument x-message-ttl=0")
    assert "TTL of 0" in cli(f"trash restore {name} --to {name}.instant", code=1)
    assert "TTL of 0" in cli(f"queues move {name}.small --to {name}.instant", code=1)
    assert (ready(cli, f"{name}.small"), kept(isthmus, name)) == (2, [3])
    fill(isthmus, name, 1)
    cli(f"queues purge {name}")
    assert "--id" in cli(f"trash restore {name}", code=1)
    newest = next(item for item in cli.json("trash list") if item["queue"] == name)
    cli(f"trash delete --id {newest['id']}")
    cli(f"trash restore {name}")
    assert drain(isthmus, name) == [b"0002", b"0003", b"0004"]


def test_permanent_deletions_and_those_of_applications_keep_nothing(isthmus, cli, name) -> None:
    for command in "purge", "delete":
        fill(isthmus, name, 1)
        cli(f"queues {command} {name} --permanent")
    fill(isthmus, name, 1)
    with connect(isthmus) as connection:
        channel = connection.channel()
        channel.queue_purge(name)
        channel.queue_delete(name)
        channel.queue_declare(name, durable=True, arguments={"x-queue-type": "stream"})
        channel.queue_delete(name)
    assert kept(isthmus, name) == []


def test_only_administrators_with_permissions_reach_the_messages(isthmus, cli, name) -> None:
    fill(isthmus, name, 1)
    cli(f"queues delete {name}")
    item = next(item["id"] for item in cli.json("trash list") if item["queue"] == name)
    for tags, pattern in ("monitoring,policymaker", ".*"), ("administrator", "^other$"):
        api(isthmus, "PUT", f"users/{name}", {"password": name, "tags": tags})
        permissions = dict.fromkeys(("configure", "write", "read"), pattern)
        api(isthmus, "PUT", f"permissions/%2F/{name}", permissions)
        for verb in "restore", "delete":
            cli(f"trash {verb} {name} --user {name}", code=1, ISTHMUS_PASSWORD=name)
    hidden = f"amq.trash.{item}"
    assert ask(isthmus, "GET", f"queues/%2F/{hidden}").status == 404
    assert ask(isthmus, "GET", f"queues/%2F/{hidden}/messages").status >= 400
    with connect(isthmus) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        with pytest.raises(pika.exceptions.UnroutableError):
            channel.basic_publish("", hidden, b"", mandatory=True)
        with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="403"):
            channel.basic_get(hidden)
    assert kept(isthmus, name) == [1]


def test_sqs_clients_get_restored_messages_as_they_were(isthmus, cli, name) -> None:
    url = f"http://127.0.0.1:{isthmus.ports['aws']}"
    session = boto3.Session("test", "test", region_name="us-east-1")
    sqs, sns = (session.client(service, endpoint_url=url) for service in ("sqs", "sns"))
    queue = sqs.create_queue(QueueName=name.replace(".", "-"))["QueueUrl"]
    name = queue.rpartition("/")[2]
    arn = sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["QueueArn"])["Attributes"]
    topic = sns.create_topic(Name=name)["TopicArn"]
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=arn["QueueArn"])
    sent = sqs.send_message(QueueUrl=queue, MessageBody="direct")["MessageId"]
    sns.publish(TopicArn=topic, Message="notified")
    assert len(cli.json(f"find {sent} --queue {name}")["matches"]) == 1

    def received() -> list[tuple[str, str]]:
        found = sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=10, VisibilityTimeout=0)
        return [(message["MessageId"], message["Body"]) for message in found.get("Messages", [])]

    eventually(lambda: len(received()) == 2)
    before = received()
    cli(f"queues delete {name}")
    cli(f"trash restore {name}")
    assert received() == before and json.loads(before[1][1])["Message"] == "notified"
    sns.publish(TopicArn=topic, Message="later")
    eventually(lambda: len(received()) == 3)


def test_the_limits_apply(tmp_path) -> None:
    with Broker(tmp_path / "data", {"trash.bytes_max": "4 KiB"}) as broker:
        cli = Cli(broker, tmp_path)
        for queue, count in ("large", 600), ("first", 300), ("second", 300):
            fill(broker, queue, count)
            preview = api(broker, "GET", f"queues/%2F/{queue}/trash-preview?operation=purge")[1]
            assert preview["kept"] == (queue != "large"), preview
            cli(f"queues purge {queue}")
        eventually(lambda: "evicted" in cli("audit-log list --filter first"))
        assert [item["queue"] for item in cli.json("trash list")] == ["second"]
        cli("trash purge")
        fill(broker, "large", 600)
        assert "exceed trash.bytes_max" in cli.on_terminal("queues delete large", "y")[1]
        assert cli.json("trash list") == []


def test_items_expire(tmp_path) -> None:
    with Broker(tmp_path / "data", {"trash.retention": "3s"}) as broker:
        fill(broker, "jobs", 1)
        api(broker, "DELETE", "queues/%2F/jobs")
        eventually(lambda: kept(broker, "jobs") == [])
        assert 'isthmus_messages_discarded_total{reason="queue_deleted"} 1' in str(
            broker.get("/metrics")
        )


@pytest.mark.heavy
def test_the_trash_gives_way_before_the_disk_alarm(small_disk) -> None:
    disk = small_disk(800)
    with Broker(disk.path / "data", {"alarms.disk_free": "50 MiB"}) as broker:
        fill(broker, "jobs", 3)
        api(broker, "DELETE", "queues/%2F/jobs/contents")
        assert kept(broker, "jobs") == [3]
        (disk.path / "other").write_bytes(bytes(300 << 20))
        eventually(lambda: kept(broker, "jobs") == [])
        preview = api(broker, "GET", "queues/%2F/jobs/trash-preview?operation=purge")[1]
        assert preview["reason"] == "disk space is low"
        assert "disk alarm set" not in broker.log()


@pytest.mark.heavy
def test_a_restore_through_a_standby_survives_failovers(tmp_path: Path) -> None:
    count, settings = 20_000, STABLE_LEADER | {"storage.checkpoint_after_bytes": "4 MiB"}
    with Cluster(tmp_path, settings | {"storage.segment_bytes": "1 MiB"}) as cluster:
        leader = cluster.leader()
        bodies = [b"%06d" % number + bytes(number % 700) for number in range(count)]
        with connect(leader) as connection:
            channel = connection.channel()
            channel.queue_declare("jobs", durable=True)
            for body in bodies:
                channel.basic_publish("", "jobs", body, PERSISTENT)
            eventually(lambda: channel.queue_declare("jobs", True).method.message_count == count)
        eventually(lambda: ask(cluster.standby(), "DELETE", "queues/%2F/jobs").status == 204)
        cluster.kill(leader.number)
        survivor = cluster.leader(60)
        cluster.start_nodes(leader.number)
        cluster.wait_whole(60)
        (item,) = api(cluster.standby(), "GET", "trash")[1]
        assert item["messages"] == count
        path = f"trash/{item['id']}/restore"
        # The leader changes in the middle of the restore, and the next one continues it.
        restoring = threading.Thread(target=ask, args=(survivor, "POST", path, {}))
        restoring.start()
        eventually(lambda: kept(survivor, "jobs") != [count])
        cluster.transfer()
        restoring.join()
        leader = cluster.leader(60)
        eventually(lambda: kept(leader, "jobs") == [], 120)
        with connect(leader) as connection:
            deliveries = connection.channel().consume("jobs", auto_ack=True, inactivity_timeout=2)
            assert list(iter(lambda: next(deliveries)[2], None)) == bodies
