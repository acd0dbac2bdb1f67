"""Users with keys of their own, who must not reach each other's queues, and accounts."""

import json

import pytest

from test_mqtt import api, permit
from wire import bodies, connect, refused

NO_QUEUE = "AWS.SimpleQueueService.NonExistentQueue"
DENIED = {NO_QUEUE, "AccessDenied", "AccessDeniedException", "ResourceNotFoundException"}


def make_key(broker, user):
    """A client that signs with a new key of the user, and the key's id."""
    _, key = api(broker, "POST", "access-keys", {"user": user})
    return connect(f"http://127.0.0.1:{broker.ports['aws']}", key["id"], key["secret"]), key


@pytest.fixture(scope="module")
def users(broker):
    """Clients of two users, each of whom may do everything with queues that begin with his name."""
    clients = {}
    for user in ("anna", "bert"):
        own = f"{user}-.*"
        permit(broker, user, configure=own, write=own, read=own)
        clients[user], _ = make_key(broker, user)
    return clients


def test_users_do_not_reach_each_others_queues(broker, users, name):
    anna, bert = users["anna"], users["bert"]
    queue = anna.create_queue(QueueName=f"anna-{name}")["QueueUrl"]
    anna.send_message(QueueUrl=queue, MessageBody="secret")
    arn = anna.get_queue_attributes(QueueUrl=queue, AttributeNames=["All"])["Attributes"]["QueueArn"]
    [message] = anna.receive_message(QueueUrl=queue, VisibilityTimeout=60)["Messages"]
    handle = message["ReceiptHandle"]
    own = bert.create_queue(QueueName=f"bert-{name}")["QueueUrl"]
    redrive = json.dumps({"deadLetterTargetArn": arn, "maxReceiveCount": 1})
    attempts = {
        "get_queue_url": {"QueueName": f"anna-{name}"},
        "get_queue_attributes": {"QueueUrl": queue, "AttributeNames": ["All"]},
        "set_queue_attributes": {"QueueUrl": queue, "Attributes": {"DelaySeconds": "1"}},
        "send_message": {"QueueUrl": queue, "MessageBody": "x"},
        "receive_message": {"QueueUrl": queue},
        "delete_message": {"QueueUrl": queue, "ReceiptHandle": handle},
        "change_message_visibility": {"QueueUrl": queue, "ReceiptHandle": handle,
                                      "VisibilityTimeout": 0},
        "purge_queue": {"QueueUrl": queue},
        "delete_queue": {"QueueUrl": queue},
        "tag_queue": {"QueueUrl": queue, "Tags": {"a": "b"}},
        "list_queue_tags": {"QueueUrl": queue},
        "list_dead_letter_source_queues": {"QueueUrl": queue},
        "start_message_move_task": {"SourceArn": arn},
        "list_message_move_tasks": {"SourceArn": arn},
        "create_queue": {"QueueName": f"anna-{name}-2"},
    }
    for operation, parameters in attempts.items():
        code, _ = refused(getattr(bert, operation), **parameters)
        assert code in DENIED, (operation, code)
    assert "QueueUrls" not in bert.list_queues(QueueNamePrefix="anna-")
    # A handle of hers does nothing in a queue of his, and hers gets no dead letters of his.
    refused(bert.delete_message, QueueUrl=own, ReceiptHandle=handle)
    refused(bert.set_queue_attributes, QueueUrl=own, Attributes={"RedrivePolicy": redrive})
    anna.change_message_visibility(QueueUrl=queue, ReceiptHandle=handle, VisibilityTimeout=0)
    assert bodies(anna.receive_message(QueueUrl=queue, WaitTimeSeconds=5)) == ["secret"]


def test_a_revoked_key_ends_at_once(broker, users):
    client, key = make_key(broker, "anna")
    client.list_queues()
    api(broker, "DELETE", f"access-keys/{key['id']}")
    assert refused(client.list_queues)[0] == "InvalidClientTokenId"


def test_virtual_hosts_are_accounts(broker, sqs, url, name):
    """Who may enter one virtual host is at home there; others name its account."""
    api(broker, "PUT", f"vhosts/{name}")
    permit(broker, name, name)
    everything = {"configure": ".*", "write": ".*", "read": ".*"}
    api(broker, "PUT", f"permissions/{name}/guest", everything)
    at_home, key = make_key(broker, name)
    queue = at_home.create_queue(QueueName="orders")["QueueUrl"]
    account = queue.split("/")[-2]
    assert account != "000000000000"
    sts = connect(url, key["id"], key["secret"], service="sts")
    assert sts.get_caller_identity()["Account"] == account
    at_home.send_message(QueueUrl=queue, MessageBody="a")

    assert refused(sqs.get_queue_url, QueueName="orders")[0] == NO_QUEUE
    assert sqs.get_queue_url(QueueName="orders", QueueOwnerAWSAccountId=account)["QueueUrl"] == queue
    assert connect(f"{url}/{account}").list_queues()["QueueUrls"] == [queue]
    assert bodies(sqs.receive_message(QueueUrl=queue, WaitTimeSeconds=5)) == ["a"]
    own = sqs.create_queue(QueueName=name)["QueueUrl"]
    assert refused(at_home.send_message, QueueUrl=own, MessageBody="b")[0] in DENIED
