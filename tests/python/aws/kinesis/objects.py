"""A client that checks every response against botocore's model, and a stream to test with."""

import json
import re
import uuid

from wire import connect

HASH_KEYS = 2**128
TYPES = {"string": str, "blob": str, "integer": int, "long": int, "boolean": bool,
         "timestamp": (int, float), "list": list, "structure": dict, "map": dict}


def check_shape(shape, value, path):
    """botocore's parser is lenient; the SDKs of typed languages are not."""
    assert isinstance(value, TYPES[shape.type_name]), f"{path} is no {shape.type_name}: {value!r}"
    if shape.type_name == "structure":
        assert set(shape.required_members) <= set(value) <= set(shape.members), (path, list(value))
        for name, member in value.items():
            check_shape(shape.members[name], member, f"{path}.{name}")
    elif shape.type_name == "list":
        for item in value:
            check_shape(shape.member, item, f"{path}[]")
    elif shape.type_name == "string":
        limits = shape.metadata
        assert limits.get("min", 0) <= len(value) <= limits.get("max", len(value)), (path, value)
        assert value in limits.get("enum", [value]), (path, value)
        pattern = limits.get("pattern", "(?s).*").replace("https://", "https?://")
        # Python has no Unicode classes.
        assert r"\p{" in pattern or re.fullmatch(pattern, value), (path, value)


def _check(http_response, model, **_):
    if http_response.status_code == 200 and model.output_shape and not model.has_event_stream_output:
        check_shape(model.output_shape, json.loads(http_response.content), model.name)


def client(url, key="test", secret="test", **config):
    """It repeats no request."""
    kinesis = connect(url, key, secret, service="kinesis", **config)
    kinesis.meta.events.register("after-call.kinesis", _check)
    return kinesis


def shard_id(number):
    return f"shardId-{number:012}"


def hash_range(shard):
    keys = shard["HashKeyRange"]
    return int(keys["StartingHashKey"]), int(keys["EndingHashKey"])


def is_open(shard):
    return "EndingSequenceNumber" not in shard["SequenceNumberRange"]


class Stream:
    """Creates a stream. `stream.put_record(...)` is the client's method with its `StreamARN`."""

    def __init__(self, kinesis, shards=1, name=None, **parameters):
        self.kinesis, self.name = kinesis, name or f"s-{uuid.uuid4().hex[:12]}"
        count = {"ShardCount": shards} if shards else {}
        kinesis.create_stream(StreamName=self.name, **count, **parameters)
        self.arn = self.summary()["StreamARN"]

    def __getattr__(self, operation):
        return lambda **parameters: getattr(self.kinesis, operation)(StreamARN=self.arn, **parameters)

    def summary(self):
        return self.kinesis.describe_stream_summary(StreamName=self.name)["StreamDescriptionSummary"]

    def shards(self, **parameters):
        return self.list_shards(**parameters)["Shards"]

    def register(self, name="app", **parameters):
        """Returns the ARN of a new consumer."""
        return self.register_stream_consumer(ConsumerName=name, **parameters)["Consumer"]["ConsumerARN"]
