"""Bridges from and to streams. If RABBITMQ_PREFIX names RabbitMQ 4, that is the other broker."""

import time

import pytest
from pika import BasicProperties

from functions import ARN, Function
from helpers import Consumer
from proxies import Link
from sites import DUPLICATE, KEY, PATIENCE_S, Client, Got, Site, numbers, receive, until
from with_rabbitmq import PREFIX, RabbitMq

STREAM = {"x-queue-type": "stream"}
OFFSET = "x-stream-offset"
PROTOCOLS = pytest.mark.parametrize("protocol", ["amqp091", "amqp10"])


@pytest.fixture(scope="module")
def other(request, tmp_path_factory):
    if not PREFIX:
        yield request.getfixturevalue("far")
        return
    rabbit = RabbitMq(tmp_path_factory.mktemp("rabbitmq")).start()
    yield Client(amqp=rabbit.amqp_port)
    rabbit.stop()


def append(broker, stream, bodies, **properties):
    broker.declare(stream, x_queue_type="stream")
    broker.publish(stream, bodies, **properties)


def append_colours(broker, stream):
    """The bodies are the filter values."""
    for colour in ("red", "green", None, "blue", "red"):
        headers = {"x-stream-filter-value": colour} if colour else None
        append(broker, stream, [(colour or "none").encode()], headers=headers)


def replay(broker, stream, count):
    with broker.channel() as channel:
        channel.basic_qos(prefetch_count=10_000)
        consumer = Consumer(channel, stream, arguments={OFFSET: "first"})
        return [Got(*each) for each in consumer.wait_for(count, PATIENCE_S)]


def remote(end, protocol, uri, stream):
    where = {f"{end}_address": f"/queues/{stream}"}
    if protocol == "amqp091":
        where = {f"{end}_queue": stream}
    return {f"{end}_protocol": protocol, f"{end}_uri": uri} | where


def delete_bridge(site, name):
    site.api("DELETE", f"parameters/shovel/%2F/{name}")


def test_a_local_stream_is_read_from_its_beginning_and_resumed(near, name):
    bodies = numbers(300)
    append(near, name, bodies[:100])
    near.bridge(name, src_queue=name, dest_queue=f"{name}.out")
    near.wait(name, forwarded=100, backlog=0)
    near.act(name, "pause")
    near.wait(name, "paused")
    append(near, name, bodies[100:])
    assert near.wait(name, backlog=200)["oldest_seconds"] is not None
    assert near.act(name, "test")["message"]["body"] == "100"
    near.act(name, "drain")
    near.wait(name, "drained", backlog=0)
    assert near.bodies(f"{name}.out", 300) == bodies
    assert near.count(name) == 300


@pytest.mark.parametrize(
    ("start", "expected"),
    [("next", "3"), (1, "123"), ("2", "23"), ("1h", "0123"), ("2020-01-31T12:00:00Z", "0123")],
)
def test_the_start_applies_even_while_the_destination_is_missing(near, name, start, expected):
    append(near, name, numbers(3))
    keys = {"dest_queue": f"{name}.out", "dest_predeclared": True}
    near.bridge(name, src_queue=name, src_consumer_args={OFFSET: start}, **keys)
    near.wait(name, "refused")
    append(near, name, [b"3"])
    near.declare(f"{name}.out")
    near.act(name, "restart")
    near.wait(name, forwarded=len(expected), backlog=0)
    assert b"".join(near.bodies(f"{name}.out", 1)).decode() == expected


def test_filter_values_and_selectors_skip_messages(near, name):
    append_colours(near, name)
    arguments = {"x-stream-filter": ["red", "blue"], "x-stream-match-unfiltered": True}
    near.bridge(name, src_queue=name, dest_queue=f"{name}.out", src_consumer_args=arguments)
    near.wait(name, forwarded=4, backlog=0, gaps=0)
    assert near.bodies(f"{name}.out", 4) == [b"red", b"none", b"blue", b"red"]

    near.publish(name, numbers(6), groups=3)
    near.bridge(f"{name}2", src_queue=name, dest_queue=f"{name}.out", filter="group = 1")
    near.wait(f"{name}2", forwarded=2, backlog=0)


