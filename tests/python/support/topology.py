"""A pytest plugin: with ISTHMUS_TOPOLOGY=production, every `Broker` is a standby of three nodes."""

import os
from pathlib import Path

import pytest

from broker import Broker
from production import OtherNodes

TOPOLOGY = os.environ.get("ISTHMUS_TOPOLOGY") or "single"
IS_PRODUCTION = TOPOLOGY == "production"
# These tests build their own clusters.
CLUSTER_TESTS = Path(__file__).resolve().parents[1] / "cluster"


def pytest_configure(config: pytest.Config) -> None:
    if TOPOLOGY not in ("single", "production"):
        raise pytest.UsageError(f"ISTHMUS_TOPOLOGY must be single or production, not {TOPOLOGY}")
    if IS_PRODUCTION:
        Broker.topology = OtherNodes


def pytest_report_header() -> str:
    return f"topology: {TOPOLOGY}"


def extend_timeout(item: pytest.Item) -> None:
    """Three nodes need more CPU time, and each restart waits for an election."""
    marker = item.get_closest_marker("timeout")
    default = item.config.getoption("timeout")
    seconds, options = (marker.args[0], marker.kwargs) if marker else (default, {})
    item.add_marker(pytest.mark.timeout(3 * seconds, **options), append=False)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    kept, deselected = [], []
    for item in items:
        marker = item.get_closest_marker("single_node")
        if marker and not marker.args:
            raise pytest.UsageError(f"{item.nodeid}: single_node needs a reason")
        is_excluded = marker or item.path.is_relative_to(CLUSTER_TESTS)
        (deselected if IS_PRODUCTION and is_excluded else kept).append(item)
        if IS_PRODUCTION:
            extend_timeout(item)
    if deselected:
        config.hook.pytest_deselected(items=deselected)
        items[:] = kept
