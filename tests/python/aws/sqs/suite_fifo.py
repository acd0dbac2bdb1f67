"""FIFO queues: order within groups, and each message once."""

import threading
import time

import pytest

from helpers import eventually
from wire import bodies, refused

pytestmark = pytest.mark.sqs_query


def send(sqs, queue, body, group="g", **more):
    return sqs.send_message(QueueUrl=queue, MessageBody=body, MessageGroupId=group, **more)


def receive(sqs, queue, count=10, **more):
    return sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=count, **more).get("Messages", [])


def texts(messages):
    return [message["Body"] for message in messages]


def change(sqs, queue, message, seconds):
    sqs.change_message_visibility(QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"],
                                  VisibilityTimeout=seconds)


def delete(sqs, queue, message):
    sqs.delete_message(QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"])


def test_what_must_be_given(sqs, name, fifo):
    assert refused(sqs.send_message, QueueUrl=fifo, MessageBody="a") == (
        "MissingParameter", "The request must contain the parameter MessageGroupId.")
    entries = [{"Id": "1", "MessageBody": "a", "MessageGroupId": "g"}, {"Id": "2", "MessageBody": "b"}]
    assert refused(sqs.send_message_batch, QueueUrl=fifo, Entries=entries) == (
        "InvalidParameterValue", "The request must contain the parameter MessageGroupId.")
    plain = sqs.create_queue(QueueName=f"{name}-b.fifo", Attributes={"FifoQueue": "true"})["QueueUrl"]
    assert refused(send, sqs, plain, "a") == (
        "InvalidParameterValue", ("The queue should either have ContentBasedDeduplication enabled or "
                                  "MessageDeduplicationId provided explicitly"))
    assert refused(send, sqs, fifo, "a", DelaySeconds=2)[1] == (
        "Value 2 for parameter DelaySeconds is invalid. Reason: The request include parameter that is "
        "not valid for this queue type.")
    send(sqs, fifo, "a", DelaySeconds=0)
    assert texts(receive(sqs, fifo)) == ["a"], "nothing of the batch was sent"


def test_equal_messages_are_stored_once(sqs, fifo):
    first = send(sqs, fifo, "a", MessageDeduplicationId="1")
    # The answer has the first message's id, and the checksum of this one.
    again = send(sqs, fifo, "other", group="h", MessageDeduplicationId="1")
    for name in ("MessageId", "SequenceNumber"):
        assert again[name] == first[name]
    by_content = send(sqs, fifo, "b")
    assert send(sqs, fifo, "b")["MessageId"] == by_content["MessageId"]
    assert int(by_content["SequenceNumber"]) > int(first["SequenceNumber"])
    assert len(first["SequenceNumber"]) == 20
    messages = receive(sqs, fifo, AttributeNames=["All"])
    assert texts(messages) == ["a", "b"]
    told = messages[0]["Attributes"]
    assert (told["MessageGroupId"], told["MessageDeduplicationId"], told["SequenceNumber"]) == (
        "g", "1", first["SequenceNumber"])
    for message in messages:
        delete(sqs, fifo, message)
    assert send(sqs, fifo, "a", MessageDeduplicationId="1")["MessageId"] == first["MessageId"]
    assert receive(sqs, fifo) == [], "deleting does not make them new"


def test_the_scope_of_deduplication_is_that_of_the_creation(sqs, name, fifo):
    attributes = {"FifoQueue": "true", "DeduplicationScope": "messageGroup"}
    by_group = sqs.create_queue(QueueName=f"{name}-g.fifo", Attributes=attributes)["QueueUrl"]
    for queue, scope, expected in ((fifo, "messageGroup", ["1"]), (by_group, "queue", ["1", "2"])):
        sqs.set_queue_attributes(QueueUrl=queue, Attributes={"DeduplicationScope": scope})
        send(sqs, queue, "1", group="a", MessageDeduplicationId="x")
        send(sqs, queue, "2", group="b", MessageDeduplicationId="x")
        assert texts(receive(sqs, queue)) == expected


def test_a_receive_takes_a_group_and_then_the_next(sqs, fifo):
    for body, group in (("1", "a"), ("2", "b"), ("3", "a"), ("4", "a")):
        send(sqs, fifo, body, group=group)
    assert texts(receive(sqs, fifo)) == ["1", "3", "4", "2"]


def test_a_group_is_closed_while_an_earlier_message_is_hidden(sqs, fifo):
    for body in "1234":
        send(sqs, fifo, body)
    one, two = receive(sqs, fifo, count=2)
    assert receive(sqs, fifo) == []
    send(sqs, fifo, "5")
    assert receive(sqs, fifo) == [], "a new message does not open it"
    counts = sqs.get_queue_attributes(QueueUrl=fifo, AttributeNames=["All"])["Attributes"]
    assert (counts["ApproximateNumberOfMessages"],
            counts["ApproximateNumberOfMessagesNotVisible"]) == ("3", "2")
    delete(sqs, fifo, one)
    assert receive(sqs, fifo) == [], "another one is in flight"
    delete(sqs, fifo, two)
    assert texts(receive(sqs, fifo)) == ["3", "4", "5"], "with the last one it is open at once"


def test_messages_that_return_come_first_again(sqs, fifo):
    for body in "123":
        send(sqs, fifo, body)
    one, two = receive(sqs, fifo, count=2)
    change(sqs, fifo, one, 0)
    assert texts(receive(sqs, fifo, VisibilityTimeout=30)) == ["1"], "the second one is still held"
    change(sqs, fifo, two, 0)
    assert receive(sqs, fifo) == []


def test_an_extended_message_hides_what_is_behind_it(sqs, fifo):
    for body in "123":
        send(sqs, fifo, body)
    one, two, three = receive(sqs, fifo, VisibilityTimeout=30)
    for message, seconds in (two, 60), (three, 1), (one, 1):
        change(sqs, fifo, message, seconds)
    time.sleep(1.3)
    assert texts(receive(sqs, fifo, WaitTimeSeconds=20)) == ["1"]


def test_a_timeout_of_0_leaves_the_group_open(sqs, fifo):
    for body, group in (("1", "a"), ("2", "a"), ("3", "b")):
        send(sqs, fifo, body, group=group)
    assert texts(receive(sqs, fifo, count=1, VisibilityTimeout=0)) == ["1"]
    assert texts(receive(sqs, fifo, count=1, VisibilityTimeout=0)) == ["3"], "it went to the back"
    assert sorted(texts(receive(sqs, fifo))) == ["1", "2", "3"]


def test_expired_handles_delete_nothing(sqs, fifo):
    send(sqs, fifo, "1")
    [message] = receive(sqs, fifo, VisibilityTimeout=1)
    visible = "ApproximateNumberOfMessages"
    eventually(lambda: sqs.get_queue_attributes(
        QueueUrl=fifo, AttributeNames=[visible])["Attributes"][visible] == "1")
    code, text = refused(delete, sqs, fifo, message)
    handle = message["ReceiptHandle"]
    assert (code, text) == ("InvalidParameterValue", (f"Value {handle} for parameter ReceiptHandle is "
                                                      "invalid. Reason: The receipt handle has expired."))
    [message] = receive(sqs, fifo, VisibilityTimeout=3, WaitTimeSeconds=20)
    change(sqs, fifo, message, 30)
    time.sleep(3.2)
    delete(sqs, fifo, message)
    assert receive(sqs, fifo) == []


def test_a_receive_can_be_repeated(sqs, fifo):
    for body in "123":
        send(sqs, fifo, body)
    first = receive(sqs, fifo, count=2, ReceiveRequestAttemptId="x")
    again = receive(sqs, fifo, count=2, ReceiveRequestAttemptId="x")
    assert [message["ReceiptHandle"][:30] for message in again] == [
        message["ReceiptHandle"][:30] for message in first]
    delete(sqs, fifo, again[0])
    assert texts(receive(sqs, fifo, ReceiveRequestAttemptId="x")) == []


def test_emptied_groups_go_on_and_polls_hear_of_it(sqs, fifo):
    got = []

    def poll():
        got.extend(texts(receive(sqs, fifo, WaitTimeSeconds=10)))
    for body in "12":
        thread = threading.Thread(target=poll)
        thread.start()
        time.sleep(0.2)
        send(sqs, fifo, body)
        thread.join(20)
        if body == "1":
            # The group is closed until this one is gone.
            sqs.purge_queue(QueueUrl=fifo)
    assert got == ["1", "2"]


def test_a_delay_of_the_queue_holds_its_messages(sqs, fifo):
    sqs.set_queue_attributes(QueueUrl=fifo, Attributes={"DelaySeconds": "1"})
    started = time.monotonic()
    for body in "12":
        send(sqs, fifo, body)
    got = texts(receive(sqs, fifo, WaitTimeSeconds=20))
    assert got[0] == "1" and time.monotonic() - started > 0.9
    assert bodies(sqs.receive_message(QueueUrl=fifo)) == [] or got == ["1", "2"]
