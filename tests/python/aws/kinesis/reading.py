"""Helpers that put and read records."""

from .objects import HASH_KEYS, shard_id

MIB = 1 << 20


def put(stream, *bodies, key="k", **more):
    """Puts records with one key, and returns their sequence numbers."""
    records = [{"Data": body, "PartitionKey": key, **more} for body in bodies]
    answer = stream.put_records(Records=records)
    assert answer["FailedRecordCount"] == 0
    return [record["SequenceNumber"] for record in answer["Records"]]


def iterator(stream, kind="TRIM_HORIZON", shard=0, **position):
    answer = stream.get_shard_iterator(ShardId=shard_id(shard), ShardIteratorType=kind, **position)
    return answer["ShardIterator"]


def get(stream, kind="TRIM_HORIZON", shard=0, **position):
    """The response to one GetRecords."""
    return stream.get_records(ShardIterator=iterator(stream, kind, shard, **position))


def data(answer):
    return [record["Data"] for record in answer["Records"]]


def split(stream):
    """Splits the only shard of a stream."""
    stream.split_shard(ShardToSplit=shard_id(0), NewStartingHashKey=str(HASH_KEYS // 2))


class Subscription:
    """Iterates over the events of SubscribeToShard."""

    def __init__(self, kinesis, consumer, kind="TRIM_HORIZON", shard=0, **position):
        self.response = kinesis.subscribe_to_shard(
            ConsumerARN=consumer,
            ShardId=shard_id(shard),
            StartingPosition={"Type": kind, **position},
        )
        self.events = (each["SubscribeToShardEvent"] for each in self.response["EventStream"])

    def __iter__(self):
        return self.events

    def __next__(self):
        return next(self.events)

    def take(self, count):
        """The data of the next events, until there are so many records."""
        taken = []
        while len(taken) < count:
            taken += data(next(self))
        return taken

    def close(self):
        self.response["EventStream"].close()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()
