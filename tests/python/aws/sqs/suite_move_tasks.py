"""What message move tasks report, and what redriven messages look like."""

import time

import pytest

from anywhere import SHARED_SECRET, Anywhere
from cluster import Cluster
from helpers import eventually
from test_mqtt import api
from wire import bodies

from .suite_deadletters import arn, finished, redrive

FIFO = {"FifoQueue": "true", "ContentBasedDeduplication": "true"}


def count(sqs, url):
    attributes = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=["All"])["Attributes"]
    return int(attributes["ApproximateNumberOfMessages"])


def fail_all(sqs, url):
    return sqs.receive_message(
        QueueUrl=url, MaxNumberOfMessages=10, VisibilityTimeout=0, AttributeNames=["All"]
    ).get("Messages", [])


def with_dead_letters(sqs, name, letters, is_fifo=False):
    """A queue, its dead-letter queue, and the dead letters as they were first received."""
    suffix, attributes = (".fifo", FIFO) if is_fifo else ("", {})
    dead = sqs.create_queue(QueueName=f"{name}-dead{suffix}", Attributes=attributes)["QueueUrl"]
    attributes = attributes | redrive(arn(sqs, dead), 1)
    source = sqs.create_queue(QueueName=name + suffix, Attributes=attributes)["QueueUrl"]
    for n in range(letters):
        sqs.send_message(QueueUrl=source, MessageBody=str(n), MessageGroupId="g")
    received = []
    eventually(lambda: received.extend(fail_all(sqs, source)) or count(sqs, dead) == letters)
    return source, dead, received


def outcome(sqs, dead):
    task = finished(sqs, arn(sqs, dead))
    moved, to_move = (task[f"ApproximateNumberOfMessages{end}"] for end in ("Moved", "ToMove"))
    return task.get("FailureReason", task["Status"]), moved, to_move


def test_each_redrive_gives_a_new_id_and_timestamp(sqs, name):
    source, dead, seen = with_dead_letters(sqs, name, 1)
    for _ in range(2):
        time.sleep(0.01)
        sqs.start_message_move_task(SourceArn=arn(sqs, dead))
        assert outcome(sqs, dead) == ("COMPLETED", 1, 1)
        seen += fail_all(sqs, source)
        eventually(lambda: count(sqs, dead) == 1)
    assert len({message["MessageId"] for message in seen}) == 3
    sent = [int(message["Attributes"]["SentTimestamp"]) for message in seen]
    assert sent == sorted(set(sent))
    assert [message["Attributes"]["ApproximateReceiveCount"] for message in seen] == ["1"] * 3
    assert fail_all(sqs, dead)[0]["MessageId"] == seen[-1]["MessageId"]


def test_messages_without_a_source_fail_the_task_and_stay(sqs, name):
    source, dead, _ = with_dead_letters(sqs, name, 2)
    sqs.send_message(QueueUrl=dead, MessageBody="direct")
    sqs.start_message_move_task(SourceArn=arn(sqs, dead))
    assert outcome(sqs, dead) == ("CouldNotDetermineMessageSource", 2, 3)
    [left] = fail_all(sqs, dead)
    assert (left["Body"], left["Attributes"]["ApproximateReceiveCount"]) == ("direct", "1")
    assert count(sqs, source) == 2


def test_a_task_waits_for_a_received_message_and_its_group(sqs, name):
    source, dead, _ = with_dead_letters(sqs, name, 5, is_fifo=True)
    [held] = sqs.receive_message(QueueUrl=dead, VisibilityTimeout=600)["Messages"]
    sqs.start_message_move_task(SourceArn=arn(sqs, dead))
    time.sleep(0.5)
    [task] = sqs.list_message_move_tasks(SourceArn=arn(sqs, dead))["Results"]
    assert (task["Status"], task["ApproximateNumberOfMessagesMoved"]) == ("RUNNING", 0)
    sqs.send_message(QueueUrl=dead, MessageBody="later", MessageGroupId="g")
    sqs.change_message_visibility(QueueUrl=dead, ReceiptHandle=held["ReceiptHandle"], VisibilityTimeout=0)
    assert outcome(sqs, dead) == ("COMPLETED", 5, 5)
    assert bodies(sqs.receive_message(QueueUrl=source, MaxNumberOfMessages=10)) == list("01234")
    assert count(sqs, dead) == 1


@pytest.mark.parametrize("is_fifo", [False, True])
def test_a_task_ends_although_its_messages_fail_again(sqs, name, is_fifo):
    source, dead, _ = with_dead_letters(sqs, name, 6, is_fifo)
    sqs.start_message_move_task(SourceArn=arn(sqs, dead), MaxNumberOfMessagesPerSecond=3)
    failed = []
    eventually(lambda: failed.extend(fail_all(sqs, source)) or len(failed) >= 6)
    assert outcome(sqs, dead) == ("COMPLETED", 6, 6)
    eventually(lambda: count(sqs, dead) == 6)


def test_the_console_acts_only_on_the_selected_messages_of_a_fifo_queue(broker, sqs, name):
    url = sqs.create_queue(QueueName=f"{name}.fifo", Attributes=FIFO)["QueueUrl"]
    for body in "abcd":
        sqs.send_message(QueueUrl=url, MessageBody=body, MessageGroupId="g")
    path = f"queues/%2F/{name}.fifo/messages"
    a, _, c, _ = (message["sequence"] for message in api(broker, "GET", path)[1]["messages"])
    _, job = api(broker, "POST", f"{path}/act", {"do": "delete", "sequences": [a, c]})
    assert (job["done"], [left["messages"] for left in job["left"]]) == (1, [1])
    assert bodies(sqs.receive_message(QueueUrl=url, MaxNumberOfMessages=10)) == list("bcd")


class Calls:
    """A client's methods, at whichever node answers."""

    def __init__(self, cluster):
        self.anywhere = Anywhere(cluster, 0)

    def __getattr__(self, operation):
        return lambda **parameters: self.anywhere(operation, **parameters)


def test_the_next_leader_moves_only_the_initial_messages(tmp_path):
    with Cluster(tmp_path, SHARED_SECRET) as cluster:
        sqs = Calls(cluster)
        source, dead, before = with_dead_letters(sqs, "jobs", 8)
        sqs.start_message_move_task(SourceArn=arn(sqs, dead), MaxNumberOfMessagesPerSecond=2)

        def moved():
            [task] = sqs.list_message_move_tasks(SourceArn=arn(sqs, dead))["Results"]
            return task["ApproximateNumberOfMessagesMoved"]

        eventually(moved)
        sqs.send_message(QueueUrl=dead, MessageBody="later")
        cluster.leader().kill()
        assert outcome(sqs, dead)[0] == "COMPLETED"
        after = fail_all(sqs, source)
        assert sorted(message["Body"] for message in after) == list("01234567")
        assert not {each["MessageId"] for each in after} & {each["MessageId"] for each in before}
