"""Wrong clocks expire nothing early and are reported, and log time can be corrected."""

import os
import subprocess
import time
from datetime import UTC, datetime
from pathlib import Path

import pika
import pytest

import wire
from broker import Broker, binary
from cluster import STABLE_LEADER, words
from distant import fails, replica_of, succeeds, wait_caught_up
from faults import Shim, ShimmedCluster
from helpers import eventually
from test_management import ask

DAY_S = 86_400
SKEW_S = 5 * DAY_S
WITHIN_S = 60

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(240, func_only=True)]


def connect(node: Broker) -> pika.BlockingConnection:
    eventually(lambda: ask(node, "GET", "queues").status == 200, WITHIN_S)
    return pika.BlockingConnection(pika.ConnectionParameters(*node.amqp))


def publish(node: Broker, queue: str, body: bytes, ttl_s: int = DAY_S) -> None:
    """The queue `events` is a stream."""
    arguments = {"x-queue-type": "stream"} if queue == "events" else {"x-message-ttl": ttl_s * 1000}
    with connect(node) as connection:
        channel = connection.channel()
        channel.queue_declare(queue, durable=True, arguments=arguments)
        channel.confirm_delivery()
        channel.basic_publish("", queue, body, pika.BasicProperties(delivery_mode=2))


def peek(node: Broker, queue: str) -> list[bytes]:
    with connect(node) as connection:
        channel = connection.channel()
        return list(iter(lambda: channel.basic_get(queue)[2], None))


def first_event_since(node: Broker, unix_s: int) -> bytes:
    with connect(node) as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=1)
        start = {"x-stream-offset": datetime.fromtimestamp(unix_s, UTC)}
        return next(channel.consume("events", arguments=start, inactivity_timeout=WITHIN_S))[2]


def days_ahead(unix_ms: int) -> int:
    return round((unix_ms / 1000 - time.time()) / DAY_S)


def log_days_ahead(node: Broker) -> int | None:
    response = ask(node, "GET", "clock")
    return days_ahead(response.json["log_time"]) if response.status == 200 else None


def wait_for_findings(node: Broker, *kinds: str) -> None:
    def found() -> set[str] | None:
        response = ask(node, "GET", "findings")
        if response.status != 200:
            return None
        return {one["kind"] for one in response.json["findings"]} & {
            "clock_skew",
            "log_time_offset",
        }

    eventually(lambda: found() == set(kinds), WITHIN_S)


def clock(node: Broker, *arguments: str, code: int = 0) -> str:
    command = [binary(), "clock", "--url", f"http://127.0.0.1:{node.ports['http']}", *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=WITHIN_S, check=False)
    assert done.returncode == code, done.stderr
    return done.stdout + done.stderr


def test_an_outlier_cannot_move_log_time(tmp_path: Path) -> None:
    with ShimmedCluster(tmp_path) as cluster:
        wrong = cluster.leader()
        stale = cluster.standby()
        third = next(node for node in cluster.running if node not in (wrong, stale))
        # With the longer log, only the outlier can win the election after the restart.
        stale.kill()
        publish(wrong, "orders", b"kept")
        cluster.kill(wrong.number, third.number)
        cluster.shims[wrong.number].set_clock(SKEW_S)
        cluster.start_nodes(wrong.number, stale.number)
        assert peek(cluster.leader(), "orders") == [b"kept"]
        assert log_days_ahead(wrong) == 0
        wait_for_findings(wrong, "clock_skew")
        assert "no majority" in clock(wrong, "correct", code=1)

        cluster.start_nodes()
        words(wrong, "clock differs from the majority's")
        assert "isthmus_cluster_clock_offset_seconds{" in wrong.get("/metrics")[1]
        cluster.shims[wrong.number].set_clock(0)
        words(wrong, "clock agrees with the majority's again")
        wait_for_findings(third)
        assert "clock offset" in clock(cluster.wait_whole())
        assert peek(cluster.leader(), "orders") == [b"kept"]


