"""Signatures of the envelopes that queues get."""

import re
import time
import urllib.request

import pika

from broker import Broker

from .objects import Topic, sns_and_sqs, verify

FIELDS = {"SignatureVersion", "Signature", "SigningCertURL"}


def signatures(broker):
    time.sleep(1.05)  # Scrapes within a second share one page.
    url = f"http://127.0.0.1:{broker.active.ports['http']}/metrics"
    with urllib.request.urlopen(url, timeout=20) as answer:
        return int(re.findall(r"\nisthmus_sns_signatures_total (\d+)", answer.read().decode())[0])


def test_a_publish_is_signed_once_for_all_queues(tmp_path, cluster_url):
    with Broker(tmp_path / "data", cluster_url) as broker:
        sns, sqs = sns_and_sqs(broker)
        topic = Topic(sns)
        raw = [topic.queue(sqs, RawMessageDelivery=True) for _ in range(2)]
        topic.publish("raw")
        assert [len(queue.take(1)) for queue in raw] == [1, 1]
        assert signatures(broker) == 0

        queues = [topic.queue(sqs) for _ in range(3)]
        queues[0].set(DelaySeconds=1)  # It gets its copies through an outbox.
        with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as amqp:
            amqp.channel().basic_publish("amq.topic", topic.name, b"\xff")
        for queue in queues:
            verify(queue.envelopes(1)[0])
        assert signatures(broker) == 1

        topic.publish("é", Subject="s")
        topic.publish('{"default": "a", "sqs": "b"}', MessageStructure="json")
        assert signatures(broker) == 3
        broker.restart()
        for queue in queues:
            envelopes = queue.envelopes(2)
            assert {envelope["Message"] for envelope in envelopes} == {"é", "b"}
            for envelope in envelopes:
                verify(envelope)
        assert signatures(broker) == 0


def test_signing_can_be_disabled(tmp_path):
    with Broker(tmp_path / "data") as broker:
        sns, sqs = sns_and_sqs(broker)
        topic = Topic(sns)
        queue = topic.queue(sqs)
        for setting, is_signed in [("auto", True), ("false", False), ("true", True)]:
            broker.settings["aws.sns.sign_for_queues"] = setting
            broker.restart()
            topic.publish("a")
            [envelope] = queue.envelopes(1)
            assert FIELDS & set(envelope) == (FIELDS if is_signed else set()), setting


def test_the_certificate_url_can_name_another_host(tmp_path, cluster_url):
    host = "https://sns.eu-west-1.example"
    with Broker(tmp_path / "data", {"aws.sns.certificate_url": host} | cluster_url) as broker:
        sns, sqs = sns_and_sqs(broker)
        topic = Topic(sns)
        queue = topic.queue(sqs)
        topic.publish("a")
        [envelope] = queue.envelopes(1)
        own = f"http://127.0.0.1:{broker.ports['aws']}"
        assert envelope["SigningCertURL"].startswith(f"{host}/SimpleNotificationService-")
        assert envelope["UnsubscribeURL"].startswith(own)
        verify(envelope | {"SigningCertURL": envelope["SigningCertURL"].replace(host, own)})
