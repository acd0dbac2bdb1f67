"""AMQP 1.0: addresses, outcomes, messages, transactions, and the frames of Qpid JMS."""

import json
import socket
import time
import uuid
from typing import Any

import pytest
from pika import BasicProperties
from pika.adapters.blocking_connection import BlockingChannel
from proton import Described, Message, byte, symbol, ubyte, uint, ulong

from broker import Broker
from rawamqp10 import Client, connect, make, plain, section, selector
from test_amqp10 import client, port, refused
from test_mqtt import permit

__all__ = ["client", "port"]

DURABLE = {"durable": 2, "expiry_policy": symbol("never"), "capabilities": ["topic"]}


def dead_lettering(client: Client, name: str) -> int:
    """Declares the queue `name`, and returns a link from its dead letters."""
    arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": f"{name}.dead"}
    assert client.manage("PUT", f"/queues/{name}", {"arguments": arguments})[0] == 201
    return client.receiver(f"{name}.dead", 10)


@pytest.mark.parametrize(
    ("source", "target"),
    [
        ("{}", "queue://{}"),
        ("{}/é", "/queues/{}%2F%C3%A9"),
        ("/queue/{}", "/amq/queue/{}"),
        ("amqps://host:5671/{}", "amqp://host/queues/{}"),
        ("{}", "/queue"),
        ("any::{}", "{}"),
        ("topic://{}.>", "/topic/{}.a.b"),
        ("/topic/{}.*", "/exchanges/amq.topic/{}.a"),
        ("/exchange/amq.direct/{}", "/exchange/amq.direct"),
        ("topic://{0}::{0}.q", "topic://{}"),
        ("Consumer.A.VirtualTopic.{}", "topic://VirtualTopic.{}"),
        ("{}.b", "{0}.a,{0}.b,topic://{0}"),
        ("topic://{0}.a,topic://{0}.b", "topic://{}.b"),
        ("{}?consumer.priority=5", "{}"),
    ],
)
def test_addresses_of_all_three_brokers(
    client: Client, name: str, source: str, target: str
) -> None:
    link, target = client.receiver(source.format(name)), target.format(name)
    client.put(target, Message("by link", subject=name))
    client.put(None, Message("by message", subject=name, address=target))
    assert client.bodies(link) == ["by link", "by message"]


def test_wrong_addresses_are_refused(client: Client) -> None:
    for address in ("/queues/missing", "/amq/queue/missing", "/exchanges/missing/k", "$cbs"):
        with refused("detach amqp:not-found"):
            client.sender(address)
    for address in ("/queues/", "/queues/a/b", "/exchanges//k", "/queue/", "queue://", "x" * 256):
        with refused("detach amqp:invalid-field"):
            client.sender(address)


def test_capabilities_and_annotations_mark_topics(client: Client, name: str) -> None:
    link = client.receiver(name, capabilities=["topic"])
    client.send(client.sender(name, capabilities=["topic"]), "link")
    client.put(
        None,
        Message("jms", address=name, annotations={"x-opt-jms-dest": byte(1)}),
        Message("queue", address=name),
        Message("artemis", address=name, annotations={"x-opt-routing-type": byte(0)}),
    )
    assert client.bodies(link) == ["link", "jms", "artemis"]


def test_publishers_learn_what_became_of_each_message(client: Client, name: str) -> None:
    assert client.send(client.sender(f"/exchanges/amq.direct/{name}"), "lost") == "released"
    assert client.send(client.sender(f"topic://{name}"), "unheard") == "accepted"
    full = {"x-max-length": 1, "x-overflow": "reject-publish"}
    client.manage("PUT", f"/queues/{name}", {"arguments": full})
    address = f"/queues/{name}"
    link, anonymous = client.sender(address), client.sender()
    addressed = Message("a", address=address)
    assert client.send(anonymous, addressed) == "accepted"
    with refused("rejected amqp:resource-limit-exceeded"):
        client.send(link, "too many")
    client.manage("DELETE", f"/queues/{name}")
    assert client.send(anonymous, addressed) == "released"
    assert client.send(link, "gone") == "released"
    with refused("detach amqp:resource-deleted"):
        client.read("detach")
    assert client.send(anonymous, Message("a", address=name)) == "accepted"


