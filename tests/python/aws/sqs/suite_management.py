"""SQS's features in the management API and the CLI, checked with boto3."""

import json
import subprocess

import pika
import pytest

from broker import Broker, binary
from helpers import eventually
from iam import FIRST, allow, deny, make_user, policy, restrict
from test_management import ask
from wire import bodies, connect

ARN = f"arn:aws:sqs:us-east-1:{FIRST}:"


def put(broker, queue, user="guest:guest", **body):
    return ask(broker, "PUT", f"queues/%2F/{queue}", body, user)


def post(broker, queue, action, user="guest:guest", **body):
    return ask(broker, "POST", f"queues/%2F/{queue}/{action}", body, user)


def shown(broker, queue):
    return ask(broker, "GET", f"queues/%2F/{queue}").json


def attributes_of(sqs, queue):
    return sqs.get_queue_attributes(QueueUrl=queue, AttributeNames=["All"])["Attributes"]


@pytest.fixture
def channel(broker):
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        yield connection.channel()


@pytest.fixture
def cli(broker):
    def run(*words, code=0):
        url = f"http://127.0.0.1:{broker.ports['http']}"
        ran = subprocess.run([binary(), "queues", "--url", url, *words], input="", text=True,
                             capture_output=True, timeout=30, check=False)
        assert ran.returncode == code, ran.stderr
        return ran.stdout + ran.stderr
    return run


def test_a_queue_is_created_with_attributes_tags_and_arguments(broker, sqs, name):
    assert put(broker, f"{name}-dlq", durable=True).status == 201
    given = {"VisibilityTimeout": 99, "MessageRetentionPeriod": "3600",
             "RedrivePolicy": {"deadLetterTargetArn": f"{name}-dlq", "maxReceiveCount": 3},
             "Policy": json.loads(policy(allow("sqs:SendMessage", Principal={"AWS": FIRST})))}
    body = {"attributes": given, "tags": {"team": "a"}, "arguments": {"x-max-length": 5}}
    assert put(broker, name, **body).status == 201
    assert put(broker, name, **body).status == 204
    assert put(broker, f"{name}?if-absent=true", **body).status == 412

    queue = shown(broker, name)
    # Without `aws.url`, the management API names the leader's listener.
    at_leader = connect(f"http://127.0.0.1:{broker.active.ports['aws']}")
    assert queue["sqs"]["url"] == at_leader.get_queue_url(QueueName=name)["QueueUrl"]
    told = attributes_of(sqs, queue["sqs"]["url"])
    assert (told["VisibilityTimeout"], told["MessageRetentionPeriod"]) == ("99", "3600")
    assert json.loads(told["RedrivePolicy"])["maxReceiveCount"] == 3
    assert json.loads(told["Policy"]) == given["Policy"]
    assert sqs.list_queue_tags(QueueUrl=name)["Tags"] == queue["sqs"]["tags"] == {"team": "a"}
    assert (queue["sqs"]["arn"], queue["fifo"]) == (ARN + name, False)
    assert (queue["arguments"], queue["dead_letter_queue"]) == (body["arguments"], f"{name}-dlq")
    target = shown(broker, f"{name}-dlq")
    assert (target["dead_letter_target"], target["dead_letter_sources"]) == (True, [name])
    listed = ask(broker, "GET", f"queues?page=1&name={name}&having=dead_letter_target").json
    assert [one["name"] for one in listed["items"]] == [f"{name}-dlq"]

    resets = dict.fromkeys(given)
    assert put(broker, f"{name}/settings", attributes=resets, tags={"team": None, "b": ""}).status == 204
    told = attributes_of(sqs, name)
    assert (told["VisibilityTimeout"], told.get("Policy"), told.get("RedrivePolicy")) == ("30", None, None)
    assert sqs.list_queue_tags(QueueUrl=name)["Tags"] == {"b": ""}
    assert "retention_ms" not in shown(broker, name)["attributes"]
    assert shown(broker, f"{name}-dlq")["dead_letter_sources"] == []
    changes = [(activity["protocol"], change["action"])
               for activity in ask(broker, "GET", "activity").json for change in activity["changes"]
               if (change["kind"], change["name"]) == ("queue_access_policy", name)]
    assert changes == [("HTTP", "deleted"), ("HTTP", "created")]


