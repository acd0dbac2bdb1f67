"""The archives of stored data in `archives`, and the brokers that run on them.

An archive holds one data directory for each node, and `manifest.json`. Brokers run with the
archive's own clock, so nothing in it ever expires, and no test depends on today's date.
"""

import contextlib
import json
import tarfile
import time
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Self
from unittest import mock

import state_converted
import state_format_2
import state_format_3
import state_format_4
from broker import Broker
from cluster import Cluster
from destinations import Destinations
from faults import Shim
from querying import sql_binary
from sites import until
from state import Connector, State, for_each

FOLDER = Path(__file__).with_name("archives")
NEWEST_FORMAT = 7
KINDS = {
    name: kind
    for module in (state_format_2, state_format_3, state_format_4, state_converted)
    for name, kind in vars(module).items()
    if isinstance(kind, type) and issubclass(kind, State)
}


@dataclass
class Manifest:
    """How an archive was written, and what its release showed to clients."""

    format: int
    # The port of `Destinations`. The next one is unused, and a cluster's peer ports follow.
    port: int
    is_cluster: bool = False
    is_backup: bool = False
    is_encrypted: bool = False
    # The Unix time at which the brokers start.
    clock: float = 0
    # These three have the names of the stored objects as keys.
    kinds: dict[str, str] = field(default_factory=dict)
    notes: dict[str, Any] = field(default_factory=dict)
    views: dict[str, Any] = field(default_factory=dict)
    export: dict[str, Any] = field(default_factory=dict)

    def save(self, directory: Path) -> None:
        (directory / "manifest.json").write_text(json.dumps(asdict(self), indent=1))


def names() -> list[str]:
    return sorted(path.name.removesuffix(".tar.xz") for path in FOLDER.glob("*.tar.xz"))


def unpack(name: str, directory: Path) -> Manifest:
    with tarfile.open(FOLDER / f"{name}.tar.xz") as packed:
        packed.extractall(directory, filter="tar")
    return Manifest(**json.loads((directory / "manifest.json").read_text()))


class Standalone(Broker):
    topology = None


class Deployment:
    """The broker or cluster of an unpacked archive. It is not started yet."""

    def __init__(self, directory: Path, manifest: Manifest, program: Path | None = None) -> None:
        self.directory, self.manifest, self.program = directory, manifest, program

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as stack:
            self.destinations = stack.enter_context(Destinations(self.manifest.port))
            self.cluster = self._cluster(stack) if self.manifest.is_cluster else None
            if self.cluster:
                self.nodes = list(self.cluster.nodes.values())
            else:
                self.nodes = [Standalone(self.directory / "data", self._settings())]
                stack.push(self.nodes[0])
            for node in self.nodes:
                node.program = self.program
            self.shims = [Shim(node) for node in self.nodes]
            self._offset_s = 0
            self.advance_clock(round(self.manifest.clock - time.time()))
            # Signatures must agree with the brokers' clock.
            stack.enter_context(
                mock.patch("botocore.auth.get_current_datetime", self._signing_time)
            )
            self._stack = stack.pop_all()
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind:
            print(self.log())
        self._stack.close()

    def _settings(self) -> dict[str, object]:
        """An earlier release refuses the keys that it does not know."""
        settings = {
            "storage.segment_bytes": "1 MiB",
            "storage.checkpoint_after_bytes": "1 MiB",
            "shutdown.drain_s": 1,
        }
        if not self.program or self.manifest.format >= 5:
            settings["storage.reserve_bytes"] = 0
        if self.manifest.format == 2:
            return settings | {"listeners.aws": "off"}
        # Queue URLs are stored, but clients connect to their own endpoint.
        settings |= {"aws.url": "http://127.0.0.1:4566", "aws.sns.targets": '["127.0.0.1"]'}
        if self.manifest.format >= 4:
            settings |= {
                "listeners.stream": "127.0.0.1:0",
                "sql.program": sql_binary(),
                "aws.firehose.s3_endpoint": self.destinations.url,
                "aws.firehose.credentials": "",
                "aws.firehose.buckets": '["archive"]',
                "aws.firehose.targets": '["127.0.0.1"]',
            }
        if self.manifest.is_encrypted:
            settings["encryption.key_file"] = self.directory / "master.key"
        return settings

    def _cluster(self, stack: contextlib.ExitStack) -> Cluster:
        own = {
            "cluster.token": "the token of a test cluster",
            "cluster.election_timeout": "3s",
            "cluster.log_kept_bytes": "1 MiB",
        }
        cluster = Cluster(self.directory, self._settings() | own)
        stack.callback(cluster.close)
        cluster.lay_out()
        # The members' addresses are in the log.
        for node in cluster.nodes.values():
            node.peer_port = self.manifest.port + 1 + node.number
        members = [f"{number}@{cluster.peer_address(number)}" for number in cluster.nodes]
        for node in cluster.nodes.values():
            node.settings["cluster.nodes"] = json.dumps(members)
        return cluster

    def _signing_time(self) -> datetime:
        return datetime.now(UTC).replace(tzinfo=None) + timedelta(seconds=self._offset_s)

    def now(self) -> float:
        return time.time() + self._offset_s

    def advance_clock(self, seconds: int) -> None:
        self._offset_s += seconds
        for shim in self.shims:
            shim.set_clock(self._offset_s)

    def start(self) -> Self:
        """Starts the nodes that are not running, and connects to the leader."""
        return self.connect(self.cluster.heal() if self.cluster else self.nodes[0].start())

    def connect(self, node: Broker) -> Self:
        self.site = Connector(node.ports, self.destinations)
        until(lambda: self.site.ask("GET", "whoami")[0] == 200)
        return self

    def stop(self) -> None:
        for node in self.nodes:
            node.begin_stop()
        assert [node.end_stop() for node in self.nodes] == [0] * len(self.nodes)

    def kill(self) -> None:
        for node in self.nodes:
            node.kill()

    def log(self) -> str:
        """Since the last start."""
        return "".join(node.log() for node in self.nodes)

    def states(self) -> list[State]:
        return [
            KINDS[kind](self.site, name, self.manifest.notes[name])
            for name, kind in self.manifest.kinds.items()
        ]

    def read(self) -> dict[str, Any]:
        """Consumes all that is stored, and returns what clients saw."""
        self.destinations.is_open = True
        return for_each(self.states(), lambda state: state.read())

    def read_later(self) -> None:
        """The brokers must be stopped."""
        self.advance_clock(7200)
        for_each(self.start().states(), lambda state: state.read_later())


@contextlib.contextmanager
def unpacked(name: str, directory: Path) -> Iterator[Deployment]:
    with Deployment(directory, unpack(name, directory)) as deployment:
        yield deployment
