"""Making, changing, listing and deleting queues."""

import json

import pytest

from wire import REGION, bodies, connect, refused

pytestmark = pytest.mark.sqs_query

STANDARD = {
    "ApproximateNumberOfMessages", "ApproximateNumberOfMessagesDelayed",
    "ApproximateNumberOfMessagesNotVisible", "CreatedTimestamp", "DelaySeconds",
    "LastModifiedTimestamp", "MaximumMessageSize", "MessageRetentionPeriod", "QueueArn",
    "ReceiveMessageWaitTimeSeconds", "SqsManagedSseEnabled", "VisibilityTimeout"}
FIFO = STANDARD | {"ContentBasedDeduplication", "DeduplicationScope", "FifoQueue",
                   "FifoThroughputLimit"}


def attributes(sqs, queue, *names):
    answer = sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=list(names) or ["All"])
    return answer.get("Attributes", {})


def test_url_and_arn_name_the_account_and_the_region(sqs, url, queue, name):
    assert queue == f"{url}/000000000000/{name}"
    assert sqs.get_queue_url(QueueName=name)["QueueUrl"] == queue
    assert attributes(sqs, queue, "QueueArn") == {
        "QueueArn": f"arn:aws:sqs:{REGION}:000000000000:{name}"}


def test_new_queues_have_the_attributes_of_aws(sqs, queue, fifo):
    standard = attributes(sqs, queue)
    assert set(standard) == STANDARD
    assert (standard["VisibilityTimeout"], standard["MessageRetentionPeriod"],
            standard["MaximumMessageSize"]) == ("30", "345600", "1048576")
    assert set(attributes(sqs, fifo)) == FIFO
    assert refused(attributes, sqs, queue, "Foobar") == (
        "InvalidAttributeName", "Unknown Attribute Foobar.")


def test_making_a_queue_again_compares_what_is_given_with_what_holds_now(sqs, name, queue):
    assert sqs.create_queue(QueueName=name)["QueueUrl"] == queue
    assert sqs.create_queue(QueueName=name, Attributes={"DelaySeconds": "0"})["QueueUrl"] == queue
    code, message = refused(sqs.create_queue, QueueName=name, Attributes={"DelaySeconds": "5"})
    assert code == "QueueAlreadyExists"
    assert message == ("A queue already exists with the same name and a different value for "
                       "attribute DelaySeconds")
    sqs.set_queue_attributes(QueueUrl=queue, Attributes={"DelaySeconds": "5"})
    assert sqs.create_queue(QueueName=name, Attributes={"DelaySeconds": "5"})["QueueUrl"] == queue


def test_missing_queues_are_refused_in_the_protocols_own_words(sqs):
    code, message = refused(sqs.get_queue_url, QueueName="missing")
    assert code == "AWS.SimpleQueueService.NonExistentQueue"
    protocol = sqs.meta.service_model.metadata["protocol"]
    if protocol == "json":
        assert message == "The specified queue does not exist."
        with pytest.raises(sqs.exceptions.QueueDoesNotExist):
            sqs.get_queue_url(QueueName="missing")
    else:
        assert message == "The specified queue does not exist for this wsdl version."


def test_names_are_checked(sqs):
    for wrong in ("a.b", "a b", "a" * 81, "a.fifo"):
        assert refused(sqs.create_queue, QueueName=wrong)[0] == "InvalidParameterValue", wrong
    code, message = refused(sqs.create_queue, QueueName="a", Attributes={"FifoQueue": "true"})
    assert code == "InvalidParameterValue"
    assert "must end with .fifo suffix" in message