@pytest.mark.parametrize(("suffix", "body", "reason"), [
    ("", {"attributes": {"VisibilityTimeout": 43_201}}, "VisibilityTimeout must be a whole number from 0 to 43200"),
    ("", {"attributes": {"Colour": "red"}}, "no attribute 'Colour'"),
    ("", {"attributes": {"FifoQueue": True}}, "must end in .fifo"),
    ("", {"attributes": {"Policy": "{"}}, "Policy"),
    ("", {"attributes": {"RedrivePolicy": {"deadLetterTargetArn": "no", "maxReceiveCount": 1}}},
     "does not exist"),
    ("", {"attributes": {"DelaySeconds": 1}, "tags": {"": "a"}}, "Tag keys"),
    (".fifo", {"arguments": {"x-max-priority": 5}}, "no priorities"),
])
def test_wrong_settings_change_nothing(broker, name, suffix, body, reason):
    refused = put(broker, name + suffix, **body)
    assert refused.status == 400 and reason in refused.json["reason"]
    assert ask(broker, "GET", f"queues/%2F/{name}{suffix}").status == 404
    if not suffix:
        put(broker, name, durable=True)
        assert put(broker, f"{name}/settings", **body).status == 400
        assert shown(broker, name)["attributes"] == {}


@pytest.mark.parametrize("durable", [True, False])
def test_a_fifo_name_gives_a_fifo_queue_that_keeps_its_messages(broker, sqs, name, durable):
    name += ".fifo"
    assert put(broker, name, durable=durable).status == 201
    sqs.create_queue(QueueName=name, Attributes={"FifoQueue": "true"})
    for body in "ab":
        sqs.send_message(QueueUrl=name, MessageBody=body, MessageGroupId="g", MessageDeduplicationId=body)
    assert [bodies(sqs.receive_message(QueueUrl=name)) for _ in range(2)] == [["a"], []]
    assert "retention_ms" not in shown(broker, name)["attributes"]
    assert ask(broker, "GET", f"queues?page=1&name={name}").json["items"][0]["fifo"]


def test_a_fifo_name_of_another_protocol_is_reported_and_can_be_converted(broker, sqs, channel, cli, name):
    name += ".fifo"
    channel.queue_declare(name, durable=True)
    assert put(broker, name).status == 204
    assert not shown(broker, name)["fifo"]
    for body in "ab":
        sqs.send_message(QueueUrl=name, MessageBody=body, MessageGroupId="g")
    eventually(lambda: any("without FIFO order" in line and name in line for line in broker.output))
    cli("update", name, "--fifo")
    assert [bodies(sqs.receive_message(QueueUrl=name)) for _ in range(2)] == [["a"], []]


def test_messages_are_sent_browsed_received_and_deleted(broker, sqs, name):
    name += ".fifo"
    put(broker, name, durable=True)
    assert "group ID is required" in post(broker, name, "send", body="a").json["reason"]
    assert "unknown field" in post(broker, name, "send", body="a", group="g").json["reason"]
    attributes = {"text": "é", "n": 7, "bytes": {"type": "Binary", "value": "AP8="}}
    large = "b" * 200_000
    ids = [post(broker, name, "send", body=body, group_id="g", deduplication_id=body[0],
                attributes=attributes).json["message_id"] for body in ("a", large, "a")]
    assert ids[0] == ids[2]
    [first] = sqs.receive_message(QueueUrl=name, VisibilityTimeout=0, MessageAttributeNames=["All"])["Messages"]
    assert first["MessageAttributes"]["bytes"]["BinaryValue"] == b"\0\xff"
    assert first["MessageAttributes"]["n"] == {"DataType": "Number", "StringValue": "7"}

    fields = "sqs_message_id", "protocol", "group_id", "deduplication_id", "delivery_count", "redelivered"
    browsed = ask(broker, "GET", f"queues/%2F/{name}/messages").json["messages"]
    assert [tuple(one[field] for field in fields) for one in browsed] == [
        (ids[0], "SQS", "g", "a", 1, True), (ids[1], "SQS", "g", "b", 0, False)]

    received = post(broker, name, "receive", count=10, visibility_timeout=60).json["messages"]
    assert [(one["body"], one["receive_count"]) for one in received] == [("a", 2), (large, 1)]
    assert received[0]["attributes"]["bytes"] == attributes["bytes"]
    assert post(broker, name, "receive").json == {"messages": []}
    assert post(broker, name, "delete-message", receipt_handle="x").status == 400
    assert post(broker, name, "delete-message", receipt_handle=received[0]["receipt_handle"]).status == 204
    sqs.delete_message(QueueUrl=name, ReceiptHandle=received[1]["receipt_handle"])
    assert shown(broker, name)["messages"] == 0


def test_browsing_shows_the_ids_that_sqs_clients_get(broker, sqs, url, channel, queue, name):
    sns = connect(url, service="sns")
    topic = sns.create_topic(Name=name)["TopicArn"]
    sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=ARN + name)
    sns.publish(TopicArn=topic, Message="a", Subject="Upload")
    channel.confirm_delivery()
    channel.basic_publish("", name, b"b", pika.BasicProperties(type="Order", delivery_mode=2))
    browsed = ask(broker, "GET", f"queues/%2F/{name}/messages").json["messages"]
    assert [(one["protocol"], one["subject"]) for one in browsed] == [("SNS", "Upload"), ("AMQP 0-9-1", "Order")]
    received = sqs.receive_message(QueueUrl=queue, MaxNumberOfMessages=10)["Messages"]
    assert [one["sqs_message_id"] for one in browsed] == [one["MessageId"] for one in received]


