"""Stand-alone SQL workers, and the processes of their jobs."""

import contextlib
import os
import signal
import subprocess
import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import Self

from helpers import eventually
from querying import WAIT_S, Client, sql_binary


def children(pid: int) -> list[int]:
    """The direct children of a process."""
    found = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            state, parent = stat.read_text().rpartition(")")[2].split()[:2]
            if int(parent) == pid and state != "Z":
                found.append(int(stat.parent.name))
    return found


def send_signal(pids: Iterable[int], number: signal.Signals) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def local_jobs(client: Client) -> list[int]:
    """The processes of the jobs that the broker's own worker runs."""
    return [job for worker in children(client.broker.active.pid) for job in children(worker)]


class Worker:
    """An `isthmus-sql` process. Without `user`, it logs in as a user that it creates."""

    def __init__(self, client: Client, name: str = "worker", *arguments: str,
                 user: tuple[str, str] | None = None, urls: Iterable[str] = ()) -> None:
        self.client = client
        self.name = name
        self.arguments = arguments
        self.user = user or client.create_user(name, "sql-worker", allowed="^$")
        self.urls = list(urls) or [client.url]

    def start(self) -> Self:
        """Returns at once; `wait_listed` waits for its first poll."""
        environment = {
            "ISTHMUS_SQL_URL": ",".join(self.urls),
            "ISTHMUS_SQL_USER": self.user[0],
            "ISTHMUS_SQL_PASSWORD": self.user[1],
        }
        self._log = tempfile.TemporaryFile("a+")  # noqa: SIM115
        # A process group of its own lets a signal reach the worker and its jobs at once.
        self.process = subprocess.Popen(
            [sql_binary(), "--name", self.name, *self.arguments], env=os.environ | environment,
            stdin=subprocess.DEVNULL, stderr=self._log, process_group=0,
        )
        return self

    def wait_listed(self) -> Self:
        def is_listed() -> bool:
            assert self.process.poll() is None, self.log()
            return self.name in [each["name"] for each in self.client.api("GET", "query-workers")]

        eventually(is_listed, WAIT_S)
        return self

    def log(self) -> str:
        self._log.seek(0)
        return self._log.read()

    def jobs(self) -> list[int]:
        return children(self.process.pid)

    def signal_all(self, number: signal.Signals) -> None:
        """Sends a signal to the worker and its jobs."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, number)

    def kill(self) -> None:
        """SIGKILL for the worker and its jobs."""
        self.signal_all(signal.SIGKILL)
        self.process.wait()

    def stop(self) -> int:
        """SIGTERM; returns the exit code."""
        self.process.terminate()
        return self.process.wait(WAIT_S)

    def __enter__(self) -> Self:
        self.start()
        try:
            return self.wait_listed()
        except BaseException:
            self.kill()
            raise

    def __exit__(self, *_: object) -> None:
        self.kill()
        print(f"--- worker {self.name}\n{self.log()[-4000:]}")
        self._log.close()
