"""Bridges keep, remove and rename the fields of JSON bodies."""

import hashlib
import json
import threading
from contextlib import ExitStack, closing, suppress

import pika
import pytest

from cluster import STABLE_LEADER, Cluster
from functions import ARN, Function
from generated import Message
from guides import ConfiguredSite, examples, replaced, shell
from rawmqtt import Mqtt
from sites import KEY, aws_client, receive, spelt, until
from speakers import SPEAKERS, Amqp10, as_bytes
from suite_fidelity import remote_ends
from suite_redrive import dead, redrive

GUIDE = "remove-personal-data.md"
SECRET = "buyer@example.com"
RULES = {"remove_fields": ["email", "items[*].email"], "rename_fields": {"a": "b", "b": "a"}}
SENT = {"a": "x" * 300, "b": 2, "email": SECRET}
FILTERED = {"b": "x" * 300, "a": 2}
BODY = json.dumps(SENT)


def to_sqs(far, url):
    return {"dest_protocol": "sqs", "dest_uri": url, "aws_endpoint": far.aws_url} | KEY


def assert_checksum(message):
    assert message["MD5OfBody"] == hashlib.md5(message["Body"].encode()).hexdigest()


@pytest.mark.parametrize("route", ["local", "amqp091", "amqp10", "sqs"])
def test_no_protocol_keeps_a_copy_of_the_old_body(near, far, name, route):
    out = f"{name}-out"
    with ExitStack() as stack:
        senders = [stack.enter_context(closing(each(near))) for each in SPEAKERS]
        receivers = [stack.enter_context(closing(each(near))) for each in SPEAKERS]
        for receiver in receivers:
            receiver.listen(out)
        near.bind(name, "amq.topic", name)
        senders[-1].sends_to = name
        sent = {}
        for sender in senders:
            bodies = [it for it in (BODY, BODY.encode(), SENT) if type(it) in sender.bodies]
            for n, body in enumerate(bodies * 2):
                message = Message(f"{sender.name} {n}", body, {"h": "kept"}, n >= len(bodies))
                sent[message.correlation_id] = body
                sender.send(name, message)
        there = to_out = {"dest_exchange": "amq.topic", "dest_exchange_key": out}
        if route == "local":
            # Without a header for loop detection, heads are forwarded as they came.
            there = there | {"hops": 0}
        else:
            there, back = remote_ends(route, far, name)
            near.bridge(out, **back, **to_out)
        near.bridge(name, src_queue=name, **there, **RULES)
        for receiver in receivers:
            got = {each.correlation_id: each for each in (receiver.receive() for _ in sent)}
            for key, body in sent.items():
                is_map = isinstance(body, dict) and dict in receiver.bodies
                arrived = got[key].body if is_map else json.loads(as_bytes(got[key].body))
                assert (arrived, got[key].headers["h"]) == (FILTERED, "kept"), (key, receiver.name)
    near.wait(name, edited=len(sent), rejected=0)


def test_a_nested_map_keeps_its_types(near, name):
    near.bind(name, "amq.topic", name)
    near.bridge(name, src_queue=name, dest_exchange_key=f"{name}-out", **RULES)
    with closing(Amqp10(near)) as client:
        client.listen(f"{name}-out")
        client.send(name, Message("c", {"items": [{"email": SECRET, "raw": b"\xff"}]}, {}))
        assert client.receive().body == {"items": [{"raw": b"\xff"}]}


def test_a_dead_letter_is_the_original_and_is_filtered_once_when_redriven(near, name):
    near.fill(name, [BODY.encode(), SECRET.encode()], correlation_id="c")
    to = {"dest_exchange": "amq.direct", "dest_exchange_key": f"{name}.${{body.b}}"}
    near.bridge(name, src_queue=name, unroutable="dead-letter", **to, **RULES)
    near.wait(name, rejected=2)
    near.bind(f"{name}-out", "amq.direct", f"{name}.2")
    redrive(near, name)
    [got] = near.take(f"{name}-out", 1)
    assert (json.loads(got.body), got.properties.correlation_id) == (FILTERED, "c")
    status = near.wait(name, rejected=3)
    [letter] = near.take(dead(name), 1)
    assert letter.body == SECRET.encode()
    assert letter.headers["x-isthmus-error"] == "its body is not a JSON object or array"
    assert SECRET not in str(status) + near.log()


