"""The control for test_systems.py: the JMS systems stay at ActiveMQ, and only lose their connections."""

from contextlib import closing

import pytest

from old_activemq import OldActiveMq, xml_with
from relay import Relay
from systems import is_ordered
from systems_jms import GROUPS, STRICT_ORDER, Systems

pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(1800)]

ATTEMPTS = 5


def keeps_groups_in_order(directory, policy):
    """Drops all connections twice, and checks the rest of the ledgers."""
    directory.mkdir()
    with (
        OldActiveMq(directory / "old", xml_with(policy)) as old,
        Relay(old.port) as relay,
        closing(Systems(relay, directory)) as systems,
    ):
        for _ in range(2):
            systems.flow()
            with systems.backlogs(is_rollback=False):
                relay.reset()
        systems.flow()
        systems.check_all_but_groups()
        return is_ordered(systems.received("worker"), GROUPS)


def test_activemq_reorders_groups_by_default(tmp_path):
    # It depends on the order in which ActiveMQ notices the lost connections.
    assert not all(keeps_groups_in_order(tmp_path / str(n), "") for n in range(ATTEMPTS))


def test_strict_order_prevents_it(tmp_path):
    assert keeps_groups_in_order(tmp_path / "strict", STRICT_ORDER)
