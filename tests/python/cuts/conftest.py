from collections.abc import Callable

import pytest


@pytest.fixture
def record_cuts(request: pytest.FixtureRequest) -> Callable[[int], None]:
    return lambda count: request.node.user_properties.append(("cuts", count))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    passed = terminalreporter.stats.get("passed", [])
    if cuts := sum(dict(report.user_properties).get("cuts", 0) for report in passed):
        terminalreporter.write_line(f"{cuts} connection cuts in the scenarios that passed")
