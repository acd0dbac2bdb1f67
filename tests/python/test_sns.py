"""Runs the suites in `sqs/sns`, where nothing but loopback can be reached; see test_sqs.py."""

import subprocess
import sys

import pytest

from test_sqs import ALONE, HERE, WITHIN_S

pytestmark = [pytest.mark.timeout(WITHIN_S + 10), pytest.mark.heavy]


@pytest.mark.parametrize("suites", ["topics queues access interop", "endpoints", "cluster",
                                    "routes unsubscribe definitions"])
def test_sns(suites: str) -> None:
    if subprocess.run([*ALONE, "true"], capture_output=True, check=False).returncode != 0:
        pytest.skip("this system forbids network namespaces")
    files = [f"sns/suite_{suite}.py" for suite in suites.split()]
    command = [*ALONE, sys.executable, "-m", "pytest", "-c", "pytest.ini", "-n", "2", *files]
    subprocess.run(command, cwd=HERE / "sqs", timeout=WITHIN_S, check=True)
