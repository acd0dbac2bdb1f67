"""Messages between SQS and the other protocols."""

import base64
import time

import pika
import pytest

from interop import speaker
from wire import bodies, refused


@pytest.fixture
def channel(broker):
    parameters = pika.ConnectionParameters(*broker.amqp)
    connection = pika.BlockingConnection(parameters)
    yield connection.channel()
    connection.close()


def got(channel, name):
    """The next message over AMQP."""
    deadline = time.monotonic() + 5
    while time.monotonic() < deadline:
        method, properties, body = channel.basic_get(name)
        if method:
            return method, properties, body
        time.sleep(0.02)
    raise AssertionError("no message")


def test_sqs_to_amqp(sqs, channel, queue, name):
    attributes = {"kind": {"DataType": "String", "StringValue": "order"},
                  "count": {"DataType": "Number", "StringValue": "5"},
                  "JMS_SQSCorrelationID": {"DataType": "String", "StringValue": "c-1"}}
    sent = sqs.send_message(QueueUrl=queue, MessageBody="é", MessageAttributes=attributes)
    # A plain declaration finds the queue as it is.
    assert channel.queue_declare(name, durable=True).method.message_count == 1
    method, properties, body = got(channel, name)
    assert body == "é".encode()
    assert (properties.message_id, properties.correlation_id, properties.delivery_mode) == (
        sent["MessageId"], "c-1", 2)
    assert (properties.headers["kind"], properties.headers["count"]) == ("order", 5)
    channel.basic_ack(method.delivery_tag)
    assert bodies(sqs.receive_message(QueueUrl=queue)) == []


