"""ActiveMQ's Java client at two members of a mesh. The scenarios are in tests/clients/java."""

import pytest

from java import scenarios
from members import Mesh

pytestmark = [pytest.mark.jms, pytest.mark.timeout(120)]


@pytest.mark.parametrize("scenario", scenarios("Mesh"))
def test_a_scenario(java, tmp_path, scenario):
    with Mesh(tmp_path, ["east", "west"], queues="^jobs$", exchanges="^amq\\.topic$") as mesh:
        mesh.wait_links(exchange="amq.topic")
        east, west = (f"tcp://127.0.0.1:{member.ports['any']}" for member in mesh)
        java.run(scenario, east, other=lambda: west)
