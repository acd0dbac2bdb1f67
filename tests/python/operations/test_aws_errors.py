"""The management API says what to correct, where SDKs get AWS's own words."""

import re

from broker import Broker
from test_management import ask

AWS_WORDING = re.compile(r"for parameter|Reason:|under account|validation error|Member must|\(\)")


def redrive(queue: str, receives: int = 3) -> dict:
    policy = {"deadLetterTargetArn": queue, "maxReceiveCount": receives}
    return {"durable": True, "attributes": {"RedrivePolicy": policy}}


def assert_explained(broker: Broker, cases: list[tuple[str, str, dict, str]]) -> None:
    for method, path, body, expected in cases:
        response = ask(broker, method, path, body)
        assert response.status in (400, 404), (path, body)
        reason = response.json["reason"]
        assert expected in reason and not AWS_WORDING.search(reason), reason


def test_errors_of_queues(isthmus: Broker, name: str) -> None:
    queue, new = f"queues/%2F/{name}.fifo", f"queues/%2F/{name}"
    assert ask(isthmus, "PUT", queue, {"durable": True, "attributes": {"FifoQueue": True}}).status == 201
    message = {"body": "a", "group_id": "g"}
    assert_explained(isthmus, [
        ("PUT", new, redrive("later"), "the dead-letter queue 'later' does not exist; create it first"),
        ("PUT", new, redrive(f"{name}.fifo"), "must be a standard queue"),
        ("PUT", new, redrive("later", 0), "from 1 to 1000, not 0"),
        ("PUT", new, {"attributes": {"ContentBasedDeduplication": True}}, "only for FIFO queues"),
        ("PUT", new, {"attributes": {"Policy": "{"}}, "Policy is invalid: "),
        ("POST", f"{queue}/send", {"body": ""}, "the message body is required"),
        ("POST", f"{queue}/send", message | {"group_id": "a b"}, "the message group ID must have"),
        ("POST", f"{queue}/send", message, "the deduplication ID is required"),
        ("POST", f"{queue}/send", message | {"delay_seconds": 5}, "one delay for all"),
        ("POST", f"{queue}/send", message | {"body": "a" * 2**20 + "a", "deduplication_id": "d"}, "at most 1048576 bytes"),
        ("POST", f"{queue}/receive", {"count": 11}, "from 1 to 10, not 11"),
    ])  # fmt: skip


def test_errors_of_topics(isthmus: Broker, name: str) -> None:
    topic = f"topics/%2F/{name.replace('.', '-')}"
    assert ask(isthmus, "PUT", topic, {}).status == 201
    subscribe = f"{topic}/subscriptions"
    assert_explained(isthmus, [
        ("POST", f"{topic}/publish", {"message": "a", "subject": "a\nb"}, "on one line"),
        ("POST", f"{topic}/publish", {"message": "a", "deduplication_id": "d"}, "only for FIFO topics"),
        ("POST", subscribe, {"protocol": "sqs", "endpoint": "arn:a"}, "name or ARN of a queue"),
        ("POST", subscribe, {"protocol": "sqs", "endpoint": "a.fifo"}, "only to a FIFO topic"),
        ("POST", subscribe, {"protocol": "https", "endpoint": "a"}, "must begin with https://"),
    ])  # fmt: skip


def test_errors_of_data_streams_and_delivery_streams(isthmus: Broker, name: str) -> None:
    stream = f"data-streams/%2F/{name}"
    assert ask(isthmus, "PUT", stream, {"shards": 3}).status == 201
    assert ask(isthmus, "POST", f"{stream}/split", {"shard": 1}).status == 204
    assert_explained(isthmus, [
        ("PUT", stream, {}, f"data stream '{name}' already exists"),
        ("PUT", f"{stream}%20a", {}, "the name can have only letters"),
        ("PUT", f"{stream}.a", {"shards": 0}, "the number of shards must be at least 1, not 0"),
        ("POST", f"{stream}/split", {"shard": 0, "hash_key": "0"}, "the hash key must be above 1 and below"),
        ("POST", f"{stream}/split", {"shard": 0, "hash_key": "x"}, "a whole number"),
        ("POST", f"{stream}/split", {"shard": 0, "hash_key": "9" * 39}, "a whole number"),
        ("POST", f"{stream}/split", {"shard": 1}, "is closed"),
        ("POST", f"{stream}/merge", {"shard": 0, "adjacent_shard": 2}, "not adjacent"),
        ("POST", f"{stream}/merge", {"shard": 0, "adjacent_shard": 9}, "has no shard"),
        ("POST", f"{stream}/scale", {"shards": 9}, "from 2 to 8 open shards"),
        ("POST", f"{stream}/records", {"partition_key": "", "data": "a"}, "the partition key must have a length"),
        ("PUT", f"{stream}/settings", {"policy": "{"}, "the resource policy is invalid"),
        ("PUT", f"delivery-streams/%2F/{name}%20a", {}, "the name can have only letters"),
        ("POST", f"delivery-streams/%2F/{name}/records", {"data": "a"}, f"delivery stream '{name}' does not exist"),
    ])  # fmt: skip
