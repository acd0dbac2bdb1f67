"""Whether people who look at the web console slow messages down, and how fast its pages are.

    load_console.py [runs] [seconds]

One broker has 100,000 queues and 10,000 connections, each with a consumer. 2,000 messages of 1 KiB
a second pass through it, in turns without viewers and with five, whose pages ask as those of the
console do. Then every page is asked for. Reports missed targets. Figures mean
something on a quiet machine only.
"""

import contextlib
import os
import resource
import statistics
import sys
import tempfile
import threading
import time
from collections import defaultdict
from pathlib import Path

import rawamqp
from broker import Broker
from load_import import QUEUES, definitions, import_definitions, queue_name
from rawamqp import Connection
from steady import METRICS_AGE_S, TURN_S, Steady, long_turns, metric
from scaling_bounds import report_missed
from viewers import (
    HISTORY_MS,
    OPEN_LISTS,
    Browser,
    Glance,
    now_ms,
    open_pages,
    other_pages,
)

CONNECTIONS = 10_000
# Clients log in side by side, as after a restart of the broker.
AT_ONCE = 200
APPLICATIONS = 40
# Connections, files of the broker's, and some to spare.
DESCRIPTORS = CONNECTIONS + 2_000

# Queues that the messages pass through; nobody else consumes from them.
BUSY = 100
LOAD = ["--addresses", str(BUSY), "--name", queue_name("{n}"), "--no-declare"]
# Applications that ask for something make a queue for the answer, and delete it.
REPLY_QUEUE_EVERY_S = 0.5

LOOKS = 5

# p99 with viewers over p99 without.
RATIO_MAX = 1.2
PAGE_S_MAX = 0.2


