"""Measures streams with isthmus-bench, through RabbitMQ's stream protocol.

    load_streams.py [peers] [growth] [replays] [quiet] [options]

peers     beside RabbitMQ 4 (RABBITMQ_PREFIX), in alternating pairs, both with default settings
growth    one stream at two sizes: write rate, memory, start time, bytes written per byte
replays   the latency of a durable queue, alone and beside readers that replay a stream
quiet     many streams with a record per second each, and a hundred busy ones

Without a part it runs all; `peers` only if RABBITMQ_PREFIX is set. Reports missed
targets. Needs about 1.3 times the large size on the disk of TMPDIR, and a quiet machine.
"""

import argparse
import json
import math
import os
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from broker import DEFAULT_PASSWORDS, Broker
from host import stolen_s
from load_backlog import numbers
from load_peers import DURABLE, bench_binary
from speed_targets import report_missed
from stream_peer import wait_for_port
from with_rabbitmq import PREFIX, RabbitMq

SMALL, LARGE = "50-150", "512-1536"
# Brokers defer work: Isthmus writes segments after it has confirmed.
LINGER = ("--linger", "1s")
CPU_RATIO_MAX = 0.5
MEMORY_MB_MAX = 200
WRITTEN_MAX = 2.3
# Up to this factor, two measurements count as the same.
SAME = 1.3
STALL_P99_MS, STALL_MAX_MS = 100, 1000
BUSY_STREAMS = 100

WRITE_RATE, WRITE_CPU = "written, 1,000 records/s", "CPU per written record, µs"
REPLAY_RATE, REPLAY_CPU = "replayed, 1,000 records/s", "CPU per replayed record, µs"
MEMORY, WRITTEN = "peak resident memory, MB", "bytes written per byte of body"
AFTER_KILL, AFTER_STOP = "start after a kill, s", "start after a clean stop, s"
NEW_LOG = "  of which for new log files, at most"
CHECKPOINT = "checkpoint, KB"
# Growth that is too small to matter, whatever its factor.
NEGLIGIBLE = {MEMORY: 0, WRITTEN: 0, AFTER_KILL: 0.25, AFTER_STOP: 0.25, CHECKPOINT: 100}

Result = dict[str, Any]
Figures = dict[str, float]
# What is aimed at, and whether it is met.
Targets = dict[str, bool]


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


def thousands_per_second(result: Result) -> float:
    return result["measured"]["messages_per_second"] / 1e3


def cpu_us(result: Result, process: str = "broker_process") -> float:
    return result[process]["cpu_seconds_per_million"]


def peak_mb(result: Result) -> float:
    return result["broker_process"]["peak_rss_bytes"] / 1e6


def latencies_ms(name: str, marks: Result) -> Figures:
    return {f"{name} {mark}, ms": marks[mark] / 1e3 for mark in ("p50", "p99", "max")}


def ratio(value: float, base: float) -> float:
    return value / base if base else math.nan


def print_table(title: str, columns: dict[str, Figures]) -> None:
    print(f"\n{title:44}" + "".join(f"{name:>12}" for name in columns))
    for row in dict.fromkeys(row for figures in columns.values() for row in figures):
        cells = (figures.get(row) for figures in columns.values())
        texts = ("" if v is None else f"{v:,.0f}" if v >= 100 else f"{v:.3g}" for v in cells)
        print(f"  {row:42}" + "".join(f"{text:>12}" for text in texts), flush=True)


def written_bytes(broker: Broker) -> list[int]:
    """Bytes written to the disk, by any process; those that the broker passed to write calls; and
    the size of the log's files, which are filled with zeros once and then reused."""
    # The process's own `write_bytes` counts a whole folio of the page cache for each small write.
    device = broker.data_dir.stat().st_dev
    disk = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    sectors = int(disk.read_text().split()[6]) if disk.exists() else 0
    counters = Path(f"/proc/{broker.pid}/io").read_text()
    log_bytes = sum(map(size_of, broker.data_dir.glob("*.seg")))
    return [512 * sectors, *numbers("wchar: ", counters), log_bytes]


