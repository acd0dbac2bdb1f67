"""A stream for the results of each INSERT."""

from collections.abc import Iterable

from dialects import Insert
from querying import Client, table

BOUNDED = {"scan.bounded.mode": "latest-offset"}
NEVER_IDLE = {"scan.watermark.idle-timeout": "0"}


def create_targets(client: Client, prefix: str, inserts: Iterable[Insert]) -> str:
    """Creates the streams `PREFIX.NAME`, and returns the SQL that fills them."""
    tables, statements = "", ""
    for insert in inserts:
        stream = client.create_stream(f"{prefix}.{insert.name}")
        tables += table(insert.name, insert.declaration, stream)
        statements += f"INSERT INTO {insert.name} {insert.select};\n"
    return tables + statements


def read_targets(client: Client, prefix: str, inserts: Iterable[Insert]) -> dict[str, list[dict]]:
    return {insert.name: client.read(f"{prefix}.{insert.name}") for insert in inserts}
