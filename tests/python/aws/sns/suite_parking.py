"""What SNS gives up on is parked, and belongs to its subscription."""

import pika
import pytest

from broker import Broker
from helpers import eventually
from iam import make_user
from test_mqtt import api

from .objects import Queue, Topic, attribute, retries, sns_and_sqs
from .suite_management import ask

RETURN = {"do": "return", "all": True}


def parked(broker, topic, count):
    """The path of the subscription's parking queue, once that has `count` messages."""
    eventually(lambda: (now := topic.status(broker))["parked"] == count and not now["waiting"])
    return f"queues/%2F/{topic.status(broker)['parking_queue']}"


def messages(broker, path):
    status, page = ask(broker, "GET", f"{path}/messages")
    return page["messages"] if status == 200 else []


def permit(broker, user, **patterns):
    everything = dict.fromkeys(("configure", "write", "read"), ".*")
    api(broker, "PUT", f"permissions/%2F/{user}", everything | patterns)


@pytest.mark.parametrize("status", [404, 503])
def test_a_notification_is_parked_found_and_redriven(broker, topic, hook, status):
    topic.hook(hook, DeliveryPolicy=retries(0))
    hook.answer = lambda _: status
    topic.publish(f"order {topic.name}", MessageAttributes={"region": attribute("eu")})
    first = hook.next().json
    path = parked(broker, topic, 1)
    [message] = messages(broker, path)
    assert str(status) in message["error"]
    found = api(broker, "GET", f"message-search/%2F?text={topic.name}")[1]["matches"]
    assert [each["queue"] for each in found] == [topic.status(broker)["parking_queue"]]
    title = f"A subscription of topic {topic.name} has parked messages"
    eventually(lambda: title in str(api(broker, "GET", "findings")), 20)

    # It fails again, and is parked again.
    assert api(broker, "POST", f"{path}/messages/act", RETURN)[1]["done"] == 1
    hook.next()
    parked(broker, topic, 1)
    hook.answer = lambda _: 200
    assert api(broker, "POST", f"{path}/messages/act", RETURN)[1]["done"] == 1
    again = hook.next().json
    for field in ("Message", "MessageId", "MessageAttributes", "Timestamp"):
        assert again[field] == first[field]
    parked(broker, topic, 0)
    assert topic.status(broker)["dropped"] == 0


def test_a_missing_dead_letter_queue_parks_across_a_crash(tmp_path):
    with Broker(tmp_path / "data") as broker:
        sns, sqs = sns_and_sqs(broker)
        topic = Topic(sns, FifoTopic=True, ContentBasedDeduplication=True)
        dead, queue = Queue(sqs, FifoQueue=True), Queue(sqs, FifoQueue=True)
        arn = topic.subscribe(queue.arn, RedrivePolicy=dead.as_redrive)
        for each in (dead, queue):
            sqs.delete_queue(QueueUrl=each.url)
        for body in "abc":
            topic.publish(body, MessageGroupId="g")
        parked(broker, topic, 3)
        broker.kill()
        broker.start()
        path = parked(broker, topic, 3)
        reason = messages(broker, path)[0]["error"]
        assert "dead-letter queue" in reason
        Queue(sqs, queue.name, FifoQueue=True)
        assert api(broker, "POST", f"{path}/messages/act", RETURN)[1]["done"] == 3
        assert queue.messages(3) == list("abc")
        sns.unsubscribe(SubscriptionArn=arn)
        eventually(lambda: ask(broker, "GET", path)[0] == 404)


def test_parked_notifications_need_the_permissions_of_their_subscription(broker, topic, name):
    owner, other = name, f"{name}-other"
    missing = topic.arn.replace(":sns:", ":sqs:")
    Topic(make_user(broker, owner).sns, topic.name).subscribe(missing)
    for user in (owner, other):
        api(broker, "PUT", f"users/{user}", {"password": "secret", "tags": "management"})
        permit(broker, user, configure="^$")
    topic.publish(f"secret {name}")
    path = parked(broker, topic, 1)

    def sees(user):
        login = f"{user}:secret"
        status, _ = ask(broker, "GET", f"{path}/messages", login=login)
        found = ask(broker, "GET", f"message-search/%2F?text={name}", login=login)[1]["matches"]
        assert bool(found) == (status == 200)
        return status == 200

    assert (sees(owner), sees(other)) == (True, False)
    purge = f"{path}/contents?permanent=true"
    assert ask(broker, "DELETE", purge, login=f"{other}:secret")[0] in (401, 403)
    assert ask(broker, "POST", f"{path}/messages/act", RETURN, f"{other}:secret")[0] in (401, 403)
    permit(broker, other)
    permit(broker, owner, configure="^$", read="^$")
    assert (sees(owner), sees(other)) == (False, True)
    with (
        pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection,
        pytest.raises(pika.exceptions.ChannelClosedByBroker, match="belongs to SNS"),
    ):
        connection.channel().basic_get(topic.status(broker)["parking_queue"])
    assert ask(broker, "DELETE", purge, login=f"{other}:secret")[0] == 204
    parked(broker, topic, 0)


def test_a_fifo_topic_parks_what_a_full_queue_refuses(broker, sns, name):
    topic = Topic(sns, FifoTopic=True, ContentBasedDeduplication=True)
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        channel = connection.channel()
        limit = {"x-max-length": 1, "x-overflow": "reject-publish"}
        channel.queue_declare(name, durable=True, arguments=limit)
        channel.queue_declare(f"{name}-other", durable=True)
        for queue in (name, f"{name}-other"):
            channel.queue_bind(queue, "amq.topic", topic.name)
        for body in ("first", f"second {name}"):
            topic.publish(body, MessageGroupId="g")
        parking = f"queues/%2F/amq.parked.{name}"
        eventually(lambda: messages(broker, parking))
        [message] = messages(broker, parking)
        assert "its queue was full" in message["error"]
        assert channel.basic_get(name, auto_ack=True)[2] == b"first"
        assert api(broker, "POST", f"{parking}/messages/act", RETURN)[1]["done"] == 1
        eventually(lambda: channel.basic_get(name, auto_ack=True)[2] == f"second {name}".encode())
        others = [channel.basic_get(f"{name}-other", auto_ack=True)[2] for _ in range(3)]
        assert others == [b"first", f"second {name}".encode(), None]