def measure_writing(broker: Broker, *flags: object) -> tuple[Result, Figures]:
    os.sync()
    before = written_bytes(broker)
    result = Server.of(broker).bench("write", *LINGER, *flags)
    written, passed, new_log = ((now - then) / result["measured"]["body_bytes"]
                                for now, then in zip(written_bytes(broker), before, strict=True))
    if not written:
        sys.exit("the system counts no writes: set TMPDIR to a directory on a disk")
    return result, {
        WRITE_RATE: thousands_per_second(result),
        WRITE_CPU: cpu_us(result),
        **latencies_ms("confirm", result["confirm_latency_us"]),
        WRITTEN: written,
        NEW_LOG: max(new_log, 0),
        "  by the arguments of write calls": passed,
        MEMORY: peak_mb(result),
        CHECKPOINT: max(map(size_of, broker.data_dir.glob("*.ckp")), default=0) / 1e3,
        "files": len(list(broker.data_dir.iterdir())),
    }


def size_of(file: Path) -> int:
    """0 if the broker has just removed it."""
    try:
        return file.stat().st_size
    except FileNotFoundError:
        return 0


def measure_starts(broker: Broker) -> Figures:
    broker.kill()
    after_kill = broker.start().ready_after_s
    return {AFTER_KILL: after_kill, AFTER_STOP: broker.restart().ready_after_s}


def write_and_replay(server: Server, size: str, total_bytes: int) -> Figures:
    written = server.bench("write", "--size", size, "--bytes", total_bytes, *LINGER)
    # As real clients do, it verifies the CRC of each chunk. Checksums of bodies would slow it down.
    replayed = server.replay(count(written), "--no-check", "--allow-gaps")
    server.delete()
    # The next run must not pay for freeing this one's files.
    time.sleep(1.5)
    os.sync()
    return {
        WRITE_RATE: thousands_per_second(written),
        WRITE_CPU: cpu_us(written),
        "confirm p99, ms": written["confirm_latency_us"]["p99"] / 1e3,
        REPLAY_RATE: thousands_per_second(replayed),
        REPLAY_CPU: cpu_us(replayed),
        "client's CPU per replayed record, µs": cpu_us(replayed, "generator_process"),
        "records per chunk": count(replayed) / replayed["measured"]["batches"],
    }


def medians(runs: list[Figures]) -> Figures:
    return {row: statistics.median(run[row] for run in runs) for row in runs[0]}


