"""The trash keeps what is deleted indirectly, and a restore destroys nothing, whatever has changed since."""

import json
import re
import time
from pathlib import Path

import pytest

from broker import Broker
from cluster import STABLE_LEADER, Cluster
from helpers import eventually
from test_cli import Cli
from test_destructive_routes import COUNT, UNREACHABLE, Host, broker  # noqa: F401 (a fixture)
from test_mqtt import api
from test_trash_kinds import STREAM, read, read_stream

BODIES = [b"0", b"1", b"2"]
EXPIRES = {"pattern": "^jobs$", "definition": {"expires": 1000}}


@pytest.fixture
def host(broker: Broker, name: str) -> Host:  # noqa: F811
    return Host(broker, name)


@pytest.fixture
def cli(host: Host, tmp_path: Path):
    return lambda line, code=0: Cli(host.broker, tmp_path)(f"{line} --vhost {host.name}", code)


def trashed(host: Host) -> list[tuple[str, int]]:
    return sorted((item["kind"], item["messages"]) for item in host.trash())


def wait_gone(host: Host, queue: str, seconds: int = 20) -> None:
    eventually(lambda: host.ask("GET", f"queues/{{vhost}}/{queue}").status == 404, seconds)


def test_a_queue_that_a_new_expiry_deletes_is_kept(host, cli) -> None:
    host.queue()
    host("POST", "bindings/{vhost}/e/amq.topic/q/jobs", {"routing_key": "#"})
    host("PUT", "policies/{vhost}/unused?permanent=false", EXPIRES)
    eventually(lambda: trashed(host) == [("queue", COUNT)])
    assert [(it["operation"], it["user"]) for it in host.trash()] == [("delete", "guest")]
    assert "would expire again" in cli("trash restore jobs", 1)
    wait_gone(host, "jobs")
    host("DELETE", "policies/{vhost}/unused")
    assert cli("trash restore jobs") == f"restored queue jobs with {COUNT} messages\n"
    assert len(host("GET", "exchanges/{vhost}/amq.topic/bindings/source")) == 1


def test_a_queue_that_expires_after_a_later_use_is_not_kept(host) -> None:
    host.queue()
    with host.connect() as connection:
        connection.channel().basic_consume("jobs", lambda *_: None)
        host("PUT", "policies/{vhost}/unused", EXPIRES)
    wait_gone(host, "jobs")
    assert (host.trash(), host.losses()) == ([], [])


@pytest.mark.heavy
def test_a_new_expiry_uses_the_trash_after_a_failover(tmp_path: Path) -> None:
    with Cluster(tmp_path, STABLE_LEADER) as cluster:
        host = Host(cluster.standby(), "shop")
        host.queue()
        # Longer than a cut stays open by itself.
        host("PUT", "policies/{vhost}/unused", EXPIRES | {"definition": {"expires": 14_000}})
        cluster.kill(cluster.leader().number)
        host.broker = cluster.leader(60)
        eventually(lambda: trashed(host) == [("queue", COUNT)], 60)


@pytest.mark.parametrize("command", ["policies create limit ^jobs$ max-length=0", "definitions import FILE"])
def test_the_cli_cuts_off_messages_permanently(host, cli, tmp_path, command) -> None:
    host.queue()
    policy = {"name": "limit", "pattern": "^jobs$", "definition": {"max-length": 0}}
    (tmp_path / "FILE").write_text(json.dumps({"policies": [policy]}))
    cli(f"{command} --permanent")
    eventually(lambda: host.held("queue", "jobs") == 0)
    assert (host.trash(), host.losses()) == ([], [])


def queue_arn(host: Host, queue: str) -> str:
    topic = json.dumps(host("GET", "topics/{vhost}/news"))
    return re.search(r"arn:aws:sns:[^:]*:\d+:", topic)[0].replace("sns", "sqs") + queue


def subscribe_with_dead_letters(host: Host) -> str:
    """Returns the ID of a subscription with a backlog."""
    id = host.subscription()[1].removeprefix("news:")
    host("PUT", "queues/{vhost}/dead", {"durable": True})
    policy = json.dumps({"deadLetterTargetArn": queue_arn(host, "dead")})
    host("PUT", f"topics/{{vhost}}/news/subscriptions/{id}", {"attributes": {"RedrivePolicy": policy}})
    return id


