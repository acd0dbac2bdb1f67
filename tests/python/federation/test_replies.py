"""Request and reply across the members of a mesh, and the properties of messages that cross it."""

import uuid
from contextlib import contextmanager

import pika
import pytest
from proton import Message as Amqp10Message
from proton import symbol

import rawamqp10
from helpers import Consumer
from members import Mesh, until
from mqttclient import Client as Mqtt
from rawopenwire import BEGIN, COMMIT, Message, OpenWire
from rawstomp import Stomp

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(120)]

QUEUES = "^q\\."


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    directory, names = tmp_path_factory.mktemp("mesh"), ["east", "west", "north"]
    with Mesh(directory, names, is_relayed=True, queues=QUEUES, exchanges="^amq\\.topic$") as mesh:
        mesh.wait_links(exchange="amq.topic")
        yield mesh


def shared_queue(mesh):
    name = f"q.{uuid.uuid4().hex[:8]}"
    mesh["east"].declare(name)
    mesh.wait_links(queue=name)
    return name


@pytest.fixture
def requests(mesh):
    return shared_queue(mesh)


def send(channel, key, body, exchange="", **properties):
    channel.basic_publish(exchange, key, body, pika.BasicProperties(**properties))


def answer(member, requests, count=1, **properties):
    """Answers requests with their bodies in capitals. An unroutable reply raises an exception."""
    taken = member.take(requests, count)
    with member.channel() as channel:
        channel.confirm_delivery()
        for request in taken:
            own = pika.BasicProperties(**properties)
            own.correlation_id = request.properties.correlation_id
            channel.basic_publish("", request.properties.reply_to, request.body.upper(), own, True)


@contextmanager
def requester(member, queue):
    """A consumer of a temporary queue, and the queue's name."""
    with member.channel() as channel:
        if queue != "amq.rabbitmq.reply-to":
            queue = channel.queue_declare(queue, exclusive=True).method.queue
        yield Consumer(channel, queue, auto_ack=True), queue


def has_queue(member, name):
    return member.ask("GET", f"queues/{{vhost}}/{name}")[0] == 200


def wait_bound(member, key):
    until(lambda: key in member.bound_keys("amq.topic"))


@pytest.mark.parametrize("queue", ["", "named-replies", "amq.rabbitmq.reply-to"])
def test_replies_reach_a_temporary_queue_in_order(mesh, requests, queue):
    with requester(mesh["east"], queue) as (replies, reply_to):
        for n in range(20):
            send(replies.channel, requests, b"r%d" % n, reply_to=reply_to, correlation_id=str(n))
        answer(mesh["west"], requests, 20, headers={"kept": 1})
        got = replies.wait_for(20)
    assert replies.bodies == [b"R%d" % n for n in range(20)]
    assert [own.correlation_id for _, own, _ in got] == [str(n) for n in range(20)]
    assert (got[0][0].exchange, got[0][1].headers) == ("", {"kept": 1})


@pytest.mark.parametrize("queue", ["", "travelling-replies"])
@pytest.mark.parametrize("path", ["west north", "west east", "west north west"])
def test_a_reply_follows_a_request_that_has_moved_on(mesh, requests, queue, path):
    *stops, last = (mesh[name] for name in path.split())
    with requester(mesh["east"], queue and queue + requests) as (replies, reply_to):
        send(replies.channel, requests, b"far", reply_to=reply_to)
        for member in stops:
            with member.channel() as channel:
                Consumer(channel, requests).wait_for(1)
        answer(last, requests)
        assert replies.wait_for(1)[0][2] == b"FAR"


def test_a_request_can_take_an_exchange_and_its_reply_can_be_answered(mesh, name):
    with requester(mesh["east"], "") as (replies, reply_to), requester(mesh["west"], "") as server:
        asked, own = server
        asked.channel.queue_bind(own, "amq.topic", name)
        wait_bound(mesh["east"], name)
        send(replies.channel, name, b"1", "amq.topic", reply_to=reply_to)
        send(asked.channel, asked.wait_for(1)[0][1].reply_to, b"2", reply_to=own)
        send(replies.channel, replies.wait_for(1)[0][1].reply_to, b"3")
        asked.wait_for(2)
    assert (asked.bodies, replies.bodies) == ([b"1", b"3"], [b"2"])


