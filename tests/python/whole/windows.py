"""The SQL query, and what its windows must contain."""

import json
from collections import defaultdict

from querying import table

QUERY = "totals"
WINDOW_MS = 5000


def create_query(management, source, copy):
    management.create(QUERY, "".join([
        table("orders", "id BIGINT, ts BIGINT, pad STRING", source),
        table("events", "id BIGINT, ts TIMESTAMP(3), pad STRING, WATERMARK FOR ts AS ts", source),
        table("copied", "id BIGINT, ts BIGINT, pad STRING", management.create_stream(copy)),
        table("totals", "lowest BIGINT, messages BIGINT, ids BIGINT, characters BIGINT",
              management.create_stream(QUERY)),
        "INSERT INTO copied SELECT id, ts, pad FROM orders;",
        "INSERT INTO totals SELECT MIN(id), COUNT(*), SUM(id), SUM(CHAR_LENGTH(pad)) ",
        f"FROM TABLE(TUMBLE(TABLE events, DESCRIPTOR(ts), INTERVAL '{WINDOW_MS // 1000}' SECOND)) ",
        "GROUP BY window_start, window_end;",
    ]))


def expected_rows(bodies):
    """The rows of the windows that these source records close."""
    windows, newest = defaultdict(list), 0
    for event in map(json.loads, bodies):
        window = event["ts"] // WINDOW_MS
        # Otherwise the record is late.
        if window >= newest:
            newest = window
            windows[window].append((event["id"], len(event["pad"])))
    windows.pop(newest, None)
    return [{"lowest": min(events)[0], "messages": len(events),
             "ids": sum(number for number, _ in events),
             "characters": sum(length for _, length in events)} for events in windows.values()]