def test_deleting_a_bridge_or_changing_its_start_deletes_its_offset(near, name):
    append(near, name, numbers(3))
    keys = {"src_queue": name, "dest_queue": f"{name}.out"}
    near.bridge(name, **keys)
    assert near.bodies(f"{name}.out", 3) == numbers(3)
    near.bridge(name, src_prefetch_count=7, **keys)
    append(near, name, [b"3"])
    assert near.bodies(f"{name}.out", 1) == [b"3"]
    near.wait(name, "idle")
    near.bridge(name, src_consumer_args={OFFSET: 2}, **keys)
    assert near.bodies(f"{name}.out", 2) == [b"2", b"3"]
    delete_bridge(near, name)
    near.bridge(name, src_consumer_args={OFFSET: 2}, **keys)
    assert near.bodies(f"{name}.out", 2) == [b"2", b"3"]


@pytest.mark.parametrize("start", [None, "next"])
def test_a_mistyped_source_keeps_the_offset_until_the_bridge_is_deleted(near, name, start):
    def define(stream):
        near.bridge(name, src_queue=stream, dest_queue=f"{name}.out", **keys)
        # With a start, it waits for the missing stream. Without, it creates a queue.
        near.wait(name, *(["refused"] if start and stream != name else ["running", "idle"]))

    def offsets():
        return near.api("GET", f"streams/%2F/{name}/offsets")

    keys = {"src_consumer_args": {OFFSET: start}} if start else {}
    near.declare(name, x_queue_type="stream")
    define(name)
    append(near, name, [b"before"])
    assert near.bodies(f"{name}.out", 1) == [b"before"]
    define(f"{name}-typo")
    append(near, name, [b"meanwhile"])
    define(name)
    assert near.bodies(f"{name}.out", 1) == [b"meanwhile"]
    define(f"{name}-typo")
    assert f"bridge.{name}" in str(offsets())
    delete_bridge(near, name)
    until(lambda: f"bridge.{name}" not in str(offsets()))


@pytest.mark.parametrize(("goal", "count"), [("queue-length", 40), (15, 15)])
def test_a_bridge_from_a_stream_deletes_itself(near, name, goal, count):
    append(near, name, numbers(50))
    keys = {"src_delete_after": goal, "src_consumer_args": {OFFSET: 10}}
    near.bridge(name, src_queue=name, dest_queue=f"{name}.out", **keys)
    until(lambda: near.ask("GET", f"bridges/%2F/{name}")[0] == 404)
    assert near.bodies(f"{name}.out", 1) == numbers(50)[10 : 10 + count]


def test_settings_that_cannot_work_are_refused(near, name):
    keys = {"src_queue": name, "dest_queue": f"{name}.out"}
    for arguments in ({OFFSET: "yesterday"}, {"x-stream-filter": 5}):
        status, answer = near.try_bridge(name, src_consumer_args=arguments, **keys)
        assert status == 400
        assert f"src-consumer-args: {next(iter(arguments))} must be" in answer["reason"]
    near.bridge(name, src_consumer_args={OFFSET: "first"}, **keys)
    near.wait(name, "refused")
    assert near.count(name) == -1
    near.fill(name, [b"stays"])
    near.act(name, "restart")
    until(lambda: "is not a stream" in (near.status(name)["reason"] or ""))
    assert near.count(name) == 1


def test_a_deleted_stream_is_not_replaced_by_a_queue(near, name):
    append(near, name, [b"old"])
    near.bridge(name, src_queue=name, dest_queue=f"{name}.out")
    assert near.bodies(f"{name}.out", 1) == [b"old"]
    near.api("DELETE", f"queues/%2F/{name}")
    until(lambda: "declare it again" in (near.status(name)["reason"] or ""))
    append(near, name, [b"new"])
    near.act(name, "restart")
    assert near.bodies(f"{name}.out", 1) == [b"new"]


def test_a_bridge_from_an_exchange_can_buffer_in_a_stream(near, name):
    keys = {"src_exchange": "amq.direct", "src_exchange_key": name, "src_queue_args": STREAM}
    near.bridge(name, dest_queue=name, **keys)
    near.wait_open(name)
    near.publish(name, numbers(3), exchange="amq.direct")
    assert near.bodies(name, 3) == numbers(3)
    delete_bridge(near, name)
    until(lambda: near.count(f"bridge.{name}") == -1)


