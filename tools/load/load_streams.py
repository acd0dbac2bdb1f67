"""Compares streams with those of RabbitMQ 4 (RABBITMQ_PREFIX), through the stream protocol."""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from broker import DEFAULT_PASSWORDS, Broker
from figures import Figures, alternate
from load_peers import CPU, bench_binary, print_tables
from stream_peer import wait_for_port
from with_rabbitmq import PREFIX, RabbitMq

SMALL, LARGE = "50-150", "512-1536"
# Brokers defer work: Isthmus writes segments after it has confirmed.
LINGER = ("--linger", "1s")

Result = dict[str, Any]


class Server(NamedTuple):
    """A broker's stream listener and process."""

    port: int
    pid: int

    @classmethod
    def of(cls, broker: Broker) -> "Server":
        return cls(broker.ports["stream"], broker.pid)

    def command(self, verb: str, *flags: object) -> list[str]:
        url = f"rabbitmq-stream://guest:guest@127.0.0.1:{self.port}"
        # One thread leaves the other cores to the broker.
        return [str(bench_binary()), "stream", verb, url, "--threads", "1", "--quiet",
                "--json", "-", "--broker-pid", str(self.pid), *map(str, flags)]

    def bench(self, verb: str, *flags: object) -> Result:
        return json.loads(subprocess.check_output(self.command(verb, *flags)))

    def replay(self, messages: int, *flags: object) -> Result:
        """Fails unless exactly so many arrive, intact and in order."""
        return self.bench("replay", "--messages", messages, "--drain", "30s", *flags)

    def delete(self) -> None:
        subprocess.run(self.command("delete"), check=True)


@contextmanager
def isthmus(settings: dict[str, str] | None = None) -> Iterator[Broker]:
    all_settings = DEFAULT_PASSWORDS | {"listeners.stream": "127.0.0.1:0"} | (settings or {})
    with (tempfile.TemporaryDirectory(prefix="isthmus-streams-") as directory,
          Broker(Path(directory) / "data", all_settings) as broker):
        try:
            yield broker
        except subprocess.CalledProcessError:
            print("".join(broker.output[-20:]), file=sys.stderr)
            raise


@contextmanager
def rabbitmq() -> Iterator[Server]:
    config = "stream.listeners.tcp.default = 127.0.0.1:{0}\n"
    with tempfile.TemporaryDirectory(prefix="isthmus-rabbitmq-") as directory:
        server = RabbitMq(directory, config=config, plugins=("rabbitmq_stream",), more_ports=1)
        try:
            wait_for_port(server.start().more_ports[0])
            yield Server(server.more_ports[0], server.pid())
        finally:
            server.stop()


def count(result: Result) -> int:
    return result["measured"]["messages"]


def cpu_us(result: Result) -> float:
    return result["broker_process"]["cpu_seconds_per_million"]


def size_of(file: Path) -> int:
    """0 if the broker has just removed it."""
    try:
        return file.stat().st_size
    except FileNotFoundError:
        return 0


def write_and_replay(server: Server, size: str, total_bytes: int) -> dict[str, Figures]:
    written = server.bench("write", "--size", size, "--bytes", total_bytes, *LINGER)
    # As real clients do, it verifies the CRC of each chunk. Checksums of bodies would slow it down.
    replayed = server.replay(count(written), "--no-check", "--allow-gaps")
    server.delete()
    # The next run must not pay for freeing this one's files.
    time.sleep(1.5)
    os.sync()
    return {verb: {"Messages/s": result["measured"]["messages_per_second"], CPU: cpu_us(result)}
            for verb, result in (("Write", written), ("Replay", replayed))}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--pairs", type=int, default=5, help="pairs of runs at each size (5)")
    parser.add_argument("--mb", type=float, default=250, help="MB of bodies in a run (250)")
    options = parser.parse_args()
    if not PREFIX:
        parser.error("set RABBITMQ_PREFIX to a conda environment with rabbitmq-server 4")
    rows, total_bytes = {}, int(options.mb * 1e6)
    with isthmus() as broker, rabbitmq() as theirs:
        servers = {"Isthmus": Server.of(broker), "RabbitMQ": theirs}
        for server in servers.values():
            write_and_replay(server, SMALL, total_bytes // 10)
        for size in (SMALL, LARGE):
            runs = alternate({name: partial(write_and_replay, server, size, total_bytes)
                              for name, server in servers.items()}, options.pairs)
            for verb in ("Write", "Replay"):
                rows[f"{verb}, {size.replace('-', ' to ')} B"] = {
                    name: [run[verb] for run in runs[name]] for name in runs}
        print_tables(rows)


if __name__ == "__main__":
    main()
