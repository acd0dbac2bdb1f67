"""With the default timing, elections finish on disks that take up to a second for each sync."""

import os

import pika
import pytest
from pika.adapters.utils.connection_workflow import AMQPConnectorException

from cluster import Node
from faults import ShimmedCluster
from helpers import eventually

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(600)]
LONG_FORM = [
    pytest.mark.soak,
    pytest.mark.skipif(os.environ.get("ISTHMUS_SOAK") != "1", reason="a long form only"),
]


def confirms(node):
    try:
        with node.connect() as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare("orders", durable=True)
            channel.basic_publish("", "orders", b"", pika.BasicProperties(delivery_mode=2))
    except (pika.exceptions.AMQPError, AMQPConnectorException):
        return False
    return True


def restart(node):
    node.process.terminate()
    node.process.wait(60)
    node.end_stop()
    node.begin_start()
    node.end_start(60)


@pytest.mark.parametrize("sync_s", [0.25, pytest.param(1, marks=LONG_FORM)])
def test_service_resumes_after_a_restart_and_a_kill(tmp_path, sync_s):
    with ShimmedCluster(tmp_path) as cluster:
        for shim in cluster.shims.values():
            shim.delay(sync_s)
        for change_leader in restart, Node.kill:
            change_leader(cluster.leader(60))
            for node in cluster.running:
                eventually(lambda node=node: confirms(node), 90)