def need_descriptors():
    """Lets this process and the broker hold all connections."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY and hard < DESCRIPTORS:
        sys.exit(f"{DESCRIPTORS} open files are needed, and {hard} are allowed: see ulimit -Hn")
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def connect(address, numbers):
    """Connections of applications, each with a channel and a consumer of a queue of its own."""
    connections = {number: Connection(address) for number in numbers}
    for number, raw in connections.items():
        name = rawamqp.table({"connection_name": f"application {number % APPLICATIONS}"})
        raw.send(rawamqp.PROTOCOL_HEADER)
        raw.expect(rawamqp.START)
        raw.start_ok(properties=name)
    for raw in connections.values():
        raw.expect(rawamqp.TUNE)
        raw.tune_ok()
        raw.send(rawamqp.method(0, rawamqp.OPEN, rawamqp.short_string("/") + b"\0\0"))
    for number, raw in connections.items():
        raw.expect(rawamqp.OPEN_OK)
        raw.send(rawamqp.method(1, rawamqp.CHANNEL_OPEN, b"\0")
                 + rawamqp.consume(1, queue_name(BUSY + 1 + number)))
    for raw in connections.values():
        raw.expect(rawamqp.CHANNEL_OPEN_OK)
        raw.expect(rawamqp.BASIC_CONSUME_OK)
    return connections.values()


@contextlib.contextmanager
def reply_queues(address):
    """A client that makes and deletes queues while the context lasts."""
    over = threading.Event()

    def work():
        with Connection(address) as raw:
            raw.login().open_channel()
            while not over.wait(REPLY_QUEUE_EVERY_S):
                raw.send(rawamqp.queue_declare(1, "reply", exclusive=True))
                raw.expect(rawamqp.QUEUE_DECLARE_OK)
                raw.call(1, (50, 40), (50, 41), b"\0\0" + rawamqp.short_string("reply") + b"\0")

    worker = threading.Thread(target=work, daemon=True)
    worker.start()
    try:
        yield
    finally:
        over.set()
        worker.join()


def run(broker, seconds, browsers, pages):
    """Messages while these pages are open: their latency, long turns, and the answers."""
    before = long_turns(broker)
    with Steady(broker, *LOAD) as steady, open_pages(browsers, pages) as viewers:
        time.sleep(seconds)
    looks = [look for viewer in viewers for look in viewer.looks]
    return steady.latency, long_turns(broker) - before, looks


def look_around(broker, times):
    """The answers of every page, each asked for so many times."""
    browser = Browser(broker.ports["http"])
    node = browser.get_json("api/overview")["node"]
    connections = browser.get_json("api/connections?page=1&page_size=1&sort=connected_at")
    pages = OPEN_LISTS | other_pages(queue_name(1), connections["items"][0]["name"], node)
    return [browser.look(name, page, Glance(number, now_ms() - HISTORY_MS))
            for name, page in pages.items() for number in range(times)]


def print_runs(results):
    """Medians of the runs without and with viewers; returns both p99."""
    print(f"\n{'medians of runs':28}{'p50':>10}{'p99':>10}{'longest':>10}{'turns > 1 ms':>14}")
    p99s = []
    for name, runs in results.items():
        p50, p99, longest = (statistics.median(values)
                             for values in zip(*(latency for latency, _, _ in runs), strict=True))
        turns = statistics.median(turns for _, turns, _ in runs)
        print(f"{name:28}{p50:7.2f} ms{p99:7.2f} ms{longest:7.1f} ms{turns:14.0f}")
        p99s.append(p99)
    return p99s


def print_pages(looks):
    """How long each page waits for all that it asks for; returns those that are too slow."""
    pages = defaultdict(list)
    for look in looks:
        pages[look[0].page].append(look)
    print(f"\n{'page':34}{'looks':>6}{'median':>10}{'slowest':>10}{'size':>10}  slowest request")
    slow = []
    for name, its_looks in pages.items():
        took_s = [sum(answer.seconds for answer in look) for look in its_looks]
        median_s = statistics.median(took_s)
        size = max(sum(answer.size for answer in look) for look in its_looks)
        slowest = max((answer for look in its_looks for answer in look),
                      key=lambda answer: answer.seconds)
        print(f"{name:34}{len(took_s):6}{median_s * 1e3:7.0f} ms{max(took_s) * 1e3:7.0f} ms"
              f"{size / 1024:6,.0f} KiB  {slowest.seconds * 1e3:.0f} ms: {slowest.target[:70]}")
        if median_s > PAGE_S_MAX:
            slow.append(name)
    return slow


def measure(broker, runs, seconds):
    """Takes all figures and prints them; returns what is missed."""
    # Before there is any load: a turn that has to wait for a processor would seem to be long.
    look_around(broker, 1)
    time.sleep(METRICS_AGE_S)
    hold_s = metric(broker, "isthmus_management_hold_max_seconds")
    results = {"without viewers": [], "with five viewers": []}
    browsers = [Browser(broker.ports["http"]) for _ in OPEN_LISTS]
    for _ in range(runs):
        for (name, done), pages in zip(results.items(), ({}, OPEN_LISTS), strict=True):
            latency, turns, looks = run(broker, seconds, browsers, pages)
            done.append((latency, turns, looks))
            print(f"{name}: p50 {latency.p50:.2f} ms, p99 {latency.p99:.2f} ms, longest "
                  f"{latency.max:.1f} ms; load average {os.getloadavg()[0]:.1f}", flush=True)
    looks = [look for _, _, looks in results["with five viewers"] for look in looks]
    with Steady(broker, *LOAD):
        looks += look_around(broker, LOOKS)
    alone_ms, watched_ms = print_runs(results)
    slow = print_pages(looks)
    print(f"\nthe longest part of a turn for the management API: {hold_s * 1e3:.2f} ms")
    return [text for is_missed, text in (
        (watched_ms > alone_ms * RATIO_MAX,
         f"viewers raise the p99 of messages {watched_ms / alone_ms:.2f} times"),
        (slow, f"pages that take longer than {PAGE_S_MAX * 1e3:.0f} ms: {', '.join(slow)}"),
        (hold_s > TURN_S, f"the management API has held up messages for {hold_s * 1e3:.2f} ms"),
    ) if is_missed]


def main():
    runs = int(sys.argv[1]) if len(sys.argv) > 1 else 5
    seconds = float(sys.argv[2]) if len(sys.argv) > 2 else 10
    need_descriptors()
    with (tempfile.TemporaryDirectory(prefix="isthmus-console-") as directory,
          Broker(Path(directory) / "data") as broker, contextlib.ExitStack() as stack):
        took_s = import_definitions(broker, definitions(QUEUES))
        started = time.monotonic()
        for first in range(0, CONNECTIONS, AT_ONCE):
            for raw in connect(broker.amqp, range(first, min(first + AT_ONCE, CONNECTIONS))):
                stack.enter_context(raw)
        print(f"{QUEUES:,} queues after {took_s:.1f} s, {CONNECTIONS:,} connections after "
              f"{time.monotonic() - started:.1f} s more", flush=True)
        stack.enter_context(reply_queues(broker.amqp))
        missed = measure(broker, runs, seconds)
    report_missed(missed)


if __name__ == "__main__":
    main()