def test_what_cannot_be_filtered_is_not_dropped_either(near, name):
    near.fill(name, [b"\x1f\x8b\xff", b""])
    pointer = json.dumps({"s3BucketName": "b", "s3Key": "k"}).encode()
    near.publish(name, [pointer], headers={"ExtendedPayloadSize": 1})
    near.publish(name, [json.dumps({"TopicArn": "t", "Message": BODY}).encode()])
    keys = {"src_queue": name, "dest_queue": f"{name}-out", "unroutable": "drop"} | RULES
    tested = near.api("POST", f"bridges/%2F/{name}/test", {"value": spelt(keys)})
    assert "compressed" in tested["message"]["not_sent"] and not tested["ok"]
    near.bridge(name, **keys)
    reasons = [letter.headers["x-isthmus-error"] for letter in near.take(dead(name), 4)]
    for reason, part in zip(reasons, ["compressed", "not a JSON", "S3", "envelope"], strict=True):
        assert part in reason
    assert near.count(f"{name}-out") == 0


@pytest.mark.parametrize("is_local", [True, False])
def test_notifications(near, far, sqs, name, is_local):
    here, sns = (aws_client(service, near.aws_url) for service in ("sqs", "sns"))
    source = here.create_queue(QueueName=name)["QueueUrl"]
    arn = sns.create_topic(Name=name)["TopicArn"]
    sns.subscribe(TopicArn=arn, Protocol="sqs", Endpoint=arn.replace(":sns:", ":sqs:"))
    sns.publish(TopicArn=arn, MessageStructure="json",
                Message=json.dumps({"default": "{}", "sqs": BODY}))
    sns.publish(TopicArn=arn, Message=BODY)
    here.send_message(QueueUrl=source, MessageBody=BODY)
    client = here if is_local else sqs
    url = client.create_queue(QueueName=f"{name}-out")["QueueUrl"]
    keys = {"dest_queue": f"{name}-out"} if is_local else to_sqs(far, url)
    near.bridge(name, src_queue=name, **keys, **RULES)
    got = receive(client, url, 2)
    for message in got:
        assert_checksum(message)
    envelope, plain = sorted((json.loads(it["Body"]) for it in got), key=lambda it: "a" in it)
    assert json.loads(envelope["Message"]) == plain == FILTERED
    assert not envelope.get("Signature")
    assert "for each protocol" in near.take(dead(name), 1)[0].headers["x-isthmus-error"]


def test_a_function_gets_the_filtered_body(near, name):
    near.fill(name, [BODY.encode()])
    with Function() as function:
        keys = {"dest_protocol": "lambda", "dest_uri": ARN, "dest_aws_endpoint": function.url}
        near.bridge(name, src_queue=name, **keys, **KEY, **RULES)
        [record] = until(function.records)
    assert json.loads(record["body"]) == FILTERED


def test_templates_of_sqs_read_removed_fields(near, far, sqs, name):
    url = sqs.create_queue(QueueName=f"{name}.fifo", Attributes={"FifoQueue": "true"})["QueueUrl"]
    near.fill(name, [b'{"id": 12345678901234567890.10, "to": {"id": "c7"}, "n": 1.10}'])
    templates = {"dest_group": "${body.to.id}", "dest_deduplication_id": "${body.id}"}
    near.bridge(name, src_queue=name, keep_fields=["n"], **templates, **to_sqs(far, url))
    [got] = receive(sqs, url, 1)
    assert got["Body"] == '{"n": 1.10}'
    assert got["Attributes"]["MessageGroupId"] == "c7"
    assert got["Attributes"]["MessageDeduplicationId"] == "12345678901234567890.10"


def test_an_empty_payload_deletes_a_retained_message(near, far, name):
    source = {"src_protocol": "mqtt", "src_uri": far.uri("mqtt"), "src_topics": [name]}
    near.bind(name, "amq.topic", name)
    near.bridge(name, **source, dest_exchange="amq.topic", **RULES)
    near.wait_open(name)
    with Mqtt(far.ports["mqtt"]) as device:
        for payload in BODY.encode(), b"":
            device.publish(name, payload, qos=1, retain=True)
    first, second = near.bodies(name, 2)
    assert (json.loads(first), second) == (FILTERED, b"")