def peers(options: argparse.Namespace) -> Targets:
    targets, total_bytes = {}, int(options.pair_mb * 1e6)
    with isthmus() as broker, rabbitmq() as theirs:
        ours = Server.of(broker)
        for server in (ours, theirs):
            write_and_replay(server, SMALL, total_bytes // 10)
        for size in (SMALL, LARGE):
            runs: dict[Server, list[Figures]] = {ours: [], theirs: []}
            for pair in range(options.pairs):
                for server in (theirs, ours) if pair % 2 else (ours, theirs):
                    runs[server].append(write_and_replay(server, size, total_bytes))
            ratios = [{row: ratio(one[row], other[row]) for row in one}
                      for one, other in zip(runs[ours], runs[theirs], strict=True)]
            median = medians(ratios)
            print_table(f"{size} B, medians of {options.pairs} pairs", {
                "Isthmus": medians(runs[ours]),
                "RabbitMQ": medians(runs[theirs]),
                "ratio": median,
                "lowest": {row: min(each[row] for each in ratios) for row in median},
                "highest": {row: max(each[row] for each in ratios) for row in median},
            })
            is_cheaper = median[WRITE_CPU] <= CPU_RATIO_MAX
            targets[f"{size} B: writing takes at most half of RabbitMQ's CPU"] = is_cheaper
            targets[f"{size} B: replay is at least as fast"] = median[REPLAY_RATE] >= 1
    return targets


def growth(options: argparse.Namespace) -> Targets:
    window, columns = int(options.small_gb * 1e9), {}
    filler = int(options.large_gb * 1e9) - 2 * window
    if filler < 0:
        sys.exit("--large-gb must be at least twice --small-gb")
    with isthmus() as broker:
        messages = 0
        for gigabytes, before in ((options.small_gb, 0), (options.large_gb, filler)):
            flags = ("--size", options.size, "--bytes")
            results = [Server.of(broker).bench("write", *flags, before, *LINGER)] if before else []
            result, figures = measure_writing(broker, *flags, window)
            results.append(result)
            messages += sum(map(count, results))
            figures[MEMORY] = max(map(peak_mb, results))
            figures |= measure_starts(broker)
            replayed = Server.of(broker).replay(messages)
            figures["verified replay, 1,000 records/s"] = thousands_per_second(replayed)
            figures["peak memory during the replay, MB"] = peak_mb(replayed)
            columns[f"{gigabytes:g} GB"] = figures
    small, large = columns.values()
    ratios = {row: ratio(large[row], small[row]) for row in small}
    print_table(f"{options.size} B, the last {options.small_gb:g} GB", columns | {"ratio": ratios})
    peak = max(each[row] for each in (small, large) for row in each if row.startswith("peak"))
    return {
        f"memory is under {MEMORY_MB_MAX} MB": peak < MEMORY_MB_MAX,
        f"at most {WRITTEN_MAX} {WRITTEN}, once the log has its files": all(
            each[WRITTEN] - each[NEW_LOG] <= WRITTEN_MAX for each in (small, large)),
        "the same at both sizes: write rate": ratios[WRITE_RATE] * SAME >= 1,
    } | {f"the same at both sizes: {row}": large[row] <= max(small[row] * SAME, small[row] + slack)
         for row, slack in NEGLIGIBLE.items()}


def queue_latency(broker: Broker, seconds: float) -> Figures:
    host, port = broker.amqp
    command = [bench_binary(), "run", f"amqp://guest:guest@{host}:{port}", *DURABLE,
               "--rate", "1000", "--size", "1k", "--duration", f"{seconds}s", "--threads", "1",
               "--drain", "30s", "--quiet", "--json", "-"]
    return latencies_ms("latency", json.loads(subprocess.check_output(command))["latency_us"])


def replays(options: argparse.Namespace) -> Targets:
    with isthmus() as broker:
        server = Server.of(broker)
        flags = ("--size", options.size, "--bytes", int(options.small_gb * 1e9), *LINGER)
        messages = count(server.bench("write", *flags))
        alone = queue_latency(broker, options.seconds)
        command = server.command("replay", "--connections", options.readers, "--no-check",
                                 "--drain", "60s")
        command.remove("--quiet")
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as readers:
            try:
                # The first line of progress comes a second after all have logged in.
                first_line = readers.stderr.readline() if readers.stderr else b""
                beside = queue_latency(broker, options.seconds)
            finally:
                readers.send_signal(signal.SIGINT)
            output, errors = readers.communicate()
        if readers.returncode:
            sys.exit((first_line + errors).decode())
    replayed = json.loads(output)
    beside |= {REPLAY_RATE: thousands_per_second(replayed), REPLAY_CPU: cpu_us(replayed),
               MEMORY: peak_mb(replayed)}
    print_table("a durable queue at 1,000 messages/s",
                {"alone": alone, f"{options.readers} readers": beside})
    return {
        "the readers were busy until the end": count(replayed) < messages * options.readers,
        f"the queue's p99 is under {STALL_P99_MS} ms": beside["latency p99, ms"] < STALL_P99_MS,
        f"its maximum is under {STALL_MAX_MS} ms": beside["latency max, ms"] < STALL_MAX_MS,
        f"memory is under {MEMORY_MB_MAX} MB": beside[MEMORY] < MEMORY_MB_MAX,
    }


def log_syncs(broker: Broker) -> int:
    return sum(numbers(r"\nisthmus_log_syncs_total\S* ", broker.get("/metrics")[1]))


def last_page_file(broker: Broker) -> int:
    names = (re.fullmatch(r"pages-(\d+)\.pag", file.name) for file in broker.data_dir.iterdir())
    return max((int(name[1]) for name in names if name), default=0)


def many_streams(streams: int, settings: dict[str, str], *flags: object) -> Figures:
    with isthmus(settings | {"log.level": "debug"}) as broker:
        common = ("--streams", streams, "--size", SMALL)
        created = Server.of(broker).bench("write", *common, "--messages", streams, "--batch", 1)
        lines, syncs, files = len(broker.output), log_syncs(broker), last_page_file(broker)
        result, figures = measure_writing(broker, *common, *flags)
        seconds = result["measured"]["seconds"]
        rounds_us = numbers("total_us=", "".join(broker.output[lines:]))
        figures |= {
            "CPU, % of a core": 100 * result["broker_process"]["cpu_seconds"] / seconds,
            "checkpoint rounds": len(rounds_us),
            "longest round, ms": max(rounds_us, default=0) / 1e3,
            "log syncs per second": (log_syncs(broker) - syncs) / seconds,
            "page files synced per round": ratio(last_page_file(broker) - files, len(rounds_us)),
        }
        figures |= measure_starts(broker)
        replayed = Server.of(broker).replay(count(created) + count(result), "--streams", streams)
        return figures | {"verified replay, 1,000 records/s": thousands_per_second(replayed)}


def quiet(options: argparse.Namespace) -> Targets:
    # A round every few seconds.
    often = {"storage.segment_bytes": "4 MiB", "storage.checkpoint_after_bytes": "4 MiB"}
    rate = ("--rate", options.streams, "--duration", f"{options.quiet_seconds}s")
    slow = many_streams(options.streams, often, *rate)
    busy = many_streams(BUSY_STREAMS, {}, "--bytes", int(options.small_gb * 1e9))
    print_table(f"streams, {SMALL} B", {f"{options.streams} quiet": slow,
                                        f"{BUSY_STREAMS} busy": busy})
    return {
        "there were several rounds": slow["checkpoint rounds"] >= 3,
        "quiet streams share files": slow["page files synced per round"] < options.streams / 100,
        f"memory is under {MEMORY_MB_MAX} MB": max(slow[MEMORY], busy[MEMORY]) < MEMORY_MB_MAX,
    }


PARTS: dict[str, Callable[[argparse.Namespace], Targets]] = {
    part.__name__: part for part in (peers, growth, replays, quiet)
}


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", help=", ".join(PARTS))
    for flag, kind, default, meaning in (
        ("--pairs", int, 5, "peers: pairs of runs at each size"),
        ("--pair-mb", float, 250, "peers: MB of bodies in a run"),
        ("--size", str, SMALL, "growth, replays: bytes of a body"),
        ("--small-gb", float, 1, "growth: the first size; replays, quiet: what is written"),
        ("--large-gb", float, 10, "growth: the second size"),
        ("--readers", int, 100, "replays: connections that replay"),
        ("--seconds", float, 10, "replays: the length of a measurement"),
        ("--streams", int, 10_000, "quiet: the number of quiet streams"),
        ("--quiet-seconds", float, 40, "quiet: how long they are written"),
    ):
        parser.add_argument(flag, type=kind, default=default, help=f"{meaning} ({default})")
    options = parser.parse_args()
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"unknown parts: {', '.join(unknown)}")
    if "peers" in options.parts and not PREFIX:
        parser.error("peers needs RABBITMQ_PREFIX: a conda environment with rabbitmq-server 4")
    if not options.parts and not PREFIX:
        print("peers is left out: RABBITMQ_PREFIX is not set")
    options.parts = options.parts or [name for name in PARTS if PREFIX or name != "peers"]
    return options


def main() -> None:
    options, missed = parse_options(), []
    for name in options.parts:
        started, stolen_before_s = time.monotonic(), stolen_s()
        targets = PARTS[name](options)
        seconds = time.monotonic() - started
        stolen = (stolen_s() - stolen_before_s) / seconds / (os.cpu_count() or 1)
        print(f"\n{name} took {seconds:.0f} s, with {stolen:.1%} steal time")
        for target, is_met in targets.items():
            print(f"  {'met' if is_met else 'MISSED':8}{target}", flush=True)
        missed += [f"{name}: {target}" for target, is_met in targets.items() if not is_met]
    report_missed(missed)


if __name__ == "__main__":
    main()
