"""The console's Migration page, in a browser."""

import os
import subprocess
from pathlib import Path

import pytest

from members import Member

# As in browser/console.js.
MARKUP = "<img src=x onerror=alert(1)>"


def run_browser_test(name, old, new):
    environment = {
        "ISTHMUS_TEST_CONSOLE": f"http://127.0.0.1:{new.ports['http']}/",
        "ISTHMUS_TEST_OLD_BROKER": f"amqp://guest@127.0.0.1:{old.ports['amqp']}",
        "ISTHMUS_TEST_OLD_MANAGEMENT": f"http://guest@127.0.0.1:{old.ports['http']}",
    }
    subprocess.run(
        ["node", "--test-reporter=spec", f"browser/{name}.test.js"],
        cwd=Path(__file__).resolve().parents[2] / "clients" / "node",
        env=os.environ | environment,
        timeout=160,
        check=True,
    )


@pytest.mark.browser
@pytest.mark.timeout(180)
def test_manual_moves(tmp_path):
    with Member(tmp_path / "old") as old, Member(tmp_path / "new") as new, old.channel() as channel:
        for broker in (old, new):
            broker.declare(MARKUP)
            broker.declare("invoices")
        old.declare("undeclared")
        old.publish(MARKUP, [b"order"] * 7)
        channel.basic_consume("invoices", lambda *_: None)
        run_browser_test("migration", old, new)
        old.wait_count(MARKUP, 7)


@pytest.mark.browser
@pytest.mark.timeout(180)
def test_a_cutover(tmp_path):
    with Member(tmp_path / "old") as old, Member(tmp_path / "new") as new:
        old.declare(MARKUP)
        old.publish(MARKUP, [b"order"] * 7)
        run_browser_test("cutover", old, new)
        new.wait_count(MARKUP, 7)
        assert new.api("GET", "migration")["state"] == "finished"
