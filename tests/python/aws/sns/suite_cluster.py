"""SNS in front of three nodes whose leader is killed."""

import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from botocore.client import BaseClient

from broker import Broker
from cluster import Cluster
from helpers import eventually
from test_mqtt import api
from wire import connect, refused

from .objects import Queue, Topic, discard_undeliverable, retries
from .servers import Hook, Request


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(
        tmp_path, {"cluster.token": "0123456789abcdef", "aws.sns.targets": "127.0.0.1"}
    ) as formed:
        yield formed


def clients(node: Broker) -> list[BaseClient]:
    """Those of SNS and SQS. They repeat requests while no node leads."""
    again = {"total_max_attempts": 10, "mode": "standard"}
    return [
        connect(f"http://127.0.0.1:{node.ports['aws']}", service=service, retries=again)
        for service in ("sns", "sqs")
    ]


def test_retries_go_on_under_the_next_leaders(cluster: Cluster, hook: Hook) -> None:
    sns, sqs = clients(cluster.leader())
    topic, dead = Topic(sns), Queue(sqs)
    peer = cluster.peer_address(cluster.standby().number)
    assert "broker itself" in refused(topic.subscribe, f"http://{peer}", "http")[1]
    topic.hook(hook, DeliveryPolicy=retries(5, delay_s=2), RedrivePolicy=dead.as_redrive)
    attempts: Counter[str] = Counter()

    def answer(request: Request) -> int:
        body = request.json["Message"]
        attempts[body] += 1
        return 200 if body.startswith("late") and attempts[body] > 3 else 503

    hook.answer = answer
    late, never = ({f"{kind} {n}" for n in range(5)} for kind in ("late", "never"))
    for body in late | never:
        topic.publish(body)
    for tried in (2, 4):
        eventually(lambda tried=tried: min(attempts[body] for body in never) >= tried, 40)
        victim = cluster.leader().number
        cluster.kill(victim)
        cluster.leader()
        cluster.start_nodes(victim)
        cluster.wait_whole()
    eventually(lambda: topic.status(cluster.leader())["waiting"] == 0, 60)
    _, dead.sqs = clients(cluster.leader())
    assert set(dead.messages(5)) == never
    assert all(attempts[body] >= 4 for body in late)
    # The count is in the log: a kill can repeat or cut off one attempt, and does not start it anew.
    assert all(4 <= attempts[body] <= 8 for body in never), attempts
    assert (
        len({request.json["SigningCertURL"].split("/")[-1] for request in hook.received.queue}) == 1
    )


def test_the_next_leader_reports_dropped_messages(cluster: Cluster, hook: Hook) -> None:
    def reported() -> list[tuple[str, str]]:
        findings = api(cluster.leader(), "GET", "findings")[1]["findings"]
        drops = [each for each in findings if each["kind"] == "sns_dropped"]
        return [(each["severity"], each["reason"].split(" Last error")[0]) for each in drops]

    discard_undeliverable(cluster.leader())
    topic = Topic(clients(cluster.leader())[0])
    topic.hook(hook)
    hook.answer = lambda _: 404
    for _ in range(3):
        topic.publish("a")
    expected = [("urgent", "3 messages were dropped. Deliveries to 1 subscription are failing.")]
    eventually(lambda: reported() == expected, 20)
    # Drops are stored every second.
    time.sleep(2)
    cluster.kill(cluster.leader().number)
    topic.sns = clients(cluster.leader())[0]
    eventually(lambda: "3 messages were" in str(reported()), 20)
    topic.publish("a")
    eventually(lambda: topic.status(cluster.leader())["dropped"] == 4)


def test_the_next_leader_redrives_parked_messages(cluster: Cluster, hook: Hook) -> None:
    topic = Topic(clients(cluster.standby())[0])
    topic.hook(hook)
    hook.answer = lambda _: 404
    topic.publish("a")
    hook.next()
    eventually(lambda: (now := topic.status(cluster.leader()))["parked"] - now["waiting"] == 1)
    cluster.transfer()
    hook.answer = lambda _: 200
    act = f"queues/%2F/{topic.status(cluster.leader())['parking_queue']}/messages/act"
    assert api(cluster.standby(), "POST", act, {"do": "return", "all": True})[1]["done"] == 1
    assert hook.next().json["Message"] == "a"


def test_a_fifo_topic_keeps_order_and_repeats_nothing(cluster: Cluster) -> None:
    sns, sqs = clients(cluster.standby())
    topic, queue = (
        Topic(sns, FifoTopic=True, ContentBasedDeduplication=True),
        Queue(sqs, FifoQueue=True),
    )
    topic.subscribe(queue.arn)
    sent, victim = [str(n) for n in range(80)], cluster.leader().number
    with ThreadPoolExecutor(1) as pool:
        publishes = [
            pool.submit(topic.publish, body, MessageGroupId="g") for body in sent + sent[:5]
        ]
        publishes[20].result()
        cluster.kill(victim)
    assert len({publish.result()["MessageId"] for publish in publishes}) == len(sent)
    assert queue.messages(len(sent)) == sent