def test_a_survivor_does_not_recover_with_a_wrong_clock(tmp_path: Path) -> None:
    with ShimmedCluster(tmp_path) as cluster:
        leader, survivor = cluster.leader(), cluster.standby()
        cluster.shims[survivor.number].set_clock(SKEW_S)
        words(survivor, "clock differs from the majority's")
        cluster.standby(other_than=[survivor]).kill()
        publish(leader, "orders", b"kept")
        leader.kill()
        eventually(lambda: "expire early" in fails(survivor, "recover", "--yes"), WITHIN_S)
        survivor.kill()
        cluster.start_nodes(survivor.number)
        eventually(lambda: "expire early" in fails(survivor, "recover", "--yes"), WITHIN_S)
        assert "confirm it with --yes" in fails(survivor, "recover", "--trust-clock")
        cluster.shims[survivor.number].set_clock(0)
        eventually(lambda: "confirm it with --yes" in fails(survivor, "recover"), WITHIN_S)
        succeeds(survivor, "recover", "--yes")
        assert peek(survivor, "orders") == [b"kept"]


@pytest.mark.soak
def test_a_restarted_replica_is_not_promoted_with_a_wrong_clock(tmp_path: Path) -> None:
    with ShimmedCluster(tmp_path) as cluster, replica_of(cluster) as replica:
        publish(cluster.leader(), "orders", b"kept")
        wait_caught_up(cluster.leader(), replica.start())
        shim, stored = Shim(replica), replica.data_dir / "clock-ahead"
        shim.set_clock(SKEW_S)
        replica.restart()
        eventually(stored.exists, WITHIN_S)
        replica.kill()
        cluster.kill(1, 2, 3)
        replica.start()
        eventually(lambda: "expire early" in fails(replica, "promote", "--yes"), WITHIN_S)
        succeeds(replica, "promote", "--yes", "--trust-clock")
        eventually(lambda: not stored.exists(), WITHIN_S)


def test_catching_up_does_not_age_new_messages(tmp_path: Path) -> None:
    with ShimmedCluster(tmp_path) as cluster:
        # Five days of downtime, which the clock of node 2 has missed.
        cluster.kill(1, 2, 3)
        for number in 1, 3:
            cluster.shims[number].set_clock(SKEW_S)
        cluster.start_nodes(1, 2)
        publish(cluster.leader(), "orders", b"new")
        assert log_days_ahead(cluster.leader()) == 0
        cluster.kill(1, 2)
        cluster.start_nodes(1, 3)
        eventually(lambda: log_days_ahead(cluster.leader()) == 5, WITHIN_S)
        assert peek(cluster.leader(), "orders") == [b"new"]

        for shim in cluster.shims.values():
            shim.set_clock(0)
        cluster.start_nodes()
        wait_for_findings(cluster.wait_whole(), "log_time_offset")
        assert "is corrected" in clock(cluster.standby(), "correct")
        cluster.leader().kill()
        assert peek(cluster.leader(), "orders") == [b"new"]
        assert log_days_ahead(cluster.leader()) == 0


def test_a_start_far_in_the_future_parks_the_messages_of_an_sqs_queue(tmp_path: Path) -> None:
    broker = Broker(tmp_path / "data")
    shim = Shim(broker)
    shim.set_clock(0)
    with broker:
        sqs = wire.connect(f"http://127.0.0.1:{broker.ports['aws']}")
        sqs.send_message(QueueUrl=sqs.create_queue(QueueName="orders")["QueueUrl"], MessageBody="kept")
        broker.stop()
        shim.set_clock(400 * DAY_S)
        broker.start()
        path = "queues/%2F/amq.parked.orders"
        eventually(lambda: (it := ask(broker, "GET", path)).status == 200 and it.json["messages"] == 1, WITHIN_S)


