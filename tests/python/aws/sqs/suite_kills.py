"""The leader is killed between receive and delete, again and again."""

import os
import time
import uuid
from pathlib import Path
from typing import Any

import pytest

from anywhere import SHARED_SECRET, Anywhere
from cluster import Cluster

pytestmark = pytest.mark.soak

SOAK = os.environ.get("ISTHMUS_SOAK") == "1"
KILLS = 1000 if SOAK else 5
# The least timeout that can be set. It is too short for the short form, which runs beside other tests.
ELECTIONS = {"cluster.heartbeat": "20ms", "cluster.election_timeout": "100ms"} if SOAK else {}
FIFO, STANDARD = "kills.fifo", "kills"
GROUPS = ("a", "b", "c")

Message = dict[str, Any]


def send(call: Anywhere, bodies: list[str]) -> None:
    """Sends to the FIFO queue; a body begins with the name of its group."""
    entries = [{"Id": body, "MessageBody": body, "MessageGroupId": body[0]} for body in bodies]
    assert not call("send_message_batch", QueueUrl=FIFO, Entries=entries).get("Failed")


def receive(call: Anywhere, count: int, queue: str = FIFO) -> list[Message]:
    # With the attempt's id, a request that is repeated gets the messages whose answer was lost.
    answer = call("receive_message", QueueUrl=queue, MaxNumberOfMessages=count, WaitTimeSeconds=8,
                  ReceiveRequestAttemptId=uuid.uuid4().hex, AttributeNames=["All"])
    return answer.get("Messages", [])


def settle(call: Anywhere, operation: str, messages: list[Message], **more: int) -> None:
    entries = [{"Id": each["Body"], "ReceiptHandle": each["ReceiptHandle"], **more}
               for each in messages]
    assert not call(operation, QueueUrl=FIFO, Entries=entries).get("Failed"), "a handle is invalid"


def bodies_of(messages: list[Message]) -> list[str]:
    assert all(each["Attributes"]["ApproximateReceiveCount"] == "1" for each in messages), messages
    return sorted(each["Body"] for each in messages)


def one_round(cluster: Cluster, call: Anywhere, number: int, deleted: set[str]) -> None:
    first, second = ([f"{group}-{number}-{place}" for group in GROUPS] for place in (1, 2))
    send(call, first)
    sent = call("send_message", QueueUrl=STANDARD, MessageBody=str(number))["MessageId"]
    leader = cluster.leader()
    # A send that was repeated may have left a second message in the standard queue.
    plain: dict[str, Message] = {}
    while sent not in plain:
        more = receive(call, 10, STANDARD)
        assert more, "a message is lost"
        plain |= {each["MessageId"]: each for each in more}
    assert deleted.isdisjoint(plain), "a deleted message is back"
    held = receive(call, 10)
    cluster.kill(leader.number)
    assert bodies_of(held) == first
    leader.begin_start()

    # The first ones are duplicates. The message of another group shows that the queue is served.
    send(call, [*first, *second, f"z-{number}"])
    other = receive(call, 10)
    assert bodies_of(other) == [f"z-{number}"], "a group is open twice"
    settle(call, "change_message_visibility_batch", held, VisibilityTimeout=600)
    settle(call, "delete_message_batch", held + other)
    for message in plain.values():
        call("delete_message", QueueUrl=STANDARD, ReceiptHandle=message["ReceiptHandle"])
    deleted.update(plain)
    rest = receive(call, 10)
    assert bodies_of(rest) == second, "a message is lost"
    settle(call, "delete_message_batch", rest)
    leader.end_start()


@pytest.mark.timeout(3400 if SOAK else 200)
def test_handles_and_groups_outlive_the_leader(tmp_path: Path) -> None:
    with Cluster(tmp_path, SHARED_SECRET | ELECTIONS) as cluster:
        call = Anywhere(cluster)
        call("create_queue", QueueName=STANDARD, Attributes={"VisibilityTimeout": "3"})
        call("create_queue", QueueName=FIFO, Attributes={
            "FifoQueue": "true", "ContentBasedDeduplication": "true", "VisibilityTimeout": "600"})
        started, deleted = time.monotonic(), set[str]()
        for number in range(1, KILLS + 1):
            one_round(cluster, call, number, deleted)
            if number % 50 == 0 or number == KILLS:
                print(f"{number} kills in {time.monotonic() - started:.0f} s", flush=True)
        counts = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"]
        left = call("get_queue_attributes", QueueUrl=FIFO, AttributeNames=counts)["Attributes"]
        assert left == dict.fromkeys(counts, "0")
