"""The console's Queries pages."""

import os
import subprocess
from pathlib import Path

import pytest

from broker import Broker
from querying import sql_settings


def run_node(file, environment):
    subprocess.run(
        ["node", "--test-reporter=spec", f"browser/{file}"],
        cwd=Path(__file__).resolve().parents[2] / "clients" / "node",
        env=os.environ | environment,
        timeout=100,
        check=True,
    )


@pytest.mark.browser
def test_the_queries_pages(tmp_path):
    missing = sql_settings(program=tmp_path / "missing")
    with Broker(tmp_path / "a", sql_settings()) as broker, Broker(tmp_path / "b", missing) as bare:
        run_node("queries.test.js", {
            "ISTHMUS_TEST_CONSOLE": f"http://127.0.0.1:{broker.ports['http']}/",
            "ISTHMUS_TEST_WORKERLESS": f"http://127.0.0.1:{bare.ports['http']}/",
        })


def test_inferred_tables_read_their_samples(sql):
    run_node("queries-inference.test.js", {"ISTHMUS_TEST_CONSOLE": f"{sql.url}/"})
