"""Apache Flink from PyPI's jars: one JVM that reads and writes files of JSON. Needs a JDK 17."""

import json
import os
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

import namespace
from dialects import Insert

VERSION = "2.3.0"
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
HOME = CACHE / "isthmus" / f"flink-{VERSION}"
JARS = HOME / "pyflink/lib"
# The heap of a TaskManager with Flink's default configuration.
HEAP = "-Xmx512m"
SETTINGS = {
    "parallelism.default": "1",
    "pipeline.object-reuse": "true",
    "execution.checkpointing.interval": "10s",
    "restart-strategy.type": "none",
    "table.local-time-zone": "UTC",
    "rest.bind-address": "127.0.0.1",
}


def install() -> None:
    """Downloads the jars once, and compiles the program that runs scripts."""
    if not JARS.exists():
        subprocess.run([sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--target",
                        HOME, f"apache-flink-libraries=={VERSION}"], check=True)
    source = Path(__file__).with_name("FlinkSql.java")
    subprocess.run(["javac", "-encoding", "UTF-8", "-proc:none", "-nowarn", "-cp", f"{JARS}/*",
                    "-d", HOME, source], check=True)


def file_table(name: str, columns: str, path: Path) -> str:
    return (f"CREATE TABLE {name} ({columns}) "
            f"WITH ('connector' = 'filesystem', 'path' = '{path}', 'format' = 'json');\n")


def source(name: str, columns: str, directory: Path, events: Iterable[object]) -> str:
    """Writes the events to a file, and returns the SQL that declares it."""
    path = directory / f"{name}.json"
    with path.open("w") as file:
        file.writelines(json.dumps(event) + "\n" for event in events)
    return file_table(name, columns, path)


def start(directory: Path, sources: str, inserts: Iterable[Insert]) -> subprocess.Popen[bytes]:
    """Starts the JVM in a network namespace. Results go to `directory`."""
    script = sources
    for insert in inserts:
        script += file_table(insert.name, insert.declaration, directory / insert.name)
        script += f"INSERT INTO {insert.name} {insert.select};\n"
    (directory / "script.sql").write_text(script)
    settings = SETTINGS | {"execution.checkpointing.dir": (directory / "checkpoints").as_uri()}
    return subprocess.Popen([
        sys.executable, namespace.__file__, "java", HEAP, "-Dfile.encoding=UTF-8",
        f"-Djava.io.tmpdir={directory}", "--add-opens=java.base/java.util=ALL-UNNAMED",
        "-cp", f"{HOME}:{JARS}/*", "FlinkSql", directory / "script.sql",
        *(f"{key}={value}" for key, value in settings.items()),
    ], stdin=subprocess.DEVNULL)


def lines(directory: Path, insert: Insert) -> Iterator[str]:
    """The committed results of an INSERT."""
    for path in (directory / insert.name).glob("part-*"):
        with path.open() as file:
            yield from file
