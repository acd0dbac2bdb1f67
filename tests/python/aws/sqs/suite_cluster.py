"""SQS in front of three nodes, whose leader is killed between receive and delete, send and answer."""

import threading
import time

import pytest
from botocore.exceptions import ClientError

from anywhere import SHARED_SECRET, Anywhere, wait_for_sqs
from cluster import Cluster
from helpers import eventually
from test_mqtt import api
from wire import connect, refused

VISIBILITY_S = 3
GROUPS = 6
CONSUMERS = 20
MESSAGES = 240


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path, SHARED_SECRET) as formed:
        yield formed


def test_groups_keep_their_order_while_leaders_are_killed(cluster):
    first = Anywhere(cluster, 0)
    attributes = {"FifoQueue": "true", "VisibilityTimeout": str(VISIBILITY_S)}
    first("create_queue", QueueName="orders.fifo", Attributes=attributes)
    queue = "orders.fifo"
    received, deleted, lock = [], set(), threading.Lock()
    failures, is_over = [], threading.Event()

    # The sender must not be done before the last kill.
    sendable = 0

    def produce():
        for number in range(MESSAGES):
            eventually(lambda number=number: number < sendable, 60)
            first("send_message", QueueUrl=queue, MessageBody=str(number),
                  MessageGroupId=str(number % GROUPS), MessageDeduplicationId=str(number))

    def consume(number):
        call = Anywhere(cluster, number)
        while not is_over.is_set():
            asked = time.monotonic()
            answer = call("receive_message", QueueUrl=queue, MaxNumberOfMessages=3, WaitTimeSeconds=1)
            now = time.monotonic()
            with lock:
                received.extend((now, asked, int(message["Body"]), message["MessageId"])
                                for message in answer.get("Messages", []))
            for message in answer.get("Messages", []):
                try:
                    call("delete_message", QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"])
                except ClientError as error:
                    # It took too long, and the message comes again.
                    assert "expired" in str(error)
                    break
                with lock:
                    deleted.add(int(message["Body"]))

    def guarded(work, *arguments):
        def run():
            try:
                work(*arguments)
            except Exception as error:
                failures.append(error)
        return threading.Thread(target=run)

    producer = guarded(produce)
    consumers = [guarded(consume, number) for number in range(CONSUMERS)]
    for thread in (producer, *consumers):
        thread.start()
    for sendable in (MESSAGES // 2, MESSAGES):
        victim = cluster.leader()
        eventually(lambda enough=sendable - 100: len(deleted) > enough, 60)
        cluster.kill(victim.number)
        cluster.leader()
        cluster.start_nodes(victim.number)
        cluster.wait_whole()
    producer.join(60)
    deadline = time.monotonic() + 40
    while len(deleted) < MESSAGES and time.monotonic() < deadline:
        time.sleep(0.1)
    is_over.set()
    for thread in consumers:
        thread.join(30)
    assert not failures, failures
    assert deleted == set(range(MESSAGES))

    last = {}
    ids = {}
    for at, asked, number, message_id in sorted(received):
        assert ids.setdefault(number, message_id) == message_id, "it was stored twice"
        group = number % GROUPS
        before_at, before = last.get(group, (0, -1))
        if number <= before:
            # The timeout began after the earlier request, however late its response was.
            assert at - before_at > VISIBILITY_S - 0.1, f"{number} came again too early"
        else:
            assert number == before + GROUPS or before == -1, f"{number} came before its turn"
        last[group] = (asked, number)


def test_the_time_of_the_first_receive_outlives_the_leader(cluster):
    call = Anywhere(cluster)
    call("create_queue", QueueName="orders")
    call("send_message", QueueUrl="orders", MessageBody="a")

    def first_receive():
        [message] = call("receive_message", QueueUrl="orders", AttributeNames=["All"],
                         VisibilityTimeout=0, WaitTimeSeconds=10)["Messages"]
        return int(message["Attributes"]["ApproximateFirstReceiveTimestamp"])
    first = first_receive()
    assert abs(first / 1000 - time.time()) < 30
    cluster.kill(cluster.leader().number)
    assert first_receive() == first


def test_a_node_that_is_behind_does_not_call_a_new_key_invalid(tmp_path):
    with Cluster(tmp_path, SHARED_SECRET | {"cluster.hold": "200ms"}) as cluster:
        wait_for_sqs(cluster)
        behind = cluster.standby()
        cluster.kill(behind.number)
        _, key = api(cluster.leader(), "POST", "access-keys", {"user": "guest"})
        cluster.kill(*(node.number for node in cluster.running))
        cluster.start_nodes(behind.number)

        def list_queues(key_id=key["id"]):
            url = f"http://127.0.0.1:{behind.ports['aws']}"
            return connect(url, key_id, key["secret"]).list_queues()
        assert refused(list_queues)[0] == "ServiceUnavailable"

        cluster.heal()
        wait_for_sqs(cluster)
        list_queues()
        assert refused(list_queues, "nobody")[0] == "InvalidClientTokenId"