def test_permissions_and_policies_apply_to_the_caller(broker, queue, name):
    make_user(broker, name, configure="^$", read="^$")
    ask(broker, "PUT", f"users/{name}", {"password": "secret", "tags": "management"})
    user = f"{name}:secret"
    assert post(broker, name, "send", user, body="a").status == 200
    assert post(broker, name, "receive", user).status == 403
    assert put(broker, f"{name}/settings", user, attributes={"DelaySeconds": 1}).status == 403
    assert put(broker, f"{name}/settings", user, tags={"a": "b"}).status == 403
    assert put(broker, f"{name}.fifo", user).status == 403
    restrict(broker, name, allow(), deny("sqs:SendMessage"))
    refused = post(broker, name, "send", user, body="a")
    assert refused.status == 403 and "explicit deny" in refused.json["reason"]
    assert shown(broker, name)["messages"] == 1


def test_internal_queues_are_named_and_can_be_left_out(broker, channel, cli, queue, name):
    generated = channel.queue_declare("", exclusive=True).method.queue
    assert (shown(broker, generated)["internal"], shown(broker, name)["internal"]) == ("temporary", None)
    for query, expected in [("", {generated, name}), ("without=internal", {name}),
                            ("page=1&page_size=500&sort=messages&without=internal", {name}),
                            ("page=1&having=internal", {generated})]:
        answer = ask(broker, "GET", f"queues?{query}").json
        listed = answer["items"] if "page" in query else answer
        assert {one["name"] for one in listed} & {generated, name} == expected, query
    assert generated in cli() and generated not in cli("--no-internal")


def test_the_url_is_the_one_that_clients_use(tmp_path):
    settings = {"aws.url": "https://queues.example"}
    with Broker(tmp_path / "data", settings) as broker:
        ask(broker, "PUT", "vhosts/things", {})
        ask(broker, "PUT", "permissions/things/guest", dict.fromkeys(["configure", "write", "read"], ".*"))
        assert ask(broker, "PUT", "queues/things/a%2Fb", {"attributes": {"DelaySeconds": 5}}).status == 201
        assert ask(broker, "POST", "queues/things/a%2Fb/send", {"body": "a"}).status == 200
        queue = ask(broker, "GET", "queues/things/a%2Fb").json
        assert queue["sqs"]["url"] == "https://queues.example/686065643033/a%2Fb"
        assert queue["messages_delayed"] == 1


def test_the_cli_uses_human_units(cli, sqs, name, tmp_path):
    fifo, dlq = f"{name}.fifo", f"{name}-dlq.fifo"
    file = tmp_path / "policy.json"
    file.write_text("\ufeff" + policy(allow(Principal={"AWS": FIRST})) + "\r\n", encoding="utf-8")
    cli("create", dlq, "--redrive-allow", fifo)
    cli("create", fifo, "--visibility-timeout", "2m", "--retention", "4d", "--max-message-size", "256KiB",
        "--content-deduplication", "--dead-letter-queue", dlq, "--max-receives", "3", "--tag", "a=b",
        "--access-policy", str(file))
    told = attributes_of(sqs, fifo)
    names = "VisibilityTimeout", "MessageRetentionPeriod", "MaximumMessageSize", "ContentBasedDeduplication"
    assert [told[each] for each in names] == ["120", "345600", "262144", "true"]
    lines = {" ".join(line.split()) for line in cli("show", fifo).splitlines()}
    assert {"visibility timeout 2m", "retention 4d", "maximum message size 256 KiB", "tags a=b",
            f"dead-letter queue {dlq}", "maximum receives 3", f"ARN {ARN}{fifo}"} <= lines
    assert "has no unit" in cli("update", fifo, "--delay", "5", code=2)
    assert "nothing to change" in cli("update", fifo, code=1)
    cli("update", fifo, "--dead-letter-queue", "none", "--access-policy", "none", "--untag", "a")
    assert not {"RedrivePolicy", "Policy"} & set(attributes_of(sqs, fifo))

    cli("publish", fifo, "hello", "--group-id", "g", "--attribute", "n=12345678901234567890123")
    assert "group id: g" in cli("receive", fifo, "--visibility-timeout", "0s")
    [message] = json.loads(cli("receive", fifo, "--json", "--wait", "5s"))
    assert message["attributes"] == {"n": {"type": "Number", "value": "12345678901234567890123"}}
    cli("delete-message", fifo, message["receipt_handle"])
    assert attributes_of(sqs, fifo)["ApproximateNumberOfMessagesNotVisible"] == "0"
