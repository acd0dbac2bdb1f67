"""Brokers for the tests of ActiveMQ's dialect."""

import pytest

from activemq_stomp import Clients, planned_isthmus, running_activemq


@pytest.fixture(scope="module")
def planned(tmp_path_factory):
    with planned_isthmus(tmp_path_factory.mktemp("planned")) as broker:
        yield broker


@pytest.fixture(scope="session")
def activemq_ports(tmp_path_factory):
    with running_activemq(tmp_path_factory.mktemp("activemq")) as ports:
        yield ports


@pytest.fixture
def ours(planned):
    """Clients of Isthmus."""
    with Clients(planned.ports) as clients:
        yield clients


@pytest.fixture
def theirs(activemq_ports):
    """Clients of ActiveMQ."""
    with Clients(activemq_ports) as clients:
        yield clients


@pytest.fixture(params=["ours", pytest.param("theirs", marks=pytest.mark.reference)])
def clients(request):
    return request.getfixturevalue(request.param)
