"""Streams over AMQP 1.0: RabbitMQ's client, Proton, rhea, and the frames that Qpid JMS sends."""

import asyncio
import json
import subprocess
import time
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace

import paho.mqtt.publish
import pika
import pytest
import rabbitmq_amqp_python_client as rabbit
import rstream
from proton import Described, Message, symbol, timestamp, ubyte, uint, ulong
from proton.reactor import Filter
from proton.utils import BlockingConnection

from helpers import PATIENCE_S, eventually
from rawamqp10 import Refused, connect, make, selector

OFFSET, VALUE = symbol("x-stream-offset"), symbol("x-stream-filter-value")
RHEA = """
const [port, address] = process.argv.slice(1)
const rhea = require('rhea')
const login = { username: 'guest', password: 'guest' }
const connection = rhea.connect({ host: '127.0.0.1', port, reconnect: false, ...login })
const filter = {
  'rabbitmq:stream-offset-spec': 1,
  'sql-filter': rhea.types.wrap_described('n % 2 = 0', 0x120),
}
connection.open_receiver({ source: { address, filter } }).once('message', ({ message }) => {
  console.log(JSON.stringify([message.body, message.message_annotations['x-stream-offset']]))
  process.exit(0)
})
"""


def described(name, value):
    return {name: Described(symbol(name), value)}


def start(value):
    return described("rabbitmq:stream-offset-spec", value)


def numbered(count):
    return [Message(f"m{n}", properties={"n": n}) for n in range(count)]


def offsets(deliveries):
    return [each.message.annotations[OFFSET] for each in deliveries]


def take(client, link, count):
    client.flow(link, count)
    return [client.receive(link) for _ in range(count)]


@pytest.fixture
def client(stream_peer):
    with connect(stream_peer.ports["amqp"]) as client:
        yield client


@pytest.fixture
def jms(stream_peer):
    with connect(stream_peer.ports["amqp"], properties={"product": "QpidJMS"}) as client:
        yield client


@pytest.fixture
def stream(stream_peer, name):
    return f"/queues/{stream_peer.declare(name)}"


@pytest.fixture
def filled(client, stream):
    """A stream with five messages, each in its own batch."""
    client.put(stream, *numbered(5))
    link = client.receiver(stream, filter=start("first"))
    take(client, link, 5)
    client.detach(link)
    return stream


class Collector(rabbit.AMQPMessagingHandler):
    class Done(Exception):
        pass

    def __init__(self, count):
        super().__init__()
        self.count, self.found = count, []

    def on_amqp_message(self, event):
        self.found.append(event.message.annotations[OFFSET])
        self.delivery_context.accept(event)
        if len(self.found) == self.count:
            raise self.Done


def test_rabbitmq_client(stream_peer, name):
    environment = rabbit.Environment(
        uri=f"amqp://guest:guest@127.0.0.1:{stream_peer.ports['amqp']}/"
    )
    connection = environment.connection()
    connection.dial()
    management = connection.management()
    specification = rabbit.StreamSpecification(
        name, max_len_bytes=10**9, max_age=timedelta(hours=1),
        stream_max_segment_size_bytes=10**7, stream_filter_size_bytes=32,
        initial_group_size=1, leader_locator="balanced",
    )  # fmt: skip
    management.declare_queue(specification)
    management.declare_queue(specification)
    info = management.queue_info(name)
    assert (info.queue_type.value, info.is_durable) == ("stream", True)
    assert (info.arguments["x-max-age"], info.arguments["x-max-length-bytes"]) == ("3600s", 10**9)
    address = rabbit.AddressHelper.queue_address(name)
    publisher = connection.publisher(address)
    for n, colour in enumerate(["red", "blue", "red", "green"]):
        message = rabbit.Message(
            body=b"m", subject=f"s{n}", annotations={"x-stream-filter-value": colour},
            application_properties={"n": n},
        )  # fmt: skip
        assert publisher.publish(message).remote_state == rabbit.OutcomeState.ACCEPTED

    def consume(count, offset=rabbit.OffsetSpecification.first, **filters):
        options = rabbit.StreamConsumerOptions(offset, rabbit.StreamFilterOptions(**filters))
        handler, own = Collector(count), environment.connection()
        own.dial()
        with pytest.raises(Collector.Done):
            own.consumer(address, message_handler=handler, consumer_options=options).run()
        return handler.found[:count]

    assert consume(2, 2) == [2, 3]
    assert consume(2, values=["blue", "green"]) == [1, 3]
    assert consume(1, message_properties=rabbit.MessageProperties(subject="&s:2")) == [2]
    assert consume(1, application_properties={"n": 3}) == [3]
    assert consume(1, values=["red"], sql="n > 0 AND p.subject != 'x'") == [2]
    management.delete_queue(name)
    environment.close()


