"""Measures the CPU that PutRecords and GetRecords cost Isthmus and kinesalite, in alternating pairs.

    load_kinesis.py [options]

One client writes batches of 500 records with unequal sizes and random keys to four shards for a
fixed time, in JSON over HTTP/1.1, and then reads them back in batches of 500. Both servers have their
default settings: Isthmus syncs each request to disk, and kinesalite keeps everything in memory.

kinesalite is installed with npm on first use, unless KINESALITE_PREFIX names a directory that has it
in its node_modules. Takes under two minutes. Reports a missed target.
"""

import argparse
import base64
import http.client
import itertools
import json
import os
import random
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

import namespace
from host import stolen_s
from load_streams import SMALL, Figures, isthmus, medians, print_table, ratio
from speed_targets import report_missed

KINESALITE_VERSION = "3.3.3"
# Its command line cannot bind to loopback.
START_KINESALITE = """
const server = require("kinesalite")({ createStreamMs: 0, deleteStreamMs: 0 });
server.listen(0, "127.0.0.1", () => console.log(server.address().port));
"""

STREAM, SHARDS, BATCH = "load", 4, 500
# Requests are prepared once and sent in turn, so that the client stays faster than the servers.
DISTINCT_REQUESTS = 40
# Isthmus writes segments after it has confirmed.
LINGER_S = 1
CPU_RATIO_MAX = 1 / 20

PUT_CPU, GET_CPU = "PutRecords: CPU per record, µs", "GetRecords: CPU per record, µs"

Json = dict[str, Any]


class Server(NamedTuple):
    """A server's port and process."""

    port: int
    pid: int

    def cpu_s(self) -> float:
        """By the process's CPU clock, as clock_getcpuclockid names it: /proc has steps of 10 ms."""
        return time.clock_gettime(~self.pid << 3 | 2)


class Request(NamedTuple):
    """A signed request. botocore only signs: its client would take longer than either server."""

    headers: dict[str, str]
    body: bytes


class Client:
    """One connection."""

    def __init__(self, server: Server) -> None:
        self.host = f"127.0.0.1:{server.port}"
        self.connection = http.client.HTTPConnection(self.host, timeout=60)

    def close(self) -> None:
        self.connection.close()

    def sign(self, operation: str, **parameters: Any) -> Request:
        body = json.dumps(parameters, separators=(",", ":")).encode()
        request = AWSRequest(
            "POST",
            f"http://{self.host}/",
            data=body,
            headers={
                "Host": self.host,
                "Content-Type": "application/x-amz-json-1.1",
                "X-Amz-Target": f"Kinesis_20131202.{operation}",
            },
        )
        SigV4Auth(Credentials("test", "test"), "kinesis", "us-east-1").add_auth(request)
        return Request(dict(request.headers), body)

    def send(self, request: Request) -> Json:
        self.connection.request("POST", "/", request.body, request.headers)
        response = self.connection.getresponse()
        body = response.read()
        if response.status != 200:
            sys.exit(f"{request.headers['X-Amz-Target']}: {body.decode()}")
        return json.loads(body or b"{}")

    def call(self, operation: str, **parameters: Any) -> Json:
        return self.send(self.sign(operation, **parameters))


def kinesalite_prefix() -> Path:
    if named := os.environ.get("KINESALITE_PREFIX"):
        return Path(named)
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    prefix = cache / "isthmus" / f"kinesalite-{KINESALITE_VERSION}"
    if not (prefix / "node_modules" / ".package-lock.json").exists():
        subprocess.run(
            [
                "npm",
                "install",
                "--silent",
                "--no-audit",
                "--no-fund",
                "--ignore-scripts",
                "--prefix",
                prefix,
                f"kinesalite@{KINESALITE_VERSION}",
            ],
            check=True,
        )
    return prefix


@contextmanager
def kinesalite() -> Iterator[Server]:
    command = ["node", "--eval", START_KINESALITE]
    with subprocess.Popen(command, cwd=kinesalite_prefix(), stdout=subprocess.PIPE) as process:
        try:
            port = process.stdout.readline() if process.stdout else b""
            yield Server(int(port or sys.exit("kinesalite did not start")), process.pid)
        finally:
            process.kill()


def random_batches(size: str) -> list[list[Json]]:
    rng, sizes = random.Random(0), [int(part) for part in size.split("-")]

    def record() -> Json:
        data = rng.randbytes(rng.randint(sizes[0], sizes[-1]))
        return {"PartitionKey": rng.randbytes(8).hex(), "Data": base64.b64encode(data).decode()}

    return [[record() for _ in range(BATCH)] for _ in range(DISTINCT_REQUESTS)]


