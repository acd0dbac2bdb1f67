"""What the plan for AWS, and a move to SQS, learn from a queue's messages."""

import json
import threading
from contextlib import contextmanager

import celery
import pika
import pytest

import test_to_aws
from helpers import eventually
from moving import NewBroker
from rawopenwire import OpenWire
from test_to_aws import OPTIONS, client, connect

new = test_to_aws.new


def plan(broker, *options):
    """The items as lines, and the queues by their names at AWS."""
    words = ("plan-aws", "--region", "eu-west-1", "--json", *options)
    report = json.JSONDecoder().raw_decode(broker.migrate(*words, status=2))[0]
    items = [f"{it['outcome']} {it['subject']}: {it['detail']}" for it in report["items"]]
    return "\n".join(items), report["resources"]["queues"]


@contextmanager
def traffic(broker, queue, properties):
    """A producer, and a consumer that keeps the queue empty. Nothing may be lost or repeated."""
    channel, stop, received, sent = connect(broker), threading.Event(), [], []
    channel.queue_declare(queue, durable=True)
    channel.basic_consume(queue, lambda *delivery: received.append(delivery[3]), auto_ack=True)

    def run():
        while not stop.is_set():
            sent.append(b"%d" % len(sent))
            channel.basic_publish("", queue, sent[-1], pika.BasicProperties(**properties))
            channel.connection.process_data_events(0.01)

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    eventually(lambda: channel.connection.process_data_events(0.01) or received == sent)
    channel.connection.close()


def test_live_traffic_is_sampled(new):
    connect(new).queue_declare("idle", durable=True)
    with traffic(new, "grouped", {"headers": {"JMSXGroupID": "a"}}):
        items, queues = plan(new, "--duration=2s", "--latency=10s")
    assert set(queues) == {"idle", "grouped.fifo"}
    assert "manual queue idle: no messages were seen, in its backlog or in 2 s of live" in items
    assert "manual queue grouped: its busiest group gets" in items


def test_dead_letter_queues_get_the_bucket_of_their_sources(new):
    channel = connect(new)
    for name, target in {"scans": "dead", "dead": "deader", "deader": None, "small": "dead"}.items():
        arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": target}
        channel.queue_declare(name, durable=True, arguments=target and arguments)
    channel.basic_publish("", "scans", b"x" * 1_200_000)
    items, queues = plan(new, "--duration=0")
    assert {name for name in queues if queues[name]["large_messages"]} == {"scans", "dead", "deader"}
    assert "manual queue dead:" not in items


def send_task(broker, protocol=2):
    app = celery.Celery(broker=f"amqp://guest:guest@127.0.0.1:{broker.ports['amqp']}//")
    app.conf.update(task_default_queue="jobs", task_protocol=protocol, task_ignore_result=True,
                    broker_transport_options={"confirm_publish": True})
    with app.connection_for_write() as connection:
        app.send_task("work", connection=connection)


@pytest.mark.parametrize("protocol", [1, 2])
def test_celery_tasks_are_refused(new, tmp_path, protocol):
    send_task(new, protocol)
    items, queues = plan(new, "--duration=0")
    assert "unsupported queue jobs: is created, but gets no move: Celery" in items
    assert queues["jobs"]["source"] is None
    included = plan(new, "--duration=0", "--include=jobs")[1]["jobs"]
    assert (included["source"], included["options"]) == ("jobs", {"dest-frameworks": "forward"})
    with NewBroker(tmp_path / "aws") as aws:
        url = client(aws, "sqs").create_queue(QueueName="jobs")["QueueUrl"]
        move = ("move", "jobs", "--to", url, "--detach", *OPTIONS)
        assert "switch the producers to SQS" in new.migrate(*move, status=1)
        new.migrate(*move, "--option=dest-frameworks=forward")
        new.wait_taken("sqs://jobs", "forward", 1)
        assert client(aws, "sqs").receive_message(QueueUrl=url)["Messages"]


def test_tasks_that_come_after_the_move_stay_here(new, tmp_path):
    channel = connect(new)
    channel.queue_declare("jobs", durable=True)
    with NewBroker(tmp_path / "aws") as aws:
        sqs = client(aws, "sqs")
        url = sqs.create_queue(QueueName="jobs")["QueueUrl"]
        new.migrate("move", "jobs", "--to", url, "--detach", *OPTIONS)
        send_task(new)
        channel.basic_publish("", "jobs", b"plain")
        new.wait_taken("sqs://jobs", "forward", 2)
        received = sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10)["Messages"]
        assert [it["Body"] for it in received] == ["plain"]
        eventually(lambda: "1 messages did not move" in new.migrate("finish", "sqs://jobs", status=1))


def test_jms_consumers_get_the_message_type(new):
    with OpenWire(new.ports["any"]).login() as jms, traffic(new, "plain", {}):
        jms.consume("queue://consumed")
        jms.send("queue://waiting")
        queues = plan(new, "--duration=0")[1]
    assert {name for name in queues if queues[name]["options"] == {"dest-jms": True}} == {
        "consumed", "waiting"}