def test_messages_that_arrive_together_keep_their_own_content(client: Client, name: str) -> None:
    link = client.sender(name)
    bodies = ["a", "b", "c", "dd", b"\xff", b"\xfe", [1], [2], None, None, "e", "f"]
    sent = [(subject, body) for subject in ("x", "y") for body in bodies]
    encoded = [bytes(Message(body, subject=subject).encode()) for subject, body in sent]
    client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
    for message in encoded:
        client.transfer(link, message, settled=True)
    client.transfer(link, encoded[-1][:-1] + b"\xff", settled=True)
    client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 0)
    with refused("detach amqp:decode-error"):
        client.read("detach")
    got = client.drain(client.receiver(name))
    assert [(each.message.subject, each.body) for each in got] == sent


def test_a_false_user_id_is_rejected(client: Client, name: str) -> None:
    link = client.sender(name)
    with refused("rejected amqp:unauthorized-access.*'admin'"):
        client.send(link, Message("false", user_id=b"admin"))
    client.send(link, Message("true", user_id=b"guest"))
    with refused("detach amqp:unauthorized-access"):
        client.send(link, Message("false", user_id=b"admin"), settled=True)
    assert client.bodies(client.receiver(name)) == ["true"]


@pytest.mark.parametrize("failed", [None, False, True])
@pytest.mark.parametrize("undeliverable", [None, False, True])
def test_modified_with_every_flag(
    client: Client, name: str, failed: bool | None, undeliverable: bool | None
) -> None:
    annotations = {"x-why": "old", "x-kept": 1}
    client.put(name, Message("m", subject=name, durable=True, annotations=annotations))
    link = client.receiver(name, 1)
    client.settle(
        client.receive(link),
        "modified",
        failed=failed,
        undeliverable=undeliverable,
        annotations={"x-why": ["a", 1]},
    )
    if undeliverable:
        client.sync()
        assert client.drain(link) == []
        link = client.receiver("ActiveMQ.DLQ", filter=selector(f"JMSType = '{name}'"))
    client.flow(link, 1)
    again = client.receive(link).message
    history = (0, True) if undeliverable else (int(bool(failed)), False)
    assert (again.delivery_count, again.first_acquirer) == history
    assert (again.annotations["x-why"], again.annotations["x-kept"]) == (["a", 1], 1)


def test_undeliverable_here_keeps_a_message_without_a_dead_letter_target(
    client: Client, name: str
) -> None:
    address = f"/queues/{name}"
    assert client.manage("PUT", address, {})[0] == 201
    client.put(address, Message("m", durable=True))
    link = client.receiver(address, 1)
    client.settle(client.receive(link), "modified", failed=True, undeliverable=True)
    client.sync()
    assert client.drain(link) == []
    assert client.bodies(client.receiver(address)) == ["m"]


def test_released_counts_nothing_and_rejected_dead_letters(client: Client, name: str) -> None:
    dead = dead_lettering(client, name)
    client.put(name, Message("m", ttl=600))
    link = client.receiver(name, 2)
    client.settle(first := client.receive(link), "released")
    client.settle(second := client.receive(link), "rejected")
    assert [
        (each.message.first_acquirer, each.message.delivery_count) for each in (first, second)
    ] == [(True, 0), (False, 0)]
    letter = client.receive(dead).message
    [death] = plain(letter.annotations["x-opt-deaths"])
    assert (death["queue"], death["reason"], death["count"], letter.ttl) == (name, "rejected", 1, 0)


def test_a_range_spans_links_holes_and_settled_ids(client: Client, name: str) -> None:
    client.put(name, *"abcdef")
    links = [client.receiver(name, link={"snd_settle_mode": mode}) for mode in (0, 1, 2)]
    got = [each for link in links for each in client.drain(link, 2)]
    assert [each.settled for each in got] == [False, False, True, True, False, False]
    client.settle(got[1], "released")
    client.write("disposition", role=True, first=-5, last=4, settled=True, state=make("accepted"))
    for link in links:
        client.detach(link)
    assert client.bodies(client.receiver(name)) == ["b", "f"]


