"""This release and dfe51ce2 exchange messages through SQS and SNS."""

from contextlib import closing

import pytest

from generated_aws import COUNT, attribute, sends
from releases import release_binary_or_skip
from sites import KEY, Site, aws_client
from speakers import Amqp10, Jms, Mqtt, Stomp, use_java_strings
from suite_amqp import HEADERS, PROPERTIES
from suite_aws import from_sqs, make_queue, to_sqs
from suite_differential import Account

pytestmark = pytest.mark.soak

PATH = "x-isthmus-path"


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    site = Site(tmp_path_factory.mktemp("old") / "data")
    site.program = release_binary_or_skip("dfe51ce2")
    with site:
        yield site


def amqp_view(messages):
    """The marks and ids of two brokers differ."""
    views = {}
    for message in messages:
        view = vars(message.properties) | {"headers": message.headers | {PATH: None}}
        view["message_id"] = bool(view["message_id"])
        view["timestamp"] = bool(view["timestamp"])
        view["headers"].pop("isthmus-timestamp", None)
        views[message.body[:40], hash(message.body)] = view
    return views


@pytest.mark.parametrize("protocol", ["sqs", "sns"])
@pytest.mark.parametrize("old_sends", [True, False])
def test_each_reads_what_the_other_sends(near, old, far, name, protocol, old_sends):
    sender, receiver = (old, near) if old_sends else (near, old)
    arn, feeds = Account(far.aws_url).topic(name, ["raw"])
    bodies = ["é <&>".encode(), b"", b"-", b"\0", bytes(range(256))]
    headers = HEADERS | {"no name": "", "größe": 1, **{f"h{n}": n for n in range(11)}}
    sender.fill(name, bodies, headers=headers, **PROPERTIES)
    sqs = aws_client("sqs", sender.aws_url)
    sent = sqs.send_message(
        QueueUrl=sqs.get_queue_url(QueueName=name)["QueueUrl"],
        MessageBody="aGk=",
        MessageAttributes={"n": attribute("5", "Number"), "Isthmus.Encoding": attribute("base64")},
    )
    destination = {"dest_protocol": protocol, "dest_uri": arn if protocol == "sns" else feeds["raw"]}
    sender.bridge(name, src_queue=name, aws_endpoint=far.aws_url, order="batch", **destination, **KEY)
    receiver.bridge(name, **from_sqs(feeds["raw"], name))
    *of_amqp, of_sqs = receiver.take(name, len(bodies) + 1)
    assert [message.body for message in of_amqp] == bodies
    for message in of_amqp:
        assert message.headers | headers == message.headers
        assert vars(message.properties) | PROPERTIES == vars(message.properties)
    assert (of_sqs.body, of_sqs.headers["n"]) == (b"hi", 5)
    assert of_sqs.properties.message_id == sent["MessageId"]
    assert of_sqs.headers[PATH].count(",") == 1


def test_what_the_old_release_packed_is_unpacked(near, old, sqs, name):
    url, theirs = make_queue(sqs, name), aws_client("sqs", old.aws_url)
    ten = {f"a{n}": attribute(str(n), "Number") for n in range(10)}
    theirs.send_message(QueueUrl=make_queue(theirs, name), MessageBody="m", MessageAttributes=ten)
    old.bridge(name, **to_sqs(name, url))
    near.bridge(name, **from_sqs(url, name))
    [message] = near.take(name, 1)
    assert [message.headers[name] for name in ten] == list(range(10))


def test_other_protocols_get_what_the_old_release_gave_them(near, old, sqs, name, monkeypatch):
    use_java_strings(monkeypatch)
    requests = list(sends("old", is_fifo=True, traces=True))
    for number, request in enumerate(requests):
        # The speakers take small messages with a correlation id.
        request["MessageBody"] = request["MessageBody"][:5000]
        kept = list(request["MessageAttributes"].items())[:9]
        request["MessageAttributes"] = dict(kept, JMS_SQSCorrelationID=attribute(str(number)))
    requests[1]["MessageBody"] = "aGk="
    requests[1]["MessageAttributes"]["JMS_SQSMessageType"] = attribute("byte")
    views = []
    for label, site in (("old", old), ("new", near)):
        url = make_queue(sqs, f"{label}{name}.fifo")
        for request in requests:
            sqs.send_message(QueueUrl=url, **request)
        site.bind(f"{name}-amqp", "amq.topic", name)
        speakers = [each(site) for each in (Amqp10, Mqtt, Stomp, Jms)]
        for speaker in speakers:
            speaker.listen(name)
        site.bridge(name, dest_exchange="amq.topic", dest_exchange_key=name, **from_sqs(url, ""))
        view = {"AMQP 0-9-1": amqp_view(site.take(f"{name}-amqp", COUNT))}
        for speaker in speakers:
            with closing(speaker):
                for message in (speaker.receive() for _ in requests):
                    names = requests[int(message.correlation_id)]["MessageAttributes"]
                    headers = {each: message.headers.get(each) for each in names}
                    view[speaker.name, message.correlation_id] = message.body, headers
        views.append(view)
    assert views[1] == views[0]
