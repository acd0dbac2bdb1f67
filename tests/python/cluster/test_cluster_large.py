"""A message that is many times as large as what usually goes from node to node at once."""

import hashlib
import os
import time

import pika
import pytest

from cluster import STABLE_LEADER, Cluster

BODY_BYTES = 100 << 20
# Written by three nodes to one disk, which may be a slow one.
PATIENCE_S = 60

# The default election timeout needs a machine that runs no other tests.
SETTINGS = {} if os.environ.get("ISTHMUS_SOAK") == "1" else STABLE_LEADER

pytestmark = [pytest.mark.heavy, pytest.mark.soak, pytest.mark.timeout(240)]


def test_a_large_message_is_on_every_node(tmp_path):
    with Cluster(tmp_path, SETTINGS) as cluster:
        leader = cluster.leader()
        term = leader.status()["term"]
        connection = leader.connect(blocked_connection_timeout=PATIENCE_S)
        channel = connection.channel()
        channel.queue_declare("large", durable=True)
        channel.confirm_delivery()
        body = os.urandom(BODY_BYTES)
        sent_s = time.monotonic()
        channel.basic_publish("", "large", body, pika.BasicProperties(delivery_mode=2))
        print(f"confirmed after {time.monotonic() - sent_s:.1f} s")
        channel.basic_publish("", "large", b"behind it", pika.BasicProperties(delivery_mode=2))
        connection.close()
        cluster.wait_whole(PATIENCE_S)
        assert leader.status()["term"] == term, "a node was taken for dead"
        # Two of three had it when it was confirmed; the third has to get it as well.
        for node in list(cluster.nodes.values()):
            connection = cluster.transfer(node.number).connect(max_inbound_message_body_size=BODY_BYTES)
            channel = connection.channel()
            method, _, got = channel.basic_get("large")
            assert method is not None, f"node {node.number} has lost it"
            assert hashlib.sha256(got).digest() == hashlib.sha256(body).digest()
            connection.close()
