"""What the contract needs from a sender, and the servers that senders share."""

import json
import os
import re
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from firehose.destinations import Endpoint, Request
from firehose.programs import KEY
from network import Link
from sites import Json, Site, aws_client

IS_SOAK = "ISTHMUS_SOAK" in os.environ
PATIENCE_S = 600 if IS_SOAK else 120

# The message size limits of the destinations of bridges, and of the brokers under test.
FAR_BYTES_MAX = 1_100_000
NEAR_BYTES_MAX = 1_200_000

T = TypeVar("T")
Answer = tuple[int, Any]


def until(look: Callable[[], T], is_done: Callable[[T], Any] = bool) -> T:
    """Polls slowly, because a hundred senders wait at once, and backs off on a busy host."""
    began = time.monotonic()
    deadline = began + PATIENCE_S
    while not is_done(seen := look()):
        assert time.monotonic() < deadline, f"still {seen}"
        time.sleep(min(10, (4 if IS_SOAK else 1) + 4 * (time.monotonic() - began)))
        began = time.monotonic()
    return seen


def record(name: str, size: int = 0, n: Any = 1) -> bytes:
    """A JSON object, padded to `size`."""
    fields = {"id": name, "n": n, "pad": ""}
    return json.dumps(fields | {"pad": "x" * (size - len(json.dumps(fields)))}).encode()


def names_in(data: bytes | str) -> list[str]:
    text = data if isinstance(data, str) else data.decode(errors="replace")
    return re.findall(r"(?:good|bad)_\d+", text)


def has_bad(data: bytes | str) -> bool:
    return any(name.startswith("bad") for name in names_in(data))


class Counts(NamedTuple):
    """What the broker reports."""

    delivered: int
    set_aside: int
    discarded: int


class BusySite(Site):
    """Its clients allow for a host on which all senders start at once."""

    def uri(self, scheme: str = "amqp") -> str:
        return f"{super().uri(scheme)}?heartbeat=0&stack_timeout={PATIENCE_S}"


