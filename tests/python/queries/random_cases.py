"""All that one seed decides: inputs, queries and their expected results."""

from functools import cached_property
from random import Random

import random_events
import random_queries
from dialects import DUCKDB, ISTHMUS
from oracle import Oracle, Results
from querying import Client, table

EVENTS = 240


class Source:
    """A table's events, and the stream or super stream that gets them."""

    def __init__(self, random: Random, name: str, *, is_csv: bool, partitions: int) -> None:
        self.random = random
        self.name = name
        self.delay_s = random.choice([1, 2, 10])
        self.delimiter = random.choice(",;") if is_csv else None
        self.partitions = partitions
        # CSV cannot tell a NULL from an empty string.
        self.events = random_events.events(random, EVENTS, self.delay_s * 1000,
                                           has_null_keys=not is_csv)

    def create(self, client: Client, prefix: str, options: dict[str, str]) -> str:
        """Creates the empty stream, and returns the SQL that declares it."""
        stream = f"{prefix}.{self.name}"
        self.streams = (client.create_super_stream(stream, self.partitions) if self.partitions > 1
                        else [client.create_stream(stream)])
        if self.delimiter:
            options = options | {"format": "csv", "csv.field-delimiter": self.delimiter}
        return (table(f"all_{self.name}", random_events.declaration(self.delay_s), stream, options)
                + f"CREATE VIEW {self.name} AS SELECT * FROM all_{self.name} WHERE id >= 0;\n")

    def _encode(self, event: dict) -> str:
        if self.delimiter:
            return random_events.as_csv(event, self.delimiter)
        return random_events.as_json(self.random, event)

    def publish(self, client: Client, events: list[dict]) -> None:
        chosen = [self.random.choice(self.streams) for _ in events]
        for stream in self.streams:
            client.publish(stream, [self._encode(event) for event, target
                                    in zip(events, chosen, strict=True) if target == stream])

    def close_windows(self, client: Client) -> None:
        for stream in self.streams:
            client.publish(stream, [self._encode(random_events.LAST)])


class Case:
    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.random = Random(seed)
        # Even a few consecutive seeds have each format with one and with several partitions.
        self.sources = [
            Source(self.random, "a", is_csv=seed % 4 == 3, partitions=1 + seed % 3),
            Source(self.random, "b", is_csv=seed % 2 == 0, partitions=1 + (seed + 1) % 3),
        ]
        self.inserts = random_queries.inserts(seed, ISTHMUS)

    @cached_property
    def expected(self) -> Results:
        oracle = Oracle()
        for source in self.sources:
            oracle.load(source.name, random_events.COLUMNS, map(random_events.plain, source.events))
        return oracle.results(random_queries.inserts(self.seed, DUCKDB))
