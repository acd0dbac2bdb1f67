"""Builds the broker with profile-guided optimisation; `make optimised` runs this.

    optimise.py TARGET_DIRECTORY

Builds a broker that counts what it runs, puts the loads of training.py on it, and builds it again
with those counts. The result is TARGET_DIRECTORY/optimised/isthmus. It needs llvm-profdata of the
compiler's LLVM version: `rustup component add llvm-tools`, or its path in LLVM_PROFDATA.
With --check in place of the directory, it only looks for that tool.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from namespace import ALONE
from training import LOADS

ROOT = Path(__file__).resolve().parents[2]


def output(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def of_compiler(pattern: str) -> str:
    return re.findall(pattern, output("rustc", "-vV"))[0]


def find_profdata() -> str:
    """An llvm-profdata that reads what this compiler's programs write."""
    wanted = of_compiler(r"LLVM version: (\d+)")
    of_rustup = Path(output("rustc", "--print", "target-libdir").strip()).parent / "bin"
    names = [os.environ.get("LLVM_PROFDATA", ""), f"{of_rustup}/llvm-profdata",
             f"llvm-profdata-{wanted}", "llvm-profdata"]
    for path in filter(None, map(shutil.which, names)):
        if f"LLVM version {wanted}." in output(path, "merge", "--version"):
            return path
    sys.exit(f"llvm-profdata {wanted} was not found: run `rustup component add llvm-tools`, "
             "or set LLVM_PROFDATA to its path")


def build(directory: Path, *more: str) -> Path:
    """Returns the binary. With --target, build scripts and macros are compiled without flags."""
    host = of_compiler(r"host: (\S+)")
    # In this form a path may have blanks.
    flags = "\x1f".join([*os.environ.get("RUSTFLAGS", "").split(), *more])
    subprocess.run(["cargo", "build", "--locked", "--package", "isthmus", "--profile", "optimised",
                    "--target", host, "--target-dir", directory], check=True, cwd=ROOT,
                   env=os.environ | {"CARGO_ENCODED_RUSTFLAGS": flags})
    return directory / host / "optimised" / "isthmus"


def train(counts: Path) -> None:
    """Runs each load. Its brokers write their counts into a directory of its own."""
    for number, (name, load) in enumerate(LOADS.items()):
        print(f"training: {name}", flush=True)
        os.environ["LLVM_PROFILE_FILE"] = f"{counts}/{number}/%p.profraw"
        with tempfile.TemporaryDirectory(prefix="isthmus-training-") as directory:
            load(Path(directory))


def merge(profdata: str, counts: Path, profile: Path) -> None:
    """Gives all loads the same weight. Otherwise those with millions of messages would make the
    code of the others look rarely used."""
    totals = {}
    for load in sorted(counts.iterdir()):
        merged = load.with_suffix(".profdata")
        output(profdata, "merge", "--output", merged, load)
        summary = output(profdata, "show", "--detailed-summary", merged)
        totals[merged] = int(re.findall(r"Total count: (\d+)", summary)[0])
    if len(totals) != len(LOADS):
        sys.exit(f"only {len(totals)} of {len(LOADS)} loads have written counts to {counts}")
    most = max(totals.values())
    output(profdata, "merge", "--output", profile,
           *(f"--weighted-input={round(most / total)},{path}" for path, total in totals.items()))


def main(target: Path) -> None:
    profdata, directory = find_profdata(), target / "optimised"
    counts, profile = directory / "counts", directory / "isthmus.profdata"
    counting = build(directory / "counting", "-Cprofile-generate")
    shutil.rmtree(counts, ignore_errors=True)
    programs = {"ISTHMUS_BIN": str(counting),
                "ISTHMUS_BENCH_BIN": str(target / "release" / "isthmus-bench")}
    subprocess.run([*ALONE, sys.executable, __file__, "--train", counts], check=True,
                   env=os.environ | programs | {"AWS_EC2_METADATA_DISABLED": "true"})
    merge(profdata, counts, profile)
    # Without the second flag, code that the loads run little is made small instead of fast.
    guided = build(directory / "guided", f"-Cprofile-use={profile}", "-Cllvm-args=-pgso=false")
    shutil.copy(guided, directory / "isthmus")
    print(f"built {directory / 'isthmus'}")


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["--train", counts]:
            train(Path(counts))
        case ["--check"]:
            print(f"using {find_profdata()}")
        case [target]:
            main(Path(target).resolve())
        case _:
            sys.exit(__doc__)