def test_dead_letters_of_a_deleted_subscription_are_not_kept_twice(host, cli) -> None:
    cli(f"topics unsubscribe news {subscribe_with_dead_letters(host)}")
    eventually(lambda: host.held("queue", "dead") == COUNT)
    assert host.trash() == []


@pytest.mark.parametrize("kind", ["subscription", "topic"])
def test_a_backlog_without_its_dead_letter_queue_is_kept(host, cli, kind) -> None:
    id = subscribe_with_dead_letters(host)
    assert f"amq.sns.{id}" in cli("queues delete dead", 1)
    cli("queues delete dead --yes --permanent")
    cli("topics delete news" if kind == "topic" else f"topics unsubscribe news {id}")
    eventually(lambda: trashed(host) == [(kind, COUNT)])


def test_the_backlog_of_a_queue_subscriber_without_permission_is_kept(host, cli, tmp_path) -> None:
    host("PUT", "queues/{vhost}/inbox", {"durable": True})
    host("PUT", "topics/{vhost}/news", {})
    host("PUT", "users/{vhost}", {"password": "secret-secret", "tags": "management"})
    permissions, everything = "permissions/{vhost}/{vhost}", dict.fromkeys(["configure", "write", "read"], ".*")
    host("PUT", permissions, everything)
    subscribe = f"topics subscribe news sqs {queue_arn(host, 'inbox')} --vhost {host.name}"
    Cli(host.broker, tmp_path)(subscribe, ISTHMUS_USER=host.name, ISTHMUS_PASSWORD="secret-secret")
    host("DELETE", permissions)
    for number in range(COUNT):
        host("POST", "topics/{vhost}/news/publish", {"message": str(number)})
    eventually(lambda: host.held("topic", "news") == COUNT)
    cli("topics delete news")
    eventually(lambda: trashed(host) == [("topic", COUNT)])
    host("PUT", permissions, everything)
    cli("trash restore news")
    eventually(lambda: host.held("queue", "inbox") == COUNT, 30)


def test_a_subscription_waits_for_its_topic(host, cli) -> None:
    kind, name = host.subscription()
    cli(f"topics unsubscribe {name.replace(':', ' ')}")
    eventually(lambda: trashed(host) == [(kind, COUNT)])
    cli("topics delete news")
    assert not [it for it in host("GET", "losses?requested=true") if it["vhost"] == host.name]
    assert "its topic does not exist" in cli(f"trash restore {name}", 1)
    assert trashed(host) == [(kind, COUNT)]
    cli("topics create news")
    cli(f"trash restore {name}")
    eventually(lambda: host.held(kind, name) == COUNT)
    assert host.trash() == []


def test_the_archive_of_a_replaced_topic_becomes_a_stream(host, cli) -> None:
    attributes = {"ArchivePolicy": '{"MessageRetentionPeriod": 9}', "ContentBasedDeduplication": "true"}
    topic = {"attributes": attributes | {"FifoTopic": "true"}}
    host("PUT", "topics/{vhost}/news.fifo", topic)
    for number in range(COUNT):
        host("POST", "topics/{vhost}/news.fifo/publish", {"message": str(number), "group_id": "g"})
    eventually(lambda: host.held("topic", "news.fifo") == COUNT)
    host("DELETE", "vhosts/{vhost}")
    host("PUT", "vhosts/{vhost}")
    host("PUT", "topics/{vhost}/news.fifo", topic)
    assert "there is a new topic" in cli(f"trash restore {host.name}", 1)
    (archive,) = [item for item in host.trash() if item["kind"] == "stream"]
    cli(f"trash restore --id {archive['id']} --to earlier")
    assert len(read_stream(host, "earlier", COUNT)) == COUNT


@pytest.mark.parametrize("first", ["exchanges/{vhost}/later", "queues/{vhost}/due"])
def test_delayed_messages_wait_for_their_queue(host, cli, first) -> None:
    host.exchange()
    for path in first, "exchanges/{vhost}/later", "queues/{vhost}/due":
        host.ask("DELETE", path)
    said = cli("trash restore later", 1)
    assert "queue 'due', which was bound" in said and f"the trash still has {COUNT} messages" in said
    assert host.held("exchange", "later") == 0
    cli("trash restore due")
    assert cli("trash restore later") == f"restored exchange later with {COUNT} messages\n"
    assert len(host("GET", "exchanges/{vhost}/later/bindings/source")) == 1
    assert (host.held("exchange", "later"), host.trash()) == (COUNT, [])


