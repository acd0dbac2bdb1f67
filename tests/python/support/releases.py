"""The binaries of earlier releases, for upgrade tests and benchmarks.

    releases.py [COMMIT…]
    releases.py --worker COMMIT

prints their paths, and builds those that are missing. A build downloads crates, so run this before
tests that have no network.
"""

import fcntl
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[3]
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "isthmus" / "releases"


class Release(NamedTuple):
    data_format: int
    # The environment variable that names another binary.
    variable: str
    is_optimised: bool


RELEASES = {
    "6153206": Release(2, "ISTHMUS_OLD_BIN", is_optimised=False),
    "dfe51ce2": Release(3, "ISTHMUS_OLD_BIN_3", is_optimised=False),
    "b81cc1e0": Release(4, "ISTHMUS_OLD_BIN_4", is_optimised=True),
    "9bf23afd": Release(5, "ISTHMUS_OLD_BIN_5", is_optimised=True),
}


def release_binary(commit: str) -> Path:
    """The release's binary, which is built from git if the cache does not have it."""
    if named := os.environ.get(RELEASES[commit].variable):
        return Path(named)
    return _cached(commit, "isthmus", "Cargo.toml", is_optimised=RELEASES[commit].is_optimised)


def release_worker(commit: str) -> Path:
    """The same for its SQL worker."""
    if named := os.environ.get("ISTHMUS_OLD_SQL_BIN"):
        return Path(named)
    folder = "src/services/queries/worker" if RELEASES[commit].data_format >= 5 else "sql"
    return _cached(commit, "isthmus-sql", f"{folder}/Cargo.toml", is_optimised=False)


def _cached(commit: str, name: str, manifest: str, *, is_optimised: bool) -> Path:
    binary = CACHE / commit / name
    if not binary.exists():
        binary.parent.mkdir(parents=True, exist_ok=True)
        with (binary.parent / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not binary.exists():
                _build(commit, binary, manifest, is_optimised=is_optimised)
    return binary


def release_binary_or_skip(commit: str) -> Path:
    """For tests. They ignore the cache outside of soak runs, so results are the same everywhere."""
    # The benchmarks import this module without pytest.
    import pytest

    variable = RELEASES[commit].variable
    if not os.environ.get(variable) and not os.environ.get("ISTHMUS_SOAK"):
        pytest.skip(f"needs {variable}, or ISTHMUS_SOAK=1 to build the old release")
    return release_binary(commit)


def release_file(commit: str, path: str) -> str:
    """A text file of the release's source tree."""
    return subprocess.check_output(["git", "show", f"{commit}:{path}"], cwd=ROOT, text=True)


def _build(commit: str, binary: Path, manifest: str, *, is_optimised: bool) -> None:
    with tempfile.TemporaryDirectory(dir=binary.parent) as source:
        archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
        subprocess.run(["tar", "-x"], input=archive, cwd=source, check=True)
        build = ["cargo", "build", "--locked", "--bin", binary.name, "--target-dir", "target"]
        build += ["--manifest-path", manifest]
        if is_optimised:
            build.append("--release")
        environment = os.environ | {"CARGO_PROFILE_DEV_DEBUG": "false"}
        subprocess.run(build, cwd=source, env=environment, check=True)
        Path(source, "target", "release" if is_optimised else "debug", binary.name).replace(binary)


if __name__ == "__main__":
    if sys.argv[1:2] == ["--worker"]:
        print(release_worker(sys.argv[2]))
    else:
        for each in sys.argv[1:] or RELEASES:
            print(release_binary(each))
