"""Replays the shrunk cases on Isthmus, against what the peers were recorded to do."""

import json
from pathlib import Path

import pytest

from differential.compare import driver_of, first_difference


# One test for each peer, because its cases share the broker or the client's JVM.
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "peer", ["rabbitmq", pytest.param("activemq", marks=pytest.mark.jms), "mosquitto"]
)
def test_isthmus_behaves_as_recorded(peer, tmp_path):
    driver = driver_of(peer)
    paths = sorted((Path(__file__).parent / peer / "cases").glob("*.json"))
    assert paths
    failed = {}
    with driver.isthmus(tmp_path) as run:
        for path in paths:
            for patience in (1, 4):
                case = json.loads(path.read_text())
                ours = run(case["scenario"], patience)
                difference = first_difference(driver, case["scenario"], case["peer"], ours)
                if not difference:
                    break
            else:
                failed[path.name] = difference
    assert not failed
