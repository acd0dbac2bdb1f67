"""Arguments against policies: the retention of streams, and the delivery limit of quorum queues."""

import pytest

from helpers import Consumer, eventually
from test_mqtt import api


def set_policy(broker, name, definition, kind="policies"):
    policy = {"pattern": f"^{name}$", "apply-to": "queues", "definition": definition}
    api(broker, "PUT", f"{kind}/%2F/{name}", policy)


@pytest.mark.parametrize(
    ("argument", "policy", "operator"),
    [(100_000, 500_000, None), (100_000, None, 500_000), (100_000, 9_000_000, 500_000)],
)
def test_policies_raise_a_streams_size_limit(stream_peer, name, argument, policy, operator):
    for kind, limit in (("policies", policy), ("operator-policies", operator)):
        if limit:
            set_policy(stream_peer, name, {"max-length-bytes": limit}, kind)
    stream_peer.declare(name, stream_max_segment_size_bytes=50_000, max_length_bytes=argument)
    with stream_peer.connect() as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for number in range(40):
            channel.basic_publish("", name, b"%-20000d" % number)

        def oldest():
            with connection.channel() as reading:
                reading.basic_qos(prefetch_count=1)
                consumer = Consumer(reading, name, arguments={"x-stream-offset": "first"})
                return int(consumer.wait_for(1)[0][2])

        eventually(lambda: oldest() >= 10)
        assert oldest() <= 20


@pytest.mark.isthmus_only
def test_a_policy_overrides_a_shorter_age(own_isthmus):
    def age():
        return api(own_isthmus, "GET", "streams/%2F/s")[1]["max_age_seconds"]

    arguments = {"x-queue-type": "stream", "x-max-age": "1h"}
    api(own_isthmus, "PUT", "queues/%2F/s", {"durable": True, "arguments": arguments})
    set_policy(own_isthmus, "s", {"max-age": "2h"})
    eventually(lambda: age() == 7200)
    own_isthmus.restart()
    assert age() == 7200


@pytest.mark.parametrize(
    ("argument", "policy", "effective"),
    [(None, None, 20), (7, None, 7), (None, 500, 500), (7, 500, 7), (-1, None, "unlimited"),
     (None, -1, "unlimited"), (-1, 3, 3)],
)
def test_the_api_reports_the_effective_delivery_limit(stream_peer, name, argument, policy, effective):
    if policy:
        set_policy(stream_peer, name, {"delivery-limit": policy})
    arguments = {"x-queue-type": "quorum"} | ({"x-delivery-limit": argument} if argument else {})
    api(stream_peer, "PUT", f"queues/%2F/{name}", {"durable": True, "arguments": arguments})

    def reported():
        return api(stream_peer, "GET", f"queues/%2F/{name}")[1].get("delivery_limit")

    eventually(reported, 30)
    assert reported() == effective