def test_proton(stream_peer, filled):
    url = f"amqp://guest:guest@127.0.0.1:{stream_peer.ports['amqp']}"
    connection = BlockingConnection(url, timeout=PATIENCE_S, allow_insecure_mechs=True)
    options = Filter({symbol(key): value for key, value in start(3).items()})
    message = connection.create_receiver(filled, options=options).receive()
    assert (message.body, message.annotations[OFFSET]) == ("m3", 3)
    connection.close()


def test_rhea(stream_peer, filled):
    command = ["node", "-e", RHEA, str(stream_peer.ports["amqp"]), filled]
    directory = Path(__file__).parents[2] / "clients" / "node"
    assert json.loads(subprocess.check_output(command, cwd=directory, timeout=60)) == ["m2", 2]


def test_management(client, filled):
    eventually(lambda: client.manage("GET", filled)[1]["message_count"] == 5)
    assert client.manage("DELETE", f"{filled}/messages")[0] == 400
    assert client.manage("PUT", filled, {"arguments": {"x-queue-type": "quorum"}})[0] == 409
    assert client.manage("DELETE", filled)[0] == 200


def test_starts(client, filled):
    now_ms = int(time.time() * 1000)
    for filters, first in [
        (start("first"), 0),
        (start(symbol("first")), 0),
        (start("last"), 4),
        (start("next"), 5),
        (start("1h"), 0),
        (start(2), 2),
        (start(ubyte(2)), 2),
        (start(uint(2)), 2),
        (start(ulong(2)), 2),
        (start(timestamp(now_ms - 3_600_000)), 0),
        (start(timestamp(now_ms + 3_600_000)), 5),
        ({"any key": start(1)["rabbitmq:stream-offset-spec"]}, 1),
        ({"rabbitmq:stream-offset-spec": "first"}, 0),
        ({}, 5),
    ]:
        link = client.receiver(filled, filter=filters, distribution_mode=symbol("copy"))
        echoed = client.attached.source.filter
        assert {key: each.descriptor for key, each in echoed.items()} == dict.fromkeys(
            filters, "rabbitmq:stream-offset-spec"
        )
        assert offsets(client.drain(link)) == list(range(first, 5)), filters
    assert client.attached.offered == ["AMQP_FILTEX_PROP_V1_0", "AMQP_FILTEX_SQL_V1_0"]


def test_invalid_starts(client, filled):
    link = client.receiver(filled, filter=start(None))
    assert (client.attached.source.filter, client.drain(link)) == ({}, [])
    with pytest.raises(Refused):
        client.receiver(filled, filter=start("yesterday"))


def test_filter_values(stream_peer, client, stream, name):
    client.put(
        stream,
        Message("red", annotations={VALUE: "red"}),
        Message("none"),
        Message("property", properties={"x-stream-filter-value": "red"}),
    )
    with stream_peer.connect() as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        headers = {"x-stream-filter-value": "blue", "x-stream-offset": 99}
        channel.basic_publish("", name, b"blue", pika.BasicProperties(headers=headers))
    last = take(client, client.receiver(stream, filter=start(3)), 1)[0]
    assert (last.message.annotations[OFFSET], last.message.annotations[VALUE]) == (3, "blue")
    assert last.payload.count(b"x-stream-offset") == 1

    def read(values, unfiltered=False):
        filters = start("first") | described("rabbitmq:stream-filter", values)
        filters |= described("rabbitmq:stream-match-unfiltered", unfiltered)
        link = client.receiver(stream, filter=filters)
        assert client.attached.source.filter.keys() == filters.keys()
        return offsets(client.drain(link))

    assert read("red") == [0]
    assert read(["red", "blue"]) == [0, 3]
    assert read(["blue"], unfiltered=True) == [1, 2, 3]
    assert read("green") == []


