"""Behaviour flags, and configurations of earlier releases."""

import json
import os
import socket
import subprocess
from contextlib import ExitStack

import pytest

from broker import Broker, DidNotStart, binary
from cluster import Cluster
from sites import Client, Site, aws_client, receive
from suite_restore import cli


@pytest.fixture
def free_aws_port():
    """Without a network namespace, the developer's own broker may have the default port."""
    try:
        socket.create_server(("127.0.0.1", 4566)).close()
    except OSError:
        pytest.skip("port 4566 is in use")


def disabled(site):
    return [flag["name"] for flag in site.api("GET", "behaviours") if not flag["enabled"]]


def test_flags_are_stored_audited_and_exported(tmp_path):
    with Site(tmp_path / "a") as site, Site(tmp_path / "b") as other:
        assert disabled(site) == []
        cli(site, "behaviours", "disable", "strict-listeners")
        assert "strict-listeners" in str(site.api("GET", "activity"))
        assert disabled(site.restart()) == ["strict-listeners"]
        other.api("POST", "definitions", site.api("GET", "definitions"))
        assert disabled(other) == ["strict-listeners"]

        status, answer = site.ask("PUT", "behaviours/strict", {"enabled": True})
        assert status == 400 and "strict-listeners" in answer["reason"]
        assert site.ask("PUT", "behaviours/strict-listeners", {"enabled": "yes"})[0] == 400
        site.api("PUT", "users/viewer", {"password": "viewer", "tags": "monitoring"})
        assert site.ask("PUT", "behaviours/strict-listeners", {"enabled": True}, "viewer")[0] in (
            401,
            403,
        )
        cli(site, "behaviours", "enable", "strict-listeners")
        assert disabled(site) == []


def test_enabling_all_flags_skips_those_that_need_preparation(tmp_path):
    flags = ["oauth-routing-keys", "shard-end"]
    with Site(tmp_path) as site:
        for flag in flags:
            cli(site, "behaviours", "disable", flag)
        assert "would enable shard-end" in cli(site, "behaviours", "enable", "--all", "--dry-run")
        assert disabled(site) == flags
        printed = cli(site, "behaviours", "enable", "--all")
        assert "skipped oauth-routing-keys" in printed and "First change `read:*/*`" in printed
        assert disabled(site) == ["oauth-routing-keys"]
        assert '"skipped":["oauth-routing-keys"]' in cli(site, "behaviours", "enable", "--all", "--json")


def test_a_new_cluster_serves_in_the_newest_format(tmp_path):
    cluster = Cluster(tmp_path)
    try:
        cluster.lay_out()
        cluster.start_nodes(1, 2, 3)
        cluster.wait_for_guest()
        node = cluster.nodes[2]
        assert disabled(Client(**node.ports)) == []
        command = [binary(), "cluster", "status"]
        assert b"leader" in subprocess.check_output(
            command, env=os.environ | {"ISTHMUS_URL": node.url}
        )
    finally:
        cluster.close()


def test_brokers_that_race_for_an_unconfigured_port_all_start(tmp_path, free_aws_port):
    brokers = [Broker(tmp_path / name, {"listeners.aws": None}) for name in "abc"]
    with ExitStack() as stack:
        for broker in brokers:
            stack.push(broker).begin_start()
        assert sorted("aws" in broker.end_start().ports for broker in brokers) == [
            False,
            False,
            True,
        ]


@pytest.mark.single_node("a new member opens its listeners before it learns the behaviour flags")
def test_a_configured_port_must_be_free(tmp_path, free_aws_port):
    with Site(tmp_path / "data") as site, socket.create_server(("127.0.0.1", 4566)):
        configured = {"listeners.aws": "127.0.0.1:4566"}
        with pytest.raises(DidNotStart, match="cannot listen on"), Broker(tmp_path / "new", configured):
            pass
        cli(site, "behaviours", "disable", "strict-listeners")
        site.settings |= configured
        assert "aws" not in site.restart().ports


def test_envelopes_cross_a_bridge_only_with_the_flag_and_without_removed_headers(tmp_path):
    with Site(tmp_path / "data") as site:
        sqs, sns = (aws_client(each, site.aws_url) for each in ("sqs", "sns"))
        _, url = (sqs.create_queue(QueueName=name)["QueueUrl"] for name in ("in", "out"))
        arn = sns.create_topic(Name="in")["TopicArn"]
        sns.subscribe(TopicArn=arn, Protocol="sqs", Endpoint=arn.replace(":sns:", ":sqs:"))
        site.bridge("b", src_queue="in", dest_queue="out", remove_headers=["secret"])

        def bridged():
            attributes = {
                name: {"DataType": "String", "StringValue": "v"} for name in ("secret", "kept")
            }
            sns.publish(TopicArn=arn, Message="hello", MessageAttributes=attributes)
            return receive(sqs, url, 1)[0]["Body"]

        envelope = json.loads(bridged())
        assert (envelope["Message"], list(envelope["MessageAttributes"])) == ("hello", ["kept"])
        cli(site, "behaviours", "disable", "bridge-envelopes")
        assert bridged() == "hello"
