"""Runs the suites in `sqs`, each with a broker, where nothing but loopback can be reached.

SDKs ask metadata services and Amazon where nobody tells them otherwise, so they get a network namespace of
their own. The suites run with two releases of botocore, which speak one of the two protocols each.
"""

import os
import subprocess
import sys
from pathlib import Path

import pytest

HERE = Path(__file__).resolve().parent
WITHIN_S = 240

# A user namespace lets everybody have a network namespace.
ALONE = ["unshare", "--user", "--map-root-user", "--net", sys.executable, str(HERE / "support" / "loopback.py")]

# Beside the other packages, whose botocore is newer.
OLD_BOTOCORE = Path(sys.prefix) / "query"

BY_PROTOCOL = ["queues", "messages", "fifo", "deadletters"]

pytestmark = [pytest.mark.timeout(WITHIN_S + 10), pytest.mark.heavy]


def run(suites, botocore=None, within_s=WITHIN_S):
    """Runs suites; they all pass."""
    if subprocess.run([*ALONE, "true"], capture_output=True, check=False).returncode != 0:
        pytest.skip("this system forbids network namespaces")
    command = [*ALONE, sys.executable, "-m", "pytest", "-c", str(HERE / "sqs" / "pytest.ini"), "-n", "2"]
    path = [str(botocore)] if botocore else []
    ran = subprocess.run(
        [*command, *(str(HERE / "sqs" / f"suite_{suite}.py") for suite in suites)], cwd=HERE / "sqs",
        env=os.environ | {"PYTHONPATH": os.pathsep.join(path)}, stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT, text=True, timeout=within_s, check=False)
    print(ran.stdout)
    assert ran.returncode == 0, ran.stdout


def test_json():
    run([*BY_PROTOCOL, "access", "http", "interop"])


def test_query():
    assert OLD_BOTOCORE.is_dir(), "make tools installs it"
    run([*BY_PROTOCOL, "nodes"], OLD_BOTOCORE)


def test_policies():
    run(["iam", "rights", "revocation", "audit"])


@pytest.mark.soak
@pytest.mark.timeout(3600)
def test_kills():
    run(["kills"], within_s=3500)


def test_clients():
    run(["clients", "nodes"])


def test_cluster():
    run(["cluster", "local"])
