"""What bridges to and from AWS do where moto cannot show it. A second Isthmus stands in for AWS."""

import json
import threading
from base64 import b64encode
from urllib.parse import parse_qsl

import pytest

from generated_aws import COUNT, MARKS, TRACE, attribute, seen, sends
from proxies import FaultySqs, Handler, Server
from sites import DUPLICATE, KEY, aws_client, receive, until
from suite_aws import from_sqs, left_in, make_queue, to_sqs
from suite_differential import Account

TEN = {f"a{n}": attribute(f"{n}.0e0", "Number") for n in range(10)}
JMS_TYPE = "JMS_SQSMessageType"
OBJECT = "application/x-java-serialized-object"


@pytest.fixture(scope="module")
def local(shared):
    return Account(shared.aws_url)


@pytest.fixture(scope="module")
def aws(far):
    return Account(far.aws_url)


def to_sns(arn, endpoint):
    return {"dest_protocol": "sns", "dest_uri": arn, "aws_endpoint": endpoint, **KEY}


def texts(message):
    return {name: each["StringValue"] for name, each in message["MessageAttributes"].items()}


def test_a_relay_between_queues_keeps_trace_headers_and_checksums(near, sqs, name):
    direct, first, second = (make_queue(sqs, f"{each}{name}.fifo") for each in "dfs")
    for request in sends("relay", is_fifo=True, traces=True):
        for url in (direct, first):
            sqs.send_message(QueueUrl=url, **request)
    near.bridge(name, dest_marks=False, **(from_sqs(first, "") | to_sqs("", second)))
    assert seen(receive(sqs, second, COUNT)) == seen(receive(sqs, direct, COUNT))


class RecordingSns(Handler):
    def do_POST(self):
        form = dict(parse_qsl(self.body().decode()))
        action = form["Action"]
        if action == "PublishBatch":
            self.server.publishes.append((self.path, self.headers, form))
        ids = "".join(f"<member><Id>{v}</Id></member>" for k, v in form.items() if k[-3:] == ".Id")
        self.answer(200, f"<R><{action}Result><Successful>{ids}</Successful></{action}Result></R>")


def test_sns_gets_every_variant_and_attribute_and_one_trace_header_per_request(near, name):
    sns = aws_client("sns", near.aws_url)
    arn = sns.create_topic(Name=name)["TopicArn"]
    near.bind(name, "amq.topic", name)
    structure = {"default": "d", "email": 'é"', "APNS": "{}", "firehose": "f"}
    many = TEN | {"AWS.SNS.SMS.SMSType": attribute("Transactional")}
    traces = iter([TRACE % 1, TRACE % 1, TRACE % 2])
    sns.meta.events.register(
        "before-send", lambda request, **_: request.headers.update({"X-Amzn-Trace-Id": next(traces)})
    )
    sns.publish(TopicArn=arn, Message=json.dumps(structure), MessageStructure="json")
    sns.publish(TopicArn=arn, Message="second")
    sns.publish(TopicArn=arn, Message="third", MessageAttributes=many)
    near.publish(name, [b"fourth"], headers={"größe": 1, "size": 2})
    with Server(RecordingSns) as server:
        server.publishes = []
        near.bridge(name, src_queue=name, order="batch", **to_sns(arn, f"{server.url}/gateway/sns"))
        near.wait(name, forwarded=4)
    paths, headers, forms = zip(*server.publishes, strict=True)
    assert set(paths) == {"/gateway/sns"}
    assert [each["X-Amzn-Trace-Id"] for each in headers] == [TRACE % 1, TRACE % 2, None]
    assert "trace" not in headers[0]["Authorization"]
    entry = "PublishBatchRequestEntries.member.1."
    assert json.loads(forms[0][f"{entry}Message"]) == structure
    assert forms[0][f"{entry}MessageStructure"] == "json"
    names = [{value for key, value in form.items() if key.endswith(".Name")} for form in forms]
    assert names[1:] == [set(many), {"size", "x-isthmus-path", "Isthmus.More"}]


