"""Measures continuous SQL beside Apache Flink: CPU per event and peak memory.

Both run the same queries as one job on the same JSON events: Isthmus from stream to streams, Flink
from file to files. Each of the alternating pairs runs a short input and one ten times as long. The
difference between the two gives the CPU per event without start-up.
Installs Flink, and needs a JDK 17 and a quiet machine.
"""

import argparse
import contextlib
import json
import os
import re
import resource
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from random import Random

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/python/queries"))

import flink_peer
from broker import binary
from dialects import EPOCH_MS, ISTHMUS, TIME, Insert, timestamp
from figures import Figures, print_comparison
from host import cpu_s
from load_streams import isthmus
from querying import Client, sql_settings, table
from sql_workers import Worker
from targets import BOUNDED, create_targets

LONGER = 10

SENSORS = 1000
COLUMNS = (f"sensor STRING, site STRING, temperature DOUBLE, battery INT, ts {TIME}, "
           "WATERMARK FOR ts AS ts - INTERVAL '5' SECOND")
QUERIES = [
    Insert("alerts", {"sensor": "STRING", "temperature": "DOUBLE", "ts": TIME},
           "SELECT sensor, temperature, ts FROM readings WHERE temperature > 39.6"),
    Insert("averages", {"sensor": "STRING", "starts": TIME, "temperature": "DOUBLE"},
           f"SELECT sensor, window_start, AVG(temperature) FROM {ISTHMUS.tumble('readings', 'ts', 60)} "
           "GROUP BY sensor, window_start, window_end"),
    Insert("peaks", {"site": "STRING", "starts": TIME, "highest": "DOUBLE", "events": "BIGINT"},
           "SELECT site, window_start, MAX(temperature), COUNT(*) "
           f"FROM {ISTHMUS.hop('readings', 'ts', 10, 60)} GROUP BY site, window_start, window_end"),
]


def readings(count: int) -> Iterator[dict[str, object]]:
    """1,000 per second of event time, up to 2 s out of order."""
    random = Random(0)
    for number in range(count):
        sensor = random.randrange(SENSORS)
        yield {
            "sensor": f"sensor-{sensor}",
            "site": f"site-{sensor % 50}",
            "temperature": random.randrange(4000) / 100,
            "battery": random.randrange(100),
            "ts": timestamp(EPOCH_MS + number - random.randrange(2000)),
        }


@dataclass(frozen=True)
class Run:
    events: int
    cpu_s: float
    memory_mb: float
    # Of each query.
    rows: list[int]
    broker_cpu_s: float = 0


def peak_mb(pid: int) -> float:
    """0 for a process that has ended. `ru_maxrss` would include this script, from before the exec."""
    with contextlib.suppress(OSError):
        if found := re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text()):
            return int(found[1]) * 1024 / 1e6
    return 0


def ended_cpu_s() -> float:
    """Of all descendants that have ended."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


class Input:
    """The same events in a file and in a stream."""

    def __init__(self, client: Client, directory: Path, events: int) -> None:
        self.events = events
        self.directory = directory / str(events)
        self.directory.mkdir()
        self.file_table = flink_peer.source("readings", COLUMNS, self.directory, readings(events))
        with (self.directory / "readings.json").open("rb") as file:
            stream = client.create_stream(f"readings-{events}", (line.rstrip() for line in file))
        self.stream_table = table("readings", COLUMNS, stream, BOUNDED)


def run_flink(source: Input, queries: list[Insert]) -> Run:
    directory = source.directory / "flink"
    directory.mkdir()
    before_s, memory_mb = ended_cpu_s(), 0.0
    with flink_peer.start(directory, source.file_table, queries) as process:
        while process.poll() is None:
            memory_mb = max(memory_mb, peak_mb(process.pid))
            time.sleep(0.05)
    if process.returncode:
        sys.exit(f"Flink ended with {process.returncode}")
    rows = [sum(1 for _ in flink_peer.lines(directory, query)) for query in queries]
    shutil.rmtree(directory)
    return Run(source.events, ended_cpu_s() - before_s, memory_mb, rows)


def run_isthmus(worker: Worker, source: Input, queries: list[Insert]) -> Run:
    client = worker.client
    script = source.stream_table + create_targets(client, "results", queries)
    before_s, broker_before_s, job_mb = ended_cpu_s(), cpu_s(client.broker.pid), 0.0
    worker.start()
    try:
        worker.wait_listed()
        client.create("load", script)
        while (query := client.query("load"))["state"] != "finished":
            if query["state"] == "failed":
                sys.exit(json.dumps(query["error"]))
            # Requests cost the broker CPU, so they are rarer than samples.
            for _ in range(10):
                job_mb = max([job_mb, *map(peak_mb, worker.jobs())])
                time.sleep(0.02)
        memory_mb = job_mb + peak_mb(worker.process.pid)
    finally:
        worker.stop()
    if not job_mb:
        sys.exit("the job ended before its memory was sampled: use more --events")
    used_s, broker_s = ended_cpu_s() - before_s, cpu_s(client.broker.pid) - broker_before_s
    rows = [client.length(f"results.{query.name}") for query in queries]
    client.delete("load")
    for query in queries:
        client.api("DELETE", f"queues/%2F/results.{query.name}")
    return Run(source.events, used_s, memory_mb, rows, broker_s)


def figures(short: Run, long: Run) -> Figures:
    added = (long.events - short.events) / 1e6
    cpu_us = (long.cpu_s - short.cpu_s) / added
    return {
        "CPU per event, µs": cpu_us,
        "CPU per event with the broker, µs": cpu_us + (long.broker_cpu_s - short.broker_cpu_s) / added,
        "Peak memory, MB": long.memory_mb,
        "Peak memory, long input / short input": long.memory_mb / short.memory_mb,
    }


def measure(options: argparse.Namespace) -> dict[str, list[Figures]]:
    queries = [query for query in QUERIES if query.name in options.queries]
    found: dict[str, list[Figures]] = {"Isthmus": [], "Flink": []}
    with (tempfile.TemporaryDirectory(prefix="isthmus-sql-") as directory,
          isthmus(sql_settings(local_worker=False)) as broker):
        client = Client(broker)
        worker = Worker(client)
        inputs = [Input(client, Path(directory), events)
                  for events in (options.events // LONGER, options.events)]
        os.sync()
        for pair in range(options.pairs):
            runs = {
                name: [run_flink(each, queries) if name == "Flink" else run_isthmus(worker, each, queries)
                       for each in inputs]
                for name in sorted(found, reverse=not pair % 2)
            }
            if any(ours.rows != theirs.rows for ours, theirs in zip(*runs.values(), strict=True)):
                sys.exit(f"the numbers of results differ: {runs}")
            for name, (short, long) in runs.items():
                found[name].append(figures(short, long))
            print(f"pair {pair + 1}: {sum(runs['Flink'][1].rows):,} results each", file=sys.stderr)
    return found


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    names = [query.name for query in QUERIES]
    parser.add_argument("--pairs", type=int, default=5, help="pairs of runs (5)")
    parser.add_argument("--events", type=int, default=2_000_000, help="of the long input (2000000)")
    parser.add_argument("--queries", nargs="+", choices=names, default=names, help="(all)")
    return parser.parse_args()


def main() -> None:
    options = parse_options()
    os.environ.setdefault("ISTHMUS_SQL_BIN", str(binary().with_name("isthmus-sql")))
    flink_peer.install()
    print_comparison("Continuous SQL", measure(options))


if __name__ == "__main__":
    main()