def checksum(records: list[Json]) -> int:
    return sum(hash(record["PartitionKey"] + record["Data"]) for record in records)


def write(client: Client, batches: list[list[Json]], seconds: float) -> tuple[int, int]:
    """Returns the number of records, and their checksum."""
    requests = [
        (client.sign("PutRecords", StreamName=STREAM, Records=batch), checksum(batch))
        for batch in batches
    ]
    count, total, end = 0, 0, time.monotonic() + seconds
    for request, of_request in itertools.cycle(requests):
        if client.send(request)["FailedRecordCount"]:
            sys.exit("records were throttled")
        count, total = count + BATCH, total + of_request
        if time.monotonic() >= end:
            break
    return count, total


def read(client: Client) -> tuple[int, int]:
    """Returns the number of records, and their checksum."""
    count = total = 0
    for shard in client.call("ListShards", StreamName=STREAM)["Shards"]:
        iterator = client.call(
            "GetShardIterator",
            StreamName=STREAM,
            ShardId=shard["ShardId"],
            ShardIteratorType="TRIM_HORIZON",
        )["ShardIterator"]
        while (page := client.call("GetRecords", ShardIterator=iterator, Limit=BATCH))["Records"]:
            count, total = count + len(page["Records"]), total + checksum(page["Records"])
            iterator = page["NextShardIterator"]
    return count, total


def write_and_read(server: Server, batches: list[list[Json]], seconds: float) -> Figures:
    with closing(Client(server)) as client:
        client.call("CreateStream", StreamName=STREAM, ShardCount=SHARDS)
        time.sleep(0.1)
        at_start = server.cpu_s()
        count, _ = written = write(client, batches, seconds)
        time.sleep(LINGER_S)
        after_writing = server.cpu_s()
        if (found := read(client)) != written:
            sys.exit(
                f"{count} records were written; {found[0]} were read, or their checksum differs"
            )
        after_reading = server.cpu_s()
        client.call("DeleteStream", StreamName=STREAM)
        # The next run must not pay for deleting this one's records.
        time.sleep(LINGER_S)
        while STREAM in client.call("ListStreams")["StreamNames"]:
            time.sleep(0.1)
    return {
        "records, in thousands": count / 1e3,
        PUT_CPU: (after_writing - at_start) / count * 1e6,
        GET_CPU: (after_reading - after_writing) / count * 1e6,
    }


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--pairs", type=int, default=5, help="pairs of runs (5)")
    parser.add_argument("--seconds", type=float, default=3, help="how long a run writes (3)")
    parser.add_argument("--size", default=SMALL, help=f"bytes of a record's data ({SMALL})")
    return parser.parse_args()


def main() -> None:
    options = parse_options()
    kinesalite_prefix()
    namespace.enter()
    batches, started, stolen_before_s = random_batches(options.size), time.monotonic(), stolen_s()
    with kinesalite() as theirs, isthmus() as broker:
        ours = Server(broker.ports["aws"], broker.pid)
        # Node compiles its hot code during the first run.
        for server in (ours, theirs):
            write_and_read(server, batches, options.seconds / 2)
        runs: dict[Server, list[Figures]] = {ours: [], theirs: []}
        for pair in range(options.pairs):
            for server in (theirs, ours) if pair % 2 else (ours, theirs):
                runs[server].append(write_and_read(server, batches, options.seconds))
    ratios = [
        {row: ratio(one[row], other[row]) for row in (PUT_CPU, GET_CPU)}
        for one, other in zip(runs[ours], runs[theirs], strict=True)
    ]
    median = medians(ratios)
    print_table(
        f"{options.size} B, medians of {options.pairs} pairs",
        {
            "Isthmus": medians(runs[ours]),
            "kinesalite": medians(runs[theirs]),
            "ratio": median,
            "lowest": {row: min(each[row] for each in ratios) for row in median},
            "highest": {row: max(each[row] for each in ratios) for row in median},
        },
    )
    seconds = time.monotonic() - started
    stolen = (stolen_s() - stolen_before_s) / seconds / (os.cpu_count() or 1)
    print(f"\nit took {seconds:.0f} s, with {stolen:.1%} steal time")
    missed = [row for row, value in median.items() if value > CPU_RATIO_MAX]
    report_missed([f"{row}: more than a twentieth of kinesalite's" for row in missed])


if __name__ == "__main__":
    main()
