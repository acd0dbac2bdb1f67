"""botocore against one node and three, in whichever protocol its release speaks."""

import pytest

from wire import connect

pytestmark = pytest.mark.sqs_query


def test_a_message_is_sent_received_and_deleted(either_url: str, name: str) -> None:
    sqs = connect(either_url)
    queue = sqs.create_queue(QueueName=name)["QueueUrl"]
    assert queue.startswith(f"{either_url}/"), "clients stay with the node that they know"
    attributes = {"size": {"DataType": "Number", "StringValue": "3"}}
    sqs.send_message(QueueUrl=queue, MessageBody="größer", MessageAttributes=attributes)
    [message] = sqs.receive_message(QueueUrl=queue, MessageAttributeNames=["All"])["Messages"]
    assert (message["Body"], message["MessageAttributes"]) == ("größer", attributes)
    sqs.delete_message(QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"])
    left = sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["All"])["Attributes"]
    assert left["ApproximateNumberOfMessagesNotVisible"] == "0"
