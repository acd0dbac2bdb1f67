"""What was sent and confirmed, against what arrived. It knows nothing about the broker."""

import base64
import hashlib
import json
import random
import re
import threading
from collections import defaultdict
from typing import NamedTuple

# Every body has this text, and no encrypted file may.
PLAINTEXT = b'"pad":"'
EVENT_INTERVAL_MS = 100
HEADER_PREFIX = "soak"


class Message(NamedTuple):
    number: int
    group: str
    body: bytes
    headers: dict


def checksum(data):
    return hashlib.blake2b(data, digest_size=12).digest()


def headers_checksum(headers):
    """Ignores the headers that brokers add, such as `x-stream-offset`."""
    own = sorted((name, value) for name, value in headers.items() if name.startswith(HEADER_PREFIX))
    return checksum(repr(own).encode())


class Flow:
    """The numbered messages of one publisher. Order is kept within each of its groups."""

    def __init__(self, name, seed, groups=1):
        self.name, self.groups = name, groups
        self.random = random.Random(f"{seed} {name}")
        # The checksums of body and headers, by number.
        self.sent = []
        # A message that is not here may arrive or not.
        self.confirmed = set()
        self.confirmed_bytes = 0
        # The numbers of each transaction, and those whose commit was never requested.
        self.transactions, self.uncommitted = [], set()

    def create(self):
        number = len(self.sent)
        largest = self.random.choices([100, 2_000, 20_000, 150_000], [600, 380, 19, 1])[0]
        pad = base64.b64encode(self.random.randbytes(self.random.randrange(largest) * 3 // 4))
        fields = {"id": number, "ts": number * EVENT_INTERVAL_MS, "pad": pad.decode()}
        body = json.dumps(fields, separators=(",", ":")).encode() + b"\n"
        headers = {"soakParity": "odd" if number % 2 else "even",
                   "soakTag": "é" + self.random.randbytes(self.random.randrange(1, 30)).hex()}
        return self._add(body, headers)

    def _add(self, body, headers):
        number = len(self.sent)
        self.sent.append((checksum(body), headers_checksum(headers)))
        return Message(number, f"group-{number % self.groups}", body, headers)

    def begin(self, messages):
        """Returns the numbers of the new transaction."""
        numbers = {message.number for message in messages}
        self.uncommitted |= numbers
        self.transactions.append(numbers)
        return numbers

    def confirm(self, message):
        self.confirmed.add(message.number)
        self.confirmed_bytes += len(message.body)


class MovedFlow(Flow):
    """What a transacted worker sends: one message each time that it receives one."""

    def __init__(self, name, seed):
        super().__init__(name, seed)
        # The number of each message's input.
        self.inputs = []
        # The messages whose transaction may have committed without acknowledging its inputs.
        self.maybe_unacknowledged = set()

    def create_from(self, number, body, headers):
        self.inputs.append(number)
        own = {name: value for name, value in headers.items() if name.startswith(HEADER_PREFIX)}
        return self._add(b'{"id":%d,"input":%s}' % (len(self.sent), body), own)

    def problems(self, received, stored):
        """Compares the inputs that the worker has received with its messages that were stored."""
        results = defaultdict(list)
        for number in sorted(stored):
            results[self.inputs[number]].append(number)
        found = {
            "not moved": sorted(set(received) - results.keys()),
            "moved twice": [source for source, numbers in results.items()
                            if not self.maybe_unacknowledged.issuperset(numbers[:-1])],
        }
        return {kind: numbers for kind, numbers in found.items() if numbers}


class Tally:
    """What one receiver got from a flow, and which guarantees that violates."""

    def __init__(self, flow, is_ordered=True, selects=lambda _: True):
        self.flow, self.is_ordered, self.selects = flow, is_ordered, selects
        self.lock = threading.Lock()
        # The broker's id of each message, in the order of first arrival.
        self.arrived = {}
        self.settled = set()
        # What an earlier receiver may have removed.
        self.taken = set()
        self.newest = -1
        self.redeliveries = 0
        self.violations = defaultdict(list)

    def record(self, body, headers=None, is_marked=False, broker_id=None):
        """Returns the message's number. `headers` is None on a path that carries none, and
        `is_marked` says that the delivery was flagged as a possible duplicate."""
        found = re.match(rb'\{"id":(\d+),', body)
        number = int(found[1]) if found else None
        with self.lock:
            if number is None or number >= len(self.flow.sent) or not self.selects(number):
                self.violations["extra"].append(body[:40] if number is None else number)
                return None
            of_body, of_headers = self.flow.sent[number]
            if checksum(body) != of_body:
                self.violations["changed body"].append(number)
            if headers is not None and headers_checksum(headers) != of_headers:
                self.violations["changed headers"].append(number)
            if number in self.settled:
                self.violations["delivered after its deletion"].append(number)
            elif number not in self.arrived:
                self.arrived[number] = broker_id
                self.newest = max(self.newest, number)
            elif broker_id != self.arrived[number]:
                self.violations["stored twice"].append(number)
            elif is_marked:
                self.redeliveries += 1
            else:
                self.violations["unmarked duplicate"].append(number)
        return number

    def due(self):
        """The messages that must arrive, as of now."""
        return set(filter(self.selects, self.flow.confirmed.copy()))

    def missing(self, due):
        with self.lock:
            return sorted(due - self.arrived.keys())

    def problems(self, due):
        """The offending messages by kind of violation; empty if all is well. `due` is None while
        messages are still in flight."""
        found = {"lost": self.missing(due or set())}
        with self.lock:
            found |= self.violations
            found["delivered without a commit"] = sorted(self.flow.uncommitted & set(self.arrived))
            found["missing from a transaction"] = [] if due is None else self._left_behind()
            found["out of order"] = self._overtaken() if self.is_ordered else []
        return {kind: numbers for kind, numbers in found.items() if numbers}

    def _left_behind(self):
        present = self.arrived.keys() | self.taken
        return sorted(number for numbers in self.flow.transactions if numbers & present
                      for number in numbers - present)

    def _overtaken(self):
        newest, overtaken = defaultdict(int), []
        # An unconfirmed message may be stored after its publisher has moved on.
        for number in filter(self.flow.confirmed.__contains__, self.arrived):
            group = number % self.flow.groups
            if number < newest[group]:
                overtaken.append(number)
            newest[group] = max(newest[group], number)
        return overtaken
