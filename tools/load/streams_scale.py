"""Checks that streams scale with their size, their readers and their number.

    streams_scale.py [growth] [replays] [quiet] [options]

growth    one stream at two sizes: write rate, memory, start time, bytes written per byte
replays   the latency of a durable queue, alone and beside readers that replay a stream
quiet     many streams with a record per second each, and a hundred busy ones

Needs about 1.3 times the large size on the disk of TMPDIR, and a quiet machine.
"""

import argparse
import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

from backlog_scale import numbers
from broker import Broker
from figures import Figures, print_table, ratio
from host import disk_written_bytes, stolen_s
from load_peers import DURABLE, bench_binary
from load_streams import LINGER, SMALL, Result, Server, count, cpu_us, isthmus, size_of
from scaling_bounds import report_missed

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

# What is aimed at, and whether it is met.
Targets = dict[str, bool]


def thousands_per_second(result: Result) -> float:
    return result["measured"]["messages_per_second"] / 1e3


def peak_mb(result: Result) -> float:
    return result["broker_process"]["peak_rss_bytes"] / 1e6


def latencies_ms(name: str, marks: Result) -> Figures:
    return {f"{name} {mark}, ms": marks[mark] / 1e3 for mark in ("p50", "p99", "max")}


def written_bytes(broker: Broker) -> list[int]:
    """Bytes written to the disk, by any process; those that the broker passed to write calls; and
    the size of the log's files, which are filled with zeros once and then reused."""
    counters = Path(f"/proc/{broker.pid}/io").read_text()
    log_bytes = sum(map(size_of, broker.data_dir.glob("*.seg")))
    return [disk_written_bytes(broker.data_dir), *numbers("wchar: ", counters), log_bytes]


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


def measure_starts(broker: Broker) -> Figures:
    broker.kill()
    after_kill = broker.start().ready_after_s
    return {AFTER_KILL: after_kill, AFTER_STOP: broker.restart().ready_after_s}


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
        "so it is alone, right after the writes": alone["latency p99, ms"] < STALL_P99_MS,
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
    part.__name__: part for part in (growth, replays, quiet)
}


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", help=", ".join(PARTS))
    for flag, kind, default, meaning in (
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
    return options


def main() -> None:
    options, missed = parse_options(), []
    for name in options.parts or PARTS:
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
