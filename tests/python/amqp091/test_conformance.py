"""The tests that the CONFORMANCE.md pages name exist."""

import re
from pathlib import Path

import pytest

HERE = Path(__file__).resolve().parent
FILES = {path.name: path for path in HERE.parent.glob("*/test_*.py")}
PAGES = [HERE.parent / protocol / "CONFORMANCE.md" for protocol in ("amqp091", "amqp10")]


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.parent.name)
def test_every_test_that_a_page_names_exists(page):
    named = re.findall(r"`(\w+\.py)::(\w+)`", page.read_text())
    assert len(named) > 10, "the page names its tests as `file::test`"
    missing = [f"{file}::{test}" for file, test in named if file not in FILES
               or not re.search(rf"^def {test}\(", FILES[file].read_text(), re.MULTILINE)]
    assert missing == []


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.parent.name)
def test_every_row_of_a_page_names_a_test(page):
    rows = [line for line in page.read_text().splitlines() if line.startswith("| ")]
    assert [row for row in rows if "::" not in row and "| test |" not in row] == []
