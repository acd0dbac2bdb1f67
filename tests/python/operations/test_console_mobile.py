"""The console's page for SMS and mobile push, in a browser."""

import os
import subprocess
from pathlib import Path

import pytest

from broker import Broker


@pytest.mark.browser
@pytest.mark.timeout(120)
def test_the_page_of_sms_and_push(tmp_path: Path) -> None:
    with Broker(tmp_path / "data", {"aws.sns.capture": "true"}) as broker:
        subprocess.run(
            ["node", "--test", "browser/mobile.test.js"],
            cwd=Path(__file__).resolve().parents[2] / "clients" / "node",
            env=os.environ | {"ISTHMUS_TEST_CONSOLE": f"http://127.0.0.1:{broker.ports['http']}/"},
            timeout=100,
            check=True,
        )
