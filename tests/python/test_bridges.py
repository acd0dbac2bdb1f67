"""Runs the suites in `bridges` where nothing but loopback can be reached: brokers dial out here."""

import subprocess
import sys
from pathlib import Path

import pytest

from test_sqs import ALONE

SUITES = Path(__file__).resolve().parent / "bridges"


@pytest.mark.heavy
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "suites",
    [
        "amqp amqp10 activemq mqtt manage",
        "aws moto credentials rights",
        "isolation outages expiry",
        "fidelity restore compatibility format_3",
        pytest.param("kills", marks=pytest.mark.soak),
    ],
)
def test_bridges(suites: str) -> None:
    if subprocess.run([*ALONE, "true"], capture_output=True, check=False).returncode != 0:
        pytest.skip("this system forbids network namespaces")
    files = [f"suite_{suite}.py" for suite in suites.split()]
    command = [*ALONE, sys.executable, "-m", "pytest", "-n", "3", "--dist=loadfile", *files]
    ran = subprocess.run(command, cwd=SUITES, capture_output=True, text=True, check=False)
    print(ran.stdout, ran.stderr)
    assert ran.returncode == 0
