"""Sources with shards that lose records: to retention, or in a restore."""

import time

import pytest

from kinesis_peers import FaultyKinesis, Stream, assert_in_order
from proxies import Link
from sites import Site, numbers, until
from suite_restore import back_up, restore
from suite_streams import append

HOUR_S = 3600


class OldKinesis(FaultyKinesis):
    """Its streams are five hours old. It sets their retention period, and their readers' lag."""

    retention_hours, lag_s = 24, 0

    def forward(self, target, request):
        status, answer = super().forward(target, request)
        if summary := answer.get("StreamDescriptionSummary"):
            summary["StreamCreationTimestamp"] -= 5 * HOUR_S
            summary["RetentionPeriodHours"] = self.retention_hours
        if "MillisBehindLatest" in answer:
            answer["MillisBehindLatest"] = self.lag_s * 1000
        return status, answer


def pause(site, name):
    site.act(name, "pause")
    site.wait(name, "paused")


def logged(site, name, text):
    return until(lambda: [line for line in site.output if text in line and name in line])


@pytest.mark.parametrize(("state", "gap_hours"), [("idle", 0), ("behind", 2), ("never read", 4)])
def test_a_gap_in_a_sparse_kinesis_stream_is_reported(near, far, name, state, gap_hours):
    stream, faults = Stream(far.aws_url, name), ["InternalFailureException"] * 99
    with OldKinesis(far.ports["aws"], GetRecords=faults if state == "never read" else []) as proxy:
        proxy.lag_s = 3 * HOUR_S if state == "behind" else 0
        near.bridge(name, dest_queue=name, **stream.end("src", proxy.url))
        near.wait(name, "retrying" if state == "never read" else "idle", gaps=0)
        pause(near, name)
        proxy.retention_hours, proxy.lag_s = 1, 0
        faults.clear()
        stream.put([b"1"])
        near.act(name, "resume")
        assert near.wait(name, forwarded=1)["counts"]["gaps"] == bool(gap_hours)
    if gap_hours:
        [line] = logged(near, name, "may have expired")
        assert int(line.split("gap_seconds=")[1].split()[0]) // HOUR_S == gap_hours
        sample = f'isthmus_bridge_gaps_total{{vhost="/",bridge="{name}"}} 1'
        assert sample in near.api("GET", "/metrics/per-object")


def test_expiry_after_a_start_time_is_reported_without_a_later_record(near, name):
    stream = Stream(near.aws_url, name, 1)
    stream.put([b"0"])
    # It must be older than the start.
    time.sleep(1.1)
    near.bridge(name, src_super_stream=name, dest_queue=f"out.{name}", src_start="1s")
    near.wait_open(name)
    pause(near, name)
    stream.put([b"1", b"2"])
    policy = {"pattern": f"^{name}-0$", "definition": {"max-age": "1s"}}
    near.api("PUT", f"operator-policies/%2F/{name}", policy)
    until(lambda: near.count(f"{name}-0") == 0)
    near.act(name, "resume")
    assert "messages=2" in logged(near, name, "expired before")[0]
    near.wait(name, gaps=1, forwarded=0)


def test_a_relative_start_holds_while_the_source_is_unreachable(far, name, tmp_path):
    stream = Stream(far.aws_url, name, 1)
    stream.put([b"0"])
    # It must be older than the start.
    time.sleep(1.1)
    with Site(tmp_path / "data") as site, Link(far.ports["aws"]) as link:
        keys = stream.end("src", f"http://{link.address.split('@')[1]}")
        with link.outage():
            site.bridge(name, dest_queue=name, src_start="LATEST", **keys)
            site.wait(name, "retrying")
            stream.put([b"1"])
            site.kill()
        site.start()
        assert site.bodies(name, 1) == [b"1"]


def test_a_bridge_resumes_after_it_was_pointed_at_other_streams(near, name):
    def define(source, start="next"):
        near.bridge(name, src_super_stream=source, dest_queue=f"out.{name}", src_start=start)
        near.wait_open(name)

    stream = Stream(near.aws_url, name, 1)
    define(name)
    stream.put([b"0"])
    assert near.bodies(f"out.{name}", 1) == [b"0"]
    for other in (f"{name}-eu", f"{name}-us"):
        wrong = Stream(near.aws_url, other, 1)
        define(other)
        wrong.put([b"9"])
        assert near.bodies(f"out.{name}", 1) == [b"9"]
    stream.put([b"1"])
    define(name)
    assert near.bodies(f"out.{name}", 1) == [b"1"]
    define(name, "first")
    assert near.bodies(f"out.{name}", 2) == [b"0", b"1"]


