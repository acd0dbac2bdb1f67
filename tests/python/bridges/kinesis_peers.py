"""Kinesis streams as the tests of bridges use them, and a proxy for them that fails on purpose."""

import json
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress

from kpl import pack
from proxies import Handler, Server, forward
from sites import KEY, Json, aws_client, until

KEYS = 7
THROTTLED = "ProvisionedThroughputExceededException"


def key_of(body: bytes) -> str:
    return f"truck-{int(body) % KEYS}"


def assert_in_order(bodies: list[bytes], count: int) -> None:
    """Each number is there once, after the lower ones of its key."""
    for key in range(KEYS):
        assert [int(b) for b in bodies if int(b) % KEYS == key] == list(range(key, count, KEYS))


def aggregate(bodies: list[bytes]) -> bytes:
    return pack([(key_of(body), body) for body in bodies])


class Stream:
    def __init__(self, url: str | None, name: str, shards: int = 2, key: Json = KEY) -> None:
        self.url, self.name, self.key, self.client = url, name, key, aws_client("kinesis", url, key)
        self.create(shards)

    def create(self, shards: int) -> None:
        self.client.create_stream(StreamName=self.name, ShardCount=shards)
        summary = self.client.describe_stream_summary(StreamName=self.name)
        self.arn = summary["StreamDescriptionSummary"]["StreamARN"]

    def end(self, end: str, url: str = "") -> Json:
        """The keys that make it the source or the destination of a bridge."""
        keys = {"protocol": "kinesis", "uri": self.arn, "aws_endpoint": url or self.url} | self.key
        if end == "src":
            keys["poll_interval_ms"] = 200
        return {f"{end}_{key}": value for key, value in keys.items() if value}

    def put(self, bodies: Iterable[bytes]) -> None:
        """Isthmus and moto keep the order of a request."""
        records = [{"PartitionKey": key_of(body), "Data": body} for body in bodies]
        assert not self.client.put_records(StreamName=self.name, Records=records).get(
            "FailedRecordCount"
        )

    def shards(self) -> list[Json]:
        return self.client.list_shards(StreamName=self.name)["Shards"]

    def open_shards(self) -> list[Json]:
        found = [s for s in self.shards() if "EndingSequenceNumber" not in s["SequenceNumberRange"]]
        return sorted(found, key=lambda shard: int(shard["HashKeyRange"]["StartingHashKey"]))

    def split(self) -> None:
        shard = self.open_shards()[0]
        middle = sum(map(int, shard["HashKeyRange"].values())) // 2
        self.client.split_shard(
            StreamName=self.name, ShardToSplit=shard["ShardId"], NewStartingHashKey=str(middle)
        )

    def merge(self) -> None:
        one, other = (shard["ShardId"] for shard in self.open_shards()[-2:])
        self.client.merge_shards(StreamName=self.name, ShardToMerge=one, AdjacentShardToMerge=other)

    def records(self, shards: list[Json] | None = None) -> list[Json]:
        """Those of parents come before those of their children."""
        records = []
        for shard in shards or self.shards():
            iterator = self.client.get_shard_iterator(
                StreamName=self.name, ShardId=shard["ShardId"], ShardIteratorType="TRIM_HORIZON"
            )["ShardIterator"]
            while iterator and (got := self.client.get_records(ShardIterator=iterator))["Records"]:
                records += got["Records"]
                iterator = got.get("NextShardIterator")
        return records

    def bodies(self, at_least: int) -> list[bytes]:
        return [r["Data"] for r in until(self.records, lambda found: len(found) >= at_least)]


class FaultyKinesis(Server):
    """Passes requests on to Kinesis. `faults` has, by action, what happens to the next ones.

    A fault is the name of an error, `partial`, or `cut-after`.
    """

    def __init__(self, port: int, **faults: list[str]) -> None:
        self.port = port
        self.faults = defaultdict(list, faults)
        # The keys of the requests in flight, and those that were in flight twice.
        self.in_flight: list[str] = []
        self.overlaps: set[str] = set()
        super().__init__(KinesisHandler)

    def forward(self, target: str, request: Json) -> tuple[int, Json]:
        return forward(self.port, target, request)


class KinesisHandler(Handler):
    server: FaultyKinesis

    def do_POST(self) -> None:
        target, request = self.headers["X-Amz-Target"], json.loads(self.body())
        action, fault = target.split(".")[1], ""
        with suppress(IndexError):
            fault = self.server.faults[action].pop(0)
        if fault.endswith("Exception"):
            status = 500 if fault.startswith("Internal") else 400
            self.answer(status, {"__type": fault, "message": "on purpose"})
            return
        # Small pages, so that the bridge has to follow tokens and iterators.
        request |= {"ListShards": {"MaxResults": 2}, "GetRecords": {"Limit": 20}}.get(action, {})
        if action == "PutRecords":
            status, answer = self.put(target, request, fault == "partial")
        else:
            status, answer = self.server.forward(target, request)
        self.close_connection = fault == "cut-after"
        if not self.close_connection:
            self.answer(status, answer)

    def put(self, target: str, request: Json, is_partial: bool) -> tuple[int, Json]:
        """Stores the records in reverse order. If it `is_partial`, every other one fails."""
        records, server = request["Records"], self.server
        keys = [record["PartitionKey"] for record in records]
        server.in_flight.extend(keys)
        server.overlaps.update(key for key in keys if server.in_flight.count(key) > 1)
        passed = [n for n in reversed(range(len(records))) if not (is_partial and n % 2)]
        status, answer = server.forward(target, request | {"Records": [records[n] for n in passed]})
        for key in keys:
            server.in_flight.remove(key)
        if status != 200:
            return status, answer
        results = dict(zip(passed, answer["Records"], strict=True))
        codes = {1: THROTTLED, 3: "InternalFailure"}
        all_results = [results.get(n) or {"ErrorCode": codes[n % 4]} for n in range(len(records))]
        return status, {"Records": all_results, "FailedRecordCount": len(records) - len(passed)}
