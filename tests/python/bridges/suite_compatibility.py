"""The default AWS port, and SNS envelopes behind a bridge."""

import json
import socket
from contextlib import ExitStack

import pytest

from broker import Broker, DidNotStart
from sites import Site, aws_client, receive


@pytest.fixture
def free_aws_port():
    """Without a network namespace, the developer's own broker may have the default port."""
    try:
        socket.create_server(("127.0.0.1", 4566)).close()
    except OSError:
        pytest.skip("port 4566 is in use")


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


def test_a_configured_port_must_be_free(tmp_path, free_aws_port):
    with (
        socket.create_server(("127.0.0.1", 4566)),
        pytest.raises(DidNotStart, match="cannot listen on"),
        Broker(tmp_path / "data", {"listeners.aws": "127.0.0.1:4566"}),
    ):
        pass


def test_envelopes_cross_a_bridge_without_removed_headers(tmp_path):
    with Site(tmp_path / "data") as site:
        sqs, sns = (aws_client(each, site.aws_url) for each in ("sqs", "sns"))
        _, url = (sqs.create_queue(QueueName=name)["QueueUrl"] for name in ("in", "out"))
        arn = sns.create_topic(Name="in")["TopicArn"]
        sns.subscribe(TopicArn=arn, Protocol="sqs", Endpoint=arn.replace(":sns:", ":sqs:"))
        site.bridge("b", src_queue="in", dest_queue="out", remove_headers=["secret"])
        attributes = {name: {"DataType": "String", "StringValue": "v"} for name in ("secret", "kept")}
        sns.publish(TopicArn=arn, Message="hello", MessageAttributes=attributes)
        envelope = json.loads(receive(sqs, url, 1)[0]["Body"])
        assert (envelope["Message"], list(envelope["MessageAttributes"])) == ("hello", ["kept"])
