"""Lambda consumers retry as AWS's event source mappings do."""

import json
import threading
import time
from base64 import b64decode
from collections import Counter

import pytest

from functions import ARN, Function
from kinesis_peers import Stream
from sites import KEY, REGION, Site, aws_client, numbers, receive, until


def to(function, **keys):
    return {"dest_protocol": "lambda", "dest_uri": ARN, "dest_aws_endpoint": function.url} | KEY | keys


def body(record):
    return b64decode(record["kinesis"]["data"]).decode() if "kinesis" in record else record["body"]


def failing(is_bad):
    def handler(event, _):
        if any(is_bad(body(record)) for record in event["Records"]):
            raise ConnectionError("the database is down")

    return handler


def findings(site):
    return [one for one in site.api("GET", "findings")["findings"] if one["kind"] == "function_failing"]


class Queues:
    """Queues of the bridge's own broker, or of a remote SQS."""

    def __init__(self, site, is_local):
        self.sqs, self.is_local = aws_client("sqs", site.aws_url), is_local

    def create(self, name, receives_max=None, **attributes):
        attributes |= {"FifoQueue": "true", "ContentBasedDeduplication": "true"} if name.endswith(".fifo") else {}
        if receives_max:
            self.dead = self.create(f"dead-{name}")
            target = f"arn:aws:sqs:{REGION}:000000000000:dead-{name}"
            policy = {"deadLetterTargetArn": target, "maxReceiveCount": receives_max}
            attributes["RedrivePolicy"] = json.dumps(policy)
        self.url = self.sqs.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"]
        self.source = {"src_queue": name} if self.is_local else {"src_protocol": "sqs", "src_uri": self.url}
        return self.url

    def send(self, *bodies, **fields):
        for text in bodies:
            self.sqs.send_message(QueueUrl=self.url, MessageBody=text, **fields)


@pytest.fixture(params=["local", "remote"])
def queues(request, near, far):
    return Queues(near, True) if request.param == "local" else Queues(far, False)


def test_the_functions_own_visibility_timeout_decides(near, queues, name):
    url = queues.create(name, receives_max=5, VisibilityTimeout="2")
    queues.send("backs off", "plain")

    def handler(event, _):
        [record] = event["Records"]
        if record["body"] == "backs off":
            handle = record["receiptHandle"]
            queues.sqs.change_message_visibility(QueueUrl=url, ReceiptHandle=handle, VisibilityTimeout=600)
        raise ConnectionError("the database is down")

    with Function(handler) as function:
        near.bridge(name, **queues.source, **to(function, dest_batch_size=1))
        until(lambda: len(function.counts("plain")) >= 3)
    assert function.counts("backs off") == [1]
    assert function.counts("plain")[:3] == [1, 2, 3]


def test_renewing_a_lease_keeps_the_functions_visibility_timeout(near, name):
    queues = Queues(near, True)
    url = queues.create(name, VisibilityTimeout="600")
    queues.send("job")

    def handler(event, _):
        if len(function.invocations) == 1:
            handle = event["Records"][0]["receiptHandle"]
            queues.sqs.change_message_visibility(QueueUrl=url, ReceiptHandle=handle, VisibilityTimeout=13)
            # Longer than the interval between renewals.
            time.sleep(11)
            raise ConnectionError("the database is down")

    with Function(handler) as function:
        near.bridge(name, **queues.source, **to(function))
        near.wait(name, forwarded=1, failed=1)
    first, second = (invocation.at for invocation in function.invocations)
    assert 12.5 < second - first < 29


@pytest.mark.parametrize("suffix", ["", ".fifo"])
def test_the_queues_redrive_policy_takes_only_the_bad_message(near, queues, name, suffix):
    queues.create(name + suffix, receives_max=3)
    queues.send("first", "bad", "last", MessageGroupId="group")
    with Function(failing(lambda text: text == "bad")) as function:
        near.bridge(name, **queues.source, **to(function, dest_retry_delay=0))
        near.wait(name, forwarded=2, rejected=0, in_flight=0)
        assert [message["Body"] for message in receive(queues.sqs, queues.dead, 1)] == ["bad"]
    assert function.counts("bad") == [1, 2, 3]


