"""Machine faults for real broker processes: slow or hanging I/O, clock steps, bit rot, full disks.

    shim = Shim(broker)  # before the broker starts; it also applies after restarts
    shim.hang()  # or shim.delay(0.5), shim.set_clock(3600)
    shim.heal()

    with SmallDisk(tmp_path / "disk", 96) as disk:  # or the fixture `small_disk`
        broker.data_dir = disk.path / "data"
        with disk.filled(): ...

    with ShimmedCluster(tmp_path) as cluster:
        cluster.shims[cluster.leader().number].hang()

None of them affects the machine's own clock or disks.
"""

import ctypes
import errno
import functools
import ipaddress
import mmap
import os
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Literal, Self

from broker import Broker
from cluster import Cluster

MIB = 1 << 20
FOREVER_S = 10**9
Operation = Literal["sync", "read", "write"]


class _Control(ctypes.Structure):
    _fields_ = [
        (name, ctypes.c_int64)
        for name in (
            "clock_offset_s", "sync_ms", "read_ms", "write_ms", "delayed_calls", "source_address",
            "syncs_until_kill",
        )
    ]


@functools.cache
def _shim_directory() -> tempfile.TemporaryDirectory:
    """Compiles the shim once per process. The directory is removed at exit."""
    directory = tempfile.TemporaryDirectory(prefix="isthmus-faults-")
    source = Path(__file__).with_suffix(".c")
    subprocess.run(
        ["cc", "-shared", "-fPIC", source, "-o", f"{directory.name}/shim.so"], check=True
    )
    return directory


class Shim:
    """Controls the file I/O and the wall clock of one broker, from its next start on."""

    def __init__(self, broker: Broker) -> None:
        directory = _shim_directory().name
        with tempfile.NamedTemporaryFile(dir=directory, delete=False) as file:
            file.truncate(ctypes.sizeof(_Control))
            self._control = _Control.from_buffer(mmap.mmap(file.fileno(), 0))
        broker.extra_env |= {"LD_PRELOAD": f"{directory}/shim.so", "FAULT_CONTROL": file.name}

    def delay(self, seconds: float, operation: Operation = "sync") -> None:
        """Delays every such call. 0 ends the fault, also for calls that are waiting."""
        field = {"sync": "sync_ms", "read": "read_ms", "write": "write_ms"}[operation]
        setattr(self._control, field, round(seconds * 1000))

    def hang(self, operation: Operation = "sync") -> None:
        self.delay(FOREVER_S, operation)

    def kill_at_sync(self, number: int | None) -> None:
        """Sends SIGKILL at that sync from now on, where 1 is the next one. None cancels it."""
        self._control.syncs_until_kill = number or 0

    def set_clock(self, offset_s: int) -> None:
        """Steps the wall clock to the real time plus this offset, which may be negative."""
        self._control.clock_offset_s = offset_s

    def connect_from(self, address: str) -> None:
        """Sets the source address of outgoing IPv4 connections."""
        self._control.source_address = int(ipaddress.IPv4Address(address))

    def heal(self) -> None:
        self.set_clock(0)
        for operation in ("sync", "read", "write"):
            self.delay(0, operation)

    @property
    def delayed_calls(self) -> int:
        """How many calls have hit a delay so far."""
        return self._control.delayed_calls


class ShimmedCluster(Cluster):
    """A cluster whose initial nodes have a `Shim` each, by node number."""

    shims: dict[int, Shim]

    def lay_out(self) -> None:
        super().lay_out()
        self.shims = {number: Shim(node) for number, node in self.nodes.items()}


def flip_bit(path: Path, offset: int | None = None, bit: int = 0) -> None:
    """Flips one bit in place, by default in the middle of the file. A second call undoes it."""
    with open(path, "r+b") as file:
        if offset is None:
            offset = file.seek(0, os.SEEK_END) // 2
        (byte,) = os.pread(file.fileno(), 1, offset)
        os.pwrite(file.fileno(), bytes([byte ^ 1 << bit]), offset)


class CannotMount(Exception):
    """The system does not allow this user a mount namespace."""


class SmallDisk:
    """A tmpfs at `path` that can really be filled, and that outlives a killed broker.

    A child process holds it in its own mount namespace, so it needs no root and cannot leak.
    """

    def __init__(self, mount_point: Path, size_mib: int) -> None:
        if not shutil.which("unshare"):
            raise CannotMount("unshare is not installed")
        mount_point.mkdir(parents=True)
        script = f'mount -t tmpfs -o size={size_mib}m,mode=0700 tmpfs "$0" && echo && exec cat'
        self._holder = subprocess.Popen(
            ["unshare", "--map-root-user", "--mount", "sh", "-c", script, mount_point],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        if not self._holder.stdout.readline():
            raise CannotMount(self._holder.communicate()[1])
        self.path = Path(f"/proc/{self._holder.pid}/root{mount_point.resolve()}")

    @property
    def free_bytes(self) -> int:
        return shutil.disk_usage(self.path).free

    @contextmanager
    def filled(self, leave_bytes: int = 0) -> Iterator[Callable[[], None]]:
        """Fills the disk. Yields a function that also takes what has become free since."""
        with tempfile.TemporaryFile(dir=self.path) as ballast:

            def fill() -> None:
                while (excess := self.free_bytes - leave_bytes) > 0:
                    try:
                        return os.posix_fallocate(
                            ballast.fileno(), ballast.seek(0, os.SEEK_END), excess
                        )
                    except OSError as error:
                        # The broker may have written in between.
                        if error.errno != errno.ENOSPC:
                            raise

            fill()
            yield fill

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._holder.kill()
        self._holder.communicate()
