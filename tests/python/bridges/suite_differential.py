"""The same generated messages go to moto directly and through a bridge, and look the same.

ISTHMUS_SEED selects other messages, and ISTHMUS_SOAK=1 sends ten times as many.
"""

import json

import pytest

from generated_aws import COUNT, MARKS, publishes, seen, sends, size_of
from sites import KEY, aws_client, receive, until
from suite_aws import from_sqs, left_in, make_queue, to_sqs

pytestmark = pytest.mark.soak

SUBSCRIPTIONS = {
    "raw": {"RawMessageDelivery": "true"},
    "envelope": {},
    "filtered": {
        "RawMessageDelivery": "true",
        "FilterPolicy": json.dumps({"price": [{"numeric": [">", 5]}], "tags": ["a", "b"]}),
    },
}


class Account:
    def __init__(self, url):
        self.url, self.sqs, self.sns = url, aws_client("sqs", url), aws_client("sns", url)

    def topic(self, name, subscriptions=()):
        """The ARN of a new topic, and the URLs of the queues that subscribe to it."""
        attributes = {"FifoTopic": "true"} if name.endswith(".fifo") else {}
        arn, urls = self.sns.create_topic(Name=name, Attributes=attributes)["TopicArn"], {}
        for kind in subscriptions:
            urls[kind] = make_queue(self.sqs, f"{kind}-{name}")
            queue = arn.replace(":sns:", ":sqs:").replace(name, f"{kind}-{name}")
            self.sns.subscribe(
                TopicArn=arn, Protocol="sqs", Endpoint=queue, Attributes=SUBSCRIPTIONS[kind]
            )
        return arn, urls

    def all_in(self, url):
        return receive(self.sqs, url, left_in(self.sqs, url))


@pytest.fixture(scope="module")
def aws(moto):
    return Account(moto)


@pytest.fixture(scope="module")
def local(shared):
    return Account(shared.aws_url)


@pytest.mark.parametrize(("suffix", "marks"), [("", True), (".fifo", False)])
def test_sqs_clients_send_to_aws(near, local, aws, name, suffix, marks):
    direct, bridged = (make_queue(aws.sqs, each + name + suffix) for each in "db")
    here = make_queue(local.sqs, name + suffix)
    for request in sends("out", is_fifo=bool(suffix)):
        aws.sqs.send_message(QueueUrl=direct, **request)
        local.sqs.send_message(QueueUrl=here, **request)
    near.bridge(name, dest_marks=marks, **to_sqs(name + suffix, bridged))
    near.wait(name, forwarded=COUNT, rejected=0)
    got, ignored = aws.all_in(bridged), MARKS if marks else ()
    assert seen(got, ignored) == seen(aws.all_in(direct), ignored)
    # moto does not count attributes towards the limit.
    assert max(size_of(m["Body"], m.get("MessageAttributes", {})) for m in got) == 1 << 20
    assert any("x-isthmus-path" in m.get("MessageAttributes", {}) for m in got) == marks


@pytest.mark.parametrize(
    ("suffix", "marks", "kinds"),
    [("", True, ["raw", "filtered"]), ("", True, ["envelope"]), (".fifo", False, ["raw"])],
)
def test_sns_clients_publish_to_aws(near, local, aws, name, suffix, marks, kinds):
    direct, bridged = (aws.topic(each + name + suffix, kinds) for each in "db")
    here, _ = local.topic(name + suffix)
    near.bridge(
        name,
        src_exchange="amq.topic",
        src_exchange_key=name + suffix,
        dest_protocol="sns",
        dest_uri=bridged[0],
        dest_marks=marks,
        aws_endpoint=aws.url,
        **KEY,
    )
    near.wait_open(name)
    for request in publishes("out", is_fifo=bool(suffix), is_raw="raw" in kinds):
        aws.sns.publish(TopicArn=direct[0], **request)
        local.sns.publish(TopicArn=here, **request)
    near.wait(name, forwarded=COUNT, rejected=0)
    for kind in kinds:
        ignored = MARKS if marks else ()
        expected = seen(aws.all_in(direct[1][kind]), ignored)
        assert seen(aws.all_in(bridged[1][kind]), ignored) == expected, kind
        assert 0 < len(expected) < COUNT if kind == "filtered" else len(expected) == COUNT


@pytest.mark.parametrize("suffix", ["", ".fifo"])
def test_sqs_clients_receive_from_aws(near, local, aws, name, suffix):
    direct, bridged = (make_queue(aws.sqs, each + name + suffix) for each in "db")
    here, ids = make_queue(local.sqs, name + suffix), set()
    for request in sends("in", is_fifo=bool(suffix), traces=True):
        aws.sqs.send_message(QueueUrl=direct, **request)
        ids.add(aws.sqs.send_message(QueueUrl=bridged, **request)["MessageId"])
    near.bridge(name, src_wait_time=1, **from_sqs(bridged, name + suffix))
    got = receive(local.sqs, here, COUNT)
    assert seen(got) == seen(aws.all_in(direct))
    assert {message["MessageId"] for message in got} == ids


@pytest.mark.parametrize("feed", ["raw", "envelope"])
def test_local_subscriptions_see_what_was_published_at_aws(near, local, aws, name, feed):
    there, feeds = aws.topic(name, [feed])
    direct, bridged = (local.topic(each + name, SUBSCRIPTIONS) for each in "db")
    for request in publishes("in", is_fifo=False, is_raw=feed == "raw"):
        if feed == "raw":
            # SNS leaves it out of raw messages.
            request.pop("Subject", None)
        aws.sns.publish(TopicArn=there, **request)
        local.sns.publish(TopicArn=direct[0], **request)
    to_topic = {"dest_exchange": "amq.topic", "dest_exchange_key": f"b{name}"}
    near.bridge(
        name,
        src_wait_time=1,
        src_unwrap_sns=feed == "envelope",
        **from_sqs(feeds[feed], ""),
        **to_topic,
    )
    near.wait(name, forwarded=COUNT)
    until(lambda: left_in(local.sqs, bridged[1]["envelope"]) == COUNT)
    for kind in SUBSCRIPTIONS:
        expected = seen(local.all_in(direct[1][kind]))
        assert seen(local.all_in(bridged[1][kind])) == expected, kind
        assert 0 < len(expected) < COUNT if kind == "filtered" else len(expected) == COUNT
