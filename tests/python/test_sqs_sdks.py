"""AWS's SDKs for Go and Rust. Their programs are built here, and run with nothing but loopback."""

import os
import subprocess
from pathlib import Path

import pytest

from test_sqs import run

TESTS = Path(__file__).resolve().parents[1] / "clients"


@pytest.mark.golang
@pytest.mark.timeout(400)
def test_go(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    of_debian = {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode"}
    subprocess.run(["go", "build", "-o", tmp_path / "sqs", TESTS / "go" / "sqs.go"],
                   env=os.environ | of_debian, check=True)
    monkeypatch.setenv("ISTHMUS_TEST_PROGRAM", str(tmp_path / "sqs"))
    run(["program"])


@pytest.mark.soak
@pytest.mark.timeout(1800)
@pytest.mark.skipif(os.environ.get("ISTHMUS_SOAK") != "1", reason="it takes minutes to compile")
def test_rust(monkeypatch: pytest.MonkeyPatch) -> None:
    crate = TESTS / "aws-sdk-rust"
    subprocess.run(["cargo", "build", "--target-dir", "target"], cwd=crate, check=True)
    monkeypatch.setenv("ISTHMUS_TEST_PROGRAM", str(crate / "target/debug/isthmus-test-aws-sdk"))
    run(["program"])