def expire(site, stream):
    policy = {"pattern": f"^{stream}$", "definition": {"max-age": "1s"}}
    site.api("PUT", f"operator-policies/%2F/{stream}", policy)
    until(lambda: site.count(stream) == 0)
    site.api("DELETE", f"operator-policies/%2F/{stream}")


def test_the_finding_of_a_gap_survives_a_crash(name, tmp_path):
    def overtaken():
        findings = site.api("GET", "findings")["findings"]
        titles = [each["title"] for each in findings if each["kind"] == "stream_overtaken"]
        return {title.split()[1] for title in titles if title.startswith("Bridge")}

    sources = {"plain": {"src_queue": "plain"}, "sharded": {"src_super_stream": name}}
    with Site(tmp_path / "data") as site:
        stream = Stream(site.aws_url, name, 1)
        site.declare("plain", x_queue_type="stream")
        for bridge, keys in sources.items():
            site.bridge(bridge, dest_queue="out", **keys)
            site.wait_open(bridge)
            pause(site, bridge)
        stream.put([b"0"])
        append(site, "plain", [b"0"])
        for each in ("plain", f"{name}-0"):
            expire(site, each)
        for bridge in sources:
            site.act(bridge, "resume")
            site.wait(bridge, gaps=1)
            pause(site, bridge)
        site.kill()
        site.start()
        until(overtaken, lambda names: names == set(sources))
        lost = {it["name"]: (it["reason"], it["messages"]) for it in site.api("GET", "losses")}
        assert lost == dict.fromkeys(sources, ("overtaken", 1))


def test_a_stream_that_overtakes_a_waiting_bridge_counts_a_gap(near, name):
    append(near, name, numbers(20))
    keys = {"dest_queue": f"{name}.out", "dest_predeclared": True, "src_prefetch_count": 5}
    near.bridge(name, src_queue=name, **keys)
    near.wait(name, "refused", gaps=0)
    expire(near, name)
    near.declare(f"{name}.out")
    near.wait(name, gaps=1)


def test_a_shard_that_is_deleted_unread_is_reported(near, name):
    stream = Stream(near.aws_url, name, 1)
    near.bridge(name, src_super_stream=name, dest_queue=f"out.{name}")
    near.wait_open(name)
    pause(near, name)
    stream.put([b"0"])
    stream.split()
    stream.put([b"1"])
    near.api("DELETE", f"queues/%2F/{name}-0")
    near.act(name, "resume")
    assert f"{name}-0" in logged(near, name, "records may be missing")[0]
    near.wait(name, gaps=1, forwarded=1)


@pytest.mark.parametrize("splits", [0, 1, 2], ids=["no split", "split undone", "split again"])
def test_a_restored_source_is_read_from_the_restore_point(near, name, tmp_path, splits):
    bodies = numbers(60)
    with Site(tmp_path / "data") as site:
        stream = Stream(site.aws_url, name, 1)
        stream.put(bodies[:5])
        copy = back_up(site)
        stream.put(bodies[5:12])
        if splits:
            stream.split()
        stream.put(bodies[12:20])
        near.bridge(name, dest_queue=name, **stream.end("src"))
        near.wait(name, forwarded=20)
        if splits != 1:
            pause(near, name)
        restore(site, copy)
        stream.put(bodies[20:40])
        if splits == 2:
            stream.split()
        stream.put(bodies[40:])
        near.act(name, "resume")
        assert_in_order(near.bodies(name, 60), 60)


@pytest.mark.single_node("starts a standalone broker from a copy of its data")
def test_a_checkpoint_that_the_source_refuses_can_be_reset(near, name, tmp_path):
    with Site(tmp_path / "data") as site:
        stream = Stream(site.aws_url, name, 1)
        copy = back_up(site)
        site.kill()
        site.start()
        stream.put([b"0"])
        near.bridge(name, dest_queue=name, **stream.end("src"))
        near.wait(name, forwarded=1)
        restore(site, copy)
        stream.put([b"1", b"2"])
        assert "change src-start" in near.wait(name, "refused")["reason"]
        near.bridge(name, dest_queue=name, src_start="1h", **stream.end("src"))
        assert near.bodies(name, 3) == numbers(3)
