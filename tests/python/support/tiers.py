"""A pytest plugin that gives the marker `quick` to the tests in quick.txt."""

from collections.abc import Generator
from pathlib import Path

import pytest

LIST = Path(__file__).resolve().parents[1] / "quick.txt"
# A file's entry does not include tests with these markers.
EXCLUDED = {"heavy", "serial", "sql", "browser", "jms", "mosquitto", "qpid", "tools", "reference"}
# Each is a file and a test function, or "" for the whole file.
ENTRIES = pytest.StashKey[set[tuple[Path, str]]]()


def read_entries(listing: Path) -> list[tuple[Path, str]]:
    """The files and functions of a list of tests, in its order."""
    entries = []
    for number, line in enumerate(listing.read_text().splitlines(), 1):
        if not line or line.startswith("#"):
            continue
        file, _, function = line.partition("::")
        path = listing.parent / file
        definition = f"def {function}(" if function else "def test_"
        if not path.is_file() or definition not in path.read_text():
            raise pytest.UsageError(
                f"{listing}:{number}: no such test: {line}. Update or remove it."
            )
        entries.append((path, function))
    return entries


def is_quick_run(config: pytest.Config) -> bool:
    return config.option.markexpr.partition(" and ")[0] == "quick"


def pytest_configure(config: pytest.Config) -> None:
    config.stash[ENTRIES] = set(read_entries(LIST))


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Importing the unlisted files would cost each worker seconds."""
    if not is_quick_run(config):
        return None
    is_listed = any(path.is_relative_to(collection_path) for path, _ in config.stash[ENTRIES])
    return None if is_listed else True


def pytest_itemcollected(item: pytest.Function) -> None:
    entries = item.config.stash[ENTRIES]
    is_excluded = any(marker.name in EXCLUDED for marker in item.iter_markers())
    if (item.path, item.originalname) in entries or ((item.path, "") in entries and not is_excluded):
        item.add_marker("quick")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.skipped and is_quick_run(item.config):
        report.outcome = "failed"
        report.longrepr = f"a test in {LIST.name} must not be skipped: {report.longrepr}"
    return report