@pytest.mark.parametrize("arguments", [{}, STREAM], ids=["queue", "stream"])
def test_a_limit_that_cannot_apply_to_the_buffer_is_reported(near, name, arguments):
    keys = {"src_exchange": "amq.direct", "src_exchange_key": name, "dest_queue": name}
    near.bridge(name, src_queue_args=arguments, **keys)
    assert near.wait(name, "running", "idle")["last_error"] is None
    near.bridge(name, src_queue_args=arguments | {"x-max-length-bytes": 4 << 30}, **keys)
    error = until(lambda: near.status(name)["last_error"])
    assert "x-max-length-bytes has no effect" in error["text"]


def test_a_kill_repeats_nothing_between_local_streams(name, tmp_path):
    bodies = numbers(3000)
    with Site(tmp_path / "data") as site:
        append(site, name, bodies)
        # Streams store transient messages too.
        keys = {"dest_queue_args": STREAM, "dest_publish_properties": {"delivery_mode": 1}}
        site.bridge(name, src_queue=name, dest_queue="copy", src_prefetch_count=8, **keys)
        for count in (100, 1000):
            until(lambda: site.count("copy"), count.__le__)
            site.kill()
            site.start()
        site.wait(name, backlog=0, in_flight=0)
        assert site.count("copy") == len(bodies)
        assert [each.body for each in replay(site, "copy", len(bodies))] == bodies


def test_what_a_kill_repeats_at_another_broker_is_marked(other, name, tmp_path):
    with Site(tmp_path / "data") as site, Link(other.ports["amqp"]) as link:
        append(site, name, [b"0"])
        site.bridge(name, src_queue=name, dest_uri=f"amqp://{link.address}", dest_queue=name)
        site.wait(name, forwarded=1, backlog=0)
        site.act(name, "restart")
        site.wait_open(name)
        link.muted.add("server")
        append(site, name, [b"1"])
        until(lambda: other.count(name) == 2)
        site.kill()
        link.cut()
        site.start()
        got = [(each.body, DUPLICATE in each.headers) for each in other.take(name, 3)]
        assert got == [(b"0", False), (b"1", False), (b"1", True)]


def test_a_stream_goes_to_sqs_and_a_pause_repeats_nothing(near, sqs, name):
    url = sqs.create_queue(QueueName=name)["QueueUrl"]
    near.declare(name, x_queue_type="stream")
    # Strict order lets the small groups pass the large one.
    near.publish(name, [b"a%d" % n for n in range(150)], headers={"group": "large"})
    near.publish(name, numbers(20), groups=10)
    keys = {"dest_protocol": "sqs", "dest_uri": url, "dest_group": "${header.group}"}
    near.bridge(name, src_queue=name, order="strict", **keys, **KEY)
    until(lambda: near.status(name)["counts"]["forwarded"] >= 22)
    near.act(name, "pause")
    near.wait(name, "paused")
    near.act(name, "resume")
    assert near.wait(name, backlog=0, in_flight=0)["counts"]["forwarded"] == 170
    assert len({each["Body"] for each in receive(sqs, url, 170)}) == 170


def test_what_a_function_keeps_failing_is_dead_lettered(near, name):
    def handler(event, _context):
        assert event["Records"][0]["body"] != "1"

    append(near, name, numbers(3))
    with Function(handler) as function:
        keys = {"dest_protocol": "lambda", "dest_uri": ARN, "dest_aws_endpoint": function.url}
        keys |= {"dest_batch_size": 1, "dest_retry_delay": 0, "dest_max_receive_count": 2}
        near.bridge(name, src_queue=name, **keys, **KEY)
        near.wait(name, forwarded=2, rejected=1, backlog=0)
        assert function.counts("1") == [1, 2]
    assert near.bodies(f"bridge.{name}.dead-letters", 1) == [b"1"]