def test_a_requester_can_reconnect_to_another_member(mesh, requests, name):
    for member in ("east", "north", "west"):
        with requester(mesh[member], name) as (replies, _):
            send(replies.channel, requests, member.encode(), reply_to=name)
            answer(mesh["west"], requests)
            assert replies.wait_for(1)[0][2] == member.upper().encode()


def test_a_reply_breaks_a_cycle_of_proxies(mesh, requests):
    east, west, _ = mesh
    with requester(east, "") as (gone, reply_to):
        send(gone.channel, requests, b"orphan", reply_to=reply_to)
    until(lambda: not has_queue(east, reply_to))
    with west.channel() as channel:
        Consumer(channel, requests).wait_for(1)
    assert has_queue(west, reply_to)
    answer(east, requests)
    until(lambda: not has_queue(west, reply_to))


def test_a_proxy_is_private_and_other_reply_queues_get_none(mesh, requests, name):
    east, west, _ = mesh
    east.declare(name)
    with requester(east, "") as (replies, temporary):
        for reply_to in (name, f"missing-{name}", "amq.\0", temporary):
            send(replies.channel, requests, b"r", reply_to=reply_to)
        west.take(requests, 4)
        found = [has_queue(west, queue) for queue in (name, f"missing-{name}", temporary)]
        assert found == [False, False, True]
        with west.channel() as channel, pytest.raises(pika.exceptions.ChannelClosed, match="405"):
            channel.basic_get(temporary)


def test_replies_wait_while_the_link_is_down_and_those_for_nobody_are_dropped(mesh, requests):
    east, west, _ = mesh
    with requester(east, "") as (gone, reply_to):
        send(gone.channel, requests, b"gone", reply_to=reply_to)
    with requester(east, "") as (replies, reply_to):
        send(replies.channel, requests, b"late", reply_to=reply_to)
        with mesh.relays["east", "west"].outage():
            answer(west, requests, 2)
            west.wait_count("mesh: (replies) -> east", 2)
        assert replies.wait_for(1)[0][2] == b"LATE"
    west.wait_count("mesh: (replies) -> east", 0)
    mesh.wait_links(exchange="amq.topic")


def bound_by_link(member):
    bindings = member.api("GET", "exchanges/{vhost}/amq.topic/bindings/source")
    return [each["routing_key"] for each in bindings if not each["destination"].endswith(" R")]


def test_a_response_topic_works_before_its_subscription_has_arrived(mesh):
    east, west, _ = mesh
    relay = mesh.relays["east", "west"]
    with Mqtt(east.ports["mqtt"]) as client, Mqtt(west.ports["mqtt"]) as server:
        server.subscribe("service/ask")
        wait_bound(east, "service.ask")
        # It holds back east's bindings, but not its messages.
        relay.partition()
        try:
            client.subscribe("answers/1")
            client.publish("service/ask", b"?", ResponseTopic="answers/1", CorrelationData=b"\xff")
            request = server.receive().properties
            server.publish(request.ResponseTopic, b"first", CorrelationData=request.CorrelationData)
        finally:
            relay.heal()
        reply = client.receive()
        assert (reply.payload, reply.properties.CorrelationData) == (b"first", b"\xff")
        # With both bindings in place, each reply still arrives once.
        until(lambda: "answers.1" in bound_by_link(west))
        for payload in (b"second", b"third"):
            server.publish("answers/1", payload)
        assert [client.receive().payload for _ in range(2)] == [b"second", b"third"]


def ask_by_stomp(east, west, queue, kind):
    with Stomp(east.ports["stomp"]) as client, Stomp(west.ports["stomp"]) as server:
        if kind == "topic":
            client.subscribe("/temp-topic/r")
        client.request("SEND", b"?", destination=f"/queue/{queue}", reply_to=f"/temp-{kind}/r")
        server.subscribe(f"/queue/{queue}")
        reply_to = server.read("MESSAGE").headers["reply-to"]
        server.request("SEND", b"a\0b", destination=reply_to, content_length=3)
        assert client.read("MESSAGE").body == b"a\0b"


