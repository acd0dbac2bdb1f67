"""Cutovers that need a RabbitMQ of their own, many queues or a failover."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest

from cutovers import Migration, OldRabbitMq, PlannedCluster, source_of, wait
from members import Member, numbers
from moving import MARKER
from systems import assert_ordered

pytestmark = [pytest.mark.soak_only, pytest.mark.rabbitmq4, pytest.mark.timeout(900)]


@pytest.mark.parametrize(
    "setting",
    ["management_agent.disable_metrics_collector = true", "management.disable_stats = true"],
)
def test_rabbitmq_needs_no_statistics(tmp_path, setting):
    with OldRabbitMq(tmp_path / "old", f"{setting}\n") as old, Member(tmp_path / "new") as new:
        migration = Migration(new.ports)
        old.declare("orders")
        migration.migrate("start", *source_of(old))
        new.publish("orders", numbers(10))
        with old.channel():
            migration.wait_obstacles("client")
        assert migration.cut_over()["messages"] == 10
        old.publish("orders", numbers(10, 10))
        migration.finish()
        assert "switched off? yes" in migration.migrate("status", "--switch-off")
        assert new.bodies("orders", 20) == numbers(20)


def test_idle_queues_cost_no_bridge_and_no_connection(tmp_path):
    names = [f"tenant-{number}" for number in range(1500)]
    with OldRabbitMq(tmp_path / "old") as old, Member(tmp_path / "new") as new:
        with old.channel() as channel:
            for name in names:
                channel.queue_declare(name, durable=True)
        migration = Migration(new.ports)

        def assert_idle():
            wait(lambda: new.api("GET", "bridges") == [])
            wait(lambda: len(old.api("GET", "connections")) <= 1)

        migration.migrate("start", *source_of(old))
        for name in names[::150]:
            new.publish(name, numbers(3))
        assert_idle()
        assert migration.cut_over()["messages"] == 30
        assert_idle()
        migration.migrate("finish")
        assert len(new.api("GET", "queues?columns=name")) == len(names)
        assert [new.bodies(name, 3) for name in names[::150]] == [numbers(3)] * 10


def test_the_next_leader_continues_to_move_the_backlogs(tmp_path):
    count = 30_000
    with OldRabbitMq(tmp_path / "old") as old:
        old.declare("orders")
        old.publish("orders", numbers(count))
        with PlannedCluster(tmp_path, old.management) as cluster, ThreadPoolExecutor() as pool:
            leader, migration = cluster.leader(), Migration(cluster.standby().ports)
            migration.migrate("start", *source_of(old))
            migration.wait_no_direct_client()
            pool.submit(migration.attempt, "migrate", "cutover", "--max-pause", "1h")
            wait(lambda: migration.stored("orders"))
            assert migration.status()["state"] == "cutting over"
            cluster.kill(leader.number)

            def publish():
                with contextlib.suppress(Exception):
                    migration.publish("orders", numbers(1, count))
                    return True

            wait(publish)
            assert (migration.status()["state"], old.count("orders")) == ("serving", 0)
            messages = migration.take("orders", migration.count("orders"), 120)
    received = [int(message.body) for message in messages]
    assert_ordered(received)
    assert set(received) == set(range(count + 1))
    unmarked = [message.body for message in messages if MARKER not in message.headers]
    assert len(unmarked) == len(set(unmarked))
