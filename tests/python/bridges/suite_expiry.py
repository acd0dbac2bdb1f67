"""A bridge does not restart the time to live."""

import time

import pytest

from rawamqp10 import connect
from rawopenwire import Message, OpenWire
from sites import until
from suite_amqp10 import end
from suite_aws import from_sqs, make_queue, to_sqs
from suite_isolation import KINDS, destination

TTL_MS = 900_000


def assert_reduced(message):
    assert 0 < int(message.properties.expiration) <= TTL_MS - 1000


@pytest.mark.parametrize("kind", KINDS)
def test_what_expires_in_an_outage_is_left_to_its_queue(near, far, sqs, name, kind):
    near.declare(f"{name}.dead")
    near.declare(name, x_dead_letter_exchange="", x_dead_letter_routing_key=f"{name}.dead")
    with destination(kind, far, sqs, name) as (link, keys):
        near.bridge(name, **keys)
        near.wait_open(name)
        with link.outage():
            near.publish(name, [b"short"], expiration="500")
            near.publish(name, [b"long"], expiration=str(TTL_MS))
            time.sleep(1.2)
        near.wait(name, forwarded=1)
    [got] = far.take(name, 1)
    assert_reduced(got)
    [dead] = near.take(f"{name}.dead", 1)
    assert (dead.body, dead.headers["x-first-death-reason"]) == (b"short", "expired")


def test_the_ttl_of_a_local_queue_applies_and_zero_passes_a_ready_bridge(near, name):
    near.declare(name, x_message_ttl=0)
    near.bridge(name, src_queue=name, dest_exchange="amq.direct")
    near.wait_open(name)
    near.publish(name, [b"late"])
    near.wait(name, expired=1, in_flight=0)
    near.bind(f"{name}.to", "amq.direct", name)
    until(lambda: near.publish(name, [b"prompt"]) or near.count(f"{name}.to"))
    assert set(near.bodies(f"{name}.to", 1)) == {b"prompt"}
    assert 'result="expired"' in near.api("GET", "/metrics/per-object")


@pytest.mark.parametrize("is_amqp10", [False, True])
def test_an_expired_message_of_a_remote_queue_is_dead_lettered(near, far, name, is_amqp10):
    keys = end("src", far.uri(), name) if is_amqp10 else {"src_uri": far.uri(), "src_queue": name}
    near.bridge(name, dest_exchange="amq.direct", **keys)
    near.wait_open(name)
    far.publish(name, [b"short"], expiration="3000")
    [dead] = near.take(f"bridge.{name}.dead-letters", 1)
    assert "TTL expired" in dead.headers["x-isthmus-error"]
    assert dead.properties.expiration is None


def test_time_in_sqs_and_in_a_local_queue_counts(near, far, sqs, name):
    url = make_queue(sqs, name)
    for queue in (name, f"{name}.waiting", f"{name}.reset"):
        near.fill(queue, [b"long"], expiration=str(TTL_MS))
    near.bridge("out", **to_sqs(name, url))
    near.wait("out", forwarded=1)
    time.sleep(1.2)
    near.bridge("in", **from_sqs(url, f"{name}.back"))
    assert_reduced(*near.take(f"{name}.back", 1))
    to_far = {"dest_uri": far.uri(), "dest_queue": f"{name}.to"}
    near.bridge("late", src_queue=f"{name}.waiting", **to_far)
    assert_reduced(*far.take(f"{name}.to", 1))
    reset = {"expiration": "5000000"}
    near.bridge("reset", src_queue=f"{name}.reset", dest_publish_properties=reset, **to_far)
    assert far.take(f"{name}.to", 1)[0].properties.expiration == "5000000"


def test_jms_expiration_stays_as_it_was_sent(near, far, name):
    sent_ms = int(time.time() * 1000) - 60_000
    with OpenWire(near.ports["any"]).login() as producer:
        producer.send(f"queue://{name}", Message(timestamp=sent_ms, expiration=sent_ms + TTL_MS))
    near.bridge(name, src_queue=name, **end("dest", far.uri(), name))
    with connect(far.ports["amqp"]) as client:
        got = client.receive(client.receiver(name, 1)).message
    assert round(got.expiry_time * 1000) == sent_ms + TTL_MS
    assert got.ttl * 1000 <= TTL_MS - 59_000
