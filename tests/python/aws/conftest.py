"""The broker under test, and clients for it."""

import os
import uuid

import pytest

from anywhere import SHARED_SECRET, wait_for_sqs
from broker import Broker
from cluster import Cluster
from wire import connect

# Nobody's configuration counts, and no metadata service is asked.
os.environ.update(AWS_EC2_METADATA_DISABLED="true", AWS_CONFIG_FILE="/dev/null",
                  AWS_SHARED_CREDENTIALS_FILE="/dev/null")
for variable in ("AWS_PROFILE", "AWS_SESSION_TOKEN", "AWS_ENDPOINT_URL"):
    os.environ.pop(variable, None)


@pytest.fixture(scope="session")
def broker(tmp_path_factory):
    with Broker(tmp_path_factory.mktemp("sqs") / "data") as started:
        yield started
        assert started.stop() == 0, started.log()


@pytest.fixture(scope="module")
def url(broker):
    """Per module, because packages and modules override `broker`."""
    return f"http://127.0.0.1:{broker.ports['aws']}"


@pytest.fixture(scope="session", params=["one node", "three nodes"])
def either_url(request, tmp_path_factory):
    """The URL of a single broker, and then that of a standby, which passes clients to its leader."""
    if request.param == "one node":
        yield f"http://127.0.0.1:{request.getfixturevalue('broker').ports['aws']}"
        return
    # A busy machine must not cause an election.
    settings = SHARED_SECRET | {"cluster.election_timeout": "2s"}
    with Cluster(tmp_path_factory.mktemp("nodes"), settings) as cluster:
        wait_for_sqs(cluster)
        yield f"http://127.0.0.1:{cluster.standby().ports['aws']}"


@pytest.fixture(scope="module")
def sqs(url):
    return connect(url)


@pytest.fixture
def name():
    return f"q-{uuid.uuid4().hex[:12]}"


@pytest.fixture
def queue(sqs, name):
    """The URL of a standard queue."""
    return sqs.create_queue(QueueName=name)["QueueUrl"]


@pytest.fixture
def fifo(sqs, name):
    """The URL of a FIFO queue that deduplicates by content."""
    attributes = {"FifoQueue": "true", "ContentBasedDeduplication": "true"}
    return sqs.create_queue(QueueName=f"{name}.fifo", Attributes=attributes)["QueueUrl"]
