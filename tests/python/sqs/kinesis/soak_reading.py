"""What takes minutes or hundreds of megabytes: lifetimes, and the memory of readers. For `make soak`."""

import json
import os
import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from broker import Broker
from wire import refused, signed

from .objects import Stream, client
from .reading import MIB, Subscription, data, get, iterator, put


def peak_mib(broker):
    return (
        int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{broker.pid}/status").read_text())[1]) // 1024
    )


def test_subscriptions_and_iterators_last_five_minutes(kinesis, stream):
    consumer, start, began = stream.register(), iterator(stream), time.monotonic()
    with Subscription(kinesis, consumer) as subscription:
        events = list(subscription)
    assert 299 < time.monotonic() - began < 330
    assert 50 < len(events) <= 61
    time.sleep(1)
    assert refused(stream.get_records, ShardIterator=start)[0] == "ExpiredIteratorException"
    put(stream, b"a", ExplicitHashKey="0")
    position = {"SequenceNumber": events[-1]["ContinuationSequenceNumber"]}
    with Subscription(kinesis, consumer, "AFTER_SEQUENCE_NUMBER", **position) as renewed:
        assert renewed.take(1) == [b"a"]


def test_large_responses_and_stalled_subscribers_take_bounded_memory(tmp_path):
    with Broker(tmp_path / "data") as broker, ExitStack() as stalled:
        port = broker.ports["aws"]
        stream = Stream(client(f"http://127.0.0.1:{port}"))
        for _ in range(10):
            put(stream, *[os.urandom(MIB // 4 - 1)] * 40)
        # The records are then read from the disk, and the peak of writing them is forgotten.
        broker.restart()
        port = broker.ports["aws"]
        stream.kinesis = client(f"http://127.0.0.1:{port}", max_pool_connections=30)
        before = peak_mib(broker)
        for number in range(20):
            subscription = stalled.enter_context(
                Subscription(stream.kinesis, stream.register(f"c{number}"))
            )
        request = json.dumps({"ShardIterator": iterator(stream)}).encode()
        headers = {
            "Content-Type": "application/x-amz-json-1.1",
            "X-Amz-Target": "Kinesis_20131202.GetRecords",
        }

        def read(_):
            status, _, body = signed(port, "POST", "/", request, headers, service="kinesis")
            return status, len(body) > 10 * MIB

        with ThreadPoolExecutor(100) as pool:
            results = set(pool.map(read, range(100)))
        print(f"peak memory: {before} MiB before, {peak_mib(broker)} MiB with the readers")
        assert (200, True) in results
        assert results <= {(200, True), (400, False)}, "a full response, or a throttling error"
        assert peak_mib(broker) - before < 400, "without a budget the responses take 1,400 MiB"
        assert len(data(get(stream))) == 40
        assert len(subscription.take(4)) == 4