def test_an_outage_dead_letters_nothing(near, queues, name):
    queues.create(name)
    queues.send("a", "b")
    with Function(failing(lambda text: len(function.counts(text)) < 15)) as function:
        near.bridge(name, **queues.source, **to(function, dest_retry_delay=0, dest_batch_size=1))
        near.wait(name, forwarded=2, failed=28, rejected=0)


def test_the_limit_is_a_positive_number_or_minus_one(near, name):
    with Function(failing(lambda text: len(function.counts(text)) < 15)) as function:
        for bridge, limit in [(f"{name}-ten", 10), (f"{name}-unlimited", -1)]:
            near.fill(bridge, [bridge.encode()])
            near.bridge(bridge, src_queue=bridge, **to(function, dest_retry_delay=0, dest_max_receive_count=limit))
        near.wait(f"{name}-ten", failed=10, rejected=1)
        near.wait(f"{name}-unlimited", failed=14, forwarded=1, rejected=0)
        status, answer = near.try_bridge(name, src_queue=name, **to(function, dest_max_receive_count=0))
        assert status == 400
        assert "or -1 for no limit" in str(answer)


def fill(stream, count):
    """Returns how many records each shard has got."""
    shards = Counter()
    for start in range(0, count, 500):
        records = [{"PartitionKey": str(n), "Data": str(n)} for n in range(start, min(count, start + 500))]
        response = stream.client.put_records(StreamName=stream.name, Records=records)
        shards.update(record["ShardId"] for record in response["Records"])
    return shards


@pytest.mark.parametrize("is_local", [True, False])
def test_blocked_shards_leave_the_others_their_share(near, name, is_local):
    """More are blocked than the bridge keeps responses of Kinesis."""
    stream, is_fixed = Stream(near.aws_url, name, 20), threading.Event()
    counts = fill(stream, 2_000)
    healthy, done = set(sorted(counts)[-2:]), {shard: [] for shard in counts}

    def handler(event, _):
        shard = event["Records"][0]["eventID"].split(":")[0]
        if shard not in healthy and not is_fixed.is_set():
            raise ValueError("bad record")
        done[shard] += [int(body(record)) for record in event["Records"]]

    with Function(handler) as function:
        source = {"src_super_stream": name} if is_local else stream.end("src")
        keys = {"dest_event_format": "kinesis", "dest_retry_delay": 1, "src_prefetch_count": 100}
        near.bridge(name, **source, **to(function, **keys))
        near.wait(name, forwarded=sum(counts[shard] for shard in healthy))
        until(lambda: near.status(name), lambda it: it.get("function_failure", {}).get("blocked_count") == 18)
        assert "bad record" in near.wait(name, "retrying")["reason"]
        is_fixed.set()
        near.wait(name, forwarded=2_000, rejected=0, in_flight=0)
        until(lambda: "function_failure" not in near.status(name))
    assert {shard: len(set(got)) for shard, got in done.items()} == counts
    assert all(got == sorted(set(got)) for got in done.values())


@pytest.mark.parametrize("event_format", ["kinesis", "sqs"])
def test_a_slow_shard_leaves_the_others_their_share(near, name, event_format):
    stream, is_released = Stream(near.aws_url, name), threading.Event()
    keys = {}
    for key in map(str, range(20)):
        keys[stream.client.put_record(StreamName=name, PartitionKey=key, Data="start")["ShardId"]] = key
    slow, quick = keys.values()

    def put(key, text):
        stream.client.put_records(StreamName=name, Records=[{"PartitionKey": key, "Data": text}] * 500)

    def handler(event, _):
        if any(body(record) == "slow" for record in event["Records"]):
            is_released.wait(60)

    with Function(handler) as function:
        near.bridge(name, src_super_stream=name, src_prefetch_count=100, **to(function, dest_event_format=event_format))
        near.wait(name, forwarded=20)
        put(slow, "slow")
        until(lambda: near.status(name)["in_flight"] >= 20)
        put(quick, "quick")
        near.wait(name, forwarded=520)
        is_released.set()
        near.wait(name, forwarded=1_020, failed=0, in_flight=0)


