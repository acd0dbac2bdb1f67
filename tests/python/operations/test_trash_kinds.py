"""Streams, virtual hosts and what a limit cuts off return from the trash as they were."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pika
import pytest

from broker import Broker
from cluster import STABLE_LEADER, Cluster
from encrypted import connect
from faults import Shim
from helpers import eventually
from test_cli import Cli
from test_destructive_routes import COUNT, Host
from test_mqtt import api
from test_previews import fill
from test_trash import PERSISTENT, drain, kept

STREAM = {"x-queue-type": "stream"}
# Small enough that messages are in pages and segments, and not only in memory.
ON_DISK = {"storage.checkpoint_after_bytes": "1 MiB", "storage.segment_bytes": "1 MiB"}
BODIES = [b"%06d" % number + bytes(1000) for number in range(4000)]


def load(host: Host, queue: str, **arguments: str) -> None:
    with host.connect() as connection:
        channel = connection.channel()
        channel.queue_declare(queue, durable=True, arguments=arguments)
        for body in BODIES:
            channel.basic_publish("", queue, body, PERSISTENT)
        eventually(lambda: host.held("queue", queue) == len(BODIES), 60)


def read(host: Host, queue: str, count: int, **arguments: str) -> list[tuple[int | None, bytes]]:
    """The offsets, if it is a stream, and the bodies of the first messages."""
    with host.connect() as connection:
        channel, got = connection.channel(), []
        channel.basic_qos(prefetch_count=500)
        for method, properties, body in channel.consume(queue, arguments=arguments, inactivity_timeout=20):
            got.append(((properties.headers or {}).get("x-stream-offset"), body))
            channel.basic_ack(method.delivery_tag)
            if len(got) == count:
                return got
    return []


def read_stream(host: Host, stream: str, count: int) -> list[tuple[int | None, bytes]]:
    return read(host, stream, count, **{"x-stream-offset": "first"})


def test_a_stream_returns_with_its_offsets_after_a_crash(tmp_path: Path) -> None:
    with Broker(tmp_path / "data", ON_DISK) as broker:
        host = Host(broker, "shop")
        load(host, "events", **STREAM)
        host("POST", "bindings/{vhost}/e/amq.topic/q/events", {"routing_key": "#"})
        host("PUT", "streams/{vhost}/events/offsets/billing", {"to": 17})
        Cli(broker, tmp_path)("streams delete events --vhost shop")
        # Later checkpoints must keep the segments.
        load(host, "other")
        broker.kill()
        broker.start()
        said = Cli(broker, tmp_path)("trash restore events --vhost shop")
        assert said == f"restored stream events with {len(BODIES)} messages\n"
        host.publish("amq.topic", "new")
        broker.kill()
        broker.start()
        expected = list(enumerate([*BODIES, b"0", b"1", b"2"]))
        assert read_stream(host, "events", len(expected)) == expected
        assert [it["next_offset"] for it in host("GET", "streams/{vhost}/events/offsets")] == [17]


def test_a_stream_whose_name_is_in_use_needs_another(isthmus: Broker, name: str) -> None:
    host = Host(isthmus, name)
    host.stream()
    host("DELETE", "queues/{vhost}/events")
    host.stream()
    path = f"trash/{host.trash()[0]['id']}/restore"
    assert "another name" in host.ask("POST", path, {}).json["reason"]
    assert host("POST", path, {"to": "earlier"})["messages"] == COUNT
    assert read_stream(host, "earlier", COUNT) == [(0, b"0"), (1, b"1"), (2, b"2")]


def test_a_stream_is_copied_before_a_retention_cuts_it(tmp_path: Path) -> None:
    with Broker(tmp_path / "data", ON_DISK) as broker:
        host = Host(broker, "shop")
        load(host, "events", **STREAM)
        limit = {"pattern": "^events", "definition": {"max-length-bytes": 10_000}}
        host("PUT", "policies/{vhost}/limit", limit)
        eventually(lambda: host.held("stream", "events") < 20)
        load(host, "other")
        broker.restart()
        (item,) = host.trash()
        assert (item["kind"], item["operation"], item["messages"]) == ("stream", "limit", len(BODIES))
        path = f"trash/{item['id']}/restore"
        assert "needs a name" in host.ask("POST", path, {}).json["reason"]
        assert "has a retention" in host.ask("POST", path, {"to": "events.old"}).json["reason"]
        host("POST", path, {"to": "earlier"})
        assert read_stream(host, "earlier", len(BODIES)) == list(enumerate(BODIES))


@pytest.mark.parametrize("keys", ["max-length-bytes=0", "max-length=0"])
@pytest.mark.parametrize("mode", [1, 2])
def test_a_limit_keeps_only_the_messages_that_were_there(isthmus, tmp_path, name, keys, mode) -> None:
    cli, properties = Cli(isthmus, tmp_path), pika.BasicProperties(delivery_mode=mode)
    with connect(isthmus) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(name, durable=True)
        for body in b"a", b"b":
            channel.basic_publish("", name, body, properties)
        cli(f"policies create {name} ^{name}$ {keys} --yes")
        channel.basic_publish("", name, b"later", properties)
        eventually(lambda: channel.queue_declare(name, True).method.message_count == 0)
    assert kept(isthmus, name) == [2]
    cli(f"policies delete {name}")
    assert cli(f"trash restore {name}") == f"restored 2 messages to queue {name}\n"
    assert drain(isthmus, name) == [b"a", b"b"]


@pytest.mark.single_node("it sets the clock of one broker")
def test_a_shorter_retention_keeps_what_it_cuts_off(tmp_path: Path) -> None:
    broker = Broker(tmp_path / "data")
    shim = Shim(broker)
    with broker:
        host = Host(broker, "shop")
        host.queue("changed")
        host.queue("declared")
        host.data_stream()
        host("PUT", "data-streams/{vhost}/clicks/settings", {"retention_hours": 72})
        archive = {"ArchivePolicy": '{"MessageRetentionPeriod": 9}', "ContentBasedDeduplication": "true"}
        host("PUT", "topics/{vhost}/news.fifo", {"attributes": archive | {"FifoTopic": "true"}})
        for number in range(COUNT):
            host("POST", "topics/{vhost}/news.fifo/publish", {"message": str(number), "group_id": "g"})
        eventually(lambda: host.held("topic", "news.fifo") == COUNT)
        broker.stop()
        shim.set_clock(2 * 86_400)
        broker.start()
        host.publish("", "changed")
        retention = {"attributes": {"MessageRetentionPeriod": 3600}}
        refusal = host.ask("PUT", "queues/{vhost}/changed/settings?max-lost-messages=0", retention)
        assert refusal.status == 409 and f"{COUNT} messages" in refusal.json["reason"]
        host("PUT", "queues/{vhost}/changed/settings", retention)
        host("PUT", "queues/{vhost}/declared", retention)
        host("PUT", "data-streams/{vhost}/clicks/settings", {"retention_hours": 24})
        host("PUT", "topics/{vhost}/news.fifo", {"attributes": {"ArchivePolicy": "{}"}})
        eventually(lambda: [item["messages"] for item in host.trash()] == [COUNT] * 4)
        assert [host.held("queue", it) for it in ("changed", "declared")] == [COUNT, 0]
        for item in host.trash():
            to = {"to": f"earlier.{item['id']}"} if item["kind"] == "stream" else {}
            host("POST", f"trash/{item['id']}/restore", to)
            assert not to or len(read_stream(host, to["to"], COUNT)) == COUNT
        assert [host.held("queue", it) for it in ("changed", "declared")] == [2 * COUNT, COUNT]


@pytest.mark.heavy
def test_a_virtual_host_returns_whole_after_a_failover(tmp_path: Path) -> None:
    with Cluster(tmp_path, STABLE_LEADER | ON_DISK) as cluster:
        leader = cluster.leader()
        host = Host(cluster.standby(), "shop")
        load(host, "orders", **{"x-queue-type": "quorum"})
        load(host, "events", **STREAM)
        objects = [host.exchange(), host.bridge(), host.queue("purged")]
        host("PUT", "policies/{vhost}/limit", {"pattern": "^orders$", "definition": {"max-length": 5000}})
        host("DELETE", "queues/{vhost}/purged/contents")
        before = host("GET", "definitions")
        host("DELETE", "vhosts/{vhost}")
        cluster.kill(leader.number)
        cluster.leader(60)
        cluster.start_nodes(leader.number)
        cluster.wait_whole(60)
        host.broker = cluster.transfer(leader.number)
        assert [it["name"] for it in host("GET", "vhosts")] == ["/"]
        assert "amq.trash" not in str(host("GET", "definitions"))
        whole, purge = host.trash()
        assert (whole["kind"], whole["messages"]) == ("vhost", 2 * len(BODIES) + 2 * COUNT)
        assert "restore or create it" in host.ask("POST", f"trash/{purge['id']}/restore", {}).json["reason"]
        host.broker = cluster.standby()
        for item in whole, purge:
            assert host("POST", f"trash/{item['id']}/restore", {})["left_out"] == []
        assert host("GET", "definitions") == before
        host.broker = cluster.transfer()
        eventually(lambda: [host.held(*it) for it in objects] == [COUNT] * 3)
        assert [body for _, body in read(host, "orders", len(BODIES))] == BODIES
        assert read_stream(host, "events", len(BODIES)) == list(enumerate(BODIES))
        assert (host.trash(), host.losses()) == ([], [])


def test_messages_join_those_of_a_virtual_host_that_was_created_again(isthmus, name) -> None:
    Host(isthmus, name).queue()
    api(isthmus, "DELETE", f"vhosts/{name}")
    host = Host(isthmus, name)
    host.queue()
    restored = host("POST", f"trash/{host.trash()[0]['id']}/restore", {})
    assert restored["job"]["done"] == COUNT
    assert [body for _, body in read(host, "jobs", 2 * COUNT)] == [b"0", b"1", b"2"] * 2


def restart_with_a_non_durable_queue(broker: Broker) -> None:
    with connect(broker) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare("plain")
        channel.basic_publish("", "plain", bytes(2000))
    broker.restart()


def test_only_a_users_retention_ends_what_the_broker_has_put_there(tmp_path: Path) -> None:
    with Broker(tmp_path / "data", {"trash.bytes_max": "1 KiB"}) as broker:
        restart_with_a_non_durable_queue(broker)
        fill(broker, "jobs", 1)
        api(broker, "DELETE", "queues/%2F/jobs")
        eventually(lambda: "isthmus_trash_messages 2" in str(broker.get("/metrics")))
        assert [it["expires_at"] is None for it in api(broker, "GET", "trash")[1]] == [False, True]
        broker.settings["trash.retention"] = "1h"
        broker.restart()
        assert [it["expires_at"] - it["timestamp"] for it in api(broker, "GET", "trash")[1]] == [3_600_000] * 2
        broker.settings["trash.retention"] = "1s"
        broker.restart()
        eventually(lambda: api(broker, "GET", "trash")[1] == [])
        assert api(broker, "GET", "losses")[1] == []


@pytest.mark.heavy
def test_evicting_what_the_broker_has_put_there_is_a_loss(small_disk) -> None:
    disk = small_disk(400)
    with Broker(disk.path / "data", {"alarms.disk_free": "50 MiB"}) as broker:
        restart_with_a_non_durable_queue(broker)
        eventually(lambda: "isthmus_trash_messages 1" in str(broker.get("/metrics")))
        with disk.filled(leave_bytes=80 << 20):
            eventually(lambda: kept(broker, "plain") == [])
        (loss,) = api(broker, "GET", "losses")[1]
        assert (loss["name"], loss["reason"], loss["messages"]) == ("plain", "trash_evicted", 1)


@pytest.mark.heavy
def test_nothing_evicts_an_item_that_is_being_restored(small_disk) -> None:
    disk, count = small_disk(800), 200_000
    with Broker(disk.path / "data", {"alarms.disk_free": "50 MiB"}) as broker:
        host = Host(broker, "shop")
        with host.connect() as connection:
            channel = connection.channel()
            channel.queue_declare("jobs", durable=True)
            for _ in range(count):
                channel.basic_publish("", "jobs", b"x", PERSISTENT)
            eventually(lambda: host.held("queue", "jobs") == count, 60)
        host("DELETE", "queues/{vhost}/jobs?permanent=false")
        (item,) = host.trash()
        with ThreadPoolExecutor() as pool:
            restoring = pool.submit(host, "POST", f"trash/{item['id']}/restore", {})
            eventually(lambda: host.held("queue", "jobs") > 0)
            with disk.filled(leave_bytes=300 << 20):
                restoring.result()
                eventually(lambda: host.trash() == [], 60)
        eventually(lambda: host.held("queue", "jobs") == count)
