"""Whole systems move from the real brokers to three nodes, back, and there again.

tests/README.md describes what their ledgers must show.
"""

from contextlib import closing

import pytest

import systems_jms
import systems_rabbitmq
from cutovers import Migration, OldRabbitMq, PlannedCluster, source_of
from old_activemq import OldActiveMq, xml_with
from systems import migrate_there_and_back

pytestmark = [pytest.mark.migration_peers, pytest.mark.timeout(600)]


@pytest.mark.rabbitmq4
def test_six_systems_leave_rabbitmq(tmp_path):
    with (
        OldRabbitMq(tmp_path / "old") as old,
        closing(systems_rabbitmq.Systems(old, tmp_path)) as systems,
        PlannedCluster(tmp_path, old.management) as cluster,
    ):
        migration = Migration(cluster.standby().ports)
        # A result can be in Celery's auto-delete queue for a moment before its caller consumes.
        migrate_there_and_back(systems, cluster, source_of(old), migration, {"busy", "loss"})
        migration.finish()
        old.server.kill()
        systems.flow()
        systems.drain()
        systems.check(migration)


def test_three_jms_systems_leave_activemq(tmp_path):
    with (
        OldActiveMq(tmp_path / "old", xml_with(systems_jms.STRICT_ORDER)) as old,
        closing(systems_jms.Systems(old, tmp_path)) as systems,
        PlannedCluster(tmp_path, old.conf) as cluster,
    ):
        migration = Migration(cluster.standby().ports)
        migrate_there_and_back(systems, cluster, source_of(old), migration, {"busy"})
        migration.migrate("finish")
        assert "switched off? yes" in migration.migrate("status", "--switch-off")
        old.kill()
        systems.flow()
        systems.check()