def test_amqp_to_sqs(sqs, url, channel, queue, name):
    properties = pika.BasicProperties(
        headers={"kind": "order", "count": 5, "yes": True}, correlation_id="c-1",
        reply_to="answers", message_id="m-1", delivery_mode=2)
    channel.basic_publish("", name, "é".encode(), properties)
    [message] = sqs.receive_message(QueueUrl=queue, MessageAttributeNames=["All"], WaitTimeSeconds=5,
                                    AttributeNames=["All"])["Messages"]
    assert message["Body"] == "é"
    attributes = {name: (value["DataType"], value["StringValue"])
                  for name, value in message["MessageAttributes"].items()}
    assert attributes == {
        "kind": ("String", "order"), "count": ("Number.int", "5"), "yes": ("Number.Boolean", "1"),
        "JMS_SQSCorrelationID": ("String", "c-1"), "JMS_SQSReplyToQueueName": ("String", "answers"),
        "JMS_SQSReplyToQueueURL": ("String", f"{url}/000000000000/answers"),
        "Isthmus.MessageId": ("String", "m-1")}
    assert message["Attributes"]["ApproximateReceiveCount"] == "1"
    sqs.delete_message(QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"])
    assert channel.basic_get(name)[0] is None


MQTT = [("User Property kind", "order"), ("Correlation Data", b"c-1"),
        ("User Property isthmus-user-id", "admin")]
STOMP = [("kind", "order"), ("correlation-id", "c-1"), ("user-id", "admin"), ("body", "text")]


@pytest.mark.parametrize(("protocol", "pairs"), [("MQTT 5.0", MQTT), ("STOMP 1.2", STOMP)])
def test_mqtt_and_stomp_to_sqs(sqs, broker, channel, queue, name, protocol, pairs):
    channel.queue_bind(name, "amq.topic", name)
    sender = speaker(broker, protocol)
    sender.send(name, pairs, "é".encode())
    sender.close()
    [message] = sqs.receive_message(QueueUrl=queue, MessageAttributeNames=["All"], WaitTimeSeconds=5,
                                    AttributeNames=["All"])["Messages"]
    assert message["Body"] == "é"
    attributes = {name: value["StringValue"] for name, value in message["MessageAttributes"].items()}
    assert attributes == {"kind": "order", "JMS_SQSCorrelationID": "c-1", "Isthmus.UserId": "admin"}
    assert "SenderId" not in message["Attributes"], "anybody can say that he is the admin"


def test_sqs_to_stomp(sqs, broker, queue, name):
    sqs.send_message(QueueUrl=queue, MessageBody="é", MessageAttributes={
        "kind": {"DataType": "String", "StringValue": "order"}})
    receiver = speaker(broker, "STOMP 1.2")
    receiver.client.subscribe(f"/queue/{name}")
    message = receiver.receive()
    receiver.close()
    assert message.body == "é".encode()
    assert {("kind", "order"), ("user-id", "guest"), ("body", "text")} <= set(message.pairs)


def test_the_sender_of_amqp_was_checked(sqs, channel, queue, name):
    channel.basic_publish("", name, b"a", pika.BasicProperties(user_id="guest"))
    [message] = sqs.receive_message(QueueUrl=queue, WaitTimeSeconds=5,
                                    AttributeNames=["SenderId"])["Messages"]
    assert message["Attributes"] == {"SenderId": "guest"}


def test_fifo_queues_take_messages_of_amqp(sqs, channel, fifo, name):
    for body, headers in ((b"1", {"JMSXGroupID": "g"}), (b"2", {"JMSXGroupID": "g"}), (b"3", None)):
        channel.basic_publish("", f"{name}.fifo", body, pika.BasicProperties(headers=headers))
    got = []
    while len(got) < 2:
        # The second waits for the first, and the third, which has no group, for nobody.
        got += sqs.receive_message(QueueUrl=fifo, WaitTimeSeconds=5,
                                   AttributeNames=["All"])["Messages"]
    assert sorted(message["Body"] for message in got) == ["1", "3"]
    groups = {message["Body"]: message["Attributes"]["MessageGroupId"] for message in got}
    ids = {message["Body"]: message["MessageId"] for message in got}
    assert groups == {"1": "g", "3": ids["3"]}


def test_bytes_are_base64_in_sqs_and_bytes_elsewhere(sqs, channel, queue, name):
    channel.basic_publish("", name, b"\x00\xff")
    [message] = sqs.receive_message(QueueUrl=queue, MessageAttributeNames=["All"],
                                    WaitTimeSeconds=5)["Messages"]
    assert base64.b64decode(message["Body"]) == b"\x00\xff"
    marker = message["MessageAttributes"]
    assert marker["Isthmus.Encoding"]["StringValue"] == "base64"
    sqs.delete_message(QueueUrl=queue, ReceiptHandle=message["ReceiptHandle"])
    sqs.send_message(QueueUrl=queue, MessageBody=message["Body"], MessageAttributes=marker)
    [again] = sqs.receive_message(QueueUrl=queue, VisibilityTimeout=0)["Messages"]
    assert again["Body"] == message["Body"]
    assert got(channel, name)[2] == b"\x00\xff"


def test_bytes_for_the_jms_library_are_base64_whatever_they_are(sqs, channel, queue, name):
    headers = {"JMS_SQSMessageType": "byte"}
    channel.basic_publish("", name, b"text", pika.BasicProperties(headers=headers))
    [message] = sqs.receive_message(QueueUrl=queue, WaitTimeSeconds=5)["Messages"]
    assert base64.b64decode(message["Body"]) == b"text"


def test_queues_of_amqp_are_queues_of_sqs(sqs, channel, name):
    channel.queue_declare(name, durable=True, arguments={
        "x-dead-letter-exchange": "", "x-dead-letter-routing-key": f"{name}-dead",
        "x-delivery-limit": 3})
    channel.queue_declare(f"{name}.with.dots", durable=True)
    channel.queue_declare(f"{name}-own", exclusive=True)
    queue = sqs.get_queue_url(QueueName=name)["QueueUrl"]
    assert sqs.list_queues(QueueNamePrefix=name)["QueueUrls"] == [queue]
    told = sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["All"])["Attributes"]
    assert '"maxReceiveCount":4' in told["RedrivePolicy"].replace(" ", "")
    assert told["MessageRetentionPeriod"] == "1209600"
    dotted = queue.replace(name, f"{name}%2Ewith%2Edots")
    sqs.send_message(QueueUrl=dotted, MessageBody="a")
    assert got(channel, f"{name}.with.dots")[2] == b"a"
    assert refused(sqs.create_queue, QueueName=f"{name}.with.dots")[0] == "InvalidParameterValue"


def test_a_name_alone_makes_no_fifo_queue(sqs, channel, name):
    channel.queue_declare(f"{name}.fifo", durable=True)
    code, message = refused(sqs.create_queue, QueueName=f"{name}.fifo", Attributes={"FifoQueue": "true"})
    assert (code, message.split()[-1]) == ("QueueAlreadyExists", "FifoQueue")


def test_consumers_of_both_protocols_compete(sqs, channel, queue, name):
    for number in range(20):
        sqs.send_message(QueueUrl=queue, MessageBody=str(number))
    seen = []
    while len(seen) < 20:
        seen += bodies(sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=2))
        method, _, body = channel.basic_get(name)
        if method:
            seen.append(body.decode())
    assert sorted(seen, key=int) == [str(number) for number in range(20)]
