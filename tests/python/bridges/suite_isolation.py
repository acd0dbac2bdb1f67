"""Bad messages are dead-lettered, and an unhealthy destination dead-letters nothing."""

import json
from contextlib import contextmanager

import pytest
from proton import Message

from proxies import Handler, Link, Server
from rawamqp10 import connect
from sites import KEY, REGION, Site, numbers, until
from suite_amqp10 import end
from suite_aws import from_sqs, left_in, make_queue, to_sqs

KINDS = ["amqp091", "amqp10", "mqtt", "sqs"]


@contextmanager
def destination(kind, far, sqs, name):
    """A link to the queue `name` at the other broker, and the keys of a bridge that uses it."""
    url = make_queue(sqs, name)
    far.api("POST", f"bindings/%2F/e/amq.topic/q/{name}", {"routing_key": name})
    with Link(far.ports[{"sqs": "aws", "mqtt": "mqtt"}.get(kind, "amqp")]) as link:
        endpoint = f"http://{link.address.split('@')[1]}"
        keys = {
            "amqp091": {"dest_uri": f"amqp://{link.address}", "dest_queue": name},
            "amqp10": end("dest", f"amqp://{link.address}", name),
            "mqtt": {"dest_protocol": "mqtt", "dest_uri": f"mqtt://{link.address}"},
            "sqs": to_sqs(name, url) | {"aws_endpoint": endpoint},
        }
        yield link, keys[kind] | {"src_queue": name}


def wait_for_failures(site, name, count):
    until(lambda: site.status(name)["counts"]["requests_failed"] >= count)


@pytest.mark.parametrize("kind", KINDS)
def test_messages_that_break_the_connection_are_dead_lettered(near, far, sqs, name, kind):
    good = numbers(20)
    near.fill(name, [b"poison 1", *good[:5], b"poison 2", b"poison 3", *good[5:]])
    with destination(kind, far, sqs, name) as (link, keys):
        link.fatal = b"poison"
        near.bridge(name, **keys)
        near.wait(name, "running", "idle", forwarded=20, rejected=3)
    arrived = list(dict.fromkeys(far.bodies(name, 20)))
    assert (sorted(arrived, key=int) if kind == "sqs" else arrived) == good
    for dead in near.take(f"bridge.{name}.dead-letters", 3):
        assert "failed repeatedly" in dead.headers["x-isthmus-error"]


@pytest.mark.parametrize("kind", KINDS)
def test_a_destination_that_fails_every_message_dead_letters_none(near, far, sqs, name, kind):
    near.fill(name, [b"ordinary %d" % n for n in range(12)])
    with destination(kind, far, sqs, name) as (link, keys):
        link.fatal = b"ordinary"
        near.bridge(name, **keys)
        wait_for_failures(near, name, 18)
        link.fatal = None
        near.wait(name, forwarded=12, rejected=0)


def test_a_link_that_loses_some_requests_dead_letters_none(near, far, sqs, name):
    near.fill(name, [b"large", b"after"], headers={"group": "a"})
    near.publish(name, numbers(3), headers={"group": "b"})
    with destination("sqs", far, sqs, name) as (link, keys):
        link.stalling = b"large"
        near.bridge(name, order="strict", dest_group="${header.group}", aws_timeout=1, **keys)
        until(lambda: "group 'a' is blocked" in (near.status(name)["reason"] or ""))
        link.stalling = None
        near.wait(name, forwarded=5, rejected=0)
    assert far.bodies(name, 5) == [*numbers(3), b"large", b"after"]


def test_no_probe_overtakes_in_a_strict_group(near, far, sqs, name):
    near.fill(name, [b"poison", b"after"], headers={"group": "a"})
    with destination("amqp091", far, sqs, name) as (link, keys):
        link.fatal = b"poison"
        near.bridge(name, order="strict", dest_group="${header.group}", **keys)
        wait_for_failures(near, name, 5)
        assert far.count(name) == 0
        near.publish(name, numbers(2), headers={"group": "b"})
        near.wait(name, forwarded=3, rejected=1)
    assert far.bodies(name, 3) == [b"0", b"1", b"after"]


