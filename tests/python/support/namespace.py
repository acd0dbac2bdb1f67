"""Runs a command that uses AWS SDKs, or brokers that connect out, away from the network.

    namespace.py COMMAND [ARGUMENT…]

The command gets a network namespace with only loopback where the system allows one. Without it, the
tests still stay on loopback: they name every endpoint, use static keys and ask no metadata service.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

LOOPBACK = [sys.executable, str(Path(__file__).with_name("loopback.py"))]
# The user namespace makes this work without root.
ALONE = ["unshare", "--user", "--map-root-user", "--net", *LOOPBACK]


def has_namespaces() -> bool:
    if not shutil.which("unshare"):
        return False
    return subprocess.run([*ALONE, "true"], capture_output=True, check=False).returncode == 0


def environment() -> dict[str, str]:
    """The environment without the user's AWS account and proxies."""
    kept = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("AWS_") and not name.lower().endswith("_proxy")
    }
    return kept | {
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    }


def main(command: list[str]) -> None:
    if has_namespaces():
        command = ALONE + command
    else:
        print("network namespaces are not available: using the host's loopback", file=sys.stderr)
    os.execvpe(command[0], command, environment() | {"ISTHMUS_ALONE": "1"})


def is_entered() -> bool:
    return "ISTHMUS_ALONE" in os.environ


def enter() -> None:
    """Restarts the running script in a namespace, unless that was done already."""
    if not is_entered():
        main([sys.executable, *sys.argv])


if __name__ == "__main__":
    main(sys.argv[1:])
