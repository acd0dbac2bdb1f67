"""Streams with ActiveMQ's Java client. The scenarios are in tests/clients/java/Streams.java."""

import pika
import pytest

from java import scenarios

pytestmark = [pytest.mark.jms, pytest.mark.isthmus_only, pytest.mark.timeout(120)]


@pytest.mark.parametrize("scenario", scenarios("Streams"))
def test_scenario(java, stream_peer, scenario):
    def publish(stream):
        with stream_peer.connect() as connection:
            properties = pika.BasicProperties(content_type="text/plain", expiration="0")
            connection.channel().basic_publish("", stream, b"amqp", properties)

    url = f"tcp://127.0.0.1:{stream_peer.ports['any']}"
    java.run(scenario, url, declare=stream_peer.declare, publish=publish)
