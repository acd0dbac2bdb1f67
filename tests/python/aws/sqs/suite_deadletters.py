"""Dead letters, and tasks that bring them back."""

import base64
import json
import time

import pytest

from broker import Broker
from wire import bodies, connect, refused

pytestmark = pytest.mark.sqs_query


def arn(sqs, queue):
    answer = sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["QueueArn"])
    return answer["Attributes"]["QueueArn"]


def redrive(target, count):
    return {"RedrivePolicy": json.dumps({"deadLetterTargetArn": target, "maxReceiveCount": count})}


@pytest.fixture
def dead(sqs, name):
    """The URL of a queue for dead letters."""
    return sqs.create_queue(QueueName=f"{name}-dead")["QueueUrl"]


@pytest.fixture
def source(sqs, name, dead):
    """A queue whose messages are received once."""
    attributes = redrive(arn(sqs, dead), "1") | {"VisibilityTimeout": "0"}
    return sqs.create_queue(QueueName=f"{name}-source", Attributes=attributes)["QueueUrl"]


def kill(sqs, source, dead, texts):
    """Has messages die."""
    for text in texts:
        sqs.send_message(QueueUrl=source, MessageBody=text,
                         MessageAttributes={"a": {"DataType": "String", "StringValue": "b"}})
        assert bodies(sqs.receive_message(QueueUrl=source)) == [text]
        assert bodies(sqs.receive_message(QueueUrl=source)) == []
    deadline = time.monotonic() + 20
    while time.monotonic() < deadline:
        answer = sqs.get_queue_attributes(QueueUrl=dead, AttributeNames=["All"])["Attributes"]
        if answer["ApproximateNumberOfMessages"] == str(len(texts)):
            return
        time.sleep(0.05)
    raise AssertionError(answer)


def test_messages_that_were_received_too_often_move(sqs, source, dead):
    kill(sqs, source, dead, ["a"])
    [message] = sqs.receive_message(QueueUrl=dead, AttributeNames=["All"],
                                    MessageAttributeNames=["All"])["Messages"]
    told = message["Attributes"]
    assert told["ApproximateReceiveCount"] == "2", "it goes on counting"
    assert told["DeadLetterQueueSourceArn"] == arn(sqs, source)
    assert message["MessageAttributes"]["a"]["StringValue"] == "b"
    assert sqs.list_dead_letter_source_queues(QueueUrl=dead)["queueUrls"] == [source]


def test_a_group_goes_on_when_its_first_message_has_died(sqs, name):
    attributes = {"FifoQueue": "true", "ContentBasedDeduplication": "true", "VisibilityTimeout": "0"}
    dead = sqs.create_queue(QueueName=f"{name}-dead.fifo", Attributes=attributes)["QueueUrl"]
    attributes |= redrive(arn(sqs, dead), 1)
    source = sqs.create_queue(QueueName=f"{name}.fifo", Attributes=attributes)["QueueUrl"]
    sent = [sqs.send_message(QueueUrl=source, MessageBody=body, MessageGroupId="g") for body in "12"]
    for body in "12":
        assert bodies(sqs.receive_message(QueueUrl=source, WaitTimeSeconds=5)) == [body]
    first = sqs.receive_message(QueueUrl=dead, WaitTimeSeconds=5, AttributeNames=["All"])["Messages"][0]
    assert (first["MessageId"], first["Attributes"]["MessageGroupId"]) == (sent[0]["MessageId"], "g")


def test_policies_that_lead_nowhere_are_refused(sqs, name, queue, dead, fifo):
    target = arn(sqs, dead)

    def told(attributes):
        return refused(sqs.set_queue_attributes, QueueUrl=queue, Attributes=attributes)
    for attributes, reason in [
        (redrive("dummy", 42), "Invalid value for deadLetterTargetArn."),
        (redrive(target + "x", 1), "Dead letter target does not exist."),
        (redrive(arn(sqs, fifo), 1), "Dead-letter queue must be same type of queue as the source.."),
        (redrive(target, 0), "valid values are from 1 to 1000 both inclusive."),
        ({"RedrivePolicy": json.dumps({"deadLetterTargetArn": target})},
         "Redrive policy does not contain mandatory attribute: maxReceiveCount."),
    ]:
        code, message = told(attributes)
        assert code == "InvalidParameterValue"
        assert message.endswith(reason), message
    deny = {"RedriveAllowPolicy": json.dumps({"redrivePermission": "denyAll"})}
    sqs.set_queue_attributes(QueueUrl=dead, Attributes=deny)
    assert "prevents you" in told(redrive(target, 1))[1]
    sqs.set_queue_attributes(QueueUrl=dead, Attributes={"RedriveAllowPolicy": ""})
    sqs.set_queue_attributes(QueueUrl=queue, Attributes=redrive(target, 1))
    sqs.set_queue_attributes(QueueUrl=queue, Attributes={"RedrivePolicy": ""})
    assert not sqs.list_dead_letter_source_queues(QueueUrl=dead).get("queueUrls")


def finished(sqs, source_arn):
    """The latest task, once it is over."""
    deadline = time.monotonic() + 40
    while time.monotonic() < deadline:
        [task] = sqs.list_message_move_tasks(SourceArn=source_arn)["Results"]
        if task["Status"] not in ("RUNNING", "CANCELLING"):
            assert "TaskHandle" not in task
            return task
        assert "TaskHandle" in task
        time.sleep(0.1)
    raise AssertionError(task)


