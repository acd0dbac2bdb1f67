"""The console's Federation page, in a browser."""

import os
import subprocess
from pathlib import Path

import pytest

from members import Mesh


@pytest.mark.browser
@pytest.mark.timeout(240)
def test_the_federation_page(tmp_path):
    with Mesh(tmp_path, ["east", "south", "west"], exchanges="^amq\\.topic$") as mesh:
        east, south, west = mesh
        south.declare("prices")
        south.bind("prices", "amq.topic", "#")
        east.wait_bound("amq.topic", "#")
        mesh.wait_links(exchange="amq.topic")
        south.kill()
        east.publish("eur", [b"1"] * 7, exchange="amq.topic")
        environment = {
            "ISTHMUS_TEST_CONSOLE": f"http://127.0.0.1:{east.ports['http']}/",
            "ISTHMUS_TEST_UPSTREAM": west.uri(),
        }
        subprocess.run(
            ["node", "--test-reporter=spec", "browser/federation.test.js"],
            cwd=Path(__file__).resolve().parents[2] / "clients" / "node",
            env=os.environ | environment,
            timeout=200,
            check=True,
        )
