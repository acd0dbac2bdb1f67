"""Small queries between any two endpoints, for tests of the broker's side."""

from querying import Client


def topic(name: str) -> str:
    return f"'connector' = 'topic', 'topic' = '{name}'"


def stream(name: str) -> str:
    return f"'connector' = 'stream', 'stream' = '{name}'"


def queue(name: str) -> str:
    return f"'connector' = 'queue', 'queue' = '{name}'"


def tables(source: str, read: str, target: str, written: str) -> str:
    return f"CREATE TABLE i ({read}) WITH ({source}); CREATE TABLE o ({written}) WITH ({target});"


def copy(source: str, target: str, *, keyed: bool = False) -> str:
    """Copies the field `s`, which with `keyed` is also the key."""
    key, value = (", k STRING METADATA FROM 'key'", ", s AS k") if keyed else ("", "")
    return (
        tables(source, "s STRING", target, "s STRING" + key)
        + f"INSERT INTO o SELECT s{value} FROM i"
    )


def count_per_second(source: str, target: str) -> str:
    return tables(source, "ts TIMESTAMP(3), WATERMARK FOR ts AS ts", target, "n BIGINT") + (
        "INSERT INTO o SELECT COUNT(*) FROM TUMBLE(TABLE i, DESCRIPTOR(ts), INTERVAL '1' SECOND) "
        "GROUP BY window_start, window_end"
    )


def send_times(client: Client, name: str, *millis: int) -> list[int]:
    """Publishes to the topic of the query `name`, and returns the counts in its stream."""
    client.publish(name, [{"ts": 1_767_261_600_000 + ms} for ms in millis], "amq.topic")
    client.wait_caught_up(name, may_fail=True)
    return [row["n"] for row in client.read(name)]


def refusal(client: Client, status: int, name: str, sql: str, **fields: object) -> str:
    actual, answer = client.request("PUT", f"queries/%2F/{name}", {"sql": sql} | fields)
    assert actual == status, answer
    return str(answer["reason"])
