"""A move neither reroutes messages nor reads from itself. Another Isthmus plays the old broker."""

import json
from collections.abc import Iterator
from pathlib import Path

import pika
import proton
import pytest
from proton.reactor import Filter
from proton.utils import BlockingConnection

from broker import Broker
from moved_streams import channel_of, check_stream_move
from moving import NewBroker
from round_trips import check_exchange_and_user
from topic_subscribers import check_virtual_topic


@pytest.fixture
def new(tmp_path: Path) -> Iterator[NewBroker]:
    with NewBroker(tmp_path / "new") as broker:
        yield broker


def test_a_stream_keeps_timestamps_and_positions(tmp_path: Path, new: NewBroker) -> None:
    with Broker(tmp_path / "old", {"listeners.stream": "127.0.0.1:0"}) as old:
        source, port = f"amqp://guest@127.0.0.1:{old.ports['amqp']}", old.ports["stream"]
        check_stream_move(old, port, new, "--from", source, "--stream-port", str(port))


def test_an_ambiguous_message_keeps_both_forms(tmp_path: Path, new: NewBroker) -> None:
    def connect(broker: Broker) -> BlockingConnection:
        url = f"amqp://guest:guest@127.0.0.1:{broker.ports['amqp']}"
        return BlockingConnection(url, allowed_mechs="PLAIN", allow_insecure_mechs=True)

    with Broker(tmp_path / "old", {"listeners.stream": "127.0.0.1:0"}) as old:
        for broker in (old, new):
            channel = channel_of(broker)
            channel.queue_declare("s", durable=True, arguments={"x-queue-type": "stream"})
        sent = proton.Message(body=b"", inferred=True, properties={"n": proton.short(1)})
        sent.annotations = {"x-routing-key": "s", "x-basic-type": "order"}
        connect(old).create_sender("/queues/s").send(sent)
        source, port = f"amqp://guest@127.0.0.1:{old.ports['amqp']}", str(old.ports["stream"])
        new.migrate("move", "s", "--from", source, "--stream-port", port, "--detach")
        channel.basic_qos(prefetch_count=1)
        _, got, _ = next(channel.consume("s", arguments={"x-stream-offset": "first"}))
    assert (got.type, got.headers) == ("order", {"n": 1, "x-stream-offset": 0})
    name = proton.symbol("rabbitmq:stream-offset-spec")
    first = Filter({name: proton.Described(name, "first")})
    got = connect(new).create_receiver("/queues/s", options=first).receive(60)
    assert (got.subject, type(got.properties["n"])) == (None, proton.short)


def test_a_moved_message_is_not_forwarded_again(isthmus: Broker, new: NewBroker) -> None:
    there, here = channel_of(isthmus), channel_of(new)
    for channel, queue in ((there, "composite"), (here, "composite"), (here, "copies")):
        channel.queue_declare(queue, durable=True)
    policy = "forward-to=" + json.dumps([{"queue": "copies"}])
    new.run("policies", "create", "copy", "^composite$", policy, "--apply-to", "queues")
    for channel in (there, here):
        channel.basic_publish("", "composite", b"order", pika.BasicProperties(delivery_mode=2))
    source = f"tcp://guest@127.0.0.1:{isthmus.ports['any']}"
    new.migrate("move", "composite", "--from", source, "--detach")
    new.wait("composite", lambda move: move["here"] == 2)
    assert here.queue_declare("copies", passive=True).method.message_count == 1
    assert "forward-to" in new.migrate("rollback", "composite", status=1)


def test_wrong_ends_are_refused(new: NewBroker) -> None:
    channel_of(new).queue_declare("q", durable=True)
    for scheme, listener in (("amqp", "amqp"), ("tcp", "any"), ("mqtt", "mqtt")):
        itself = f"{scheme}://guest@127.0.0.1:{new.ports[listener]}"
        assert "Isthmus itself" in new.migrate("move", "q", "--from", itself, status=1)
    keys = ("access-key-id=test", "secret-access-key=test", "region=us-east-1")
    options = [f"--option=aws-{key}" for key in keys]
    itself = f"http://127.0.0.1:{new.ports['aws']}/000000000000"
    assert "Isthmus itself" in new.migrate("move", "q", "--from", itself, *options, status=1)
    new.run("vhosts", "create", "staging")
    staging = f"amqp://guest@127.0.0.1:{new.ports['amqp']}/staging"
    assert "--vhost 'staging'" in new.migrate("move", "q", "--from", staging, status=1)


def test_a_returned_message_has_its_exchange_and_user(isthmus: Broker, new: NewBroker) -> None:
    check_exchange_and_user(isthmus, new)


def test_a_virtual_topic_has_subscribers_of_both_kinds(isthmus: Broker, new: NewBroker) -> None:
    port = isthmus.ports["any"]
    check_virtual_topic(port, new, "--from", f"tcp://guest@127.0.0.1:{port}")
