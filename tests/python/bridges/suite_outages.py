"""Waiting for a destination does not use up the source's delivery limit."""

import threading
import time

import pytest

from failing_aws import FailingAws
from functions import Function
from proxies import FaultySqs, Link
from sites import Site, numbers, until
from suite_amqp10 import end
from suite_aws import from_sqs, make_queue, to_sqs
from suite_lambda_retries import Queues, to


@pytest.fixture(params=["amqp091", "amqp10"])
def source(request, name):
    """Gives the keys of the source queue `name` at a URI."""
    if request.param == "amqp10":
        return lambda uri: end("src", uri, f"/amq/queue/{name}")
    return lambda uri: {"src_uri": uri, "src_queue": name}


def wait_for_errors(site, name, count):
    until(lambda: (site.status(name)["last_error"] or {}).get("count", 0) >= count)


def test_a_local_queue_counts_no_failed_delivery(far, sqs, name, tmp_path):
    with (
        Site(tmp_path / "data") as site,
        FaultySqs(far.ports["aws"], SendMessageBatch=["503"] * 999) as proxy,
    ):
        site.declare(name, x_queue_type="quorum", x_delivery_limit=0, x_consumer_timeout=100)
        site.publish(name, numbers(20))
        site.bridge(name, aws_endpoint=proxy.url, **to_sqs(name, make_queue(sqs, name)))
        wait_for_errors(site, name, 5)
        site.act(name, "restart")
        for stop in (site.stop, site.kill):
            site.wait(name, in_flight=20)
            stop()
            site.start()
        proxy.faults.clear()
        assert sorted(far.bodies(name, 20), key=int) == numbers(20)


def test_remote_messages_stay_while_the_destination_is_down(near, far, name, source):
    far.declare(name, x_queue_type="quorum")
    far.publish(name, [b"first"])
    with Link(near.ports["amqp"]) as link:
        near.bridge(name, dest_uri=f"amqp://{link.address}", dest_queue=name, **source(far.uri()))
        near.wait(name, forwarded=1)
        with link.outage():
            wait_for_errors(near, name, 5)
            for body in numbers(10):
                far.publish(name, [body])
            time.sleep(0.3)
            until(lambda: far.count(name) == 10)
        assert near.bodies(name, 11) == [b"first", *numbers(10)]


def test_remote_messages_come_singly_after_a_reconnect_without_progress(near, far, name, source):
    far.declare(name, x_queue_type="quorum")
    with Link(far.ports["amqp"]) as link:
        keys = {"dest_exchange": "amq.direct", "dest_exchange_key": name}
        near.bridge(name, **keys, **source(f"amqp://{link.address}"))
        near.wait_open(name)
        far.publish(name, numbers(20))
        near.wait(name, "unroutable")
        with link.outage():
            near.wait(name, in_flight=0)
        for _ in range(2):
            near.wait(name, "unroutable", in_flight=1)
            until(lambda: far.count(name) == 19)
            near.act(name, "restart")
        near.bind(name, "amq.direct", name)
        assert sorted(near.bodies(name, 20), key=int) == numbers(20)


def test_remote_bad_message_is_passed_during_a_slow_start(near, far, name, source):
    far.declare(name, x_queue_type="quorum")
    far.publish(name, [b"poison", b"poison", *numbers(20)])
    until(lambda: far.count(name) == 22)
    with Link(near.ports["amqp"]) as link:
        link.fatal = b"poison"
        near.bridge(name, dest_uri=f"amqp://{link.address}", dest_queue=name, **source(far.uri()))
        near.wait(name, forwarded=20, rejected=2)
    assert near.bodies(name, 20) == numbers(20)


def test_remote_auto_delete_queue_survives_an_outage(near, far, name):
    with far.channel() as channel:
        channel.queue_declare(name, durable=True, auto_delete=True)
    far.publish(name, numbers(5))
    near.bridge(name, src_uri=far.uri(), src_queue=name, dest_exchange="amq.direct")
    wait_for_errors(near, name, 4)
    near.bind(name, "amq.direct", name)
    assert near.bodies(name, 5) == numbers(5)


def test_sqs_is_not_polled_while_the_destination_fails(near, far, sqs, name):
    url = make_queue(sqs, name)
    far.publish(name, [b"first"])
    near.bridge(name, dest_exchange="amq.direct", src_wait_time=1, **from_sqs(url, ""))
    wait_for_errors(near, name, 3)
    # The long poll that was under way ends.
    until(lambda: near.status(name)["counts"]["requests"] >= 3)
    far.publish(name, numbers(5))
    time.sleep(0.3)
    assert far.count(name) == 5
    near.bind(name, "amq.direct", name)
    near.wait(name, forwarded=6)


def test_a_new_bridge_receives_one_sqs_message_until_it_makes_progress(near, far, sqs, name):
    url = make_queue(sqs, name)
    far.publish(name, numbers(20))
    near.bridge(name, dest_exchange="amq.direct", dest_exchange_key=name, **from_sqs(url, ""))
    wait_for_errors(near, name, 2)
    assert (near.status(name)["in_flight"], far.count(name)) == (1, 19)
    near.bind(name, "amq.direct", name)
    near.wait(name, forwarded=20)