def test_a_single_broker_returns_to_the_right_time(tmp_path: Path) -> None:
    broker = Broker(tmp_path / "data")
    shim = Shim(broker)
    shim.set_clock(-SKEW_S)
    with broker:
        publish(broker, "events", b"old")
        publish(broker, "orders", b"expires during downtime")
        broker.stop()
        shim.set_clock(SKEW_S)
        broker.start()
        publish(broker, "events", b"ahead")
        publish(broker, "orders", b"kept")
        broker.stop()
        shim.set_clock(0)
        broker.start()
        wait_for_findings(broker, "log_time_offset")
        assert "\nisthmus_log_time_offset_seconds 43" in broker.get("/metrics")[1]

        publish(broker, "brief", b"expires on time", ttl_s=1)
        assert "is corrected" in clock(broker, "correct")
        after_s = int(time.time()) + 1
        wait_for_findings(broker)
        assert "log_time" in str(ask(broker, "GET", "activity").json)
        eventually(lambda: time.time() > after_s + 0.1 and not peek(broker, "brief"), WITHIN_S)
        publish(broker, "events", b"new")
        for stop in broker.kill, broker.stop:
            stop()
            broker.start()
            assert "nothing was changed" in clock(broker, "correct")
            assert peek(broker, "orders") == [b"kept"]
            assert peek(broker, "amq.parked.orders") == [b"expires during downtime"]
            records = ask(broker, "GET", "streams/%2F/events/messages?from=first").json["messages"]
            assert [days_ahead(one["appended_at"]) for one in records] == [-5, 0, 0]
            assert first_event_since(broker, after_s - DAY_S) == b"ahead"
            assert first_event_since(broker, after_s) == b"new"


@pytest.mark.browser
def test_the_console_corrects_log_time(tmp_path: Path) -> None:
    broker = Broker(tmp_path / "data")
    shim = Shim(broker)
    shim.set_clock(SKEW_S)
    with broker:
        eventually(lambda: log_days_ahead(broker) == 5, WITHIN_S)
        shim.set_clock(0)
        wait_for_findings(broker, "log_time_offset")
        subprocess.run(
            ["node", "--test", "browser/clock.test.js"],
            cwd=Path(__file__).parents[2] / "clients" / "node",
            env=os.environ | {"ISTHMUS_TEST_CONSOLE": f"http://127.0.0.1:{broker.ports['http']}/"},
            check=True,
        )
        assert log_days_ahead(broker) == 0


def test_a_step_at_run_time_does_not_count_as_downtime(tmp_path: Path) -> None:
    broker = Broker(tmp_path / "data")
    shim = Shim(broker)
    shim.set_clock(-SKEW_S)
    with broker:
        publish(broker, "orders", b"kept")
        shim.set_clock(0)
        words(broker, "log time differs from the clock")
        broker.restart()
        assert peek(broker, "orders") == [b"kept"]
        assert log_days_ahead(broker) == 0


@pytest.mark.single_node("a cluster follows its majority immediately")
def test_a_single_broker_follows_a_late_synchronization(tmp_path: Path) -> None:
    broker = Broker(tmp_path / "data")
    shim = Shim(broker)
    shim.set_clock(-SKEW_S)
    with broker:
        publish(broker, "orders", b"kept")
        shim.set_clock(0)
        words(broker, "timestamps are corrected", within_s=2 * WITHIN_S)
        assert peek(broker, "orders") == [b"kept"]
        assert log_days_ahead(broker) == 0


def test_only_a_large_skew_makes_the_leader_step_down(tmp_path: Path) -> None:
    with ShimmedCluster(tmp_path, STABLE_LEADER) as cluster:
        leader = cluster.leader()
        with connect(leader) as connection:
            connection.channel().queue_declare("jobs", durable=True)
            connection.channel().basic_publish("", "jobs", b"transient")
        cluster.shims[leader.number].set_clock(10)
        words(leader, "clock differs from the majority's")
        time.sleep(5)
        assert "stepping down" not in leader.log()
        cluster.shims[leader.number].set_clock(SKEW_S)
        eventually(lambda: cluster.leader() is not leader, WITHIN_S)
        assert peek(cluster.leader(), "jobs") == [b"transient"]