@pytest.mark.parametrize("annotations", [None, {symbol("x-long"): "a" * 300, OFFSET: 99}])
def test_equal_messages_of_one_batch_have_their_own_offsets(client, stream, annotations):
    sender = client.sender(stream)
    client.read("flow", handle=sender)
    # One write, so that the broker reads them as one batch.
    frames, socket = [], client.socket
    client.socket = SimpleNamespace(sendall=frames.append)
    for _ in range(100):
        client.transfer(sender, Message("same", annotations=annotations), settled=True)
    client.socket = socket
    socket.sendall(b"".join(frames))
    link = client.receiver(stream, link={"snd_settle_mode": 1}, filter=start("first"))
    deliveries = take(client, link, 30) + take(client, link, 70)
    assert offsets(deliveries) == list(range(100))
    assert {(each.body, each.settled) for each in deliveries} == {("same", True)}


def test_filters_read_a_long_stream(client, stream):
    sender = client.sender(stream)
    client.read("flow", handle=sender)
    for n in range(120):
        value = {VALUE: "rare" if n % 50 == 7 else "common"}
        client.send(sender, Message(bytes(50_000), annotations=value, properties={"n": n}))
    take(client, client.receiver(stream, filter=start(119)), 1)
    sql = {"sql-filter": Described(ulong(0x120), "n % 40 = 17")}
    rare = described("rabbitmq:stream-filter", "rare")
    for filters, expected in [(sql, [17, 57, 97]), (sql | rare, [57])]:
        link = client.receiver(stream, filter=start("first") | filters)
        assert offsets(client.drain(link)) == expected


def test_messages_of_mqtt_have_offsets(stream_peer, client, stream, name):
    with stream_peer.connect() as connection:
        connection.channel().queue_bind(name, "amq.topic", "replay.amqp10")
    link = client.receiver(stream)
    paho.mqtt.publish.multiple(
        [("replay/amqp10", b"m", 1)] * 3,
        hostname="127.0.0.1",
        port=stream_peer.ports["mqtt"],
        auth={"username": "guest", "password": "guest"},
    )
    deliveries = take(client, link, 3)
    assert offsets(deliveries) == [0, 1, 2]
    assert deliveries[2].message.annotations["x-exchange"] == "amq.topic"


