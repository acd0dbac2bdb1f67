"""Aggregates of the Kinesis Producer Library on their way through bridges."""

import pytest

from kinesis_peers import Stream, aggregate, assert_in_order, key_of
from kpl import put_aggregated, unpack
from sites import Site, numbers, until


@pytest.mark.parametrize("to", ["kinesis", "super stream"])
@pytest.mark.parametrize("origin", ["super stream", "whole aggregates", "kinesis", "one shard"])
def test_kcl_gets_every_record(near, far, name, origin, to):
    source = Stream(near.aws_url, name, 1 if origin == "one shard" else 2)
    target = Stream((far if to == "kinesis" else near).aws_url, f"{name}.copy", 5)
    pairs = [(key_of(body), body) for body in numbers(63)]
    for some in (pairs[:30], pairs[30:]):
        put_aggregated(source.client, name, some)
    keys = {
        "super stream": {"src_super_stream": name},
        "whole aggregates": {"src_super_stream": name, "src_deaggregate": False},
        "kinesis": source.end("src") | {"src_deaggregate": False},
        "one shard": {"src_queue": f"{name}-0"},
    }[origin]
    keys |= target.end("dest") if to == "kinesis" else {"dest_super_stream": target.name}
    near.bridge(name, **keys)
    near.wait(name, forwarded=63 if origin == "super stream" else len(source.records()))
    got = [pair for s in target.shards() for one in target.records([s]) for pair in unpack(s, one)]
    assert sorted(got) == sorted(pairs)
    assert_in_order([body for _, body in got], 63)


@pytest.mark.parametrize("ending", ["stop", "kill"])
def test_a_restart_within_an_aggregate_repeats_and_loses_nothing(tmp_path, ending):
    bodies = numbers(700)
    damaged = aggregate(bodies[:3])[:-1]
    with Site(tmp_path / "data") as site:
        stream = Stream(site.aws_url, "s", 1)
        for data in (aggregate(bodies), damaged):
            stream.client.put_record(StreamName="s", PartitionKey="a", Data=data)
        site.bridge("b", src_super_stream="s", dest_queue="q", src_prefetch_count=1)
        until(lambda: site.status("b")["counts"]["forwarded"] > 10)
        getattr(site, ending)()
        site.start()
        site.wait("b", backlog=0, in_flight=0)
        assert site.bodies("q", 701) == [*bodies, damaged]
