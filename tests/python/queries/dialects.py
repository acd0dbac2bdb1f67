"""Where DuckDB's SQL differs from that of Isthmus and Flink. A query is written once for all."""

from dataclasses import dataclass
from datetime import datetime, timedelta

TIME = "TIMESTAMP(3)"
# 2024-01-01 00:00:00 UTC.
EPOCH_MS = 1_704_067_200_000


def timestamp(ms: int) -> str:
    """Unix milliseconds as results show them."""
    return (datetime(1970, 1, 1) + timedelta(milliseconds=ms)).isoformat(" ", "milliseconds")


def interval(seconds: int) -> str:
    return f"INTERVAL '{seconds}' SECOND"


@dataclass(frozen=True)
class Insert:
    """A SELECT, and the names and types of its target's columns."""

    name: str
    columns: dict[str, str]
    select: str

    @property
    def declaration(self) -> str:
        return ", ".join(f"`{name}` {kind}" for name, kind in self.columns.items())


class Isthmus:
    def tumble(self, table: str, time: str, size: int, offset: int = 0) -> str:
        shift = f", {interval(offset)}" if offset else ""
        return f"TABLE(TUMBLE(TABLE {table}, DESCRIPTOR({time}), {interval(size)}{shift}))"

    def hop(self, table: str, time: str, slide: int, size: int) -> str:
        return f"TABLE(HOP(TABLE {table}, DESCRIPTOR({time}), {interval(slide)}, {interval(size)}))"

    def session(self, table: str, time: str, key: str, gap: int) -> str:
        partitioned = f"TABLE {table} PARTITION BY {key}"
        return f"TABLE(SESSION({partitioned}, DESCRIPTOR({time}), {interval(gap)}))"

    def divide(self, left: str, right: str) -> str:
        """Of integers."""
        return f"({left} / {right})"

    def average(self, integer: str) -> str:
        return f"AVG(CAST({integer} AS DOUBLE))"

    def split_index(self, text: str, separator: str, index: int) -> str:
        return f"SPLIT_INDEX({text}, '{separator}', {index})"

    def extract(self, text: str, pattern: str, group: int) -> str:
        return f"REGEXP_EXTRACT({text}, '{pattern}', {group})"

    def quote(self, name: str) -> str:
        return f"`{name}`"


class DuckDb(Isthmus):
    """Windows are computed from their definitions, on the whole table."""

    def tumble(self, table: str, time: str, size: int, offset: int = 0) -> str:
        return self.hop(table, time, size, size, offset)

    def hop(self, table: str, time: str, slide: int, size: int, offset: int = 0) -> str:
        ms, slide, size = f"epoch_ms({time})", slide * 1000, size * 1000
        starts = f"range({ms} - ({ms} - {offset * 1000}) % {slide}, {ms} - {size}, -{slide})"
        return f"""(
          SELECT * EXCLUDE (start), epoch_ms(start) AS window_start,
            epoch_ms(start + {size}) AS window_end, epoch_ms(start + {size} - 1) AS window_time
          FROM (SELECT *, unnest({starts}) AS start FROM {table}))"""

    def session(self, table: str, time: str, key: str, gap: int) -> str:
        ordered = f"OVER (PARTITION BY {key} ORDER BY {time})"
        whole = f"OVER (PARTITION BY {key}, number)"
        return f"""(
          SELECT *, min({time}) {whole} AS window_start,
            max({time}) {whole} + {interval(gap)} AS window_end,
            max({time}) {whole} + {interval(gap)} - INTERVAL 1 MILLISECOND AS window_time
          FROM (
            SELECT *, sum(is_first) {ordered} AS number
            FROM (SELECT *, if({time} <= lag({time}) {ordered} + {interval(gap)}, 0, 1) AS is_first
                  FROM {table})))"""

    def divide(self, left: str, right: str) -> str:
        return f"({left} // {right})"

    def split_index(self, text: str, separator: str, index: int) -> str:
        return f"string_split({text}, '{separator}')[{index + 1}]"

    def extract(self, text: str, pattern: str, group: int) -> str:
        found = f"regexp_extract({text}, '{pattern}', {group})"
        return f"if(regexp_matches({text}, '{pattern}'), {found}, NULL)"

    def quote(self, name: str) -> str:
        return f'"{name}"'


ISTHMUS, DUCKDB = Isthmus(), DuckDb()