def test_a_receiver_can_settle_second(client: Client, name: str) -> None:
    client.put(name, Message("m", durable=True))
    link = client.receiver(name, 1, {"rcv_settle_mode": 1})
    client.settle(client.receive(link), settled=False)
    assert client.read("disposition", role=False, first=0, settled=True).state.kind == "accepted"
    client.detach(link)
    assert client.drain(client.receiver(name)) == []


def test_the_default_outcome_applies_when_a_link_ends(client: Client, name: str) -> None:
    client.put(name, "m")
    for outcome, count in [
        (None, 0),
        (make("modified", failed=True), 0),
        (make("accepted"), 1),
        (None, 1),
    ]:
        link = client.receiver(name, 1, default_outcome=outcome)
        assert client.receive(link).message.delivery_count == count
        client.detach(link, closed=False)


def test_header_defaults_survive_a_restart(own_isthmus: Broker) -> None:
    with connect(own_isthmus.ports["amqp"]) as client:
        header = section(0x70, [True, ubyte(7), uint(2**32 - 1)])
        client.put("q", section(0x77, "no header"), header + section(0x77, {"a": 1}))
        assert len(client.drain(client.receiver("q"))) == 2
        own_isthmus.kill()
    with connect(own_isthmus.start().ports["amqp"], properties={"product": "QpidJMS"}) as client:
        without_header, kept = [each.message for each in client.drain(client.receiver("q"))]
        assert (without_header.body, without_header.durable) == ("no header", False)
        assert (kept.body, kept.durable, kept.priority, kept.ttl) == (
            {"a": 1},
            True,
            7,
            4294967.295,
        )
        # That is JMSRedelivered.
        assert kept.delivery_count == 1


def test_the_bare_message_is_not_changed(client: Client, name: str) -> None:
    odd = b"\x74abcd\x94" + bytes(16) + b"\x73\0\1\xf6\0\x72\x7f\xc0\0\1\xe0\2\3\x40"
    head = section(0x73, [uuid.uuid4()]) + section(0x74, {"n": byte(1), "nan": float("nan")})
    bodies = [
        b"",
        section(0x77, None),
        section(0x75, b""),
        section(0x75, b"a") * 3,
        section(0x76, [1]) * 2,
        b"\0\x53\x77\xc0" + bytes([len(odd) + 1, 5]) + odd,
        section(0x77, "signed") + section(0x78, {symbol("x-hash"): b"1"}),
    ]
    hop = section(0x71, {symbol("x-this-hop"): 1})
    client.put(name, *(hop + head + body for body in bodies))
    for body, delivery in zip(bodies, client.drain(client.receiver(name)), strict=True):
        assert delivery.payload.endswith(head + body)
        assert hop not in delivery.payload


def test_structured_bodies_reach_others_as_json(
    client: Client, channel: BlockingChannel, queue: str
) -> None:
    client.put(
        queue, Message({"a": [1, None, "é"]}), section(0x76, [1]) * 2, section(0x75, b"1") * 2
    )
    got = [channel.basic_get(queue)[1:] for _ in range(3)]
    assert [(properties.content_type, json.loads(body)) for properties, body in got] == [
        ("application/json", {"a": [1, None, "é"]}),
        ("application/json", [1, 1]),
        (None, 11),
    ]


def test_the_earlier_expiry_counts(client: Client, name: str) -> None:
    dead = dead_lettering(client, name)
    client.put(
        name,
        Message("relative", ttl=0.01, expiry_time=time.time() + 600),
        Message("absolute", ttl=600, expiry_time=time.time() - 1),
    )
    assert {client.receive(dead).body for _ in range(2)} == {"relative", "absolute"}