@PROTOCOLS
def test_a_remote_stream_is_resumed_after_an_outage_and_a_kill(other, name, tmp_path, protocol):
    bodies = numbers(1000)
    append(other, name, bodies[:20])
    with Site(tmp_path / "data") as site, Link(other.ports["amqp"]) as link:
        keys = remote("src", protocol, f"amqp://{link.address}", name)
        keys |= {"src_consumer_args": {OFFSET: "5"}, "src_prefetch_count": 20}
        site.bridge(name, dest_queue=name, dest_queue_args=STREAM, **keys)
        site.wait(name, forwarded=15)
        with link.outage():
            site.wait(name, "retrying")
            append(other, name, bodies[20:900])
        until(lambda: site.count(name) > 50)
        site.kill()
        append(other, name, bodies[900:])
        site.start()
        until(lambda: site.count(name) >= 995)
        got = replay(site, name, 995)
        assert [each.body for each in got] == bodies[5:]
        assert [each.headers[OFFSET] for each in got] == list(range(995))


@PROTOCOLS
def test_a_remote_stream_is_filtered(near, other, name, protocol):
    append_colours(other, name)
    # RabbitMQ puts the messages of one transaction into one chunk, and filters only chunks.
    with other.channel() as channel:
        channel.tx_select()
        for colour in ("green", "red") * 20:
            properties = BasicProperties(headers={"x-stream-filter-value": colour})
            channel.basic_publish("", name, colour, properties)
        channel.tx_commit()
    arguments = {OFFSET: "2020-01-31T12:00:00Z", "x-stream-filter": "red"}
    keys = remote("src", protocol, other.uri(), name)
    near.bridge(name, dest_queue=name, src_consumer_args=arguments, **keys)
    assert near.bodies(name, 22) == [b"red"] * 22


@PROTOCOLS
def test_a_remote_stream_is_read_from_its_end_and_can_be_drained(near, other, name, protocol):
    append(other, name, [b"old"])
    until(lambda: other.count(name) == 1)
    near.bridge(name, dest_queue=name, **remote("src", protocol, other.uri(), name))
    near.wait_open(name)
    append(other, name, [b"new"])
    assert near.bodies(name, 1) == [b"new"]
    near.act(name, "drain")
    assert near.wait(name, "drained")["backlog"] is None


def test_a_remote_stream_is_read_from_when_its_bridge_was_created(near, other, name):
    other.declare(name, x_queue_type="stream")
    with Link(other.ports["amqp"]) as link:
        with link.outage():
            keys = remote("src", "amqp091", f"amqp://{link.address}", name)
            near.bridge(name, dest_queue=name, **keys)
            append(other, name, [b"meanwhile"])
            near.wait(name, "retrying")
            # A shorter wait counts as connecting.
            time.sleep(2)
        assert near.bodies(name, 1) == [b"meanwhile"]


@PROTOCOLS
def test_a_start_for_a_remote_queue_is_refused(near, other, name, protocol):
    if PREFIX and protocol == "amqp10":
        pytest.skip("RabbitMQ accepts the filters of streams on a queue")
    other.fill(name, [b"stays"])
    keys = remote("src", protocol, other.uri(), name)
    near.bridge(name, dest_queue=name, src_consumer_args={OFFSET: "first"}, **keys)
    assert "stream" in near.wait(name, "refused", "retrying")["reason"]
    assert other.count(name) == 1


@PROTOCOLS
def test_a_remote_stream_is_a_destination(near, other, name, protocol):
    keys = remote("dest", protocol, other.uri(), name)
    if protocol == "amqp091":
        keys["dest_queue_args"] = STREAM
    else:
        other.declare(name, x_queue_type="stream")
    append(near, name, numbers(50))
    near.bridge(name, src_queue=name, **keys)
    near.wait(name, forwarded=50)
    keys.pop("dest_queue_args", None)
    near.bridge(name, src_queue=name, **keys)
    append(near, name, [b"50"])
    assert [each.body for each in replay(other, name, 51)] == numbers(51)


def test_a_queue_that_a_bridge_creates_has_sticky_groups(near, name):
    near.fill(name, [b"first"])
    near.bridge(name, src_queue=name, dest_queue=f"{name}.out", dest_group="one")
    assert near.bodies(f"{name}.out", 1) == [b"first"]
    with near.channel() as channel:
        consumers = [Consumer(channel, f"{name}.out") for _ in range(2)]
        for body in numbers(4):
            near.publish(name, [body])

        def shares():
            channel.connection.process_data_events(0.05)
            return sorted(len(each.deliveries) for each in consumers)

        assert until(shares, lambda counts: sum(counts) == 4) == [0, 4]
