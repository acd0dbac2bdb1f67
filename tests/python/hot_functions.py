"""Writes src/server/hot-functions.ld anew; `make hot-functions` runs this.

Runs the release build under valgrind, puts light loads on it, and lists the functions that these
call often and those that a start calls. It takes about two minutes.
"""

import os
import re
import subprocess
import sys
import tempfile
from collections import Counter
from functools import partial
from pathlib import Path

import training
from broker import Broker, binary
from load_peers import DURABLE, MQTT_5, REAL_1K, RECEIPTS, bench_binary
from test_sqs import ALONE

SCRIPT = Path(__file__).resolve().parents[2] / "src" / "server" / "hot-functions.ld"

HEAD = """\
/* The functions that messages pass, and then those of a start. `make hot-functions` writes this file.

   The linker puts them side by side. In fewer pages the processor looks up fewer addresses, and less
   code stays resident; ADR 11 has the figures. Functions that were added or renamed since are linked
   as usual, and patterns that match nothing do no harm. */
SECTIONS {
  .text.ordered : {
"""
TAIL = """\
  }
} INSERT BEFORE .text;
"""

# How many more calls than in an idle broker make a function hot.
CALLS_MIN = 50

# A pattern also matches the other instances of a generic function. If those that are not hot have
# more bytes than this, it keeps the hash, and matches only until the compiler or a dependency changes.
COLD_BYTES_MAX = 1024

# What changes with the compiler and the dependencies: the hash of a function in Rust's legacy
# mangling, that of a crate in the v0 mangling, LLVM's suffix, and the version of AWS-LC.
VARYING = re.compile(r"(?<=17h)[0-9a-f]{16}E|(?<=Cs)[0-9A-Za-z]+_|\.llvm\.\d+|(?<=aws_lc)[_\d]+")

# Caller and callee.
Calls = Counter[tuple[str, str]]


def idle(directory: Path) -> None:
    with training.running(Broker(directory)):
        pass


def light(scheme: str, flags: list[str], directory: Path) -> None:
    """Single messages. Under full load a broker runs the same few loops, which stay in the cache."""
    with training.running(Broker(directory)) as broker:
        training.timed(scheme, broker.ports[scheme], *REAL_1K, "--rate", "200", *flags)


LOADS: list[training.Load] = [
    partial(light, "amqp", []),
    partial(light, "amqp", DURABLE),
    partial(light, "mqtt", ["--qos", "1", *MQTT_5]),
    partial(light, "stomp", RECEIPTS),
    partial(training.sqs, 100, 10),
    partial(training.sqs, 256, 1),
    partial(training.openwire, 1024, True),
]


def calls_of(load: training.Load, program: Path) -> Calls:
    with tempfile.TemporaryDirectory(prefix="isthmus-hot-") as name:
        wrapper, counts = Path(name, "isthmus"), Path(name, "counts")
        wrapper.write_text(
            '#!/bin/sh\nexec valgrind --quiet --tool=callgrind --fair-sched=yes --demangle=no '
            '--separate-recs=1 --compress-strings=no --callgrind-out-file="$COUNTS" "$PROGRAM" "$@"')
        wrapper.chmod(0o700)
        os.environ.update(ISTHMUS_BIN=str(wrapper), COUNTS=str(counts), PROGRAM=str(program))
        load(Path(name, "data"))
        calls, caller, callee = Calls(), "", ""
        for line in counts.read_text().splitlines():
            match line.split("=", 1):
                case ["fn", function]:
                    caller = function
                case ["cfn", function]:
                    callee = function
                case ["calls", numbers]:
                    calls[caller, callee] += int(numbers.split()[0])
        return calls


def sizes_in(program: Path) -> dict[str, int]:
    """The bytes of each function."""
    listed = subprocess.run(["nm", "--print-size", program], check=True, stdout=subprocess.PIPE,
                            text=True).stdout
    found = re.findall(r"^\w+ (\w+) [tT] (\S+)$", listed, re.MULTILINE)
    return {name: int(size, 16) for size, name in found}


def pattern_of(function: str) -> str:
    # Each pattern ends with a star, and none has two in a row.
    return VARYING.sub("*", function).rstrip("*") + "*"


def main() -> None:
    program = binary()
    os.environ["ISTHMUS_BENCH_BIN"] = str(bench_binary())
    training.SECONDS = 8
    sizes, at_start = sizes_in(program), calls_of(idle, program)
    # Each hot function, with the loads that use it.
    users: dict[str, set[int]] = {}
    for number, load in enumerate(LOADS):
        for pair, count in (calls_of(load, program) - at_start).items():
            for function in sizes.keys() & pair if count >= CALLS_MIN else ():
                users.setdefault(function, set()).add(number)
    # Without a load, those of a start come last.
    for function in sizes.keys() & {function for pair in at_start for function in pair}:
        users.setdefault(function, set())
    cold_bytes = Counter[str]()
    for function in sizes.keys() - users.keys():
        cold_bytes[pattern_of(function)] += sizes[function]

    def place(function: str) -> tuple[list[bool], str]:
        """Functions of the same loads are neighbours."""
        return [number not in users[function] for number in range(len(LOADS))], function

    def line(function: str) -> str:
        pattern = pattern_of(function)
        if cold_bytes[pattern] > COLD_BYTES_MAX:
            pattern = function.partition(".llvm.")[0] + "*"
        return f"    *(.text.{pattern})\n"

    lines = dict.fromkeys(map(line, sorted(users, key=place)))
    SCRIPT.write_text(HEAD + "".join(lines) + TAIL)
    print(f"wrote {len(lines)} patterns to {SCRIPT}")


if __name__ == "__main__":
    if sys.argv[1:] == ["--alone"]:
        main()
    else:
        subprocess.run([*ALONE, sys.executable, __file__, "--alone"], check=True,
                       env=os.environ | {"AWS_EC2_METADATA_DISABLED": "true"})
