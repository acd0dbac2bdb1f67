"""Generated messages go from every protocol to every protocol, by every route, and do not change.

ISTHMUS_SEED selects other messages, and ISTHMUS_SOAK=1 sends ten times as many.
"""

import json
import os
import re
from contextlib import ExitStack, closing

import pytest

from generated import AWKWARD_NAMES, PLAIN_NAMES, messages
from sites import KEY, aws_client
from speakers import SPEAKERS, as_bytes, use_java_strings

SEED = os.environ.get("ISTHMUS_SEED", "1")
COUNT = 120 if os.environ.get("ISTHMUS_SOAK") else 12


def dead_letter(near, queue, out):
    definition = {"dead-letter-exchange": "amq.topic", "dead-letter-routing-key": out}
    policy = {"pattern": f"^{queue}$", "definition": definition | {"max-length": 0}}
    near.api("PUT", f"policies/%2F/{queue}", policy)


def remote_ends(route, far, name):
    """The keys of a bridge to the other broker, and of one back from it."""
    if route == "mqtt":
        there, back, uri = {"dest_topic": name}, {"src_topics": [name]}, far.uri("mqtt")
    elif route == "amqp091":
        there, back, uri = {"dest_queue": name}, {"src_queue": name}, far.uri()
    elif route == "amqp10":
        far.declare(name)
        there, back, uri = {"dest_address": name}, {"src_address": name}, far.uri()
    else:
        there = back = KEY | {"aws_endpoint": far.aws_url}
        uri = aws_client("sqs", far.aws_url).create_queue(QueueName=name)["QueueUrl"]
    there = there | {"dest_protocol": route, "dest_uri": uri}
    back = back | {"src_protocol": route, "src_uri": uri}
    if route == "sns":
        sns = aws_client("sns", far.aws_url)
        arn = sns.create_topic(Name=name)["TopicArn"]
        sns.subscribe(TopicArn=arn, Protocol="sqs", Endpoint=arn.replace(":sns:", ":sqs:"))
        return there | {"dest_uri": arn}, back | {"src_protocol": "sqs", "src_unwrap_sns": True}
    return there, back


def forward(route, near, far, queue, out):
    """Moves the messages of `queue` to the key `out`."""
    to_out = {"dest_exchange": "amq.topic", "dest_exchange_key": out}
    if route == "dead letters":
        dead_letter(near, queue, out)
    elif route == "local":
        near.bridge(queue, src_queue=queue, **to_out)
    elif route == "dead letters of a bridge":
        dead = f"{queue}-dead"
        dead_letter(near, dead, out)
        nowhere = {"dest_exchange": "amq.direct", "unroutable": "dead-letter"}
        near.bridge(queue, src_queue=queue, dead_letter_queue=dead, **nowhere)
    else:
        there, back = remote_ends(route, far, queue)
        near.bridge(out, **back, **to_out)
        near.wait_open(out)
        near.bridge(queue, src_queue=queue, **there)


def differences(sent, got, receiver, route):
    # SQS has only text, and these senders do not say that a body is not text.
    is_undeclared = route in ("sqs", "sns") and sent.correlation_id.startswith(("AMQP", "MQTT"))
    body = got.body
    if isinstance(sent.body, dict | list) and dict not in receiver.bodies:
        body = json.loads(body)
    elif isinstance(sent.body, str) and str not in receiver.bodies:
        body = body.decode()
    elif isinstance(sent.body, bytes) and (receiver.is_aws or is_undeclared):
        body = as_bytes(body)
    if body != sent.body:
        yield f"body {sent.body!r:.60} became {body!r:.60}"
    for name in PLAIN_NAMES + AWKWARD_NAMES:
        before, after = sent.headers.get(name), got.headers.get(name)
        # Clients may close the connection for a control character, so MQTT subscribers get spaces.
        if isinstance(before, str) and "mqtt" in (route, receiver.name.lower()):
            before = re.sub(r"[\x01-\x1f\x7f-\x9f]", " ", before)
        if before != after or isinstance(before, bool) != isinstance(after, bool):
            yield f"header {name!r:.20}: {before!r:.40} became {after!r:.40}"


ROUTES = ["direct", "dead letters", "dead letters of a bridge"]
BRIDGES = ["local", "amqp091", "amqp10", "mqtt", "sqs", "sns"]


@pytest.mark.parametrize("route", ROUTES + BRIDGES)
def test_messages_arrive_as_sent(near, far, name, route, monkeypatch):
    use_java_strings(monkeypatch)
    out = name if route == "direct" else f"{name}-out"
    with ExitStack() as stack:
        senders = [stack.enter_context(closing(each(near))) for each in SPEAKERS]
        receivers = [stack.enter_context(closing(each(near))) for each in SPEAKERS]
        for receiver in receivers:
            receiver.listen(out)
        if route != "direct":
            near.bind(name, "amq.topic", name)
            senders[-1].sends_to = name
        sent = {}
        # In turns, so that every batch of the route has all encodings.
        for turn in zip(*(messages(f"{SEED} {route}", s, COUNT) for s in senders), strict=True):
            for sender, message in zip(senders, turn, strict=True):
                sender.send(name, message)
                sent[message.correlation_id] = message
        if route != "direct":
            forward(route, near, far, name, out)
        found = []
        for receiver in receivers:
            got = {each.correlation_id: each for each in (receiver.receive() for _ in sent)}
            assert got.keys() == sent.keys(), receiver.name
            for key, message in sent.items():
                changes = differences(message, got[key], receiver, route)
                found += [f"{key} to {receiver.name}: {change}" for change in changes]
    assert not found, "\n".join(found)