def test_a_new_delayed_exchange_takes_the_old_messages_with_their_due_times(host, cli) -> None:
    delay_s = 6
    host.exchange(delay_ms=delay_s * 1000)
    due = time.monotonic() + delay_s
    host("DELETE", "exchanges/{vhost}/later")
    host.exchange()
    time.sleep(max(0, due - time.monotonic()))
    assert cli("trash restore later") == f"restored exchange later with {COUNT} messages\n"
    eventually(lambda: host.held("queue", "due") == COUNT, delay_s - 1)
    assert (host.held("exchange", "later"), host.trash()) == (COUNT, [])


def test_all_queues_join_a_virtual_host_that_was_created_again(host, cli) -> None:
    queues = [f"queue-{number}" for number in range(12)]
    for deletes in True, False:
        for queue in queues:
            host.queue(queue)
        host.queue("events", **STREAM)
        if deletes:
            host("DELETE", "vhosts/{vhost}")
            host("PUT", "vhosts/{vhost}")
    assert f"the trash still has {COUNT} messages" in cli(f"trash restore {host.name}", 1)
    (job,) = [it for it in host("GET", "jobs") if it["vhost"] == host.name]
    assert (job["state"], job["done"]) == ("done", 12 * COUNT)
    assert [body for _, body in read(host, queues[-1], 2 * COUNT)] == BODIES * 2
    assert trashed(host) == [("stream", COUNT)]


@pytest.mark.heavy
def test_the_restore_of_a_virtual_host_continues_after_a_crash(tmp_path: Path) -> None:
    queues, count = ["first", "second", "third"], 20_000
    with Broker(tmp_path / "data") as node:
        host = Host(node, "shop")
        with host.connect() as connection:
            channel = connection.channel()
            for queue in queues:
                host.queue(queue)
                for _ in range(count - COUNT):
                    channel.basic_publish("", queue, b"x")
            eventually(lambda: host.held("vhost", "") == 3 * count, 60)
        host("DELETE", "vhosts/{vhost}")
        host("PUT", "vhosts/{vhost}")
        for queue in queues:
            host.queue(queue, **{"x-queue-type": "quorum"})
        host("POST", f"trash/{host.trash()[0]['id']}/restore", {})
        node.kill()
        node.start()
        eventually(lambda: host.trash() == [], 120)
        eventually(lambda: [host.held("queue", it) for it in queues] == [count + COUNT] * 3)


def test_a_bridge_returns_with_its_buffer_in_another_virtual_host(host, cli) -> None:
    other = Host(host.broker, f"{host.name}-other")
    value = {"src-uri": f"amqp:///{other.name}", "src-exchange": "amq.topic", "src-exchange-key": "up"}
    host("PUT", "parameters/shovel/{vhost}/uplink", {"value": value | {"dest-uri": f"amqp://{UNREACHABLE}"}})
    eventually(lambda: other("GET", "exchanges/{vhost}/amq.topic/bindings/source"))
    other.publish("amq.topic", "up")
    cli("bridges delete uplink")
    eventually(lambda: trashed(host) == [("bridge", COUNT)])
    assert cli("trash restore uplink") == f"restored bridge uplink with {COUNT} messages\n"
    eventually(lambda: host.held("bridge", "uplink") == COUNT)


def test_the_buffer_in_another_virtual_host_outlives_that_of_its_bridge(host) -> None:
    other = Host(host.broker, f"{host.name}-other")
    value = {"src-uri": f"amqp:///{other.name}", "src-exchange": "amq.topic", "src-exchange-key": "up"}
    host("PUT", "parameters/shovel/{vhost}/uplink", {"value": value | {"dest-uri": f"amqp://{UNREACHABLE}"}})
    eventually(lambda: other("GET", "exchanges/{vhost}/amq.topic/bindings/source"))
    (binding,) = other("GET", "exchanges/{vhost}/amq.topic/bindings/source")
    other.publish("amq.topic", "up")
    host("DELETE", "vhosts/{vhost}")
    eventually(lambda: other("GET", "exchanges/{vhost}/amq.topic/bindings/source") == [])
    assert other.held("queue", binding["destination"]) == COUNT


