"""A long poll ends when its caller loses the right to receive."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from helpers import eventually
from iam import FIRST, allow, anonymous, deny, make_role, make_user, protect, restrict, trusting
from rawopenwire import OpenWire
from test_mqtt import api, permit
from wire import bodies, refused


def poll_during(broker, client, queue, change):
    def connections():
        return {each["name"] for each in api(broker, "GET", "connections")[1]}

    before = connections()
    with ThreadPoolExecutor(1) as pool:
        poll = pool.submit(client.receive_message, QueueUrl=queue, WaitTimeSeconds=20)
        eventually(lambda: connections() - before)
        time.sleep(0.1)
        assert not poll.done()
        change()
        return poll.result()


@pytest.mark.parametrize("what", ["key", "session", "permission", "identity policy", "queue policy",
                                  "public policy", "role policy", "role"])
def test_a_revocation_ends_a_long_poll(broker, sqs, queue, name, what):
    user, trust = make_user(broker, name), trusting(FIRST)
    make_role(broker, name, trust, allow())
    restrict(broker, name, allow())
    if what == "public policy":
        protect(sqs, queue, allow("sqs:ReceiveMessage"))
    caller, revoke = {
        "key": (lambda: user, lambda: api(broker, "DELETE", f"access-keys/{user.key}")),
        "session": (user.session, lambda: api(broker, "DELETE", f"access-keys/{user.key}")),
        "permission": (lambda: user, lambda: permit(broker, name, read="")),
        "identity policy": (lambda: user, lambda: restrict(broker, name, deny())),
        "queue policy": (lambda: user, lambda: protect(sqs, queue, deny("sqs:ReceiveMessage"))),
        "public policy": (lambda: anonymous(broker),
                          lambda: protect(sqs, queue, allow("sqs:SendMessage"))),
        "role policy": (lambda: user.assume(name), lambda: make_role(broker, name, trust, deny())),
        "role": (lambda: user.assume(name), lambda: api(broker, "DELETE", f"iam/roles/%2F/{name}")),
    }[what]
    code, _ = refused(poll_during, broker, caller().sqs, queue, revoke)
    assert code == ("InvalidClientTokenId" if what in ("key", "session", "role") else "AccessDenied")
    sqs.set_queue_attributes(QueueUrl=queue, Attributes={"Policy": ""})
    sqs.send_message(QueueUrl=queue, MessageBody="later")
    assert bodies(sqs.receive_message(QueueUrl=queue)) == ["later"]


def test_a_long_poll_that_is_still_allowed_continues(broker, sqs, queue, name):
    def change():
        permit(broker, name, write="")
        protect(sqs, queue, deny("sqs:PurgeQueue"))
        sqs.send_message(QueueUrl=queue, MessageBody="later")

    assert bodies(poll_during(broker, make_user(broker, name).sqs, queue, change)) == ["later"]


def test_a_topic_permission_on_the_default_exchange_restricts_sends(broker, sqs, queue, name):
    user, other = make_user(broker, name), sqs.create_queue(QueueName=f"{name}-b")["QueueUrl"]
    api(broker, "PUT", f"topic-permissions/%2F/{name}",
        {"exchange": "amq.default", "write": f"^{name}$", "read": ""})
    user.sqs.send_message(QueueUrl=queue, MessageBody="m")
    assert refused(user.sqs.send_message, QueueUrl=other, MessageBody="m")[0] == "AccessDenied"
    topic = user.sns.create_topic(Name=name)["TopicArn"]
    assert refused(user.sns.subscribe, TopicArn=topic, Protocol="sqs",
                   Endpoint=f"arn:aws:sqs:eu-west-1:{FIRST}:{name}-b")[0] == "AuthorizationError"


def test_the_durable_subscription_of_another_user_cannot_be_read(broker, url, name):
    with OpenWire(broker.ports["any"]).login(client_id=name) as owner:
        owner.consume(f"topic://{name}", durable="d")
    code, text = refused(make_user(broker, name).sqs.receive_message,
                         QueueUrl=f"{url}/{FIRST}/jms-subscription-{name}%3Ad")
    assert (code, text.endswith("belongs to another user")) == ("AccessDenied", True)