def test_a_blocked_shard_is_reported_and_survives_a_restart(tmp_path):
    with Site(tmp_path / "data") as site, Function(failing(lambda text: text == "3")) as function:
        Stream(site.aws_url, "ledger", 1).put(numbers(6))
        keys = {"src_super_stream": "ledger"} | to(function, dest_event_format="kinesis", dest_batch_size=1)
        site.bridge("ledger", **keys)
        [finding] = until(lambda: findings(site))
        assert "shardId-000000000000" in json.dumps(finding)
        assert "ConnectionError: the database is down" in json.dumps(finding)
        assert site.wait("ledger", "retrying", forwarded=3, in_flight=0)["backlog"] == 3
        site.restart()
        # The finding's advice.
        site.bridge("ledger", dest_max_receive_count=1, **keys)
        assert site.bodies("bridge.ledger.dead-letters", 1) == [b"3"]
        site.wait("ledger", forwarded=2, backlog=0)
        assert not findings(site)
    assert [text for text in map(body, function.records()) if text != "3"] == ["0", "1", "2", "4", "5"]


def test_a_shard_continues_when_its_bad_record_expires(near, name):
    small = {"max-length-bytes": 50_000, "stream-max-segment-size-bytes": 10_000}
    stream = Stream(near.aws_url, name, 1)
    near.api("PUT", f"policies/%2F/{name}", {"pattern": f"^{name}", "apply-to": "streams", "definition": small})
    stream.client.put_record(StreamName=name, PartitionKey="a", Data="bad")
    with Function(failing(lambda text: text == "bad")) as function:
        near.bridge(name, src_super_stream=name, **to(function, dest_event_format="kinesis", dest_retry_delay=0))
        until(lambda: function.invocations)

        def push_out():
            stream.client.put_record(StreamName=name, PartitionKey="a", Data="x" * 50_000)
            return near.status(name)["counts"]

        counts = until(push_out, lambda counts: counts["forwarded"])
    assert counts["gaps"] >= 1
    assert counts["rejected"] == 0


def test_a_drain_waits_for_a_retry(near, name):
    queues = Queues(near, True)
    queues.create(name, VisibilityTimeout="6")
    queues.send("job")
    with Function(failing(lambda _: len(function.invocations) == 1)) as function:
        near.bridge(name, **queues.source, **to(function))
        near.wait(name, "running", failed=1, backlog=1, in_flight=0)
        near.act(name, "drain")
        assert near.wait(name, "drained")["counts"]["forwarded"] == 1


def test_a_redriven_record_that_fails_again_is_dead_lettered_again(near, name):
    Stream(near.aws_url, name, 1).put(numbers(3))
    dead, bad = f"bridge.{name}.dead-letters", {"1"}
    with Function(failing(lambda text: text in bad)) as function:
        keys = {"dest_event_format": "kinesis", "dest_max_receive_count": 2, "dest_retry_delay": 0}
        near.bridge(name, src_super_stream=name, **to(function, dest_batch_size=1, **keys))
        near.wait(name, forwarded=2, rejected=1)
        near.api("POST", f"queues/%2F/{dead}/messages/act", {"do": "return", "all": True})
        until(lambda: near.status(name)["counts"]["failed"] > 2 and near.count(dead) == 1)
        bad.clear()
        near.api("POST", f"queues/%2F/{dead}/messages/act", {"do": "return", "all": True})
        near.wait(name, forwarded=3, in_flight=0)
    assert near.count(dead) == 0
    assert len({record["eventID"] for record in function.records()}) == 3


def test_a_paused_consumer_of_shards_is_reported(near, name):
    stream = Stream(near.aws_url, name)
    with Function() as function:
        near.bridge(name, src_super_stream=name, **to(function, dest_event_format="kinesis"))
        near.wait_open(name)
        near.act(name, "pause")
        near.wait(name, "paused")
        stream.put(numbers(5))
        until(lambda: f"Bridge {name} is paused" in json.dumps(near.api("GET", "findings")))
