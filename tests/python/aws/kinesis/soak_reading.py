"""The lifetimes of iterators and subscriptions, and the memory of stalled subscribers. For `make soak`."""

import re
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from broker import Broker
from wire import refused

from .objects import Stream, client
from .reading import MIB, Subscription, data, get, iterator, put

pytestmark = pytest.mark.soak_only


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


def test_stalled_subscribers_take_bounded_memory_and_continue(tmp_path):
    with Broker(tmp_path / "data") as broker, ExitStack() as stack:
        stream = Stream(client(f"http://127.0.0.1:{broker.ports['aws']}"))
        bodies = [bytes([number]) * (MIB // 4 - 1) for number in range(240)]
        for first in range(0, len(bodies), 40):
            put(stream, *bodies[first : first + 40])
        # The records are then read from the disk, and the peak of writing them is forgotten.
        broker.restart()
        stream.kinesis = client(f"http://127.0.0.1:{broker.ports['aws']}")
        before = peak_mib(broker)
        stalled = [
            stack.enter_context(Subscription(stream.kinesis, stream.register(f"app-{number}")))
            for number in range(20)
        ]
        assert data(get(stream)) == bodies[:40]
        assert stalled[-1].take(len(bodies)) == bodies
        print(f"peak memory: {before} MiB before, {peak_mib(broker)} MiB with the subscribers")
        assert peak_mib(broker) - before < 200, "their backlogs have 1,200 MiB"
