"""The 11 queries of the Nexmark benchmark that need no unbounded state.

Numbers, meaning, operators and constants follow the Nexmark project's suite for Flink
(github.com/nexmark/nexmark, Apache License 2.0). The differences:

- q7 joins on `window_time`, which makes it an interval join. On `window_end` its state is unbounded.
- q11 uses the table function SESSION.
- q12 takes its processing time from a computed column.
- q14 counts characters with built-in functions.
- People and auctions have only the fields that these queries read, and `extra`.
"""

from dialects import DUCKDB, ISTHMUS, TIME, Insert, Isthmus, interval
from nexmark_events import AUCTION, BID, DELAY_S, PERSON
from oracle import Oracle, Results

COMMON = {"dateTime": TIME, "extra": "STRING"}
KINDS = {
    "person": (PERSON, {"id": "BIGINT", "name": "STRING"} | COMMON),
    "auction": (AUCTION, {"id": "BIGINT", "seller": "BIGINT"} | COMMON),
    "bid": (BID, {"auction": "BIGINT", "bidder": "BIGINT", "price": "BIGINT", "channel": "STRING",
                  "url": "STRING"} | COMMON),
}
STATELESS = ("q0", "q1", "q2", "q14", "q21", "q22")
WINDOW = "window_start, window_end"
PER_BIDDER = {"bidder": "BIGINT", "bids": "BIGINT", "starts": TIME, "ends": TIME}


def _fields(kind: str, dialect: Isthmus) -> str:
    return ", ".join(f"{dialect.quote(name)} {type_}" for name, type_ in KINDS[kind][1].items())


def declaration() -> str:
    """The columns of the table `events`."""
    rows = ", ".join(f"{kind} ROW<{_fields(kind, ISTHMUS)}>" for kind in KINDS)
    return f"""event_type INT, {rows},
      `dateTime` AS CASE event_type WHEN {PERSON} THEN person.`dateTime`
        WHEN {AUCTION} THEN auction.`dateTime` ELSE bid.`dateTime` END,
      arrival AS PROCTIME(),
      WATERMARK FOR `dateTime` AS `dateTime` - {interval(DELAY_S)}"""


def views() -> str:
    """One for each kind of event."""
    script = ""
    for kind, (number, fields) in KINDS.items():
        listed = ", ".join(f"{kind}.`{name}` AS `{name}`" for name in fields if name != "dateTime")
        script += (f"CREATE VIEW {kind} AS SELECT {listed}, `dateTime`, arrival FROM events "
                   f"WHERE event_type = {number};\n")
    return script


def q12(seconds: int = 10) -> Insert:
    """Bids per bidder in windows of processing time."""
    windows = ISTHMUS.tumble("bid", "arrival", seconds)
    return Insert("q12", PER_BIDDER,
                  f"SELECT bidder, COUNT(*), {WINDOW} FROM {windows} GROUP BY bidder, {WINDOW}")


def inserts(dialect: Isthmus = ISTHMUS) -> list[Insert]:
    """All but q12, whose results depend on the clock."""
    time = dialect.quote("dateTime")
    bid = {"auction": "BIGINT", "bidder": "BIGINT", "price": "BIGINT"}
    in_euros = bid | {"price": "DECIMAL(23, 3)"}
    per_auction = f"""SELECT auction, COUNT(*) AS bids, window_start AS starts, window_end AS ends
        FROM {dialect.hop("bid", time, 2, 10)} GROUP BY auction, {WINDOW}"""
    channel_id = dialect.extract("url", "(&|^)channel_id=([^&]*)", 2)
    directories = ", ".join(dialect.split_index("url", "/", index) for index in (3, 4, 5))
    return [
        Insert("q0", bid | COMMON, f"SELECT auction, bidder, price, {time}, extra FROM bid"),
        Insert("q1", in_euros | COMMON,
               f"SELECT auction, bidder, 0.908 * price, {time}, extra FROM bid"),
        Insert("q2", {"auction": "BIGINT", "price": "BIGINT"},
               "SELECT auction, price FROM bid WHERE MOD(auction, 123) = 0"),
        # The auctions with the most bids.
        Insert("q5", {"auction": "BIGINT", "bids": "BIGINT"}, f"""
            SELECT counted.auction, counted.bids
            FROM ({per_auction}) AS counted
            JOIN (SELECT MAX(c.bids) AS most, c.starts, c.ends FROM ({per_auction}) AS c
                  GROUP BY c.starts, c.ends) AS best
            ON counted.starts = best.starts AND counted.ends = best.ends
              AND counted.bids >= best.most"""),
        # The highest bids.
        Insert("q7", bid | COMMON, f"""
            SELECT b.auction, b.bidder, b.price, b.{time}, b.extra
            FROM bid b
            JOIN (SELECT MAX(price) AS highest, window_time AS closes
                  FROM {dialect.tumble("bid", time, 10)} GROUP BY {WINDOW}, window_time) best
            ON b.price = best.highest
            WHERE b.{time} > best.closes - {interval(10)} AND b.{time} <= best.closes"""),
        # New people who sell something at once.
        Insert("q8", {"id": "BIGINT", "name": "STRING", "starts": TIME}, f"""
            SELECT joined.id, joined.name, joined.starts
            FROM (SELECT id, name, window_start AS starts, window_end AS ends
                  FROM {dialect.tumble("person", time, 10)} GROUP BY id, name, {WINDOW}) joined
            JOIN (SELECT seller, window_start AS starts, window_end AS ends
                  FROM {dialect.tumble("auction", time, 10)} GROUP BY seller, {WINDOW}) sold
            ON joined.id = sold.seller AND joined.starts = sold.starts
              AND joined.ends = sold.ends"""),
        Insert("q11", PER_BIDDER, f"""
            SELECT bidder, COUNT(*), {WINDOW} FROM {dialect.session("bid", time, "bidder", 10)}
            GROUP BY bidder, {WINDOW}"""),
        Insert("q14", in_euros | {"daytime": "STRING"} | COMMON | {"letters": "BIGINT"}, f"""
            SELECT auction, bidder, 0.908 * price,
              CASE WHEN HOUR({time}) BETWEEN 8 AND 18 THEN 'dayTime'
                WHEN HOUR({time}) <= 6 OR HOUR({time}) >= 20 THEN 'nightTime' ELSE 'otherTime' END,
              {time}, extra, CHAR_LENGTH(extra) - CHAR_LENGTH(REPLACE(extra, 'c', ''))
            FROM bid WHERE 0.908 * price > 1000000 AND 0.908 * price < 50000000"""),
        Insert("q21", bid | {"channel": "STRING", "channel_id": "STRING"}, f"""
            SELECT auction, bidder, price, channel,
              CASE LOWER(channel) WHEN 'apple' THEN '0' WHEN 'google' THEN '1'
                WHEN 'facebook' THEN '2' WHEN 'baidu' THEN '3' ELSE {channel_id} END
            FROM bid WHERE {channel_id} IS NOT NULL
              OR LOWER(channel) IN ('apple', 'google', 'facebook', 'baidu')"""),
        Insert("q22", bid | dict.fromkeys(("channel", "dir1", "dir2", "dir3"), "STRING"),
               f"SELECT auction, bidder, price, channel, {directories} FROM bid"),
    ]


def expected(events: list[dict]) -> Results:
    """DuckDB's results of `inserts`."""
    oracle = Oracle()
    for kind, (number, fields) in KINDS.items():
        oracle.load(kind, fields, (each[kind] for each in events if each["event_type"] == number))
    results = oracle.results(inserts(DUCKDB))
    assert all(results.values()), "the events are too few for some query"
    return results