def test_delayed_delivery(client: Client, name: str) -> None:
    link, started = client.receiver(name, 3), time.time()
    client.put(
        name,
        Message("at", annotations={"x-opt-delivery-time": int(started * 1000) + 400}),
        Message(["after"], annotations={"x-opt-delivery-delay": 400}),
        Message("scheduled", properties={"AMQ_SCHEDULED_DELAY": 400}),
    )
    got = [client.receive(link)]
    assert time.time() - started > 0.35
    got += [client.receive(link), client.receive(link)]
    assert sorted(str(each.body) for each in got) == ["['after']", "at", "scheduled"]
    with refused("rejected amqp:invalid-field"):
        client.put(name, Message("often", properties={"AMQ_SCHEDULED_CRON": "* * * *"}))


@pytest.mark.parametrize(
    ("descriptor", "value"),
    [
        (symbol("apache.org:selector-filter:string"), "n > 1 AND JMSType LIKE 'b%'"),
        (ulong(0x120), "properties.subject = 'blue' AND n = 2"),
        (ulong(0x173), {symbol("subject"): "&p:bl"}),
        (ulong(0x174), {"n": 2}),
    ],
)
def test_filters_leave_other_messages(
    client: Client, name: str, descriptor: Any, value: Any
) -> None:
    client.put(
        name,
        *(
            Message(colour, subject=colour, properties={"n": n})
            for n, colour in enumerate(["red", "brown", "blue"])
        ),
    )
    filters = {"mine": Described(descriptor, value), "other": Described(symbol("unknown"), 1)}
    link = client.receiver(name, filter=filters)
    assert list(client.attached.source.filter) == ["mine"]
    assert client.bodies(link) == ["blue"]
    assert len(client.bodies(client.receiver(name))) == 2
    with refused("detach amqp:invalid-field.*at character 4"):
        client.receiver(name, filter=selector("n >"))


def test_a_browser_takes_nothing(client: Client, name: str) -> None:
    client.put(name, "a", "b")
    browser = client.receiver(name, distribution_mode=symbol("copy"))
    assert client.bodies(browser) == ["a", "b"]
    client.put(name, "c")
    assert client.bodies(browser) == ["c"]
    assert client.bodies(client.receiver(name)) == ["a", "b", "c"]


def test_priorities_and_groups_choose_the_consumer(client: Client, name: str) -> None:
    low = client.receiver(name, 10)
    client.put(name, Message("first", group_id="g"))
    assert client.receive(low).body == "first"
    high = client.receiver(name, 10, {"properties": {"rabbitmq:priority": 5}})
    client.put(name, Message("second", group_id="g"), "free")
    assert (client.receive(low).body, client.receive(high).body) == ("second", "free")


@pytest.mark.parametrize("kind", ["temporary-queue", "temporary-topic"])
def test_a_dynamic_node_belongs_to_its_connection(port: int, client: Client, kind: str) -> None:
    owner = client.sender(dynamic=True, capabilities=[kind])
    address = client.attached.target.address
    link = client.receiver(address, 1, capabilities=[kind])
    with connect(port) as other:
        other.put(None, Message("reply", address=address))
        assert client.receive(link).body == "reply"
        with refused("detach amqp:(resource-locked|unauthorized-access)"):
            other.receiver(address)
        client.detach(link)
        client.detach(owner)
        if kind == "temporary-queue":
            with refused("detach amqp:not-found"):
                other.sender(address)


def test_a_client_id_is_refused_or_taken_over(port: int, name: str) -> None:
    sole = {"container_id": name, "desired": ["sole-connection-for-container"]}
    with connect(port, **sole) as first:
        with refused("close amqp:invalid-field") as raised:
            connect(port, **sole)
        assert raised.value.error.info == {"invalid-field": "container-id"}
        connect(port, **sole, properties={"sole-connection-enforcement-policy": uint(1)}).close()
        with refused("close amqp:resource-locked"):
            first.read("close")
    connect(port, **sole).close()