def test_attributes_of_the_wrong_type_of_queue_are_refused(sqs, name, queue, fifo):
    for value in ("false", "true"):
        told = refused(sqs.set_queue_attributes, QueueUrl=queue, Attributes={"FifoQueue": value})
        assert told == ("InvalidAttributeName", "Unknown Attribute FifoQueue.")
    told = refused(sqs.create_queue, QueueName=name + "x", Attributes={"FifoQueue": "false"})
    assert told == ("InvalidAttributeName", "Unknown Attribute FifoQueue.")
    code, message = refused(sqs.set_queue_attributes, QueueUrl=fifo, Attributes={"FifoQueue": "false"})
    assert code == "InvalidAttributeValue"
    assert message.endswith("Modifying queue type is not supported.")
    told = refused(sqs.set_queue_attributes, QueueUrl=queue,
                   Attributes={"DeduplicationScope": "queue"})
    assert told == ("InvalidAttributeName",
                    "You can specify the DeduplicationScope only when FifoQueue is set to true.")


def test_policies_are_kept_unless_they_cannot_be_enforced(sqs, queue):
    statement = {"Sid": "a", "Effect": "Allow", "Principal": "*", "Action": "sqs:SendMessage"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    sqs.set_queue_attributes(QueueUrl=queue, Attributes={"Policy": policy})
    assert attributes(sqs, queue, "Policy") == {"Policy": policy}
    for change in ({"Conditions": {}}, {"Condition": {"StringEquals": {"aws:Unknown": "a"}}}):
        other = json.dumps({"Statement": [statement | change]})
        told = refused(sqs.set_queue_attributes, QueueUrl=queue, Attributes={"Policy": other})
        assert told[0] == "InvalidAttributeValue"
        assert "is not supported" in told[1]
    assert attributes(sqs, queue, "Policy") == {"Policy": policy}
    sqs.set_queue_attributes(QueueUrl=queue, Attributes={"Policy": ""})
    assert attributes(sqs, queue, "Policy") == {}


def test_permissions_come_and_go(sqs, queue):
    def add(label, accounts):
        return sqs.add_permission(QueueUrl=queue, Label=label, AWSAccountIds=accounts,
                                  Actions=["ReceiveMessage"])
    add("a", ["111111111111"])
    add("b", ["111111111111", "222222222222"])
    policy = json.loads(attributes(sqs, queue, "Policy")["Policy"])
    assert policy["Version"] == "2008-10-17"
    assert policy["Id"].endswith("/SQSDefaultPolicy")
    one, two = policy["Statement"]
    assert one["Principal"] == {"AWS": "arn:aws:iam::111111111111:root"}
    assert len(two["Principal"]["AWS"]) == 2
    code, message = refused(add, "a", ["111111111111"])
    assert code == "InvalidParameterValue"
    assert message == "Value a for parameter Label is invalid. Reason: Already exists."
    for label in ("a", "b"):
        sqs.remove_permission(QueueUrl=queue, Label=label)
    assert attributes(sqs, queue, "Policy") == {}
    assert refused(sqs.remove_permission, QueueUrl=queue, Label="a")[1].endswith(
        "can't find label.")


def test_tags(sqs, name):
    tags = "tags" if "tags" in sqs.meta.service_model.shape_for("CreateQueueRequest").members else "Tags"
    queue = sqs.create_queue(QueueName=name, **{tags: {"a": "1", "b": ""}})["QueueUrl"]
    assert sqs.list_queue_tags(QueueUrl=queue)["Tags"] == {"a": "1", "b": ""}
    sqs.tag_queue(QueueUrl=queue, Tags={"a": "2", "c": "3"})
    sqs.untag_queue(QueueUrl=queue, TagKeys=["b", "other"])
    assert sqs.list_queue_tags(QueueUrl=queue)["Tags"] == {"a": "2", "c": "3"}
    sqs.untag_queue(QueueUrl=queue, TagKeys=["a", "c"])
    assert "Tags" not in sqs.list_queue_tags(QueueUrl=queue)


def test_lists_come_in_pages(sqs, url, name):
    expected = [sqs.create_queue(QueueName=f"{name}-{number}")["QueueUrl"] for number in range(5)]
    assert sqs.list_queues(QueueNamePrefix=name)["QueueUrls"] == expected
    pages, more = [], {}
    while True:
        page = sqs.list_queues(QueueNamePrefix=name, MaxResults=2, **more)
        pages.append(page["QueueUrls"])
        if "NextToken" not in page:
            break
        more = {"NextToken": page["NextToken"]}
    assert pages == [expected[:2], expected[2:4], expected[4:]]
    assert "QueueUrls" not in sqs.list_queues(QueueNamePrefix="nothing-like-this")
    assert refused(sqs.list_queues, MaxResults=1001)[0] == "InvalidParameterValue"


def test_purge_takes_everything_and_forgets_duplicates(sqs, queue, fifo):
    sqs.send_message(QueueUrl=queue, MessageBody="held")
    assert bodies(sqs.receive_message(QueueUrl=queue)) == ["held"]
    sqs.send_message(QueueUrl=queue, MessageBody="ready")
    sqs.send_message(QueueUrl=queue, MessageBody="delayed", DelaySeconds=60)
    sqs.purge_queue(QueueUrl=queue)
    counts = attributes(sqs, queue)
    assert {value for name, value in counts.items() if name.startswith("Approximate")} == {"0"}

    message = {"QueueUrl": fifo, "MessageBody": "a", "MessageGroupId": "g"}
    first = sqs.send_message(**message)["MessageId"]
    assert sqs.send_message(**message)["MessageId"] == first
    sqs.purge_queue(QueueUrl=fifo)
    assert sqs.send_message(**message)["MessageId"] != first
    assert bodies(sqs.receive_message(QueueUrl=fifo)) == ["a"]


def test_deleted_queues_are_gone_and_may_be_made_again(sqs, name, queue):
    sqs.send_message(QueueUrl=queue, MessageBody="old")
    sqs.delete_queue(QueueUrl=queue)
    code, _ = refused(sqs.receive_message, QueueUrl=queue)
    assert code == "AWS.SimpleQueueService.NonExistentQueue"
    assert refused(sqs.delete_queue, QueueUrl=queue)[0] == code
    sqs.create_queue(QueueName=name)
    assert bodies(sqs.receive_message(QueueUrl=queue)) == []


def test_urls_of_emulators_and_bare_names_are_understood(sqs, queue, name):
    for form in (name, f"http://localhost:9324/queue/{name}",
                 f"http://sqs.us-east-1.localhost:4566/000000000000/{name}",
                 f"http://localhost:4566/queue/us-east-1/000000000000/{name}"):
        sqs.send_message(QueueUrl=form, MessageBody="a")
    assert attributes(sqs, queue, "ApproximateNumberOfMessages") == {
        "ApproximateNumberOfMessages": "4"}


def test_an_apply_of_terraform_plans_no_change(sqs, name, queue):
    """What its queue resource sends and reads again."""
    dead = f"arn:aws:sqs:{REGION}:000000000000:{name}"
    policy = json.dumps({"deadLetterTargetArn": dead, "maxReceiveCount": 4})
    set_by_user = {
        "DelaySeconds": "90", "MaximumMessageSize": "2048", "MessageRetentionPeriod": "86400",
        "ReceiveMessageWaitTimeSeconds": "10", "VisibilityTimeout": "30", "RedrivePolicy": policy,
        "SqsManagedSseEnabled": "false"}
    made = sqs.create_queue(QueueName=f"{name}-b", Attributes=set_by_user)["QueueUrl"]
    shown = attributes(sqs, made)
    assert json.loads(shown.pop("RedrivePolicy")) == json.loads(set_by_user.pop("RedrivePolicy"))
    assert {key: shown[key] for key in set_by_user} == set_by_user


def test_who_am_i(url):
    sts = connect(url, service="sts")
    identity = sts.get_caller_identity()
    assert (identity["Account"], identity["UserId"]) == ("000000000000", "guest")
    assert identity["Arn"] == "arn:aws:iam::000000000000:user/guest"
