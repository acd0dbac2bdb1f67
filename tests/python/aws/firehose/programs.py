"""Servers from conda-forge, for `make soak`."""

import os
import subprocess
from pathlib import Path

INSTALL = Path(__file__).resolve().parents[4] / "tools/build/conda-install"


def installed(package: str, variable: str) -> Path:
    """The prefix that the environment variable names, or else that of the package."""
    prefix = os.environ.get(variable) or subprocess.check_output([INSTALL, package], text=True)
    return Path(prefix.strip())


def unprivileged() -> list[str]:
    """What precedes a program that refuses to run as root, as the tests do in their namespace."""
    return ["unshare", "--user", "--map-user=1000", "--map-group=1000"] if os.getuid() == 0 else []
