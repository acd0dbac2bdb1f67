"""DuckDB's answers, and the comparison of results as multisets."""

import json
import tempfile
from collections import Counter
from collections.abc import Iterable
from datetime import datetime
from decimal import Decimal
from typing import Any

import duckdb

from dialects import TIME, Insert

Row = dict[str, Any]
# The rows of each INSERT, by its name.
Results = dict[str, list[Row]]


class Oracle:
    def __init__(self) -> None:
        config = {"threads": 1, "autoinstall_known_extensions": False}
        self.database = duckdb.connect(config=config)

    def load(self, table: str, columns: dict[str, str], rows: Iterable[Row]) -> None:
        # `epoch_ms` of DuckDB 2.0.1 fails for a timestamp with a precision.
        columns = {name: "TIMESTAMP" if kind == TIME else kind for name, kind in columns.items()}
        with tempfile.NamedTemporaryFile("w", suffix=".json") as file:
            file.writelines(json.dumps(row) + "\n" for row in rows)
            file.flush()
            self.database.execute(
                f"CREATE TABLE {table} AS FROM read_json(?, columns = {columns})", [file.name]
            )

    def results(self, inserts: Iterable[Insert]) -> Results:
        return {
            insert.name: [dict(zip(insert.columns, row, strict=True))
                          for row in self.database.execute(insert.select).fetchall()]
            for insert in inserts
        }


def _plain(value: object, kind: str) -> object:
    if isinstance(value, datetime):
        return value.isoformat(" ", "milliseconds")
    if kind.startswith(("DOUBLE", "DECIMAL")) and isinstance(value, int | float | Decimal):
        # The last bit of an average depends on the order of its operations.
        return float(f"{float(value):.13g}") + 0.0
    return value


def _multiset(insert: Insert, rows: list[Row]) -> Counter[str]:
    # As JSON, `true`, `1` and `1.0` differ.
    return Counter(
        json.dumps({name: _plain(value, insert.columns.get(name, "")) for name, value in row.items()},
                   sort_keys=True)
        for row in rows
    )


def assert_same(inserts: Iterable[Insert], actual: Results, expected: Results) -> None:
    """Every row must occur equally often."""
    reports = []
    for insert in inserts:
        got, wanted = (_multiset(insert, each[insert.name]) for each in (actual, expected))
        if got != wanted:
            reports.append(f"{insert.name}: {got.total()} rows instead of {wanted.total()}")
            reports.append(insert.select)
            for word, rows in (("missing", wanted - got), ("unexpected", got - wanted)):
                reports += [f"  {word} (of {rows.total()}): {row}" for row in sorted(rows)[:4]]
    assert not reports, "\n".join(reports)