def test_the_cli_deletes_retained_messages_only_on_request(host, tmp_path) -> None:
    host.queue()
    with host.device() as pump:
        pump.publish("status", b"on", retain=True)
    cli = Cli(host.broker, tmp_path)
    assert "1 retained message; add --yes" in cli(f"vhosts delete {host.name}", 1)
    assert api(host.broker, "GET", f"vhosts/{host.name}")[0] == 200
    cli(f"vhosts delete {host.name} --yes")
    assert trashed(host) == [("vhost", COUNT)]


def test_a_queue_waits_for_its_delayed_exchange(host, cli) -> None:
    host.exchange()
    host.queue("other")
    host("POST", "bindings/{vhost}/e/later/q/other", {"routing_key": "other"})
    host("DELETE", "queues/{vhost}/due")
    host("DELETE", "exchanges/{vhost}/later")
    assert "exchange 'later', to which it was bound, is in the trash" in cli("trash restore due", 1)
    assert "queue 'due', which was bound" in cli("trash restore later", 1)
    cli("trash restore due")
    cli("trash restore later")
    assert len(host("GET", "exchanges/{vhost}/later/bindings/source")) == 2
    assert (host.held("exchange", "later"), host.trash()) == (COUNT, [])


def test_a_restored_virtual_host_grants_nothing_to_a_newer_user(host, cli) -> None:
    replaced, kept = f"{host.name}-replaced", f"{host.name}-kept"
    for user in replaced, kept:
        host("PUT", f"users/{user}", {"password": "secret", "tags": ""})
        host("PUT", f"permissions/{{vhost}}/{user}", dict.fromkeys(("configure", "write", "read"), ".*"))
    host.vhost()
    host("DELETE", "vhosts/{vhost}")
    host("DELETE", f"users/{replaced}")
    host("PUT", f"users/{replaced}", {"password": "another", "tags": ""})
    (item,) = host.trash()
    (left_out,) = host("POST", f"trash/{item['id']}/restore", {})["left_out"]
    assert "an earlier user of this name" in left_out["reason"]
    assert [host.ask("GET", f"permissions/{{vhost}}/{it}").status for it in (replaced, kept)] == [404, 200]


def test_a_delivery_stream_stays_whole_until_its_successor_is_deleted(host, cli) -> None:
    host.delivery_stream()
    host("DELETE", "delivery-streams/{vhost}/logs")
    eventually(lambda: trashed(host) == [("delivery_stream", COUNT)])
    host.delivery_stream()
    assert "delete the new one, and repeat this restore" in cli("trash restore logs", 1)
    host("DELETE", "delivery-streams/{vhost}/logs?permanent=true")
    eventually(lambda: host.held("delivery_stream", "logs") == 0)
    cli("trash restore logs")
    assert (host.held("delivery_stream", "logs"), host.trash()) == (COUNT, [])


def test_the_same_password_keeps_its_hash(host) -> None:
    hashes = []
    for password in "secret", "secret", "another":
        host("PUT", f"users/{host.name}", {"password": password, "tags": ""})
        hashes.append(host("GET", f"users/{host.name}")["password_hash"])
    assert hashes[0] == hashes[1] != hashes[2]


def test_a_restored_topic_does_not_subscribe_an_endpoint_twice(host, cli) -> None:
    def subscribe() -> None:
        host("PUT", "topics/{vhost}/news", {})
        cli(f"topics subscribe news sqs {queue_arn(host, 'inbox')}")

    host.queue("inbox")
    host.subscription()
    subscribe()
    host("DELETE", "topics/{vhost}/news")
    eventually(lambda: trashed(host) == [("topic", COUNT)])
    subscribe()
    (item,) = host.trash()
    assert "its endpoint has a new subscription" in str(host("POST", f"trash/{item['id']}/restore", {}))
    assert sorted(it["protocol"] for it in host("GET", "topic-subscriptions/{vhost}")) == ["http", "sqs"]
