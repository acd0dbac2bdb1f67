"""Measures the pause of a cutover from RabbitMQ (RABBITMQ_PREFIX), and the relay's CPU time.

A pause is the longest time in which a client that consumes every busy queue completes no round trip.
"""

import argparse
import contextlib
import functools
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace

from broker import DEFAULT_PASSWORDS, binary
from figures import Figures, alternate, print_comparison
from helpers import Consumer
from load_peers import CPU, DURABLE, RATE, REAL_1K, bench_binary, figures, measure
from members import Client, Member, until
from with_rabbitmq import RabbitMq, free_ports, start_port_mapper

PAUSE = "Pause, s"
DEAD_LETTERS = "dead-letters"
PATIENCE_S = 900
HAPROXY = """
defaults
  mode tcp
  timeout connect 5s
  timeout client 1h
  timeout server 1h
listen amqp
  bind 127.0.0.1:{port}
  server old 127.0.0.1:{old_port}
"""


class OldBroker(Client):
    def __init__(self, server: RabbitMq) -> None:
        super().__init__({"amqp": server.amqp_port, "http": server.more_ports[0]})
        self.server = server
        self.backlogs: dict[str, int] = {}

    def add_queues(self, backlogs: dict[str, int], **arguments: str) -> None:
        self.backlogs |= {name: count for name, count in backlogs.items() if count}
        with self.channel() as channel:
            for name in backlogs:
                channel.queue_declare(name, durable=True, arguments=arguments)

    def fill(self) -> None:
        """Replaces the messages that a cutover has moved."""
        for name, count in self.backlogs.items():
            if (missing := count - self.count(name)) > 0:
                options = f"--consumers 0 --no-declare --keep --quiet --messages {missing}"
                command = [bench_binary(), "run", self.uri(), "--name", name, *options.split()]
                subprocess.run([*command, *DURABLE], check=True, stdout=subprocess.DEVNULL)

    def restart(self) -> None:
        self.server.stop()
        self.server.start()


@contextlib.contextmanager
def rabbitmq() -> Iterator[OldBroker]:
    config = (
        "management.tcp.ip = 127.0.0.1\nmanagement.tcp.port = {0}\n"
        "tcp_listen_options.nodelay = true\n"
    )
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="isthmus-load-"))
        # It outlives the restarts.
        (port,) = free_ports(1)
        stack.callback(stack.enter_context(start_port_mapper(port)).kill)
        plugins = ["rabbitmq_management"]
        server = RabbitMq(directory, epmd_port=port, config=config, plugins=plugins, more_ports=1)
        stack.callback(server.start().kill)
        yield OldBroker(server)


def migrate(new: Member, *words: str) -> None:
    url = f"http://127.0.0.1:{new.ports['http']}"
    subprocess.run([binary(), "migrate", *words, "--url", url], check=True, stdout=sys.stderr)


@contextlib.contextmanager
def relaying(old: OldBroker) -> Iterator[Member]:
    """A new Isthmus that has the old broker's queues, as after `migrate plan`."""
    with (
        tempfile.TemporaryDirectory(prefix="isthmus-load-") as directory,
        Member(Path(directory) / "data", DEFAULT_PASSWORDS) as new,
    ):
        new.api("POST", "definitions", {"queues": old.api("GET", "definitions")["queues"]})
        management = f"http://guest:guest@127.0.0.1:{old.ports['http']}"
        migrate(new, "start", "--from", old.uri(), "--management", management)
        yield new


class Probe(threading.Thread):
    """Holds one message of each queue, sends messages to itself, and reconnects at once."""

    def __init__(self, broker: Client, queues: list[str]) -> None:
        super().__init__(daemon=True)
        self.broker, self.queues = broker, queues
        self.round_trips: list[float] = []
        self.is_running = True

    def run(self) -> None:
        while self.is_running:
            with contextlib.suppress(Exception), self.broker.channel() as channel:
                channel.basic_qos(prefetch_count=1)
                for consumer in [Consumer(channel, queue) for queue in self.queues]:
                    consumer.wait_for(1)
                own = channel.queue_declare("", exclusive=True).method.queue
                while self.is_running:
                    channel.basic_publish("", own, b"")
                    if channel.basic_get(own, auto_ack=True)[0]:
                        self.round_trips.append(time.monotonic())
                    time.sleep(0.01)
            time.sleep(0.02)

    def wait_round_trips(self) -> None:
        goal = len(self.round_trips) + 10
        until(lambda: len(self.round_trips) >= goal, within_s=PATIENCE_S)


