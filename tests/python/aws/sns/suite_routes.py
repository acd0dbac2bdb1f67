"""What a receiver gets of a notification does not depend on its route through the broker."""

import json

import pika
import pytest

from broker import Broker
from test_mqtt import api

from .objects import Queue, Topic, attribute, sns_and_sqs, verify

ATTRIBUTES = {"price": attribute("19.90", "Number"), "tags": attribute('["a"]', "String.Array")}


@pytest.fixture
def channel(broker):
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        opened = connection.channel()
        opened.confirm_delivery()
        yield opened


def bridge(broker, source, over_sqs=False):
    """Returns a queue to which a bridge moves the messages of `source`."""
    target = Queue(source.sqs)
    value = {"src-uri": "amqp://", "src-queue": source.name}
    if over_sqs:
        value |= {"dest-protocol": "sqs", "dest-uri": target.url, "aws-region": "eu-west-1"}
        value |= {"aws-access-key-id": "test", "aws-secret-access-key": "test"}
    else:
        value |= {"dest-uri": "amqp://", "dest-queue": target.name}
    api(broker, "PUT", f"parameters/shovel/%2F/{target.name}", {"value": value})
    return target


def routes(broker, sqs, topic, **attributes):
    """The last queue of each route, by the ARN of its subscription. The last one leads over SQS."""
    direct, first, second = (Queue(sqs) for _ in range(3))
    delayed, small = Queue(sqs, DelaySeconds=1), Queue(sqs, MaximumMessageSize=1024)
    ends = {
        direct: direct,
        delayed: delayed,
        first: bridge(broker, bridge(broker, first)),
        small: bridge(broker, small),
        second: bridge(broker, second, over_sqs=True),
    }
    return {topic.subscribe(queue.arn, **attributes): end for queue, end in ends.items()}


def test_sqs_gets_the_same_envelope_on_every_route(broker, sqs, topic, channel):
    ends = routes(broker, sqs, topic)
    topic.publish('a"\n€', Subject="s", MessageAttributes=ATTRIBUTES)
    topic.publish('{"default":"d","sqs":"q"}', MessageStructure="json")
    for body, mode in [(b"same", 2), (b"same", 2), (b"\xff", 1), (b"", 2)]:
        properties = pika.BasicProperties(delivery_mode=mode, headers={"n": 1})
        channel.basic_publish("amq.topic", topic.name, body, properties)
    seen = []
    for arn, queue in ends.items():
        envelopes = queue.envelopes(6)
        assert all(envelope.pop("UnsubscribeURL").endswith(arn) for envelope in envelopes)
        seen.append({envelope["MessageId"]: envelope for envelope in envelopes})
    messages = [envelope["Message"] for envelope in seen[0].values()]
    assert messages == ['a"\n€', "q", "same", "same", "/w==", ""]
    assert seen == [seen[0]] * len(ends)


def test_raw_messages_stay_raw_on_every_route(broker, sqs, topic):
    ends = routes(broker, sqs, topic, RawMessageDelivery=True)
    topic.publish("a", MessageAttributes={"k": attribute("v")})
    topic.publish('{"default":"d","sqs":"q"}', MessageStructure="json")
    for queue in ends.values():
        got = {message["Body"]: message for message in queue.take(2)}
        assert sorted(got) == ["a", "q"]
        assert got["a"]["MessageAttributes"]["k"] == attribute("v")


def test_amqp_gets_the_message_itself_on_every_local_route(broker, sqs, topic, channel):
    *queues, _ = routes(broker, sqs, topic).values()
    dead = Queue(sqs)
    topic.subscribe(dead.arn + "-missing", RedrivePolicy=dead.as_redrive)
    topic.publish("sns", Subject="s", MessageAttributes={"k": attribute("v")})
    sent = pika.BasicProperties(type="s", headers={"k": "v"}, delivery_mode=2)
    channel.basic_publish("amq.topic", topic.name, b"\xff", sent)
    for queue in [*queues, dead]:
        deliveries = channel.consume(queue.name, auto_ack=True, inactivity_timeout=20)
        got = [next(deliveries) for _ in range(2)]
        channel.cancel()
        assert {body for *_, body in got} == {b"sns", b"\xff"}
        assert {(one.type, one.headers["k"]) for _, one, _ in got} == {("s", "v")}


def test_a_waiting_envelope_never_changes(tmp_path, cluster_url):
    def look(queue):
        answer = sqs.receive_message(QueueUrl=queue.url, VisibilityTimeout=0, WaitTimeSeconds=20)
        return answer["Messages"][0]["MessageId"], answer["Messages"][0]["Body"]

    with Broker(tmp_path / "data", {"aws.sns.sign_for_queues": "true"} | cluster_url) as broker:
        sns, sqs = sns_and_sqs(broker)
        topic = Topic(sns, SignatureVersion=2)
        ends = routes(broker, sqs, topic)
        with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as amqp:
            durable = pika.BasicProperties(delivery_mode=2)
            amqp.channel().basic_publish("amq.topic", topic.name, b"a", durable)
        (arn, *_), (direct, *others) = ends, ends.values()
        before = [look(queue) for queue in (direct, *others)]
        for _, body in before:
            verify(json.loads(body))
        sns.unsubscribe(SubscriptionArn=arn)
        assert topic.subscribe(direct.arn) != arn
        assert look(direct) == before[0]
        sns.delete_topic(TopicArn=topic.arn)
        moved = Queue(sqs)
        move = {"do": "move", "to": moved.name, "all": True}
        api(broker, "POST", f"queues/%2F/{direct.name}/messages/act", move)
        assert look(moved) == before[0]
        broker.restart()
        assert [look(queue) for queue in (moved, *others)] == before