def test_a_durable_subscription_from_start_to_end(port: int, client: Client, name: str) -> None:
    topic, link = f"topic://{name}", {"name": name}
    wanted = Message("wanted", properties={"n": 1})
    with connect(port) as away:
        away.receiver(name, link=link, filter=selector("n = 1"), **DURABLE)
        with refused("detach.*exclusive"):
            client.attach(role=True, **link)
        away.close()
    client.put(topic, wanted, "unwanted")
    back = client.receiver(topic, link=link, filter=selector("n = 1"), **DURABLE)
    assert client.bodies(back) == ["wanted"]
    client.detach(back, closed=False)
    client.put(topic, wanted)
    changed = client.receiver(name, link=link, filter=selector("n > 0"), **DURABLE)
    assert client.bodies(changed) == []
    client.detach(changed, closed=False)
    found = client.attach(role=True, **link)
    source = client.attached.source
    assert (source.address, [each.value for each in source.filter.values()]) == (name, ["n > 0"])
    client.detach(found)
    with refused("detach amqp:not-found"):
        client.attach(role=True, **link)


@pytest.mark.parametrize("durable", [0, 2])
def test_a_global_subscription_is_shared(
    port: int, client: Client, name: str, durable: int
) -> None:
    source = {"durable": durable, "capabilities": ["topic", "shared", "global"]}
    link = {"name": f"{name}|global" + ("" if durable else "-volatile1")}
    with connect(port, container_id="other") as other:
        links = {each: each.receiver(name, 1, link, **source) for each in (client, other)}
        client.put(f"topic://{name}", "a", "b")
        assert {each.receive(handle).body for each, handle in links.items()} == {"a", "b"}
        for each, handle in links.items():
            each.detach(handle, closed=not durable)
    if durable:
        client.detach(client.attach(role=True, desired=["shared", "global"], **link))
    assert client.bodies(client.receiver(name, link=link, **source)) == []


def test_a_name_is_either_shared_or_not(client: Client, name: str) -> None:
    client.detach(client.receiver(name, link={"name": name}, **DURABLE), closed=False)
    with refused("detach amqp:precondition-failed"):
        client.receiver(
            name, link={"name": f"{name}|2"}, durable=2, capabilities=["topic", "shared"]
        )


def test_no_local(port: int, client: Client, name: str) -> None:
    topic = f"topic://{name}"
    link = client.receiver(topic, filter={"no-local": Described(ulong(0x468C00000003), "")})
    client.put(topic, "own")
    with connect(port) as other:
        other.put(topic, "foreign")
    assert client.bodies(link) == ["foreign"]


def test_sends_take_effect_on_commit(client: Client, name: str) -> None:
    sender, link = client.sender(name), client.receiver(name)
    kept, dropped = client.declare(), client.declare()
    assert client.send(sender, "kept", txn=kept) == client.send(sender, "no", txn=dropped)
    assert client.bodies(link) == []
    client.discharge(dropped, fail=True)
    client.discharge(kept)
    client.discharge(client.declare())
    assert client.bodies(link) == ["kept"]
    with refused("rejected amqp:transaction:unknown-id"):
        client.discharge(kept)
    with refused("rejected amqp:transaction:unknown-id"):
        client.send(sender, "late", txn=kept)


@pytest.mark.parametrize("settled", [True, False])
def test_a_rollback_counts_as_a_failed_delivery(client: Client, name: str, settled: bool) -> None:
    client.put(name, Message("m", durable=True))
    link = client.receiver(name, 2)
    client.settle(first := client.receive(link), txn=(txn := client.declare()), settled=settled)
    client.discharge(txn, fail=True)
    if not settled:
        client.sync()
        assert client.arrived(link) == []
        client.settle(first, "released")
    client.settle(second := client.receive(link), txn=(txn := client.declare()), settled=settled)
    assert second.message.delivery_count == 1
    client.detach(link)
    client.discharge(txn)
    assert client.drain(client.receiver(name)) == []


@pytest.mark.parametrize("failure", ["rejected", "unroutable", "incomplete", "no coordinator"])
def test_a_failed_part_undoes_the_transaction(client: Client, name: str, failure: str) -> None:
    client.put(name, "before")
    sender, link, txn = client.sender(), client.receiver(name, 1), client.declare()
    client.settle(client.receive(link), txn=txn)
    client.send(sender, Message("undone", address=name), txn=txn)
    if failure == "no coordinator":
        client.detach(client.coordinator)
    else:
        address = {"unroutable": "/queues/missing", "incomplete": name}.get(failure)
        client.transfer(sender, Message("m", address=address), txn, more=failure == "incomplete")
        with refused("rejected amqp:transaction:rollback"):
            client.discharge(txn)
    assert client.bodies(link) == ["before"]


