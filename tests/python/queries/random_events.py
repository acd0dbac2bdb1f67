"""Seeded events for random queries, and the ways to encode them."""

import csv
import io
import json
from datetime import datetime, timedelta, timezone
from random import Random

from dialects import EPOCH_MS, TIME, interval, timestamp

COLUMNS = {"id": "BIGINT", "k": "STRING", "n": "INT", "x": "DOUBLE", "f": "BOOLEAN", "ts": TIME}
KEYS = ["red", "red", "green", "Blue", "grün", 'a,"b"', "a key of more than twelve bytes"]
# Beyond every window of the other events. Views leave it out by its id.
LAST_MS = EPOCH_MS + 86_400_000
LAST = {"id": -1, "k": "last", "n": 0, "x": 0.0, "f": False, "ts": LAST_MS}


def declaration(delay_s: int) -> str:
    columns = ", ".join(f"{name} {kind}" for name, kind in COLUMNS.items())
    return f"{columns}, WATERMARK FOR ts AS ts - {interval(delay_s)}"


def events(random: Random, count: int, disorder_ms: int, *, has_null_keys: bool = True) -> list[dict]:
    """In order of arrival. Each is less than `disorder_ms` behind all that came before it."""
    def nullable(value: object) -> object:
        return None if random.random() < 0.15 else value

    rows, ms = [], EPOCH_MS
    for number in range(count):
        # Most times are on the boundary of some window, session or interval, or 1 ms beside it.
        ms += random.choices([0, 500, 1000, 9000], [40, 40, 18, 2])[0]
        key = random.choice(KEYS)
        rows.append({
            "id": number,
            "k": nullable(key) if has_null_keys else key,
            "n": nullable(random.randint(-9, 20)),
            # Sums of quarters are exact in any order.
            "x": nullable(random.randint(-200, 400) / 4),
            "f": nullable(random.random() < 0.5),
            "ts": ms + random.choice([0, 0, 0, 0, -1, 1]),
        })
    return sorted(rows, key=lambda row: row["ts"] + random.randrange(disorder_ms))


def plain(row: dict) -> dict:
    """As DuckDB and Flink read it."""
    return row | {"ts": timestamp(row["ts"])}


def as_json(random: Random, row: dict) -> str:
    """With any form of timestamp, any order of fields, and NULLs written or left out."""
    ms = row["ts"]
    zoned = datetime.fromisoformat(timestamp(ms) + "Z").astimezone(timezone(timedelta(hours=2)))
    time = random.choice([ms, timestamp(ms), timestamp(ms).replace(" ", "T") + "Z", zoned.isoformat()])
    fields = [(name, value) for name, value in (row | {"ts": time}).items()
              if value is not None or random.random() < 0.5]
    if random.random() < 0.2:
        fields.append(("undeclared", {"id": ["}", 1]}))
    random.shuffle(fields)
    return json.dumps(dict(fields), ensure_ascii=random.random() < 0.5)


def as_csv(row: dict, delimiter: str) -> str:
    line = io.StringIO()
    values = [json.dumps(value) if isinstance(value, bool) else value for value in plain(row).values()]
    csv.writer(line, delimiter=delimiter, lineterminator="").writerow(values)
    return line.getvalue()