def pause(broker: Client, queues: list[str], interrupt: Callable[[], None]) -> Figures:
    probe = Probe(broker, queues)
    probe.start()
    probe.wait_round_trips()
    interrupt()
    probe.wait_round_trips()
    probe.is_running = False
    probe.join()
    times = probe.round_trips
    return {PAUSE: max(after - before for before, after in pairwise(times))}


def cutover_pause(old: OldBroker, queues: list[str]) -> Figures:
    def cut_over() -> None:
        until(lambda: new.api("POST", "migration/check", terms), lambda it: it["ready"], PATIENCE_S)
        migrate(new, "cutover", "--max-pause", f"{PATIENCE_S}s")

    terms = {"max_pause_seconds": PATIENCE_S}
    old.fill()
    with relaying(old) as new:
        return pause(new, queues, cut_over)


def restart_pause(old: OldBroker, queues: list[str]) -> Figures:
    old.fill()
    return pause(old, queues, old.restart)


def compare_pauses(old: OldBroker, options: argparse.Namespace) -> None:
    queues = [f"busy-{number}" for number in range(options.queues)]
    dead_lettering = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": DEAD_LETTERS}
    busy = dict.fromkeys(queues, options.messages)
    old.add_queues(busy, **dead_lettering)
    cutover = functools.partial(cutover_pause, old, queues)
    if "restart" in options.rows:
        measures = {"Cutover": cutover, "Restart": functools.partial(restart_pause, old, queues)}
        title = f"{options.queues} queues of {options.messages} messages"
        print_comparison(title, alternate(measures, options.pairs))
    if "estate" in options.rows:
        with rabbitmq() as large:
            large.add_queues(busy, **dead_lettering)
            large.add_queues({f"idle-{number}": 0 for number in range(options.idle_queues)})
            large.add_queues({DEAD_LETTERS: options.dead_letters})
            measures = {"With": functools.partial(cutover_pause, large, queues), "Without": cutover}
            title = f"{options.idle_queues:,} idle queues and {options.dead_letters:,} dead letters"
            print_comparison(title, alternate(measures, options.pairs))


@contextlib.contextmanager
def haproxy(old: OldBroker) -> Iterator[tuple[int, int]]:
    """Its port and process ID."""

    def is_listening() -> bool:
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", port)) == 0

    (port,) = free_ports(1)
    config = old.server.directory / "haproxy.cfg"
    config.write_text(HAPROXY.format(port=port, old_port=old.ports["amqp"]))
    with subprocess.Popen(["/usr/sbin/haproxy", "-db", "-f", config]) as process:
        try:
            until(is_listening)
            yield port, process.pid
        finally:
            process.kill()


def compare_relays(old: OldBroker, options: argparse.Namespace) -> None:
    loads = {"at full load": [], "at 2,000/s": RATE}

    def cpu(port: int, pid: int) -> Figures:
        relay = SimpleNamespace(ports={"amqp": port}, pid=lambda: pid)
        return {
            f"{CPU}, {name}": figures(
                measure(relay, "amqp", [*REAL_1K, *DURABLE, *flags], options.seconds)
            )[CPU]
            for name, flags in loads.items()
        }

    with relaying(old) as new, haproxy(old) as proxy:
        measures = {
            "Isthmus": functools.partial(cpu, new.ports["amqp"], new.pid),
            "HAProxy": functools.partial(cpu, *proxy),
        }
        print_comparison("Relay, persistent, 1 KiB", alternate(measures, options.pairs))


def main() -> None:
    rows = ["relay", "restart", "estate"]
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    parser.add_argument("--rows", nargs="+", choices=rows, default=rows)
    parser.add_argument("--pairs", type=int, default=5)
    parser.add_argument("--queues", type=int, default=100, help="with a consumer")
    parser.add_argument("--messages", type=int, default=100, help="in each of these queues")
    parser.add_argument("--idle-queues", type=int, default=5000)
    parser.add_argument("--dead-letters", type=int, default=500_000)
    parser.add_argument("--seconds", type=float, default=2, help="of each run through a relay")
    options = parser.parse_args()
    # So that whatever runs is stopped then, too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("ended"))
    with rabbitmq() as old:
        if "relay" in options.rows:
            compare_relays(old, options)
        compare_pauses(old, options)


if __name__ == "__main__":
    main()
