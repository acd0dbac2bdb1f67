"""Sequence numbers and iterators through a rolling upgrade from the real release b81cc1e0."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from anywhere import SHARED_SECRET, wait_for_sqs
from cluster import STABLE_LEADER, Cluster
from helpers import eventually
from releases import release_binary_or_skip

from .objects import Stream
from .reading import data, iterator, put
from .suite_restore import after, assert_increasing, client_of, numbers_in

pytestmark = pytest.mark.soak_only


def test_numbers_stay_valid_and_ordered(tmp_path):
    cluster, is_upgraded = Cluster(tmp_path, SHARED_SECRET | STABLE_LEADER), threading.Event()
    cluster.lay_out()
    for node in cluster.nodes.values():
        node.program = release_binary_or_skip("b81cc1e0")
    issued, iterators = [], {}

    def upgrade(number):
        cluster.nodes[number].stop()
        cluster.nodes[number].program = None
        cluster.heal()

    def check_with_leader(number):
        stream.kinesis = client_of(cluster.transfer(number))
        issued.extend(put(stream, b"r"))
        iterators[len(issued)] = iterator(stream, "LATEST")
        assert (numbers_in(stream), stream.shards()) == (issued, shards)
        for count, each in iterators.items():
            rest = [b"r"] * (len(issued) - count)
            assert data(stream.get_records(ShardIterator=each)) == rest
            assert after(stream, issued[count - 1]) == rest

    def produce():
        while not is_upgraded.is_set():
            issued.extend(put(stream, b"r"))

    try:
        cluster.heal()
        cluster.wait_for_guest()
        wait_for_sqs(cluster)
        stream = Stream(client_of(cluster.leader()))
        shards = stream.shards()
        for number in (1, 2):
            check_with_leader(3)
            upgrade(number)
            check_with_leader(number)
        # The format changes within a term, while puts are in flight.
        with ThreadPoolExecutor(1) as pool:
            producing = pool.submit(produce)
            try:
                upgrade(3)
                eventually(lambda: all(node.status()["format"] == 6 for node in cluster.running), 30)
            finally:
                is_upgraded.set()
            producing.result()
        for number in (1, 3):
            check_with_leader(number)
        assert_increasing(issued)
        assert int(issued[-1]) - int(issued[0]) > 1 << 152, "new numbers have a term"
    finally:
        cluster.close()
