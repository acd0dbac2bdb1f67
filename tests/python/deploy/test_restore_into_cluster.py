"""The steps of backup.md for restoring into a cluster, with certificates of `isthmus certs node`."""

import json
import shutil

import pika
import pytest

from cluster import Cluster
from deploy_clients import amqp, isthmus, sqs
from helpers import get_all

LOGIN = ("guest", "guest")


def with_tls(directory, ca):
    directory.mkdir()
    return Cluster(
        directory,
        {
            "cluster.tls": "on",
            "cluster.token": "0123456789abcdef",
            "cluster.ca": ca / "ca.pem",
            "cluster.certificate": ca / "nodes/127.0.0.1.pem",
            "cluster.key": ca / "nodes/127.0.0.1.key",
        },
    )


@pytest.mark.heavy
def test_a_backup_of_a_cluster_starts_a_new_one(tmp_path):
    ca, backup = tmp_path / "ca", tmp_path / "backup"
    isthmus("certs", "authority", "--dir", ca)
    isthmus("certs", "node", "--dir", ca, "127.0.0.1")
    old, new = with_tls(tmp_path / "old", ca), with_tls(tmp_path / "new", ca)
    try:
        leader = old.start().leader()
        key = json.loads(isthmus("access-keys", "create", "--json", "--url", leader.url).stdout)
        with amqp(leader.amqp, LOGIN) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.queue_declare("orders", durable=True)
            channel.basic_publish("", "orders", b"kept", pika.BasicProperties(delivery_mode=2))
        assert isthmus("backup", "--url", leader.url, backup).returncode == 0
        for node in old.running:
            node.kill()

        new.lay_out()
        first = new.nodes[1]
        shutil.copytree(backup, first.data_dir)
        assert isthmus("storage", "verify", first.data_dir).returncode == 0
        every_node = first.settings["cluster.nodes"]
        first.settings["cluster.nodes"] = f"1@{new.peer_address(1)}"
        new.start_nodes(1)
        new.start_nodes(2, 3)
        new.wait_whole()
        first.settings["cluster.nodes"] = every_node
        assert first.stop() == 0

        leader = new.leader()
        sqs(("127.0.0.1", leader.ports["aws"]), (key["id"], key["secret"])).list_queues()
        with amqp(leader.amqp, LOGIN) as connection:
            assert get_all(connection.channel(), "orders") == [b"kept"]
        new.start_nodes(1)
        new.wait_whole()
        assert "resumed" in isthmus("resume-outgoing", "--url", first.url).stdout
    finally:
        for node in old.running + new.running:
            node.kill()