def test_a_task_brings_dead_letters_back(sqs, name, source, dead):
    kill(sqs, source, dead, ["a", "b"])
    sqs.start_message_move_task(SourceArn=arn(sqs, dead))
    task = finished(sqs, arn(sqs, dead))
    assert (task["Status"], task["ApproximateNumberOfMessagesMoved"],
            task["ApproximateNumberOfMessagesToMove"]) == ("COMPLETED", 2, 2)
    assert "DestinationArn" not in task
    other = sqs.create_queue(QueueName=f"{name}-other")["QueueUrl"]
    got = bodies(sqs.receive_message(QueueUrl=source, MaxNumberOfMessages=10))
    assert sorted(got) == ["a", "b"]

    sqs.send_message(QueueUrl=dead, MessageBody="c")
    sqs.start_message_move_task(SourceArn=arn(sqs, dead), DestinationArn=arn(sqs, other))
    assert finished(sqs, arn(sqs, dead))["DestinationArn"] == arn(sqs, other)
    assert "c" in bodies(sqs.receive_message(QueueUrl=other, MaxNumberOfMessages=10))


def test_tasks_can_be_cancelled_and_fail(sqs, name, source, dead):
    dead_arn = arn(sqs, dead)
    other = sqs.create_queue(QueueName=f"{name}-other")["QueueUrl"]
    for number in range(10):
        sqs.send_message(QueueUrl=dead, MessageBody=str(number))
    slowly = {"SourceArn": dead_arn, "DestinationArn": arn(sqs, other),
              "MaxNumberOfMessagesPerSecond": 1}
    handle = sqs.start_message_move_task(**slowly)["TaskHandle"]
    assert json.loads(base64.b64decode(handle))["sourceArn"] == dead_arn, "tools read it"
    assert refused(sqs.start_message_move_task, **slowly) == (
        "InvalidParameterValue", ("There is already a task running. Only one active task is allowed for "
                                  "a source queue arn at a given time."))
    sqs.cancel_message_move_task(TaskHandle=handle)
    assert finished(sqs, dead_arn)["Status"] == "CANCELLED"
    assert refused(sqs.cancel_message_move_task, TaskHandle=handle) == (
        "ResourceNotFoundException", "Task does not exist.")

    sqs.start_message_move_task(**slowly)
    sqs.delete_queue(QueueUrl=other)
    task = finished(sqs, dead_arn)
    assert (task["Status"], task["FailureReason"]) == (
        "FAILED", "AWS.SimpleQueueService.NonExistentQueue")


def test_tasks_that_make_no_sense(sqs, queue, source, dead):
    assert refused(sqs.start_message_move_task, SourceArn=arn(sqs, queue)) == (
        "InvalidParameterValue", "Source queue must be configured as a Dead Letter Queue.")
    code, message = refused(sqs.start_message_move_task, SourceArn=arn(sqs, dead),
                            DestinationArn=arn(sqs, queue) + "x")
    assert (code, "DestinationArn" in message) == ("ResourceNotFoundException", True)
    assert refused(sqs.cancel_message_move_task, TaskHandle="x") == (
        "InvalidParameterValue", "Value for parameter TaskHandle is invalid.")


def test_the_retention_period_can_be_changed(sqs, queue):
    sqs.set_queue_attributes(QueueUrl=queue, Attributes={"MessageRetentionPeriod": "60"})
    answer = sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["MessageRetentionPeriod"])
    assert answer["Attributes"] == {"MessageRetentionPeriod": "60"}


def test_deleted_dead_letters_stay_away_after_a_restart(tmp_path):
    with Broker(tmp_path / "data") as broker:
        sqs = connect(f"http://127.0.0.1:{broker.ports['aws']}")
        sqs.create_queue(QueueName="dead")
        sqs.create_queue(QueueName="a", Attributes=redrive("arn:aws:sqs:r:000000000000:dead", 1))
        for body in ("deleted", "kept"):
            sqs.send_message(QueueUrl="a", MessageBody=body)
            sqs.receive_message(QueueUrl="a", VisibilityTimeout=0)
        [message] = sqs.receive_message(QueueUrl="dead", VisibilityTimeout=0)["Messages"]
        sqs.delete_message(QueueUrl="dead", ReceiptHandle=message["ReceiptHandle"])
        broker.kill()
        sqs = connect(f"http://127.0.0.1:{broker.start().ports['aws']}")
        left = [sqs.receive_message(QueueUrl=each, MaxNumberOfMessages=10) for each in ("a", "dead")]
        assert [bodies(answer) for answer in left] == [[], ["kept"]]


def test_a_late_delete_leaves_no_dead_letter(sqs, source, dead):
    for body in ("finished", "failed"):
        sqs.send_message(QueueUrl=source, MessageBody=body)
    finished_late, _ = sqs.receive_message(QueueUrl=source, MaxNumberOfMessages=2,
                                           VisibilityTimeout=1)["Messages"]
    assert bodies(sqs.receive_message(QueueUrl=dead, WaitTimeSeconds=2)) == []
    sqs.delete_message(QueueUrl=source, ReceiptHandle=finished_late["ReceiptHandle"])
    assert bodies(sqs.receive_message(QueueUrl=source)) == []
    letters = sqs.receive_message(QueueUrl=dead, WaitTimeSeconds=20, MaxNumberOfMessages=2)
    assert bodies(letters) == ["failed"]
