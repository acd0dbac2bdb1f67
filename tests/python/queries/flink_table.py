"""Generates the table of Flink's results that the worker's tests check.

It has JSON on each line: a header, then `[expression, columns, type, results]`. `columns` is null
for an aggregate, and `type` if Flink refuses the expression. The result "!" is an error.
"""

import json
import os
import subprocess
import sys
from itertools import groupby, product
from pathlib import Path
from zipfile import ZipFile

import flink_peer
import namespace
from dialects import Insert
from expression_cases import AGGREGATES, COLUMNS, GROUPS, SCALARS, columns, expand, values

PATH = Path(__file__).parents[3] / "src/services/queries/worker/tests/queries/flink.jsonl"
DECLARATION = ", ".join(f"{name} {kind}" for name, (kind, _) in COLUMNS.items()) + (
    ", g INT, w TIMESTAMP(3), WATERMARK FOR w AS w")
GROUPED = "FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(w), INTERVAL '1' DAY)) GROUP BY g, window_start, window_end"


class Number(str):
    """A number as Flink wrote it: a float would round decimals."""


def _parse(text: str) -> dict:
    return json.loads(text, parse_float=Number)


def _dump(value: object) -> str:
    if isinstance(value, list):
        return f"[{','.join(map(_dump, value))}]"
    if isinstance(value, dict):
        return "{" + ",".join(f"{_dump(name)}:{_dump(each)}" for name, each in value.items()) + "}"
    if isinstance(value, Number):
        return value
    # Half of a surrogate pair becomes "?", as it does in Java.
    return json.dumps(value, ensure_ascii=False).encode(errors="replace").decode()


def _evaluate(directory: Path, requests: list[str]) -> list[list[str]]:
    """Runs FlinkExpressions. It needs the planner's classes, which Flink's loader hides."""
    loader, = flink_peer.JARS.glob("*planner-loader*")
    with ZipFile(loader) as archive:
        jars = [archive.extract("flink-table-planner.jar", directory)]
    jars += sorted(str(jar) for jar in flink_peer.JARS.iterdir() if jar != loader)
    source = Path(__file__).with_name("FlinkExpressions.java")
    path = os.pathsep.join([str(directory), *jars])
    subprocess.run(["javac", "-proc:none", "-nowarn", "-cp", path, "-d", directory, source], check=True)
    (directory / "requests").write_text("\n".join([DECLARATION, *requests]))
    subprocess.run([sys.executable, namespace.__file__, "java", "-Duser.timezone=UTC", "-Duser.language=en",
                    "-Dfile.encoding=UTF-8", "-cp", path, source.stem, directory / "requests",
                    directory / "answers"], check=True)
    return [line.split("\t") for line in (directory / "answers").read_text().split("\n")[:-1]]


def _request(expression: str) -> str:
    names = columns(expression)
    rows = (json.dumps(dict(zip(names, row, strict=True))) for row in product(*map(values, names)))
    return "\t".join([f"SELECT {expression} AS v FROM t", *rows])


def _aggregate(directory: Path, types: dict[str, str]) -> dict[str, list[object]]:
    """Runs one job with all aggregates."""
    events = [{name: values(name)[at % len(values(name))] for name in COLUMNS}
              | {"g": number, "w": "2026-01-01 00:00:00"}
              for number, group in enumerate(GROUPS) for at in group]
    # One statement for each function: beside STDDEV, Flink computes AVG from a SUM that overflows sooner.
    statements = [list(same) for _, same in groupby(sorted(types), lambda each: each.split("(")[0])]
    inserts = [Insert(f"o{number}", {"g": "INT"} | {f"c{at}": types[each] for at, each in enumerate(same)},
                      f"SELECT g, {', '.join(same)} {GROUPED}") for number, same in enumerate(statements)]
    with flink_peer.start(directory, flink_peer.source("t", DECLARATION, directory, events), inserts) as job:
        assert job.wait() == 0
    results = {}
    for insert, same in zip(inserts, statements, strict=True):
        rows = sorted(map(_parse, flink_peer.lines(directory, insert)), key=lambda row: row["g"])
        results |= {each: [row[f"c{at}"] for row in rows] for at, each in enumerate(same)}
    return results


def generate(directory: Path) -> str:
    scalars, aggregates = expand(SCALARS), expand(AGGREGATES)
    requests = [*map(_request, scalars), *(f"SELECT {each} {GROUPED}" for each in aggregates)]
    names, *answers = _evaluate(directory, requests)
    answers = dict(zip(scalars + aggregates, answers, strict=True))
    lines: list[object] = [{
        "flink": flink_peer.VERSION,
        "functions": sorted({name.upper() for name in names if name.isidentifier()}),
        "columns": {name: [kind, values(name)] for name, (kind, _) in COLUMNS.items()},
        "groups": GROUPS,
    }]
    for each in scalars:
        kind, *results = answers[each]
        lines.append([each, columns(each), kind or None, [_parse(row)["v"] if row else "!" for row in results]])
    types = {each: answers[each][0] for each in aggregates if answers[each][0]}
    results = _aggregate(directory, types)
    lines += ([each, None, types.get(each), results.get(each, [])] for each in aggregates)
    return "".join(_dump(line) + "\n" for line in lines)
