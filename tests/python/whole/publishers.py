"""A publisher for each protocol. Only FIFO publishers repeat a message, with its deduplication id,
so every duplicate that arrives is the broker's."""

from contextlib import closing

import pika

INTERVAL_S = 0.05
BATCH_INTERVAL_S = 0.2


def amqp(endpoint, flow, exchange, key=""):
    def work(stopping):
        with endpoint.channel() as channel:
            channel.confirm_delivery()
            while not stopping.wait(INTERVAL_S):
                message = flow.create()
                properties = pika.BasicProperties(delivery_mode=2, headers=message.headers,
                                                  message_id=f"{flow.name}-{message.number}")
                channel.basic_publish(exchange, key, message.body, properties, mandatory=True)
                flow.confirm(message)
    return work


def mqtt(endpoint, flow, topic):
    def work(stopping):
        with closing(endpoint.mqtt().connect()) as client:
            while not stopping.wait(INTERVAL_S):
                message = flow.create()
                reason = client.publish(topic, message.body, UserProperty=[*message.headers.items()])
                if reason != "Success":
                    raise ConnectionError(reason)
                flow.confirm(message)
    return work


def stomp(endpoint, flow, destination):
    def work(stopping):
        with endpoint.stomp() as connection:
            while not stopping.wait(INTERVAL_S):
                message = flow.create()
                connection.request("SEND", message.body, destination=destination, persistent="true",
                                   content_length=len(message.body), **message.headers)
                flow.confirm(message)
    return work


def _batches(endpoint, flow, service, send, repeats=False):
    """`send` returns which messages were accepted. A batch has at most one message of each group,
    because AWS does not order the records of a batch."""
    pending = []

    def work(stopping):
        client = endpoint.aws(service)
        while not stopping.wait(BATCH_INTERVAL_S):
            if not (repeats and pending):
                pending[:] = [flow.create() for _ in range(flow.random.randint(1, flow.groups))]
            for message, is_accepted in zip(pending.copy(), send(client, pending), strict=True):
                if is_accepted:
                    flow.confirm(message)
                    pending.remove(message)
    return work


def _entry(message, body_field, is_fifo):
    attributes = {name: {"DataType": "String", "StringValue": value}
                  for name, value in message.headers.items()}
    entry = {"Id": str(message.number), body_field: message.body.decode(),
             "MessageAttributes": attributes}
    if is_fifo:
        entry |= {"MessageGroupId": message.group, "MessageDeduplicationId": str(message.number)}
    return entry


def _accepted(messages, response):
    assert not any(entry["SenderFault"] for entry in response.get("Failed", [])), response["Failed"]
    ids = {entry["Id"] for entry in response.get("Successful", [])}
    return [str(message.number) in ids for message in messages]


def sqs(endpoint, flow, url):
    is_fifo = url.endswith(".fifo")

    def send(client, messages):
        entries = [_entry(message, "MessageBody", is_fifo) for message in messages]
        return _accepted(messages, client.send_message_batch(QueueUrl=url, Entries=entries))
    return _batches(endpoint, flow, "sqs", send, repeats=is_fifo)


def sns(endpoint, flow, arn):
    is_fifo = arn.endswith(".fifo")

    def send(client, messages):
        entries = [_entry(message, "Message", is_fifo) for message in messages]
        response = client.publish_batch(TopicArn=arn, PublishBatchRequestEntries=entries)
        return _accepted(messages, response)
    return _batches(endpoint, flow, "sns", send, repeats=is_fifo)


def kinesis(endpoint, flow, stream):
    def send(client, messages):
        records = [{"Data": message.body, "PartitionKey": message.group} for message in messages]
        results = client.put_records(StreamName=stream, Records=records)["Records"]
        return ["SequenceNumber" in result for result in results]
    return _batches(endpoint, flow, "kinesis", send)


def firehose(endpoint, flow, stream):
    def send(client, messages):
        records = [{"Data": message.body} for message in messages]
        response = client.put_record_batch(DeliveryStreamName=stream, Records=records)
        return ["RecordId" in result for result in response["RequestResponses"]]
    return _batches(endpoint, flow, "firehose", send)
