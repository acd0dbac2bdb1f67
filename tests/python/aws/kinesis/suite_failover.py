"""Records and iterators in a cluster whose leader is killed."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

from anywhere import SHARED_SECRET, Anywhere, wait_for_sqs
from cluster import Cluster
from helpers import eventually

from .objects import shard_id

SHARDS = 2


def test_no_confirmed_record_is_lost_and_iterators_continue(tmp_path):
    with Cluster(tmp_path, SHARED_SECRET) as cluster, ThreadPoolExecutor(1) as pool:
        wait_for_sqs(cluster)
        producer, consumer = Anywhere(cluster, 0, "kinesis"), Anywhere(cluster, 1, "kinesis")
        producer("create_stream", StreamName="s", ShardCount=SHARDS)
        iterators = [
            consumer(
                "get_shard_iterator",
                StreamName="s",
                ShardId=shard_id(number),
                ShardIteratorType="TRIM_HORIZON",
            )["ShardIterator"]
            for number in range(SHARDS)
        ]
        confirmed, received, is_over = {}, [], threading.Event()

        def produce():
            for step in itertools.takewhile(lambda _: not is_over.is_set(), itertools.count()):
                records = [
                    {"PartitionKey": f"k{n}", "Data": b"%d %d" % (n, step)} for n in range(10)
                ]
                placed = producer("put_records", StreamName="s", Records=records)["Records"]
                for record, place in zip(records, placed, strict=True):
                    if "ErrorCode" not in place:
                        confirmed[place["SequenceNumber"]] = record["Data"]

        def poll_until(count):
            def poll():
                for number, iterator in enumerate(iterators):
                    answer = consumer("get_records", ShardIterator=iterator)
                    received.extend(
                        (each["SequenceNumber"], each["Data"]) for each in answer["Records"]
                    )
                    iterators[number] = answer["NextShardIterator"]
                return len(received) >= count

            eventually(poll, 60)

        producing = pool.submit(produce)
        try:
            poll_until(100)
            cluster.kill(cluster.leader().number)
            poll_until(len(confirmed) + 100)
        finally:
            is_over.set()
        producing.result()
        poll_until(0)
    assert len(dict(received)) == len(received), "a record was read twice"
    assert confirmed.items() <= dict(received).items()
