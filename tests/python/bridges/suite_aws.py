"""Bridges to and from the SQS endpoint of a second Isthmus, through a proxy that fails."""

from typing import Any

from proxies import FaultySqs
from sites import DUPLICATE, KEY, Json, Site, numbers, receive, until

FAULTS = [
    "partial",
    "500",
    "cut-before",
    "cut-after",
    "throttle",
    "cut-within",
    "503",
    "silence",
    "partial",
]


def faults() -> list[str]:
    return [each for fault in FAULTS for each in (fault, "ok")]


def make_queue(sqs: Any, name: str) -> str:
    attributes = {"FifoQueue": "true"} if name.endswith(".fifo") else {}
    return sqs.create_queue(QueueName=name, Attributes=attributes)["QueueUrl"]


def to_sqs(queue: str, url: str) -> Json:
    return {"src_queue": queue, "dest_protocol": "sqs", "dest_uri": url, **KEY}


def from_sqs(url: str, queue: str) -> Json:
    return {"src_protocol": "sqs", "src_uri": url, "dest_queue": queue, **KEY}


def assert_once_in_order(bodies: list[bytes], count: int, groups: int) -> None:
    for group in range(groups):
        assert [body for body in bodies if int(body) % groups == group] == numbers(count)[
            group::groups
        ]


def left_in(sqs: Any, url: str) -> int:
    names = ["ApproximateNumberOfMessages", "ApproximateNumberOfMessagesNotVisible"]
    return sum(
        map(
            int, sqs.get_queue_attributes(QueueUrl=url, AttributeNames=names)["Attributes"].values()
        )
    )


def test_fifo_there_and_back_through_every_fault(
    near: Site, far: Site, sqs: Any, name: str
) -> None:
    url = make_queue(sqs, f"{name}.fifo")
    near.fill(name, numbers(600), groups=12)
    receives = [fault for fault in faults() if fault != "partial"]
    with FaultySqs(
        far.ports["aws"],
        SendMessageBatch=faults(),
        ReceiveMessage=receives,
        DeleteMessageBatch=faults(),
    ) as proxy:
        via = {"aws_endpoint": proxy.url, "aws_timeout": 2}
        near.bridge("out", dest_group="${header.group}", **to_sqs(name, url), **via)
        near.wait("out", forwarded=600)
        near.bridge(
            "in", src_visibility_timeout=4, src_wait_time=1, **from_sqs(url, f"{name}.back"), **via
        )
        until(lambda: left_in(sqs, url) == 0)
        assert not any(proxy.faults.values())
    assert_once_in_order(near.bodies(f"{name}.back", 600), 600, 12)


def test_a_standard_queue_gets_marked_repeats_of_what_was_in_doubt(
    near: Site, far: Site, sqs: Any, name: str
) -> None:
    url = make_queue(sqs, name)
    near.fill(name, numbers(200))
    with FaultySqs(
        far.ports["aws"], SendMessageBatch=["cut-after", "partial", "invalid", "throttle"]
    ) as proxy:
        near.bridge(name, aws_endpoint=proxy.url, **to_sqs(name, url))
        counts = near.wait(name, forwarded=198, rejected=2, repeated=10)["counts"]
    assert counts["requests"] == sum(map(len, proxy.requests.values())) <= 26
    got = far.take(name, 208) + near.take(f"bridge.{name}.dead-letters", 2)
    assert sorted((m.body for m in got if DUPLICATE not in m.headers), key=int) == numbers(200)


def test_batches_are_limited_by_bytes(near: Site, sqs: Any, name: str) -> None:
    near.fill(name, [b"x" * 400_000] * 3 + [b"x" * ((1 << 20) + 1)])
    near.bridge(name, **to_sqs(name, make_queue(sqs, name)))
    near.wait(name, forwarded=3, rejected=1, requests_failed=0)


def test_refusals_hold_everything_and_a_wrong_clock_is_corrected(
    near: Site, far: Site, sqs: Any, name: str
) -> None:
    url = make_queue(sqs, name)
    near.fill(name, numbers(5))
    with FaultySqs(
        far.ports["aws"], GetQueueAttributes=["deny"] * 99, SendMessageBatch=["throttle"] * 99
    ) as proxy:
        proxy.skew_s = 600
        near.bridge(name, aws_endpoint=proxy.url, **to_sqs(name, url))
        near.wait(name, "throttled")
        proxy.faults["SendMessageBatch"] = ["deny"] * 99
        assert "AccessDenied" in near.wait(name, "refused")["reason"]
        proxy.faults["SendMessageBatch"] = []
        near.wait(name, forwarded=5, rejected=0, repeated=0)


def test_visibility_is_extended_while_the_destination_waits(
    near: Site, far: Site, sqs: Any, name: str
) -> None:
    url = make_queue(sqs, name)
    sqs.send_message(QueueUrl=url, MessageBody="slow")
    with FaultySqs(far.ports["aws"]) as proxy:
        near.bridge(
            name,
            aws_endpoint=proxy.url,
            src_visibility_timeout=2,
            dest_exchange="amq.direct",
            **from_sqs(url, ""),
        )
        until(lambda: len(proxy.requests["ChangeMessageVisibilityBatch"]) >= 3)
        near.bind(name, "amq.direct", name)
        until(lambda: left_in(sqs, url) == 0)
    assert near.bodies(name, 1) == [b"slow"]
    assert {poll["WaitTimeSeconds"] for poll in proxy.requests["ReceiveMessage"]} == {20}


def test_policies_for_more_than_ten_attributes(near: Site, sqs: Any, name: str) -> None:
    url = make_queue(sqs, name)
    for policy in ("pack", "drop", "refuse"):
        near.fill(f"{name}.{policy}", [policy.encode()], headers={f"h{n}": n for n in range(11)})
        near.bridge(
            policy,
            dest_overflow=policy,
            dest_attributes=["h10"],
            hops=0,
            **to_sqs(f"{name}.{policy}", url),
        )
    got = {m["Body"]: set(m["MessageAttributes"]) for m in receive(sqs, url, 2)}
    assert got == {"drop": {"h10"}, "pack": {"h10", "Isthmus.More", *(f"h{n}" for n in range(8))}}
    near.wait("drop", trimmed=1)
    near.wait("refuse", rejected=1)


def test_equal_messages_of_another_broker_all_reach_a_fifo_queue(
    near: Site, far: Site, sqs: Any, name: str
) -> None:
    url = make_queue(sqs, f"{name}.fifo")
    far.fill(name, [b"tick"] * 3, message_id="same")
    near.bridge(name, src_uri=far.uri(), **to_sqs(name, url))
    near.wait(name, forwarded=3)
    assert left_in(sqs, url) == 3


def test_failing_polls_do_not_count_as_an_empty_queue(
    near: Site, far: Site, sqs: Any, name: str
) -> None:
    url = make_queue(sqs, name)
    far.publish(name, numbers(3))
    with FaultySqs(
        far.ports["aws"], GetQueueAttributes=["deny"], ReceiveMessage=["silence"]
    ) as proxy:
        near.bridge(
            name,
            aws_endpoint=proxy.url,
            aws_timeout=2,
            src_wait_time=1,
            src_delete_after="queue-length",
            **from_sqs(url, name),
        )
        until(lambda: not near.api("GET", "bridges"))
    assert near.count(name) == 3
