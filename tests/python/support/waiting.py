"""A pytest plugin that starts the tests in waiting.txt first, on workers of their own.

xdist's `worksteal` gives each worker a consecutive share of the tests, and idle workers take over
the ends of other shares. So the order of the tests decides where each worker begins.
"""

from pathlib import Path

import pytest

from tiers import read_entries

LIST = Path(__file__).resolve().parents[1] / "waiting.txt"
RANKS = pytest.StashKey[dict[tuple[Path, str], int]]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--waiting-workers",
        type=int,
        default=0,
        help=f"how many of the workers begin with the tests in {LIST.name}",
    )


def pytest_configure(config: pytest.Config) -> None:
    config.stash[RANKS] = {entry: rank for rank, entry in enumerate(read_entries(LIST))}


# Last, because the shares depend on how many tests are selected.
@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Function]) -> None:
    waiting_workers = config.option.waiting_workers
    if not waiting_workers or not hasattr(config, "workerinput"):
        return
    ranks = {item: config.stash[RANKS].get((item.path, item.originalname)) for item in items}
    waiting = sorted((item for item in items if ranks[item] is not None), key=ranks.get)
    others = [item for item in items if ranks[item] is None]
    unassigned, ordered = len(items), []
    for workers_left in range(config.workerinput["workercount"], 0, -1):
        size = unassigned // workers_left
        is_waiting = workers_left <= waiting_workers
        first = waiting[waiting_workers - workers_left :: waiting_workers] if is_waiting else []
        rest = max(size - len(first), 0)
        ordered += first + others[:rest]
        others, unassigned = others[rest:], unassigned - size
    # A small selection may not fit the shares.
    items[:] = dict.fromkeys(ordered + items)