def test_the_configuration_file(tmp_path):
    site = ConfiguredSite(tmp_path / "data")
    site.config = tmp_path / "isthmus.toml"
    site.config.write_text("""
        [[bridges]]
        name = "b"
        from = { queue = "in" }
        to = { queue = "out" }
        keep_fields = ["the_id", "to"]
        remove_fields = ["to.e_mail"]
        rename_fields = { "to.zip_code" = "post_code" }
    """)
    with site:
        site.fill("in", [b'{"the_id":1,"x":2,"to":{"e_mail":3,"zip_code":4}}'])
        assert site.bodies("out", 1) == [b'{"the_id":1,"to":{"post_code":4}}']


def publish_orders(cluster, confirmed, has_ended):
    """Through any node that is up. An order that was not confirmed is sent again."""
    while not has_ended.is_set():
        for node in cluster.nodes.values():
            with suppress(pika.exceptions.AMQPError, OSError), node.connect() as connection:
                channel = connection.channel()
                channel.confirm_delivery()
                while not has_ended.wait(0.05):
                    customer = {"email": SECRET, "phone": SECRET, "zip": "1", "country": "DE"}
                    order = {"id": len(confirmed), "customer": customer,
                             "items": [{"gift_note": SECRET}]}
                    persistent = pika.BasicProperties(delivery_mode=2)
                    channel.basic_publish("", "orders", json.dumps(order), persistent, True)
                    confirmed.append(order["id"])
            has_ended.wait(0.01)


def test_the_guide_on_three_nodes_across_a_rolling_restart(far, sqs, tmp_path):
    setup = replaced(examples(GUIDE, "Setting up", "sh")[1], "http://127.0.0.1:4566", far.aws_url)
    sections = ["Create the bridge", "Bodies that cannot be filtered"]
    commands = [block for section in sections for block in examples(GUIDE, section, "sh")]
    confirmed, has_ended = [], threading.Event()
    with Cluster(tmp_path, STABLE_LEADER) as cluster:
        printed = shell("".join([setup, *commands]), tmp_path, ISTHMUS_URL=cluster.leader().url)
        for section in sections:
            assert examples(GUIDE, section, "text")[0] in printed
        sender = threading.Thread(target=publish_orders, args=(cluster, confirmed, has_ended))
        sender.start()

        def wait_for_orders():
            count = len(confirmed)
            until(lambda: len(confirmed) >= count + 10)

        try:
            leader = cluster.leader()
            # Leadership moves at least once, whichever node takes it.
            for node in sorted(cluster.nodes.values(), key=lambda node: node is not leader):
                wait_for_orders()
                assert node.stop() == 0
                cluster.start_nodes()
                cluster.wait_whole(60)
            wait_for_orders()
        finally:
            has_ended.set()
            sender.join()
        url, missing = sqs.get_queue_url(QueueName="analytics")["QueueUrl"], set(confirmed)
        while missing:
            for message in receive(sqs, url, 1):
                assert SECRET not in str(message)
                order = json.loads(message["Body"])
                assert order["customer"].keys() == {"postcode", "country"}
                missing.discard(order["id"])


@pytest.mark.parametrize("is_local", [False, True])
def test_a_deduplication_id_does_not_reveal_the_old_body(near, far, name, is_local):
    attributes = {"FifoQueue": "true", "ContentBasedDeduplication": "true"}
    here, there = aws_client("sqs", near.aws_url), aws_client("sqs", far.aws_url)
    source = here.create_queue(QueueName=f"{name}.fifo", Attributes=attributes)["QueueUrl"]
    url = there.create_queue(QueueName=f"{name}.fifo", Attributes=attributes)["QueueUrl"]
    remote = {"src_protocol": "sqs", "src_uri": source, "src_aws_endpoint": near.aws_url}
    near.bridge(name, **({"src_queue": f"{name}.fifo"} if is_local else remote), **RULES, **to_sqs(far, url))
    here.send_message(QueueUrl=source, MessageBody=BODY, MessageGroupId="g")
    everything = {"AttributeNames": ["All"], "MessageAttributeNames": ["All"]}
    [message] = there.receive_message(QueueUrl=url, WaitTimeSeconds=20, **everything)["Messages"]
    assert json.loads(message["Body"]) == FILTERED
    assert hashlib.sha256(BODY.encode()).hexdigest() not in json.dumps(message)
