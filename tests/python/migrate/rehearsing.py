"""Runs `isthmus migrate rehearse` beside a test's traffic."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from broker import binary
from members import Member, until


class Rehearsal:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        self.process = process
        self.report: dict[str, Any] = {}
        self.progress = ""

    def finish(self, status: int) -> dict[str, tuple[str, int]]:
        """The verdict of each queue, and how many messages matched."""
        output, self.progress = self.process.communicate()
        assert self.process.returncode == status, output + self.progress
        self.report = json.loads(output)
        return {it["name"]: (it["verdict"], it["matched"]) for it in self.report["queues"]}

    def reasons(self, name: str) -> str:
        return "\n".join(next(it["reasons"] for it in self.report["queues"] if it["name"] == name))


@contextmanager
def rehearsal(new: Member, *words: str, seconds: int = 8) -> Iterator[Rehearsal]:
    """The block begins once the taps are in place."""
    url = f"http://127.0.0.1:{new.ports['http']}"
    command = [
        binary(),
        "migrate",
        "rehearse",
        *words,
        f"--duration={seconds}s",
        "--json",
        "--url",
        url,
    ]
    with subprocess.Popen(
        command, text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE
    ) as process:

        def is_observing() -> bool:
            assert process.poll() is None, process.communicate()
            return any(it["state"] == "observing" for it in new.api("GET", "rehearsals"))

        try:
            until(is_observing, within_s=120)
            yield Rehearsal(process)
        finally:
            process.kill()
