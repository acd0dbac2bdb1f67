"""The binaries of the previous release, for upgrade tests.

    releases.py [--worker]

prints the path of its broker or SQL worker, and builds it if it is missing. A build downloads crates,
so run this before tests that have no network.
"""

import fcntl
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
# Release 0.5.0.
COMMIT = "5525dd2f"
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "isthmus" / "releases"


def release_binary() -> Path:
    """The release's binary, which is built from git if the cache does not have it."""
    if named := os.environ.get("ISTHMUS_OLD_BIN"):
        return Path(named)
    return _cached("isthmus", "Cargo.toml", is_optimised=True)


def release_worker() -> Path:
    """The same for its SQL worker."""
    if named := os.environ.get("ISTHMUS_OLD_SQL_BIN"):
        return Path(named)
    return _cached("isthmus-sql", "src/services/queries/worker/Cargo.toml", is_optimised=False)


def _cached(name: str, manifest: str, *, is_optimised: bool) -> Path:
    binary = CACHE / COMMIT / name
    if not binary.exists():
        binary.parent.mkdir(parents=True, exist_ok=True)
        with (binary.parent / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            if not binary.exists():
                _build(binary, manifest, is_optimised=is_optimised)
    return binary


def release_binary_or_skip() -> Path:
    """For tests. They ignore the cache outside of soak runs, so results are the same everywhere."""
    if not os.environ.get("ISTHMUS_OLD_BIN") and not os.environ.get("ISTHMUS_SOAK"):
        pytest.skip("needs ISTHMUS_OLD_BIN, or ISTHMUS_SOAK=1 to build the old release")
    return release_binary()


def release_file(path: str) -> str:
    """A text file of the release's source tree."""
    return subprocess.check_output(["git", "show", f"{COMMIT}:{path}"], cwd=ROOT, text=True)


def _build(binary: Path, manifest: str, *, is_optimised: bool) -> None:
    with tempfile.TemporaryDirectory(dir=binary.parent) as source:
        archive = subprocess.check_output(["git", "archive", COMMIT], cwd=ROOT)
        subprocess.run(["tar", "-x"], input=archive, cwd=source, check=True)
        build = ["cargo", "build", "--locked", "--bin", binary.name, "--target-dir", "target"]
        build += ["--manifest-path", manifest]
        if is_optimised:
            build.append("--release")
        environment = os.environ | {"CARGO_PROFILE_DEV_DEBUG": "false"}
        subprocess.run(build, cwd=source, env=environment, check=True)
        Path(source, "target", "release" if is_optimised else "debug", binary.name).replace(binary)


if __name__ == "__main__":
    print(release_worker() if sys.argv[1:] == ["--worker"] else release_binary())
