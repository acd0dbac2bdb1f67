"""PARTITIONED BY sets the key that chooses a result's shard."""

from querying import Client, table
from targets import BOUNDED


def test_results_get_their_columns_as_the_key(sql: Client, name: str) -> None:
    rows = [{"k": "a", "n": 1}, {"k": None, "n": 2}, {"k": "é" * 200, "n": 3}]
    source, target = sql.create_stream(f"{name}.in", rows), f"{name}.out"
    shards = sql.create_super_stream(target, 2)
    script = table("t", "k STRING, n INT", source, BOUNDED)
    for output, option in ("o", ""), ("p", ", 'sink.partitioner-field-delimiter' = ';'"):
        script += f"""CREATE TABLE {output} (k STRING, n INT) PARTITIONED BY (n, k)
            WITH ('connector' = 'stream', 'stream' = '{target}'{option});
            INSERT INTO {output} SELECT * FROM t;"""
    sql.run(name, script)
    written = [row for shard in shards for row in sql.read(shard)]
    assert sorted(written, key=str) == sorted(2 * rows, key=str)

    keys = sql.create_stream(f"{name}.keys")
    script = table("t", "k STRING METADATA FROM 'key'", target, BOUNDED)
    sql.run(keys, script + table("o", "k STRING", keys) + "INSERT INTO o SELECT k FROM t")
    expected = {"1|a", "2|null", "3|" + "é" * 126, "1;a", "2;null", "3;" + "é" * 126}
    assert {row["k"] for row in sql.read(keys)} == expected
