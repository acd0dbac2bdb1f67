"""Follows a page of the manual as a reader would, in the current directory.

    manual.py PAGE

It runs each `sh` block, and expects the lines of a `text` block in the output of the block before
it. Exported variables and the directory carry over. A comment `<!-- test: … -->` changes that for
the next block:

    skip               do not run it: it installs something
    until TEXT         it keeps running, as in another terminal; go on once it has printed TEXT
    fails              it must exit with an error
    fails eventually   repeat it until it does
    file NAME          save it under this name
    meanwhile          the block that was left running last prints this text

`<!-- test: stop -->` presses Ctrl-C for the block that was left running last. Blocks in other
languages are ignored.
"""

import contextlib
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

PATIENCE_S = 40
ITEM = re.compile(r"^<!-- test: (.*?) -->$|^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)


class Terminal:
    """One block in a shell of its own."""

    def __init__(self, block, state, log):
        self.block, self.log = block, log
        script = (f". {state}\nset -eo pipefail\n{block}"
                  f"{{ export -p; printf 'cd %q\\n' \"$PWD\"; }} > {state}\n")
        with log.open("wb") as output:
            self.process = subprocess.Popen(
                ["bash", "-c", script], stdin=subprocess.DEVNULL, stdout=output, stderr=output,
                start_new_session=True,
                # A process in the background may have inherited that SIGINT is ignored.
                preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),  # noqa: PLW1509
            )

    def __str__(self):
        return f"$ {self.block}{self.output()}"

    def output(self):
        return self.log.read_text(errors="replace")

    def succeeds(self):
        return self.process.wait(PATIENCE_S) == 0

    def wait_for(self, text):
        deadline = time.monotonic() + PATIENCE_S
        while not re.search(rf"(?<!\w){re.escape(text)}(?!\w)", self.output()):
            assert self.process.poll() is None and time.monotonic() < deadline, f"no {text}: {self}"
            time.sleep(0.05)

    def end(self, by):
        if self.process.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, by)
        self.process.wait(PATIENCE_S)


class Reader:
    def __init__(self, scratch):
        self.scratch = scratch
        self.state = scratch / "state"
        self.state.touch()
        self.terminals = []
        self.running = []

    def start(self, block):
        self.terminals.append(Terminal(block, self.state, self.scratch / str(len(self.terminals))))
        return self.terminals[-1]

    def run(self, block, note):
        terminal = self.start(block)
        if note.startswith("until "):
            self.running.append(terminal)
            terminal.wait_for(note.removeprefix("until "))
        elif note == "fails eventually":
            deadline = time.monotonic() + PATIENCE_S
            while terminal.succeeds():
                assert time.monotonic() < deadline, f"does not fail: {terminal}"
                time.sleep(0.5)
                terminal = self.start(block)
        else:
            assert note in ("", "fails"), f"unknown comment: {note}"
            assert terminal.succeeds() == (note == ""), f"wrong exit code: {terminal}"

    def expect(self, text, note):
        terminal = self.terminals[-1]
        if note == "meanwhile":
            terminal = self.running[-1]
            terminal.wait_for(text.splitlines()[-1])
        lines = iter(terminal.output().splitlines())
        # `in` consumes the iterator, so the order counts.
        assert all(line in lines for line in text.splitlines()), f"expected {text}after {terminal}"

    def follow(self, page):
        note = ""
        for comment, language, block in ITEM.findall(page):
            if comment == "stop":
                self.running.pop().end(signal.SIGINT)
            elif comment:
                note = comment
                continue
            elif note.startswith("file "):
                self.run(f"cat > {note.removeprefix('file ')} <<'END'\n{block}END\n", "")
            elif language == "sh" and note != "skip":
                self.run(block, note)
            elif language == "text" and self.terminals:
                self.expect(block, note)
            note = ""
        assert self.terminals, "the page has no commands"


def main(page):
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    with tempfile.TemporaryDirectory() as scratch:
        reader = Reader(Path(scratch))
        try:
            reader.follow(Path(page).read_text())
        finally:
            for terminal in reversed(reader.terminals):
                terminal.end(signal.SIGKILL)
            print(*reader.terminals, sep="\n")


if __name__ == "__main__":
    main(sys.argv[1])
