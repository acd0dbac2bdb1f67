"""The planned filter policies against the broker's own routing, on generated topologies."""

import itertools
import json
import random
from collections import defaultdict

import pika
import pytest

import test_to_aws
from test_to_aws import KEY, PLAN, client, connect

new = test_to_aws.new

KINDS = ("topic", "topic", "topic", "direct", "fanout", "headers")
KEYS = [".".join(it) for n in range(5) for it in itertools.product("ab", repeat=n)]
KEYS += ["a.", ".b", "a..b", "ab", "a*", "a.*", "\\.a.b"]
HEADERS = ({}, {"kind": "x"}, {"kind": "y"}, {"size": 3}, {"kind": "x", "size": 3})


def generate(channel, rng):
    """Exchanges that are bound to each other, also in cycles. Returns them and the queues."""
    kinds = {f"e{n}": rng.choice(KINDS) for n in range(6)}
    queues = [f"q{n}" for n in range(10)]
    for name, kind in kinds.items():
        channel.exchange_declare(name, kind, durable=True)

    def binding():
        source = rng.choice(list(kinds))
        if kinds[source] == "headers":
            return source, "", rng.choice(HEADERS[1:]) | {"x-match": rng.choice(("all", "any"))}
        if kinds[source] == "topic" and rng.random() < 0.9:
            words = rng.choices(("a", "b", "#", "*", "\\", ""), (8, 8, 10, 3, 1, 1), k=rng.randint(1, 4))
            return source, ".".join(words), {}
        return source, rng.choice(KEYS), {}

    for queue in queues:
        channel.queue_declare(queue, durable=True)
        for _ in range(rng.randint(1, 3)):
            channel.queue_bind(queue, *binding())
    for _ in range(8):
        channel.exchange_bind(rng.choice(list(kinds)), *binding())
    return list(kinds), queues


def drain(channel, queues):
    """The pairs of queue and body."""
    found, expected = [], 0
    for queue in queues:
        expected += channel.queue_declare(queue, passive=True).method.message_count
        channel.basic_consume(queue, lambda *it, queue=queue: found.append((queue, it[3])), True)
    while len(found) < expected:
        channel.connection.process_data_events(1)
    for tag in list(channel.consumer_tags):
        channel.basic_cancel(tag)
    return set(found)


def attributes(key, headers):
    return {
        name: {"DataType": "Number" if name == "size" else "String", "StringValue": str(value)}
        for name, value in (headers | {KEY: key}).items()
        if value
    }


def compare(new, seed):
    channel, sns = connect(new), client(new, "sns")
    exchanges, queues = generate(channel, random.Random(seed))
    report = json.JSONDecoder().raw_decode(new.migrate(*PLAN, "--json", status=2))[0]
    cases = list(itertools.product(exchanges, KEYS, HEADERS))
    publisher = channel.connection.channel()
    publisher.tx_select()
    for n, (exchange, key, headers) in enumerate(cases):
        publisher.basic_publish(exchange, key, str(n), pika.BasicProperties(headers=headers))
    publisher.tx_commit()
    here = drain(channel, queues)

    arns, entries = {}, defaultdict(list)
    for name, topic in report["resources"]["topics"].items():
        arns[name] = sns.create_topic(Name=name)["TopicArn"]
        for queue, settings in topic["subscriptions"].items():
            endpoint = f"arn:aws:sqs:eu-west-1:000000000000:{queue}"
            sns.subscribe(TopicArn=arns[name], Protocol="sqs", Endpoint=endpoint, Attributes=settings)
    for n, (exchange, key, headers) in enumerate(cases):
        entry = {"Id": str(n), "Message": str(n), "MessageAttributes": attributes(key, headers)}
        entries[exchange].append(entry)
    for exchange, each in entries.items():
        for at in range(0, len(each), 10):
            batch = each[at : at + 10]
            assert not sns.publish_batch(TopicArn=arns[exchange], PublishBatchRequestEntries=batch)["Failed"]
    at_sns = drain(channel, queues)

    assert here
    assert not [(queue, cases[int(n)]) for queue, n in here - at_sns], "lost"
    wider = {(it["subject"], it["detail"].partition(" may get more")[0]) for it in report["items"]}
    extra = [(queue, cases[int(n)]) for queue, n in at_sns - here]
    assert not [(queue, it) for queue, it in extra if (f"exchange {it[0]}", queue) not in wider]


def test_sns_delivers_what_the_exchanges_do(new):
    compare(new, 0)


@pytest.mark.parametrize(("keys", "rules", "is_exact"), [
    (["eu.#.paid"], [{"wildcard": "eu.*.paid"}, "eu.paid"], True),
    (["*.eu.*"], [{"wildcard": "*.eu.*"}], False),
    # Their wildcards would exceed SNS's 100 points.
    ([f"{n}.*.a.*" for n in range(5)], [{"prefix": f"{n}."} for n in range(5)], False),
    (["", "a"], None, False),
])
def test_an_event_hierarchy_is_flattened(new, keys, rules, is_exact):
    channel = connect(new)
    channel.exchange_declare("paid", "fanout", durable=True)
    channel.queue_declare("audit", durable=True)
    channel.exchange_bind("amq.topic", "paid")
    for key in keys:
        channel.queue_bind("audit", "amq.topic", key)
    text = new.migrate(*PLAN, "--json", status=2)
    topic = json.JSONDecoder().raw_decode(text)[0]["resources"]["topics"]["paid"]
    policy = topic["subscriptions"]["audit"].get("FilterPolicy")
    assert (policy and json.loads(policy)[KEY]) == rules
    assert ("may get more" not in text) == is_exact


def test_retry_loops_become_visibility_timeouts_and_dead_letter_queues(new):
    channel = connect(new)

    def declare(name, target, ttl_s=None, exchange=""):
        arguments = {"x-dead-letter-exchange": exchange}
        arguments |= {"x-dead-letter-routing-key": target} if target else {}
        arguments |= {"x-message-ttl": ttl_s * 1000} if ttl_s else {}
        channel.queue_declare(name, durable=True, arguments=arguments)

    declare("work", "wait")
    declare("wait", "work", 5)
    declare("slow", "wait1")
    declare("wait1", "wait2", 60)
    declare("wait2", "slow", 120)
    for name, target in ("ab", "bc", "ca", "da"):
        declare(name, target)
    # Two loops that share their exchanges, and keep the routing key.
    for exchange in ("jobs", "retries"):
        channel.exchange_declare(exchange, durable=True)
    for name, ttl_s in (("mail", 45), ("sms", 90)):
        declare(name, None, exchange="retries")
        declare(f"{name}-wait", None, ttl_s, "jobs")
        channel.queue_bind(name, "jobs", f"send.{name}")
        channel.queue_bind(f"{name}-wait", "retries", f"send.{name}")
    text = new.migrate(*PLAN, "--json", "--include", "wait", status=2)
    queues = json.JSONDecoder().raw_decode(text)[0]["resources"]["queues"]
    timeouts = {name: it["attributes"].get("VisibilityTimeout") for name, it in queues.items()}
    expected = {"work": "30", "slow": "180", "mail": "45", "sms": "90"}
    assert {name: timeouts[name] for name in expected} == expected
    assert not {"wait1", "wait2", "mail-wait", "sms-wait"} & set(queues)
    assert queues["d"]["redrive"]["queue"] == "a"
    for name in [*expected, "wait", "a", "b", "c"]:
        dead_letters = queues[queues[name]["redrive"]["queue"]]
        assert (dead_letters["source"], dead_letters["redrive"]) == (None, None), name
