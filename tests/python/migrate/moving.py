"""What the tests of moves share: the commands, and the check of what was promised."""

import hashlib
import json
import os
import subprocess
import time
from collections import defaultdict
from itertools import pairwise
from typing import NamedTuple

from broker import Broker, binary
from ports import Ports

MARKER = "x-isthmus-possible-duplicate"
BACKLOG = int(os.environ.get("ISTHMUS_MOVE_MESSAGES", "100000"))


class Seen(NamedTuple):
    """A message, as a producer or a consumer saw it."""

    label: str
    number: int
    content: object
    is_marked: bool = False
    at_ms: int = 0


class Commands:
    """The CLI, for a broker with these ports."""

    def __init__(self, ports):
        self.ports = ports

    def attempt(self, *words, password="guest"):
        url = f"http://127.0.0.1:{self.ports['http']}"
        environment = os.environ | {"ISTHMUS_SOURCE_PASSWORD": password}
        return subprocess.run([binary(), *words, "--url", url], capture_output=True, text=True,
                              check=False, env=environment)

    def run(self, *words, status=0, password="guest"):
        """The output of a command of the CLI, which must exit with `status`."""
        done = self.attempt(*words, password=password)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout + done.stderr if status else done.stdout

    def migrate(self, *words, **options):
        return self.run("migrate", *words, **options)

    def move(self, name):
        """The status of a move."""
        (found,) = json.loads(self.migrate("status", name, "--json"))
        return found

    def wait(self, name, condition, within_s=60):
        """The first status of a move that meets `condition`."""
        deadline = time.monotonic() + within_s
        while not condition(found := self.move(name)):
            assert time.monotonic() < deadline, found
            time.sleep(0.1)
        return found

    def wait_idle(self, name, within_s=60):
        return self.wait(name, is_idle, within_s)

    def wait_taken(self, name, leg, count):
        return self.wait(name, lambda move: taken(move, leg) >= count, 900)


class NewBroker(Broker, Commands):
    """An Isthmus that keeps its ports when it is killed."""

    def __init__(self, directory, settings=None):
        self.reserved = Ports()
        names = ("http", "amqp", "any", "mqtt", "aws", "stream")
        ports = zip(names, self.reserved.take(len(names)), strict=True)
        super().__init__(directory, {f"listeners.{n}": f"127.0.0.1:{p}" for n, p in ports})
        self.settings |= settings or {}

    def __exit__(self, *_):
        super().__exit__()
        self.reserved.release()

    def crash(self):
        self.kill()
        self.start()


def is_idle(move):
    quiet_s = move["last_moved_seconds"]
    return move["state"] in ("forwarding", "rolled back") and (quiet_s is None or quiet_s >= 3)


def taken(move, leg="forward"):
    return move[leg].get("taken", {}).get("count", 0)


def checksum(bodies):
    """As the manual defines it."""
    each = (int.from_bytes(hashlib.sha256(body).digest()[:8]) for body in bodies)
    return f"{sum(each) % 2**64:016x}"


def check(confirmed, received, runs=1):
    """Nothing is lost or changed, duplicates are marked, and each producer's messages come in at
    most so many ascending runs. Returns the number of duplicates."""
    first = {}
    for message in received:
        key = message.label, message.number
        if key in first:
            assert message.is_marked or first[key].is_marked, f"unmarked duplicate: {message}"
            assert message.content == first[key].content, message
        first.setdefault(key, message)
    lost = [sent for sent in confirmed if (sent.label, sent.number) not in first]
    assert not lost, f"{len(lost)} lost, first {lost[0]}"
    for sent in confirmed:
        got = first[sent.label, sent.number].content
        assert got == sent.content, f"changed:\n{sent.content}\n{got}"
    numbers = defaultdict(list)
    for label, number in first:
        numbers[label].append(number)
    for label, each in numbers.items():
        steps_back = [(a, b) for a, b in pairwise(each) if b < a]
        assert len(steps_back) < runs, f"{label} is out of order: {steps_back[:10]}"
    return len(received) - len(first)
