"""A sender reuses a deduplication id after five minutes, while the destination still remembers it."""

import pytest

from proxies import FaultySqs
from sites import Site, receive, until
from suite_aws import from_sqs, left_in, make_queue, to_sqs


class Backdating(FaultySqs):
    """Gives each received message the same deduplication id, and the age in seconds in its body."""

    def forward(self, target, request):
        status, response = super().forward(target, request)
        for message in response.get("Messages", []):
            system = message["Attributes"]
            sent_ms = int(system["SentTimestamp"]) - 1000 * int(message["Body"])
            system |= {"SentTimestamp": str(sent_ms), "MessageDeduplicationId": "reused"}
        return status, response


@pytest.mark.parametrize("event", ["crash", "new_bridge"])
def test_the_second_message_arrives(tmp_path, far, sqs, name, event):
    source, target = (make_queue(sqs, f"{each}{name}.fifo") for each in "st")

    def relay(age):
        sqs.send_message(
            QueueUrl=source, MessageBody=age, MessageGroupId="g", MessageDeduplicationId=age
        )
        (message,) = receive(sqs, target, 1)
        assert message["Body"] == age
        until(lambda: left_in(sqs, source) == 0)
        return message["Attributes"]["MessageDeduplicationId"]

    with Backdating(far.ports["aws"]) as proxy, Site(tmp_path / "data") as site:
        # A short visibility timeout, because the proxy outlives the receives of a stopped bridge.
        keys = from_sqs(source, "") | to_sqs("", target) | {"aws_endpoint": proxy.url}
        keys |= {"src_visibility_timeout": 4, "src_wait_time": 1}
        site.bridge("first", **keys)
        assert relay("240") == "reused"
        if event == "crash":
            site.kill()
            site.start()
        else:
            site.api("DELETE", "parameters/shovel/%2F/first")
            site.bridge("second", **keys)
        assert relay("-61") != "reused"
