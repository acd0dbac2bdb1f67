from collections.abc import Callable, Iterator

import pytest

from broker import Broker


@pytest.fixture(scope="package")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    """Not the shared broker, because the runs leave their queues and sessions behind."""
    with Broker(tmp_path_factory.mktemp("cuts") / "data") as broker:
        yield broker


@pytest.fixture
def record_cuts(request: pytest.FixtureRequest) -> Callable[[int], None]:
    return lambda count: request.node.user_properties.append(("cuts", count))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    passed = terminalreporter.stats.get("passed", [])
    if cuts := sum(dict(report.user_properties).get("cuts", 0) for report in passed):
        terminalreporter.write_line(f"{cuts} connection cuts in the scenarios that passed")
