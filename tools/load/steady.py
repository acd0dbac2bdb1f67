"""Messages at a steady rate, whose latency tells what something else does to them."""

import json
import signal
import subprocess
import time
from typing import NamedTuple

from helpers import eventually
from load_peers import RATE, bench_binary

# Longer than anything that is measured meanwhile: the load ends when it is told to.
ENDS_BY_ITSELF_AFTER = "30m"
STOPS_WITHIN_S = 30

# Turns of the broker up to this long are no trouble to anybody.
TURN_S = 0.001

# The broker gathers its metrics once for all who ask within this time.
METRICS_AGE_S = 1.0


class Latency(NamedTuple):
    """From the time a message was due to be sent to the time it was read, in milliseconds."""

    p50: float
    p99: float
    max: float


def metric(broker, name):
    """One of the broker's metrics, by its name and labels, as it was METRICS_AGE_S ago or later."""
    for line in broker.get("/metrics")[1].splitlines():
        if line.startswith(f"{name} "):
            return float(line.rpartition(" ")[2])
    raise KeyError(f"{name} is not among the broker's metrics")


def long_turns(broker):
    """How many turns have taken longer than TURN_S since the broker's start."""
    time.sleep(METRICS_AGE_S)
    name = "isthmus_turn_duration_seconds"
    return (metric(broker, f"{name}_count")
            - metric(broker, f'{name}_bucket{{le="{TURN_S}"}}'))


class Steady:
    """2,000 transient messages of 1 KiB a second while the context lasts; then their `latency`."""

    def __init__(self, broker, *flags):
        self.broker = broker
        host, port = broker.amqp
        self.command = [bench_binary(), "run", f"amqp://guest:guest@{host}:{port}", *RATE, "--size",
                        "1k", "--duration", ENDS_BY_ITSELF_AFTER, "--warm-up", "0s", "--quiet",
                        "--json", "-", *flags]
        self.latency = None

    def __enter__(self):
        # Those of an earlier load must all be counted, or this one seems to have begun.
        time.sleep(METRICS_AGE_S)
        before = metric(self.broker, "isthmus_messages_delivered_total")
        self.process = subprocess.Popen(self.command, stdout=subprocess.PIPE,
                                        stderr=subprocess.PIPE, text=True)
        try:
            eventually(lambda: self.process.poll() is not None or metric(
                self.broker, "isthmus_messages_delivered_total") > before)
        except BaseException:
            self.end()
            raise
        return self

    def end(self):
        """Stops the load at once, without its result."""
        self.process.kill()
        self.process.communicate()

    def __exit__(self, kind, *_):
        if kind is not None:
            self.end()
            return
        self.process.send_signal(signal.SIGINT)
        try:
            result, errors = self.process.communicate(timeout=STOPS_WITHIN_S)
        except subprocess.TimeoutExpired:
            self.end()
            raise
        assert self.process.returncode == 0, f"{result[-2000:]}{errors}"
        latency = json.loads(result)["latency_us"]
        self.latency = Latency(*(latency[name] / 1000 for name in Latency._fields))


def latency_for(broker, seconds, *flags):
    """The latency of steady messages over so many seconds."""
    with Steady(broker, *flags) as steady:
        time.sleep(seconds)
    return steady.latency
