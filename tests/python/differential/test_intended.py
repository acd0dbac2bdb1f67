import tomllib
from pathlib import Path

import pytest

from differential.compare import PEERS, driver_of

HERE = Path(__file__).parent


@pytest.mark.parametrize("peer", PEERS)
def test_excluded_differences_are_in_the_manual_with_a_reason(peer):
    tables = tomllib.loads((HERE / "intended.toml").read_text())[peer]
    entries = [entry for table in tables.values() for entry in table]
    page = (HERE.parents[2] / f"docs/guides/{peer}-differences.md").read_text()
    assert not [name for name in tables if f"<!-- differences: {peer}/{name} -->" not in page]
    assert not [
        entry for entry in entries if not all(map(entry.get, ("subject", "isthmus", "reason")))
    ]
    assert sorted(entry["id"] for entry in entries if "id" in entry) == sorted(
        driver_of(peer).INTENDED
    )
