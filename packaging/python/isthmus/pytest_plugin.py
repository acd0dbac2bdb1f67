"""The `isthmus` fixture. pytest finds this module through the wheel's entry point."""

import sys
from collections.abc import Iterator

import pytest

from .broker import Broker, serve


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "isthmus(settings, config, timeout): configures the broker")


@pytest.fixture  # type: ignore[untyped-decorator, unused-ignore]
def isthmus(request: pytest.FixtureRequest) -> Iterator[Broker]:
    """A new broker for each test. The closest `isthmus` marker has the arguments of `serve`."""
    marker = request.node.get_closest_marker("isthmus")
    with serve(*marker.args, **marker.kwargs) if marker else serve() as broker:
        yield broker
        # pytest shows captured output only for failed tests.
        sys.stderr.write(broker.log())