def test_dead_letters_of_two_protocols_keep_their_properties(near, sqs, name):
    common = {"correlation_id": "c"}
    for _ in range(2):
        near.fill(name, [b"a" * 3000], headers={"tenant": "t"}, **common)
        with connect(near.ports["amqp"]) as client:
            client.put(name, Message("b" * 3000, properties={"tenant": "t"}, **common))
    near.bridge(name, dest_message_bytes_max=1024, **to_sqs(name, make_queue(sqs, name)))
    dead = near.take(f"bridge.{name}.dead-letters", 4)
    assert [(m.body[:1], m.headers["tenant"], m.properties.correlation_id) for m in dead] == [
        (b"a", "t", "c"),
        (b"b", "t", "c"),
    ] * 2


def test_messages_above_our_size_limit_are_dead_lettered(far, name, tmp_path):
    mqtt = {"src_protocol": "mqtt", "src_uri": far.uri("mqtt"), "src_topics": name}
    sources = {
        "a": {"src_uri": far.uri(), "src_exchange": "amq.topic", "src_exchange_key": name},
        "b": end("src", far.uri(), f"topic://{name}"),
        "c": mqtt,
    }
    with Site(tmp_path / "data", {"limits.message_bytes_max": "256 KiB"}) as site:
        for bridge, keys in sources.items():
            site.bridge(bridge, dest_queue=bridge, **keys)
            site.wait_open(bridge)
        far.publish(name, [bytes(600_000), b"small"], "amq.topic")
        for bridge in sources:
            assert site.bodies(bridge, 1) == [b"small"]
            assert site.bodies(f"bridge.{bridge}.dead-letters", 1) == [bytes(600_000)]


def error(code, text=""):
    return f"<Error><Code>{code}</Code><Message>{text}</Message></Error>"


def test_a_topic_of_another_region_holds_all_messages(near, name):
    class Sns(Handler):
        def do_POST(self):
            if b"GetTopicAttributes" in self.body():
                self.answer(403, error("AuthorizationError"))
            else:
                self.answer(400, error("InvalidParameter", "Invalid parameter: TopicArn"))

    near.fill(name, numbers(3))
    with Server(Sns) as sns:
        keys = {"dest_protocol": "sns", "dest_uri": f"arn:aws:sns:{REGION}:123456789012:t", **KEY}
        near.bridge(name, src_queue=name, aws_endpoint=sns.url, **keys)
        wait_for_failures(near, name, 4)
        assert "TopicArn" in near.wait(name, "refused", in_flight=3, rejected=0)["reason"]


def test_an_object_in_s3_delays_only_its_own_group(near, sqs, name):
    objects = {"archived": (403, error("InvalidObjectState")), "late": (500, "")}

    class S3(Handler):
        def do_GET(self):
            self.answer(*objects[self.path.rsplit("/")[-1]])

    url = make_queue(sqs, f"{name}.fifo")
    size = {"ExtendedPayloadSize": {"DataType": "Number", "StringValue": "9"}}
    for key in objects:
        pointer = json.dumps(["pointer", {"s3BucketName": name, "s3Key": key}])
        for n, (body, attributes) in enumerate([(pointer, size), (f"after {key}", {})]):
            ids = {"MessageGroupId": key, "MessageDeduplicationId": f"{key}{n}"}
            sqs.send_message(QueueUrl=url, MessageBody=body, MessageAttributes=attributes, **ids)
    with Server(S3) as s3:
        near.bridge(name, aws_bucket=name, aws_s3_endpoint=s3.url, **from_sqs(url, name))
        assert "S3" in near.wait(name, "retrying", forwarded=1, rejected=1)["reason"]
        objects["late"] = (200, "late")
        assert near.bodies(name, 3) == [b"after archived", b"late", b"after late"]
        near.wait_open(name)
        until(lambda: left_in(sqs, url) == 0)
