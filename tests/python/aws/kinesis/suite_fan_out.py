"""SubscribeToShard."""

import time

import pytest
from botocore.exceptions import ClientError

from iam import allow, deny, make_user, restrict
from test_mqtt import api, permit
from wire import refused

from .objects import Stream, client, shard_id
from .reading import Subscription, data, put, split


@pytest.fixture
def single(kinesis):
    return Stream(kinesis)


def ending(subscription):
    """The error that ends a subscription, and the data that came before."""
    received = []
    with pytest.raises(ClientError) as raised:
        for event in subscription:
            received += data(event)
    return raised.value.response["Error"]["Code"], received


def test_stored_records_are_pushed_and_then_new_ones(kinesis, single):
    numbers = put(single, b"a", b"b")
    with Subscription(kinesis, single.register()) as subscription:
        headers = subscription.response["ResponseMetadata"]["HTTPHeaders"]
        assert headers["content-type"] == "application/vnd.amazon.eventstream"
        first = next(subscription)
        assert [record["SequenceNumber"] for record in first["Records"]] == numbers
        assert (first["MillisBehindLatest"], "ChildShards" in first) == (0, False)
        for body in (b"c", b"d"):
            put(single, body)
            assert subscription.take(1) == [body]


@pytest.mark.parametrize("kind", ["AT_SEQUENCE_NUMBER", "AFTER_SEQUENCE_NUMBER"])
def test_a_continuation_number_resumes_without_a_gap_or_a_repeat(kinesis, single, kind):
    numbers, position = [], {"kind": "LATEST"}
    for at, bodies in enumerate([[], [b"a", b"b"], [], [b"c"]]):
        if bodies:
            put(single, *bodies)
        with Subscription(kinesis, single.register(f"app-{at}"), **position) as subscription:
            event = next(subscription)
        assert data(event) == bodies
        numbers.append(int(event["ContinuationSequenceNumber"]))
        position = {"kind": kind, "SequenceNumber": event["ContinuationSequenceNumber"]}
    assert 0 < numbers[0] < numbers[1] == numbers[2] < numbers[3]


def test_a_subscription_begins_at_its_starting_position(kinesis, single):
    numbers = put(single, b"a", b"b", b"c")
    for kind, position, expected in [
        ("AT_SEQUENCE_NUMBER", {"SequenceNumber": numbers[1]}, b"bc"),
        ("AFTER_SEQUENCE_NUMBER", {"SequenceNumber": numbers[1]}, b"c"),
        ("AT_TIMESTAMP", {"Timestamp": 0}, b"abc"),
        ("LATEST", {}, b""),
    ]:
        with Subscription(kinesis, single.register(kind), kind, **position) as subscription:
            assert b"".join(data(next(subscription))) == expected


def test_a_backlog_comes_in_events_of_bounded_size(kinesis, single):
    bodies = [bytes([number]) * 400_000 for number in range(5)]
    put(single, *bodies)
    with Subscription(kinesis, single.register()) as subscription:
        events = [next(subscription) for _ in range(3)]
    assert [data(event) for event in events] == [bodies[:2], bodies[2:4], bodies[4:]]
    assert [event["MillisBehindLatest"] > 0 for event in events] == [True, True, False]


def test_a_split_ends_a_subscription_with_the_children(kinesis, single):
    with Subscription(kinesis, single.register()) as subscription:
        put(single, b"a")
        assert subscription.take(1) == [b"a"]
        split(single)
        *_, last = subscription
    assert [child["ShardId"] for child in last["ChildShards"]] == [shard_id(1), shard_id(2)]
    assert "ContinuationSequenceNumber" not in last


def test_invalid_subscriptions_are_refused(kinesis, single):
    consumer = single.register()
    for arguments, code in [
        ((consumer + "0",), "ResourceNotFoundException"),
        ((consumer, "LATEST", 1), "ResourceNotFoundException"),
        ((consumer, "AT_SEQUENCE_NUMBER"), "InvalidArgumentException"),
        ((single.arn,), "ValidationException"),
    ]:
        assert refused(Subscription, kinesis, *arguments)[0] == code, arguments
    dry_run = {"ShardId": shard_id(0), "StartingPosition": {"Type": "LATEST"}, "DryRun": True}
    assert (
        refused(kinesis.subscribe_to_shard, ConsumerARN=consumer, **dry_run)[0]
        == "DryRunOperationException"
    )


def test_heartbeats_and_a_takeover(kinesis, single):
    consumer, began = single.register(), time.monotonic()
    with Subscription(kinesis, consumer) as first:
        try:
            Subscription(kinesis, consumer).close()
        except ClientError as error:
            assert error.response["Error"]["Code"] == "ResourceInUseException"
        else:
            # The machine has stalled, and this was a takeover already.
            assert time.monotonic() - began >= 5
            return
        opening, heartbeat = next(first), next(first)
        assert heartbeat == opening
        with Subscription(kinesis, consumer) as second:
            put(single, b"a")
            assert second.take(1) == [b"a"]
            assert ending(first) == ("ResourceInUseException", [])


@pytest.mark.parametrize("what", ["key", "permission", "policy", "consumer", "stream"])
def test_a_subscription_ends_when_a_new_one_would_be_refused(broker, url, single, name, what):
    user, consumer = make_user(broker, name), single.register()
    restrict(broker, name, allow())
    change, code = {
        "key": (
            lambda: api(broker, "DELETE", f"access-keys/{user.key}"),
            "UnrecognizedClientException",
        ),
        "permission": (lambda: permit(broker, name, read=""), "AccessDeniedException"),
        "policy": (lambda: restrict(broker, name, deny()), "AccessDeniedException"),
        "consumer": (
            lambda: single.kinesis.deregister_stream_consumer(ConsumerARN=consumer),
            "ResourceNotFoundException",
        ),
        "stream": (
            lambda: single.delete_stream(EnforceConsumerDeletion=True),
            "ResourceNotFoundException",
        ),
    }[what]
    with Subscription(client(url, user.key, user.secret), consumer) as subscription:
        next(subscription)
        change()
        if what != "stream":
            put(single, b"secret")
        assert ending(subscription) == (code, [])