@pytest.mark.parametrize("status", [None, 500])
@pytest.mark.parametrize("protocol", ["sqs", "amqp091"])
def test_a_first_message_with_server_errors_holds_up_no_others(near, far, sqs, name, protocol, status):
    url = make_queue(sqs, name)
    far.publish(name, numbers(100))
    remote = {"src_protocol": "sqs", "src_uri": url} if protocol == "sqs" else {"src_uri": far.uri(), "src_queue": name}
    with FailingAws(lambda body: body == "0" and "InternalError", status) as aws:
        keys = to_sqs(name, f"{aws.url}/123456789012/q")
        del keys["src_queue"]
        near.bridge(name, **keys, **remote, dest_aws_endpoint=aws.url)
        near.wait(name, forwarded=99, rejected=0)
        # The next connection starts slowly, with the same message.
        near.act(name, "restart")
        until(lambda: near.status(name)["in_flight"] == 1)
        far.publish(name, [b"later"])
        until(lambda: "later" in aws.accepted)


def test_a_first_sqs_message_that_breaks_the_connection_is_passed(near, far, sqs, name):
    url = make_queue(sqs, name)
    far.publish(name, [b"poison", *numbers(20)])
    with Link(near.ports["amqp"]) as link:
        link.fatal = b"poison"
        near.bridge(name, dest_uri=f"amqp://{link.address}", **from_sqs(url, name))
        near.wait(name, forwarded=20, rejected=1)


def test_an_unroutable_first_sqs_message_is_not_received_alone(near, far, sqs, name):
    url = make_queue(sqs, name)
    far.publish(name, [b"lost"], headers={"to": "nowhere"})
    far.publish(name, numbers(9), headers={"to": name})
    near.bind(name, "amq.direct", name)
    near.bridge(name, dest_exchange="amq.direct", dest_exchange_key="${header.to}", **from_sqs(url, ""))
    near.wait(name, "unroutable", forwarded=9)


def test_restarts_do_not_use_up_the_receives_of_a_slow_workers_backlog(far, name, tmp_path):
    queues = Queues(far, False)
    url = queues.create(name, receives_max=3)
    far.publish(name, numbers(300))
    with Site(tmp_path / "data") as site:
        limit = {"max-length": 2, "overflow": "reject-publish"}
        site.api("PUT", "policies/%2F/full", {"pattern": name, "definition": limit})
        site.declare(name)
        site.bridge(name, **from_sqs(url, name))
        for _ in range(4):
            with site.channel() as channel:
                for _ in range(15):
                    until(lambda: channel.basic_get(name, auto_ack=True)[0] or far.count(f"dead-{name}"))
                    time.sleep(0.1)
            site.stop()
            site.start()
        site.api("DELETE", "policies/%2F/full")
        until(lambda: site.count(name) + far.count(f"dead-{name}") >= 240)
        assert far.count(f"dead-{name}") == 0


def test_a_slow_function_gets_only_its_next_batch_prefetched(near, far, sqs, name):
    url, release = make_queue(sqs, name), threading.Event()
    far.publish(name, numbers(300))
    with Function(lambda *_: release.wait(60) and None) as function:
        near.bridge(name, src_protocol="sqs", src_uri=url, **to(function, dest_max_concurrency=1))
        until(lambda: function.running)
        time.sleep(2)
        left = far.count(name)
        release.set()
        assert left == 280
        near.wait(name, forwarded=300)


def test_offset_headers_in_a_queue_leave_no_notes(near, far, name, source):
    far.declare(name, x_max_length=100)
    far.publish(name, numbers(20), headers={"x-stream-offset": 7})
    near.bridge(name, dest_queue=name, **source(far.uri()))
    assert near.bodies(name, 20) == numbers(20)
    until(lambda: near.notes(name) == 0)
    near.api("DELETE", f"parameters/shovel/%2F/{name}")
    until(lambda: name not in str(near.api("GET", "sessions")))


def hold(channel, queue):
    """Takes the queue's first message as a lost connection does: it is never acknowledged."""
    channel.basic_qos(prefetch_count=1)
    next(channel.consume(queue))


def test_strict_order_waits_for_the_consumer_of_a_lost_connection(near, far, name):
    far.fill(name, numbers(10))
    with far.channel() as channel:
        hold(channel, name)
        near.bridge(name, src_uri=far.uri(), src_queue=name, dest_queue=name, order="strict")
        until(lambda: "has another consumer" in near.log())
        assert far.count(name) == 9
    assert near.bodies(name, 10) == numbers(10)


def test_strict_order_shares_a_queue_with_a_consumer_that_stays(near, far, name):
    far.fill(name, numbers(10))
    with far.channel() as channel:
        hold(channel, name)
        uri = f"{far.uri()}?heartbeat=1"
        near.bridge(name, src_uri=uri, src_queue=name, dest_queue=name, order="strict")
        assert near.bodies(name, 9) == numbers(10)[1:]


def test_strict_order_does_not_let_an_auto_delete_queue_lose_its_last_consumer(near, far, name):
    with far.channel() as channel:
        channel.queue_declare(name, durable=True, auto_delete=True)
        far.publish(name, numbers(10))
        hold(channel, name)
        near.bridge(name, src_uri=far.uri(), src_queue=name, dest_queue=name, order="strict")
        near.wait(name, forwarded=9)
    assert sorted(near.bodies(name, 10)) == sorted(numbers(10))