def test_an_envelope_comes_without_the_attributes_that_are_in_it(near, local, sqs, name):
    (arn, _), url = local.topic(name, ["envelope"]), make_queue(sqs, name)
    local.sns.publish(TopicArn=arn, Message="m", MessageAttributes=TEN)
    near.bridge(name, **to_sqs(f"envelope-{name}", url))
    [message] = receive(sqs, url, 1)
    assert json.loads(message["Body"])["MessageAttributes"].keys() == TEN.keys()
    assert message["MessageAttributes"].keys() <= MARKS


def test_changes_of_the_definition_leave_other_attributes_exact(near, local, sqs, name):
    here, url = make_queue(local.sqs, name), make_queue(sqs, name)
    local.sqs.send_message(QueueUrl=here, MessageBody="m", MessageAttributes=TEN)
    near.bridge("out", remove_headers=["a0"], set_headers={"a1": "out", "b": "b"}, **to_sqs(name, url))
    near.bridge("in", remove_headers=["a2"], set_headers={"c": "in"}, **from_sqs(url, f"{name}-in"))
    [message] = receive(local.sqs, make_queue(local.sqs, f"{name}-in"), 1)
    expected = {name: TEN[name] for name in list(TEN)[3:]}
    expected |= {"a1": attribute("out"), "b": attribute("b"), "c": attribute("in")}
    assert message["MessageAttributes"] == expected


def test_a_dead_letter_keeps_its_types(near, local, sqs, name):
    url, price = make_queue(sqs, name), attribute("1.50e0", "Number")
    sqs.send_message(QueueUrl=url, MessageBody="m", MessageAttributes={"price": price})
    nowhere = {"dest_exchange": "amq.direct", "unroutable": "dead-letter"}
    near.bridge(name, dead_letter_queue=name, **from_sqs(url, ""), **nowhere)
    near.wait(name, rejected=1)
    [message] = receive(local.sqs, local.sqs.get_queue_url(QueueName=name)["QueueUrl"], 1)
    assert message["MessageAttributes"]["price"] == price
    assert "no queue" in texts(message)["x-isthmus-error"]


def test_a_message_without_a_group_has_one_in_a_local_fifo_queue(near, local, sqs, name):
    url, here = make_queue(sqs, name), make_queue(local.sqs, f"{name}.fifo")
    sent = sqs.send_message(QueueUrl=url, MessageBody="m")
    near.bridge(name, **from_sqs(url, f"{name}.fifo"))
    assert receive(local.sqs, here, 1)[0]["Attributes"]["MessageGroupId"] == sent["MessageId"]


def test_headers_of_amqp_publishers_become_system_attributes_and_jms_types(near, sqs, name):
    url = make_queue(sqs, f"{name}.fifo")
    near.fill(name, [b"text"], headers={"JMSXGroupID": "g", "AWSTraceHeader": TRACE % 1})
    near.publish(name, [b"bytes"], headers={"isthmus-body-is-text": False})
    near.publish(name, [b"decoded"], headers={JMS_TYPE: "byte"})
    near.publish(name, [b"\xac\xed"], content_type=OBJECT)
    near.bridge(name, dest_jms=True, **to_sqs(name, url))
    got = {message["Body"]: message for message in receive(sqs, url, 4)}
    labels = {b"bytes": "byte", b"decoded": "byte", b"\xac\xed": "object"}
    expected = {b64encode(body).decode(): label for body, label in labels.items()}
    assert {body: texts(each)[JMS_TYPE] for body, each in got.items()} == expected | {"text": "text"}
    system = got["text"]["Attributes"]
    assert (system["MessageGroupId"], system["AWSTraceHeader"]) == ("g", TRACE % 1)
    assert "AWSTraceHeader" not in texts(got["text"])


@pytest.mark.parametrize("lacks", ["attributes", "bytes"])
def test_a_loop_ends_although_the_mark_does_not_fit(near, local, aws, name, lacks):
    arn, feeds = aws.topic(name, ["raw"])
    here = make_queue(local.sqs, name)
    content = {"MessageBody": "m", "MessageAttributes": TEN}
    content = content if lacks == "attributes" else {"MessageBody": "x" * (256 << 10)}
    local.sqs.send_message(QueueUrl=here, **content)
    near.bridge("in", hops=3, **from_sqs(feeds["raw"], name))
    near.bridge(name, src_queue=name, hops=3, dead_letter_queue=f"{name}-dead", **to_sns(arn, aws.url))
    rounds = until(
        lambda: [near.status(each)["counts"] for each in (name, "in")],
        lambda counts: sum(each["rejected"] for each in counts) == 1,
    )[0]["forwarded"]
    assert rounds == (4 if lacks == "attributes" else 1)