def test_messages_of_the_stream_protocol_can_be_filtered(stream_peer, client, stream, name):
    messages = [
        rstream.AMQPMessage(
            body=b"%d" % n,
            properties=rstream.Properties(to="/somewhere"),
            application_properties={"half": n // 3},
        )
        for n in range(6)
    ]
    link = client.receiver(stream)

    async def publish():
        login = {"username": "guest", "password": "guest", "port": stream_peer.ports["stream"]}
        async with rstream.Producer("127.0.0.1", **login) as producer:
            await producer.send_batch(name, messages)
            return await asyncio.to_thread(take, client, link, 6)

    assert offsets(asyncio.run(publish())) == list(range(6))
    sql = {"sql-filter": Described(ulong(0x120), "half = 1 AND p.to = '/somewhere'")}
    deliveries = client.drain(client.receiver(stream, filter=start("first") | sql))
    assert offsets(deliveries) == [3, 4, 5]
    assert [each.body for each in deliveries] == [b"3", b"4", b"5"]


def test_no_outcome_removes_or_repeats_a_message(client, filled):
    link = client.receiver(filled, filter=start("first"))
    deliveries = client.drain(link)
    client.settle(deliveries[0])
    client.settle(deliveries[1], "rejected")
    client.settle(deliveries[2], "released")
    client.settle(deliveries[3], "modified", failed=True, annotations={symbol("x-opt-why"): "busy"})
    client.settle(deliveries[4], "modified", undeliverable=True)
    assert client.drain(link) == []
    again = client.drain(client.receiver(filled, filter=start("first")))
    assert [each.payload for each in again] == [each.payload for each in deliveries]


@pytest.mark.isthmus_only
def test_revoked_credit_skips_nothing(client, filled):
    link = client.receiver(filled, filter=start("first"))
    client.window = 1
    client.flow(link, 5)
    first = client.receive(link)
    client.window = 0
    client.flow(link, 0)
    client.sync()
    client.window = 1000
    assert offsets([first, *client.drain(link, 2), *client.drain(link)]) == [0, 1, 2, 3, 4]


def test_deleting_the_stream_closes_its_links(stream_peer, client, stream, name):
    link = client.receiver(stream, 10)
    with stream_peer.connect() as connection:
        connection.channel().queue_delete(name)
    with pytest.raises(Refused, match="detach amqp:resource-deleted"):
        client.read("detach", handle=link)


@pytest.mark.isthmus_only
def test_transactions(client, stream):
    sender = client.sender(stream)
    link = client.receiver(stream, link={"properties": {"x-stream-consumer-name": "worker"}})
    for body, fail in (("dropped", True), ("kept", False)):
        txn = client.declare()
        client.send(sender, body, txn=txn)
        assert client.drain(link) == []
        client.discharge(txn, fail)
    for fail in (True, False):
        (delivery,) = take(client, link, 1)
        assert (delivery.body, offsets([delivery])) == ("kept", [0])
        txn = client.declare()
        client.settle(delivery, txn=txn)
        client.discharge(txn, fail)
    client.detach(link)
    named = described("x-stream-consumer-name", "worker") | start("first")
    assert client.drain(client.receiver(stream, filter=named)) == []


@pytest.mark.isthmus_only
def test_a_named_consumer_resumes(client, filled, name):
    named = {"properties": {"x-stream-consumer-name": "a b"}}
    link = client.receiver(filled, link=named, filter=start(1))
    first, second, _ = take(client, link, 3)
    client.settle(first)
    client.settle(second, "released")
    (again,) = take(client, link, 1)
    assert (again.body, again.message.first_acquirer) == ("m2", False)
    client.settle(again)
    standby = client.receiver(f"{name}?name=a b&offset=first")
    assert client.drain(standby) == []
    client.detach(link)
    assert offsets(client.drain(standby)) == [3, 4]


@pytest.mark.isthmus_only
def test_jms_clients_send_read_and_browse(jms, stream, name):
    queue = {"capabilities": ["queue"]}
    sender = jms.sender(f"{name}?offset=first", **queue)
    for n, colour in enumerate(["red", "blue", "red"]):
        message = Message(
            f"m{n}", expiry_time=1000.0, ttl=0.001, annotations={symbol("x-opt-jms-msg-type"): 5},
            properties={"n": n, "x-stream-filter-value": colour},
        )  # fmt: skip
        assert jms.send(sender, message) == "accepted"
    assert jms.drain(jms.receiver(name, **queue)) == []
    failed = make("modified", failed=True)
    link = jms.receiver(
        f"{name}?offset=first", filter=selector("n > 0"), default_outcome=failed, **queue
    )
    assert list(jms.attached.source.filter) == ["jms-selector"]
    messages = [each.message for each in jms.drain(link)]
    found = [(m.properties["x-stream-offset"], m.expiry_time, m.ttl) for m in messages]
    assert found == [(1, 0, 0), (2, 0, 0)]
    browser = jms.receiver(name, distribution_mode=symbol("copy"), **queue)
    assert offsets(jms.drain(browser)) == [0, 1, 2]
    assert offsets(jms.drain(jms.receiver(f"queue://{name};offset=1;filter=red;filter=x"))) == [2]
    with pytest.raises(Refused, match="invalid-field: invalid selector"):
        jms.receiver(name, filter=selector("n >"))
    with pytest.raises(Refused, match="invalid-field: invalid stream option 'offset=soon'"):
        jms.receiver(f"{name}?offset=soon")


@pytest.mark.isthmus_only
@pytest.mark.isthmus_only
def test_queues_do_not_accept_the_options_of_streams(client, name):
    with pytest.raises(Refused, match="need an existing stream"):
        client.receiver(f"{name}?offset=first")
    assert client.manage("GET", f"/queues/{name}")[0] == 404
    client.receiver(name, filter=start("first"))
    assert (client.attached.source.filter, client.attached.offered) == ({}, None)
    with pytest.raises(Refused, match="need an existing stream"):
        client.receiver(name, link={"properties": {"x-stream-consumer-name": "worker"}})