def ask_by_amqp10(east, west, queue, kind):
    with (
        rawamqp10.connect(east.ports["any"]) as client,
        rawamqp10.connect(west.ports["any"]) as server,
    ):
        replies = client.receiver(None, 1, dynamic=True, capabilities=[f"temporary-{kind}"])
        client.put(queue, Amqp10Message("?", reply_to=client.attached.source.address))
        request = server.receive(server.receiver(queue, 1)).message
        server.put(request.reply_to, Amqp10Message({"answer": [4, 2]}))
        assert client.receive(replies).body == {"answer": [4, 2]}


def ask_by_openwire(east, west, queue, kind):
    with (
        OpenWire(east.ports["any"]).login() as client,
        OpenWire(west.ports["any"]).login() as server,
    ):
        temporary = f"temp-{kind}://{client.id}:1"
        client.create(temporary)
        client.consume(temporary)
        client.send(f"queue://{queue}", Message(b"?", reply_to=temporary))
        server.consume(f"queue://{queue}")
        reply = Message(b"!", correlation_id="7", properties={"n": 1})
        server.send(server.receive().reply_to, reply)
        assert client.receive() == reply


ASKERS = [ask_by_stomp, ask_by_amqp10, ask_by_openwire]


@pytest.mark.parametrize("kind", ["queue", "topic"])
@pytest.mark.parametrize("ask", ASKERS)
def test_temporary_destinations_of_each_protocol(mesh, requests, ask, kind):
    ask(mesh["east"], mesh["west"], requests, kind)


def test_temporary_topics_work_in_a_mesh_that_shares_no_exchange(tmp_path):
    with Mesh(tmp_path, ["east", "west"], queues=QUEUES) as mesh:
        for ask in ASKERS:
            ask(*mesh, shared_queue(mesh), "topic")


def test_copies_that_the_broker_has_rewritten_pass_the_check_of_heads(mesh, requests, monkeypatch):
    monkeypatch.setattr(pika.data, "_MAX_FIELD_NESTING_DEPTH", 64)
    east, west, _ = mesh
    repeated = {"AMQ_SCHEDULED_DELAY": 1, "AMQ_SCHEDULED_PERIOD": 1, "AMQ_SCHEDULED_REPEAT": 1}
    nested = "deep"
    for _ in range(40):
        nested = [nested]
    with rawamqp10.connect(east.ports["any"]) as client:
        client.put(requests, "annotated")
        link = client.receiver(requests, 1)
        modified = {"annotations": {symbol("x-opt-nested"): nested}}
        client.settle(client.receive(link), "modified", **modified)
        client.put(requests, Amqp10Message("amqp10", properties=repeated))
    with Stomp(east.ports["stomp"]) as client:
        lines = "".join(f"{name}:{value}\n" for name, value in repeated.items())
        client.write(f"SEND\ndestination:/queue/{requests}\nreceipt:r\n{lines}\nstomp\0".encode())
        client.read("RECEIPT")
    with OpenWire(east.ports["any"]).login() as client:
        client.send(f"queue://{requests}", Message(b"openwire", properties=repeated))
        client.transact(client.local(), BEGIN)
        client.send(f"queue://{requests}", Message(b"transacted"), client.local())
        client.transact(client.local(), COMMIT)
    got = west.take(requests, 8)
    expected = [b"amqp10", b"openwire", b"stomp"] * 2 + [b"annotated", b"transacted"]
    assert sorted(message.body for message in got) == sorted(expected)
    assert [each.headers["x-opt-nested"] for each in got if each.body == b"annotated"] == [nested]


def test_an_oversized_reply_is_dropped_and_counted(tmp_path):
    mesh = Mesh(tmp_path, ["east", "west"], queues=QUEUES)
    east, west = mesh
    east.settings["limits.message_bytes_max"] = 1 << 20
    with mesh, requester(east, "") as (replies, reply_to):
        requests = shared_queue(mesh)
        east.publish(requests, [b"request"], reply_to=reply_to)
        [request] = west.take(requests, 1)
        west.publish(request.properties.reply_to, [bytes(2 << 20), b"small"])
        assert [body for _, _, body in replies.wait_for(1)] == [b"small"]
        assert "isthmus_mesh_replies_dropped_total 1" in east.api("GET", "/metrics").splitlines()
