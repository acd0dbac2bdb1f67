"""Details of SQS's behaviour that its model does not describe."""

import json
import time
from typing import Any
from urllib.parse import urlencode

import pika
import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from broker import Broker
from wire import REGION, bodies, connect, refused, send

ALL = {"AttributeNames": ["All"], "MessageAttributeNames": ["All"], "MaxNumberOfMessages": 10}


def receive(sqs: Any, queue: str, **more: Any) -> list[dict]:
    return sqs.receive_message(QueueUrl=queue, **ALL | {"WaitTimeSeconds": 10} | more)["Messages"]


def delayed(sqs: Any, queue: str) -> int:
    name = "ApproximateNumberOfMessagesDelayed"
    return int(sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=[name])["Attributes"][name])


def publish_by_amqp(broker: Broker, name: str) -> None:
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        for mode, body in (2, "persistent"), (1, "transient"):
            channel.basic_publish("", name, body, pika.BasicProperties(delivery_mode=mode))


def test_the_trace_header_of_a_request_is_a_default(url: str, queue: str) -> None:
    sqs = connect(url)
    sqs.meta.events.register(
        "before-send", lambda request, **_: request.headers.update({"X-Amzn-Trace-Id": "Root=1"}))
    own = {"AWSTraceHeader": {"DataType": "String", "StringValue": "Root=2"}}
    sqs.send_message_batch(QueueUrl=queue, Entries=[
        {"Id": "a", "MessageBody": "a"},
        {"Id": "b", "MessageBody": "b", "MessageSystemAttributes": own}])
    headers = [each["Attributes"]["AWSTraceHeader"] for each in receive(sqs, queue)]
    assert headers == ["Root=1", "Root=2"]


def test_a_plus_in_the_url_is_a_space(broker: Broker, sqs: Any, url: str, queue: str) -> None:
    fields = {"Action": "SendMessage", "QueueUrl": queue, "MessageBody": "1 + 2"}
    request = AWSRequest("GET", f"{url}/", params=fields)
    SigV4Auth(Credentials("test", "test"), "sqs", REGION).add_auth(request)
    path = f"/?{urlencode(fields)}"
    assert send(broker.ports["aws"], "GET", path, headers=dict(request.headers))[0] == 200
    assert receive(sqs, queue)[0]["Body"] == "1 + 2"


def test_numbers_lose_their_zeros(sqs: Any, queue: str) -> None:
    def send_number(text: str) -> None:
        attributes = {"n": {"DataType": "Number", "StringValue": text}}
        sqs.send_message(QueueUrl=queue, MessageBody="a", MessageAttributes=attributes)

    send_number("01.50")
    assert receive(sqs, queue)[0]["MessageAttributes"]["n"]["StringValue"] == "1.5"
    assert "38 precision digits" in refused(send_number, "1" * 39)[1]


def test_a_fifo_dead_letter_is_identified_by_its_message_id(sqs: Any, fifo: str, name: str) -> None:
    target = f"arn:aws:sqs:{REGION}:000000000000:{name}.fifo"
    policy = json.dumps({"deadLetterTargetArn": target, "maxReceiveCount": 1})
    source = sqs.create_queue(QueueName=f"{name}-s.fifo", Attributes={
        "FifoQueue": "true", "RedrivePolicy": policy})["QueueUrl"]
    sent = sqs.send_message(QueueUrl=source, MessageBody="a", MessageGroupId="g",
                            MessageDeduplicationId="d")
    assert receive(sqs, source, VisibilityTimeout=0)[0]["Attributes"]["MessageDeduplicationId"] == "d"
    assert receive(sqs, fifo)[0]["Attributes"]["MessageDeduplicationId"] == sent["MessageId"]


def test_an_expired_handle_of_a_fifo_queue(sqs: Any, fifo: str) -> None:
    sqs.send_message(QueueUrl=fifo, MessageBody="a", MessageGroupId="g")
    handle = {"ReceiptHandle": receive(sqs, fifo, VisibilityTimeout=0)[0]["ReceiptHandle"]}
    told = refused(sqs.change_message_visibility, QueueUrl=fifo, VisibilityTimeout=5, **handle)
    assert told[1].endswith("Reason: The receipt handle has expired.")
    [failed] = sqs.delete_message_batch(QueueUrl=fifo, Entries=[{"Id": "a"} | handle])["Failed"]
    assert failed["Code"] == "ReceiptHandleIsInvalid"


def test_high_throughput_needs_deduplication_by_group(sqs: Any, fifo: str) -> None:
    limit = {"FifoThroughputLimit": "perMessageGroupId"}
    assert refused(sqs.set_queue_attributes, QueueUrl=fifo, Attributes=limit)[0] == (
        "InvalidAttributeValue")
    sqs.set_queue_attributes(QueueUrl=fifo, Attributes={"DeduplicationScope": "messageGroup"})
    sqs.set_queue_attributes(QueueUrl=fifo, Attributes=limit)


def test_a_queue_delays_the_messages_of_every_protocol(
    broker: Broker, sqs: Any, queue: str, name: str
) -> None:
    sqs.set_queue_attributes(QueueUrl=queue, Attributes={"DelaySeconds": "1"})
    began, seen = time.monotonic(), []
    publish_by_amqp(broker, name)
    while len(seen) < 2:
        seen += [each["Body"] for each in receive(sqs, queue)]
        assert time.monotonic() - began >= 0.95
    assert seen == ["persistent", "transient"]


@pytest.mark.parametrize("is_fifo", [True, False])
def test_only_a_fifo_queue_applies_a_new_delay_to_waiting_messages(
    broker: Broker, sqs: Any, name: str, is_fifo: bool
) -> None:
    name, kind = (f"{name}.fifo", {"FifoQueue": "true"}) if is_fifo else (name, {})
    queue = sqs.create_queue(QueueName=name, Attributes=kind | {"DelaySeconds": "100"})["QueueUrl"]
    ids = {"MessageGroupId": "g", "MessageDeduplicationId": "d"} if is_fifo else {}
    sqs.send_message(QueueUrl=queue, MessageBody="sqs", **ids)
    publish_by_amqp(broker, name)
    assert delayed(sqs, queue) == 3
    sqs.set_queue_attributes(QueueUrl=queue, Attributes={"DelaySeconds": "0"})
    seen = []
    while is_fifo and len(seen) < 3:
        seen += [each["Body"] for each in receive(sqs, queue)]
    assert delayed(sqs, queue) == 3 - len(seen)


def test_delays_survive_a_restart(tmp_path: Any) -> None:
    with Broker(tmp_path) as broker:
        sqs = connect(f"http://127.0.0.1:{broker.ports['aws']}")
        fifo = {"FifoQueue": "true", "DelaySeconds": "2"}
        sqs.create_queue(QueueName="a", Attributes={"DelaySeconds": "900"})
        sqs.create_queue(QueueName="b.fifo", Attributes=fifo)
        publish_by_amqp(broker, "a")
        publish_by_amqp(broker, "b.fifo")
        sqs.set_queue_attributes(QueueUrl="b.fifo", Attributes={"DelaySeconds": "900"})
        assert bodies(sqs.receive_message(QueueUrl="b.fifo", WaitTimeSeconds=2)) == []
        broker.stop()
        broker.start()
        sqs = connect(f"http://127.0.0.1:{broker.ports['aws']}")
        assert (delayed(sqs, "a"), delayed(sqs, "b.fifo")) == (2, 2)
