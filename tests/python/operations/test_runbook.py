"""The runbook names only commands and findings that exist.

The tests in cluster, storage and encryption run these commands on brokers with the real faults.
"""

import re
import subprocess
from pathlib import Path

import pytest

from broker import binary

DOCS = Path(__file__).parents[3] / "docs"
RUNBOOK = (DOCS / "guides/runbook.md").read_text()


@pytest.mark.parametrize("command", sorted(set(re.findall(r"`isthmus ([^`]+)`", RUNBOOK))))
def test_command_is_accepted(command):
    arguments = command.replace("NODE", "1").split()
    result = subprocess.run(
        [binary(), *arguments, "--help"], capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stderr


def test_findings_are_documented():
    findings = re.findall(r"`[a-z]+(?:_[a-z]+)+`", RUNBOOK)
    reference = (DOCS / "reference/health.md").read_text()
    assert findings
    assert [finding for finding in findings if finding not in reference] == []