def test_the_coordinator_gets_new_credit(client: Client) -> None:
    client.discharge(client.declare())
    granted = client.read("flow", handle=client.coordinator).link_credit
    for _ in range(granted // 4):
        client.discharge(client.declare())
    assert client.read("flow", handle=client.coordinator).delivery_count > 0


def test_management_finds_bindings_by_their_arguments(client: Client, name: str) -> None:
    assert [client.manage("PUT", f"/queues/{name}", {})[0] for _ in range(2)] == [201, 200]
    binding = {"source": "amq.headers", "destination_queue": name, "binding_key": "a b;c"}
    for number in (1, 2):
        assert client.manage("POST", "/bindings", binding | {"arguments": {"n": number}})[0] == 204
    query = f"/bindings?src=amq.headers&dstq={name}&key=a+b%3Bc"
    removed, kept = client.manage("GET", query)[1]
    assert client.manage("DELETE", removed["location"])[0] == 204
    assert client.manage("GET", query) == (200, [kept])
    client.put("/exchanges/amq.headers", Message("routed", properties=kept["arguments"]))
    for status, request in [
        (409, ("PUT", f"/queues/{name}", {"auto_delete": True})),
        (400, ("PUT", f"/queues/{name}", {"durable": "yes"})),
        (400, ("PUT", f"/queues/{name}", {"colour": "red"})),
        (400, ("GET", "/users")),
        (404, ("GET", "/queues/missing")),
        (403, ("PUT", "/queues/amq.mine", {})),
        (403, ("DELETE", "/exchanges/amq.topic")),
    ]:
        assert client.manage(*request)[0] == status, request


def test_only_its_owner_reads_or_ends_a_subscription(isthmus: Broker, port: int, name: str) -> None:
    permit(isthmus, name)
    with connect(port, name, "secret") as owner:
        owner.receiver(name, link={"name": name}, **DURABLE)
        owner.close()
    with connect(port) as other:
        for source in (None, make("source", address="elsewhere", **DURABLE)):
            with refused("detach amqp:unauthorized-access"):
                other.attach(role=True, name=name, source=source)
    permit(isthmus, name, configure="^$")
    with connect(port, name, "secret") as owner:
        link = owner.attach(role=True, name=name)
        with refused("detach amqp:unauthorized-access"):
            owner.detach(link)


def test_a_commit_fails_if_the_broker_took_its_message_back(client: Client, name: str) -> None:
    client.put(name, "small", "x" * 200)
    link = client.receiver(name, 2, {"max_message_size": 100})
    first = client.receive(link)
    with refused("detach amqp:link:message-size-exceeded"):
        client.read("detach")
    client.settle(first, txn=(txn := client.declare()))
    with refused("rejected amqp:transaction:rollback"):
        client.discharge(txn)


def test_a_deleted_part_of_a_composite_is_created_again(client: Client, name: str) -> None:
    link = client.sender(f"topic://{name},{name}")
    client.manage("DELETE", f"/queues/{name}")
    assert client.send(link, "m") == "accepted"
    assert client.bodies(client.receiver(name)) == ["m"]


def test_what_jms_clients_need_of_other_messages(
    port: int, channel: BlockingChannel, name: str
) -> None:
    with connect(port, properties={"product": "QpidJMS"}) as client:
        dead = dead_lettering(client, name)
        client.put(name, Message("late", expiry_time=1))
        assert client.receive(dead).message.expiry_time == 0
        channel.basic_publish("", f"{name}.dead", b"m", BasicProperties(reply_to="/topic/answers"))
        client.settle(first := client.receive(dead), "released")
        again = client.receive(dead).message
        assert (again.id, again.delivery_count) == (first.message.id, 0)
        assert (again.id[:3], again.reply_to, again.annotations["x-opt-jms-reply-to"]) == (
            "ID:",
            "answers",
            1,
        )
