"""Runs the AMQP tests against RabbitMQ 4.2: that checks the tests, not Isthmus.

    RABBITMQ_PREFIX=… rabbitmq_reference.py [--all] [PYTEST_ARGUMENT…]

Runs the tests of the files that have changed since all of them last passed. With --all it runs all
of them, and notes in rabbitmq_reference.sha256 what they were once they have passed.
"""

import hashlib
import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from with_rabbitmq import EXCHANGE_PLUGINS, PREFIX, RabbitMq

HERE = Path(__file__).resolve().parent
# What `sha256sum --check` reads as well.
RECORD = HERE / "rabbitmq_reference.sha256"
PYTEST = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "-m", "peers"]


def digests():
    """The digest of every test file, by its name."""
    return {str(file.relative_to(HERE)): hashlib.sha256(file.read_bytes()).hexdigest()
            for file in sorted(HERE.glob("*/test_*.py"))}


def recorded():
    """The digests of the files whose tests have passed."""
    lines = RECORD.read_text().splitlines() if RECORD.exists() else []
    return {name: digest for digest, name in (line.split() for line in lines)}


def have_amqp_tests(files):
    """Whether there is any test in them that runs against RabbitMQ."""
    collected = subprocess.run([*PYTEST, "--collect-only", "-q", *files], cwd=HERE, check=False,
                               stdout=subprocess.DEVNULL)
    return collected.returncode != pytest.ExitCode.NO_TESTS_COLLECTED


def run(files, arguments):
    """Runs the AMQP tests of these files against a server of their own; returns the exit code."""
    if not PREFIX:
        sys.exit("RABBITMQ_PREFIX is not set: run `make peers-rabbitmq`")
    with tempfile.TemporaryDirectory(prefix="isthmus-rabbitmq-") as directory:
        server = RabbitMq(directory, plugins=EXCHANGE_PLUGINS).start()
        try:
            environment = os.environ | {"ISTHMUS_TEST_AMQP": "{}:{}".format(*server.amqp)}
            return subprocess.run([*PYTEST, "-n", "4", *arguments, *files], cwd=HERE, check=False,
                                  env=environment).returncode
        finally:
            server.stop()


def main(*arguments):
    found = digests()
    if "--all" in arguments:
        exit_code = run(found, [each for each in arguments if each != "--all"])
        if exit_code == 0:
            RECORD.write_text("".join(f"{digest}  {name}\n" for name, digest in found.items()))
        return exit_code
    known = recorded()
    changed = [name for name, digest in found.items() if known.get(name) != digest]
    if not changed or not have_amqp_tests(changed):
        print("no AMQP test has changed since all of them passed against RabbitMQ")
        return 0
    print("changed since all tests passed against RabbitMQ:", *changed)
    return run(changed, arguments)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