def test_equal_messages_without_room_for_the_mark_are_no_loop(near, local, sqs, name):
    here, url = make_queue(local.sqs, name), make_queue(sqs, name)
    entries = [{"Id": str(n), "MessageBody": "m", "MessageAttributes": TEN} for n in range(10)]
    for _ in range(2):
        local.sqs.send_message_batch(QueueUrl=here, Entries=entries)
    near.bridge(name, **to_sqs(name, url))
    assert [message["MessageAttributes"] for message in receive(sqs, url, 20)] == [TEN] * 20


class SlowS3(Handler):
    def do_GET(self):
        self.server.may_answer.wait(60)
        self.answer(200, self.path)


def test_a_plain_pointer_is_followed_and_stays_invisible_meanwhile(near, far, sqs, name):
    url = make_queue(sqs, name)
    sqs.send_message(
        QueueUrl=url,
        MessageBody=json.dumps({"s3BucketName": "b", "s3Key": "k"}),
        MessageAttributes={"SQSLargePayloadSize": attribute("7", "Number")},
    )
    with FaultySqs(far.ports["aws"]) as proxy, Server(SlowS3) as s3:
        s3.may_answer = threading.Event()
        store = {"aws_bucket": "b", "aws_s3_endpoint": f"{s3.url}/s3/", "aws_endpoint": proxy.url}
        near.bridge(name, src_visibility_timeout=2, **from_sqs(url, name), **store)
        until(lambda: proxy.requests["ChangeMessageVisibilityBatch"])
        s3.may_answer.set()
        until(lambda: left_in(sqs, url) == 0)
    [message] = near.take(name, 1)
    assert message.body == b"/s3/b/k" and "SQSLargePayloadSize" not in message.headers


def test_the_test_fails_without_permission_to_delete(near, far, sqs, name):
    url = make_queue(sqs, name)
    near.declare(name)
    with FaultySqs(far.ports["aws"], DeleteMessageBatch=["deny"]) as proxy:
        near.bridge(name, aws_endpoint=proxy.url, **from_sqs(url, name))
        assert "sqs:DeleteMessage: AccessDenied" in near.act(name, "test")["source"]["error"]
        assert near.act(name, "test")["ok"]


class WrongRegion(Handler):
    def do_POST(self):
        is_publish = b"Action=PublishBatch" in self.body()
        self.server.publishes += is_publish
        code = "InvalidParameter" if is_publish else "AuthorizationError"
        error = f"<Error><Code>{code}</Code><Message>Invalid parameter: TopicArn</Message></Error>"
        self.answer(400 if is_publish else 403, f"<ErrorResponse>{error}</ErrorResponse>")


def test_a_topic_in_the_wrong_region_holds_messages(near, name):
    near.fill(name, [b"a", b"b"])
    with Server(WrongRegion) as server:
        server.publishes = 0
        near.bridge(name, src_queue=name, **to_sns("arn:aws:sns:eu-west-2:1:t", server.url))
        until(lambda: server.publishes)
        assert "TopicArn" in near.wait(name, "refused", in_flight=2, rejected=0)["reason"]


@pytest.mark.parametrize("knows_limit", [True, False])
def test_batches_for_a_small_topic_mark_no_duplicates(near, aws, name, knows_limit):
    arn, feeds = aws.topic(name, ["raw"])
    aws.sns.set_topic_attributes(TopicArn=arn, AttributeName="MaximumMessageSize", AttributeValue="4096")
    near.fill(name, [b"%01000d" % n for n in range(10)])
    limit = {} if knows_limit else {"dest_message_bytes_max": 65536}
    near.bridge(name, src_queue=name, **to_sns(arn, aws.url), **limit)
    counts = near.wait(name, forwarded=10, rejected=0, repeated=0)["counts"]
    assert (counts["requests_failed"] == 0) == knows_limit
    assert not any(DUPLICATE in texts(message) for message in receive(aws.sqs, feeds["raw"], 10))