class Lab(ExitStack):
    """Owns the servers of a test run."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self.directory = directory
        self._shared: dict[Any, Any] = {}
        self._lock = threading.RLock()

    def shared(self, key: Any, create: Callable[[], T]) -> T:
        with self._lock:
            if key not in self._shared:
                self._shared[key] = create()
            return self._shared[key]

    def broker(self, name: str, settings: Json) -> Site:
        def start() -> Site:
            common = {"storage.segment_bytes": "4 MiB", "limits.handshake_timeout": "60s"}
            site = BusySite(self.directory / name, common | settings)
            site.extra_env = {"AWS_ACCESS_KEY_ID": KEY, "AWS_SECRET_ACCESS_KEY": KEY}
            self.callback(lambda: (self.directory / f"{name}.log").write_text(site.log()))
            self.enter_context(site).api("PUT", "cluster-name", {"name": name})
            return site

        return self.shared(name, start)

    def client(self, site: Site, service: str) -> Any:
        return self.shared((site, service), lambda: aws_client(service, site.aws_url))


class Sender(ABC):
    """One sender with its own destination, for one scenario."""

    record_bytes_max = 1_000_000
    is_remote = True
    # Whether its destination can refuse a record, or throttle.
    can_refuse = True
    # Whether `start` applies `gives_up`: retries then end after a few seconds.
    can_give_up = False
    # How an HTTP destination throttles, and how it reports its own error.
    throttling: Answer = (429, {})
    server_error: Answer = (500, {})
    # Whether its destination can fail single records for a while, and whether also by throttling.
    can_fail_records = can_throttle_records = False
    # Whether records that are sent later can pass a failing one.
    has_lanes = True
    # Whether a finding reports failing records while others pass.
    reports_blocked_records = False

    site: Site

    def __init__(self, lab: Lab, name: str, *, gives_up: bool, is_slow: bool, has_bad: bool) -> None:
        self.lab, self.name, self.gives_up, self.has_bad = lab, name, gives_up, has_bad
        # Only CI's short transfers need them. Elsewhere, they could expire on a busy host.
        self.has_short_timeouts = is_slow and not IS_SOAK
        self.uri_options = "?heartbeat=6" if self.has_short_timeouts else ""
        self.links: list[Link] = []
        self.accepted: list[str] = []
        self.failing: set[str] = set()
        self.throttles = False

    @abstractmethod
    def prepare(self) -> Json:
        """Starts the destination. Returns the settings that `site` must have."""

    @abstractmethod
    def start(self) -> None:
        """Defines the sender at `site`."""

    @abstractmethod
    def send(self, records: list[bytes]) -> None: ...

    @abstractmethod
    def counts(self) -> Counts: ...

    @abstractmethod
    def error(self) -> str | None:
        """A failure that the broker reports for it."""

    @abstractmethod
    def set_aside(self) -> list[tuple[str, str]]:
        """The name and the stored reason of each record that was set aside."""

    def arrived(self) -> list[str]:
        """The names of the records at the destination, with duplicates."""
        return self.accepted

    def bad_record(self, name: str) -> bytes:
        """A record that can never be delivered. Mocks recognise it by its name."""
        return record(name, n="not a number")

    def outage(self) -> AbstractContextManager:
        return self.links[0].outage()

    def throttled(self) -> AbstractContextManager:
        return self.links[0].redirected(self.serve(lambda _: self.throttling))

    def long_outage(self) -> AbstractContextManager:
        """The outage in which it is most likely to give up."""
        return self.outage()

    @contextmanager
    def failing_records(self, names: set[str], *, throttles: bool) -> Iterator[None]:
        """Meanwhile, mocks fail these records with a server error, or throttle them."""
        self.failing, self.throttles = names, throttles
        yield
        self.failing = set()

    def fault(self, data: bytes | str) -> Answer | None:
        """For a mock: the response to `data`, if it has a failing record."""
        if self.failing.isdisjoint(names_in(data)):
            return None
        return self.throttling if self.throttles else self.server_error

    def is_subject_of(self, finding: Json) -> bool:
        return self.name in (finding["about"].get("name") or "")

    def findings(self) -> list[Json]:
        return list(filter(self.is_subject_of, self.site.api("GET", "findings")["findings"]))

    def link_to(self, port: int) -> Link:
        self.links.append(self.lab.enter_context(Link(port)))
        return self.links[-1]

    def serve(self, answer: Callable[[Request], Answer]) -> int:
        """Starts an HTTP server, and returns its port."""

        def if_complete(request: Request) -> Answer:
            is_complete = len(request.body) == int(request.headers["content-length"])
            return answer(request) if is_complete else (408, {})

        return self.run(Endpoint(if_complete)).port

    def run(self, server: Any) -> Any:
        """Unlike `running`, it does not poll. The server ends with the process."""
        threading.Thread(target=server.serve_forever, args=(None,), daemon=True).start()
        return server

    def accept(self, data: bytes | str) -> bool:
        """For a mock: stores all records in `data`, or none if one is bad."""
        if has_bad(data):
            return False
        self.accepted += names_in(data)
        return True


def take_names(site: Site, queue: str) -> list[str]:
    return [name for body in site.bodies(queue, 0) for name in names_in(body)]


def take_dead_letters(site: Site, queue: str) -> list[tuple[str, str]]:
    messages = site.take(queue, 1) if site.count(queue) > 0 else []
    return [(names_in(each.body)[0], each.headers.get("x-isthmus-error")) for each in messages]


def full_queue(site: Site, queue: str) -> AbstractContextManager:
    """The queue refuses all messages until the context ends."""
    path, stack = f"operator-policies/%2F/{queue}", ExitStack()
    definition = {"max-length-bytes": 1, "overflow": "reject-publish"}
    site.api("PUT", path, {"pattern": f"^{queue}$", "apply-to": "queues", "definition": definition})
    stack.callback(site.api, "DELETE", path)
    return stack
