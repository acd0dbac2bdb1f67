"""Prometheus's metrics of single queues and topics."""

import json
import re
import time
import urllib.request
from pathlib import Path

from botocore.client import BaseClient

from broker import Broker
from helpers import eventually
from wire import connect

from .objects import Queue, Topic, attribute, sns_and_sqs


def get(broker: Broker, path: str) -> str:
    url = f"http://127.0.0.1:{broker.active.ports['http']}{path}"
    request = urllib.request.Request(url, headers={"Authorization": "Basic Z3Vlc3Q6Z3Vlc3Q="})
    with urllib.request.urlopen(request) as response:
        return response.read().decode()


def scrape(broker: Broker, family: str, prefix: str, name: str) -> dict[str, float]:
    page = get(broker, f"/metrics/detailed?family={family}")
    samples = re.findall(rf'^{prefix}(\w+){{vhost="/",\w+="{name}"}} (.*)', page, re.MULTILINE)
    return {metric: float(value) for metric, value in samples}


def backlog(broker: Broker, queue: str) -> dict[str, float]:
    return scrape(broker, "queue_backlog_metrics", "isthmus_queue_", queue)


def test_pollers_share_the_backlog(broker: Broker, sqs: BaseClient, url: str, name: str) -> None:
    queue = sqs.create_queue(QueueName=name)["QueueUrl"]
    sqs.send_message(QueueUrl=queue, MessageBody="later", DelaySeconds=600)
    assert list(backlog(broker, name).values()) == [0, 0, 0]
    for _ in range(6):
        sqs.send_message(QueueUrl=queue, MessageBody="now")
    assert backlog(broker, name).items() >= {("backlog_per_consumer", 6), ("pollers", 0)}
    workers = [connect(url) for _ in range(2)]
    for worker in workers:
        worker.receive_message(QueueUrl=queue, VisibilityTimeout=600)
    assert backlog(broker, name).items() >= {("backlog_per_consumer", 3), ("pollers", 2)}
    workers[0].close()
    eventually(lambda: backlog(broker, name)["pollers"] == 1)
    shown = json.loads(get(broker, f"/api/queues/%2F/{name}"))
    assert (shown["backlog_per_consumer"], shown["pollers"]) == (6, 1)
    assert shown["oldest_message_age_seconds"] > 0


def test_the_age_survives_a_restart(tmp_path: Path) -> None:
    with Broker(tmp_path / "data") as broker:
        _, sqs = sns_and_sqs(broker)
        queue = sqs.create_queue(QueueName="jobs")["QueueUrl"]
        before = time.time()
        sqs.send_message(QueueUrl=queue, MessageBody="job")
        after = time.time()
        sqs.receive_message(QueueUrl=queue, VisibilityTimeout=600)
        time.sleep(0.5)
        broker.restart()
        at_least = time.time() - after
        age = backlog(broker, "jobs")["oldest_message_age_seconds"]
        assert at_least - 0.1 <= age <= time.time() - before + 0.1


def test_topics_count_what_becomes_of_their_messages(
    broker: Broker, sns: BaseClient, sqs: BaseClient, topic: Topic
) -> None:
    name = topic.arn.rpartition(":")[2]
    topic.queue(sqs)
    topic.queue(sqs, FilterPolicy={"region": ["eu"]})
    # A queue with a smaller size limit gets its messages through an outbox.
    topic.subscribe(Queue(sqs, MaximumMessageSize=4096).arn)
    missing = topic.arn.replace(":sns:", ":sqs:")
    topic.subscribe(f"{missing}-a")
    topic.subscribe(f"{missing}-b", RedrivePolicy={"deadLetterTargetArn": Queue(sqs).arn})
    topic.publish("one", MessageAttributes={"region": attribute("eu")})
    topic.set("DisplayName", "a change keeps the counts")
    topic.publish("two")
    expected = {
        "subscriptions": 5,
        "published_total": 2,
        "published_bytes_total": len("one" + "region" + "String" + "eu" + "two"),
        "delivered_direct_total": 3,
        "delivered_outbox_total": 2,
        "filtered_out_total": 1,
        "delivery_failures_total": 4,
        "dead_lettered_total": 2,
        "dropped_total": 0,
    }

    def counts() -> dict[str, float]:
        return scrape(broker, "topic_metrics", "isthmus_sns_topic_", name)

    eventually(lambda: counts() == expected)
    assert name not in get(broker, "/metrics/detailed?family=topic_metrics&vhost=other")
    assert f'topic="{name}"' in get(broker, "/metrics/per-object")
    sns.delete_topic(TopicArn=topic.arn)
    assert counts() == {}
    sns.create_topic(Name=name)
    assert counts() == dict.fromkeys(expected, 0)
