"""A reader for each kind of destination. Those of streams, Kinesis and S3 never mark a message as a
possible duplicate, so their tallies demand exactly one copy."""

import queue as queues
import time
from contextlib import suppress

from members import DUPLICATE

PREFETCH = 200
VISIBILITY_TIMEOUT_S = 4
POLL_INTERVAL_S = 0.3
S3_POLL_INTERVAL_S = 2
MQTT_SESSION = {"client_id": "reader", "lasts_s": 86_400}


def _consume(endpoint, name, stopping, handle, arguments=None):
    with endpoint.channel() as channel:
        channel.basic_qos(prefetch_count=PREFETCH)
        for method, properties, body in channel.consume(name, arguments=arguments,
                                                        inactivity_timeout=POLL_INTERVAL_S):
            if method:
                handle(method, properties.headers or {}, body)
                channel.basic_ack(method.delivery_tag)
            if stopping.is_set():
                return


def queue(name, allows_duplicates=True):
    def reader(endpoint, tally):
        def handle(method, headers, body):
            is_marked = method.redelivered or DUPLICATE in headers
            tally.record(body, headers, is_marked and allows_duplicates)
        return lambda stopping: _consume(endpoint, name, stopping, handle)
    return reader


def stream(name, is_sql_result=False):
    def reader(endpoint, tally):
        offset = 0

        def handle(_method, headers, body):
            nonlocal offset
            expected, offset = offset, headers["x-stream-offset"] + 1
            if is_sql_result:
                # A query writes the same JSON, without the headers and the final line break.
                tally.record(body + b"\n")
            else:
                tally.record(body, headers)
            assert offset == expected + 1, f"offset {offset - 1} instead of {expected}"

        return lambda stopping: _consume(endpoint, name, stopping, handle,
                                         {"x-stream-offset": offset})
    return reader


def mqtt_session(endpoint, tally):
    def record(message):
        tally.record(message.payload, dict(message.properties.UserProperty), message.dup)

    def work(stopping):
        client = endpoint.mqtt(**MQTT_SESSION)
        try:
            assert client.connect().session_present, "the persistent session is gone"
            while client.disconnected is None and not stopping.is_set():
                with suppress(queues.Empty):
                    record(client.receive(POLL_INTERVAL_S))
        finally:
            client.close()
            # paho has acknowledged these already.
            while not client.messages.empty():
                record(client.receive())
    return work


def stomp(name, ack):
    """With `client`, one ACK covers several messages. Its receipt confirms that they are settled."""
    per_ack = {"client": 5, "client-individual": 1}[ack]

    def reader(endpoint, tally):
        def work(stopping):
            with endpoint.stomp() as connection:
                connection.subscribe(f"/amq/queue/{name}", ack=ack, prefetch_count=PREFETCH)
                while not stopping.is_set():
                    numbers = []
                    while len(numbers) < per_ack and not connection.reads_nothing(POLL_INTERVAL_S):
                        frame = connection.read("MESSAGE")
                        is_marked = frame.headers.get("redelivered") == "true"
                        numbers.append(tally.record(frame.body, frame.headers, is_marked))
                    if numbers:
                        connection.request("ACK", id=frame.headers["ack"])
                        tally.settled.update(numbers)
        return work
    return reader


def sqs(url):
    def reader(endpoint, tally):
        def record(message):
            headers = {name: value["StringValue"]
                       for name, value in message.get("MessageAttributes", {}).items()}
            # A standard queue may not count a receive just before a failover. The tally still
            # rejects a repeat that has another id, or that follows a deletion.
            is_marked = (int(message["Attributes"]["ApproximateReceiveCount"]) > 1
                         or not url.endswith(".fifo"))
            return tally.record(message["Body"].encode(), headers, is_marked, message["MessageId"])

        def work(stopping):
            client = endpoint.aws("sqs")
            while not stopping.is_set():
                started = time.monotonic()
                messages = client.receive_message(
                    QueueUrl=url, MaxNumberOfMessages=10, WaitTimeSeconds=1,
                    VisibilityTimeout=VISIBILITY_TIMEOUT_S, MessageAttributeNames=["All"],
                    MessageSystemAttributeNames=["ApproximateReceiveCount"],
                ).get("Messages", [])
                if not messages:
                    continue
                numbers = [record(message) for message in messages]
                entries = [{"Id": str(index), "ReceiptHandle": message["ReceiptHandle"]}
                           for index, message in enumerate(messages)]
                response = client.delete_message_batch(QueueUrl=url, Entries=entries)
                # After the visibility timeout, a deletion may succeed without an effect.
                if time.monotonic() - started < VISIBILITY_TIMEOUT_S:
                    tally.settled.update(numbers[int(entry["Id"])]
                                         for entry in response.get("Successful", []))
                if len(messages) < 10:
                    stopping.wait(POLL_INTERVAL_S)
        return work
    return reader


def kinesis(name):
    def reader(endpoint, tally):
        positions = {}

        def iterator(client, shard):
            start = positions.get(shard, {"ShardIteratorType": "TRIM_HORIZON"})
            return client.get_shard_iterator(StreamName=name, ShardId=shard, **start)["ShardIterator"]

        def work(stopping):
            client = endpoint.aws("kinesis")
            shards = [shard["ShardId"] for shard in client.list_shards(StreamName=name)["Shards"]]
            iterators = {shard: iterator(client, shard) for shard in shards}
            while not stopping.wait(POLL_INTERVAL_S):
                for shard in shards:
                    response = client.get_records(ShardIterator=iterators[shard])
                    for record in response["Records"]:
                        tally.record(record["Data"])
                        positions[shard] = {"ShardIteratorType": "AFTER_SEQUENCE_NUMBER",
                                            "StartingSequenceNumber": record["SequenceNumber"]}
                    iterators[shard] = response["NextShardIterator"]
        return work
    return reader


def bucket(source):
    def reader(_endpoint, tally):
        # An object that is overwritten with other content is read again.
        seen = set()

        def work(stopping):
            while not stopping.wait(S3_POLL_INTERVAL_S):
                pages = source.s3.get_paginator("list_objects_v2").paginate(Bucket=source.name)
                for entry in [entry for page in pages for entry in page.get("Contents", [])]:
                    if (version := (entry["Key"], entry["ETag"])) not in seen:
                        stored = source.s3.get_object(Bucket=source.name, Key=entry["Key"])
                        for line in stored["Body"].read().splitlines(keepends=True):
                            tally.record(line)
                        seen.add(version)
        return work
    return reader
