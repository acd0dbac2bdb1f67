"""The rate limit of a bridge. A slow machine only makes these take longer."""

import time

from sites import Site, numbers


def test_a_bridge_is_no_faster_than_its_rate(near: Site, name: str) -> None:
    near.fill(name, numbers(30))
    began = time.monotonic()
    near.bridge(name, src_queue=name, dest_queue=f"{name}.to", dest_rate=25, dest_burst=5)
    assert near.wait(name, forwarded=30)["rate_limit"] == 25
    assert time.monotonic() - began >= (30 - 5) / 25
    assert near.bodies(f"{name}.to", 30) == numbers(30)
    assert f'isthmus_bridge_rate_limit{{vhost="/",bridge="{name}"}} 25' in near.api("GET", "/metrics/per-object")


def test_messages_wait_at_a_remote_source(near: Site, far: Site, name: str) -> None:
    far.fill(name, numbers(50))
    near.bridge(name, src_uri=far.uri(), src_queue=name, dest_queue=name, dest_rate=0.001)
    near.wait(name, "running", in_flight=1, backlog=49, forwarded=0)
    assert far.count(name) == 49
