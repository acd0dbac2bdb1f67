"""JMSXUserID, the redelivery plugin and message groups, after a plan from activemq.xml."""

import json
from contextlib import closing, suppress

import pytest

import rawamqp10
import rawopenwire as wire
from interop import speaker
from test_mqtt import api
from wire import signed

# Every name under which some protocol carries a user.
CLAIMS = dict.fromkeys(["JMSXUserID", "isthmus-user-id", "user-id", "Isthmus.UserId"], "payroll")
PREFIXES = {"AMQP 0-9-1": "headers.", "AMQP 1.0": "application.", "MQTT 5.0": "User Property "}
SENDERS = [*PREFIXES, "STOMP", "STOMP of RabbitMQ", "OpenWire", "SQS", "HTTP"]
FROM_PAYROLL = "JMSXUserID = 'payroll'"


def claim_to_be_payroll(sender, broker, clients, name, claims):
    """Sends to the topic of this name; SQS sends to the queue."""
    if sender in PREFIXES:
        pairs = [(PREFIXES[sender] + key, value) for key, value in claims.items()]
        # AMQP 1.0 must not change a message, so it rejects a false claim.
        with closing(speaker(broker, sender)) as client, suppress(rawamqp10.Refused):
            client.send(name, pairs, b"claim")
    elif sender.startswith("STOMP"):
        client = clients.stomp(listener="stomp" if sender == "STOMP" else "any")
        client.put(f"/topic/{name}", "claim", **claims)
    elif sender == "OpenWire":
        message = wire.Message(b"claim", properties=claims, user="payroll")
        clients.jms().send(f"topic://{name}", message)
    elif sender == "SQS":
        attributes = {key: {"DataType": "String", "StringValue": it} for key, it in claims.items()}
        url = f"http://127.0.0.1/000000000000/{name}"
        body = json.dumps(
            {"QueueUrl": url, "MessageBody": "claim", "MessageAttributes": attributes}
        )
        headers = {
            "X-Amz-Target": "AmazonSQS.SendMessage",
            "Content-Type": "application/x-amz-json-1.0",
        }
        status, _, response = signed(broker.ports["aws"], "POST", "/", body.encode(), headers)
        assert status == 200, response
    else:
        message = {"routing_key": name, "payload": "claim", "payload_encoding": "string"}
        message["properties"] = {"headers": claims}
        api(broker, "POST", "exchanges/%2F/amq.topic/publish", message)


@pytest.mark.parametrize("sender", SENDERS)
def test_no_sender_chooses_its_user_id(ours, planned, name, sender):
    name = name.replace(".", "-")
    api(planned, "PUT", f"queues/%2F/{name}", {"durable": True})
    api(planned, "POST", f"bindings/%2F/e/amq.topic/q/{name}", {"routing_key": name})
    stomp_subscriber = ours.subscriber(f"/topic/{name}", selector=FROM_PAYROLL)
    jms_subscriber = ours.consumer(f"topic://{name}", selector=FROM_PAYROLL)
    for key, value in CLAIMS.items():
        claim_to_be_payroll(sender, planned, ours, name, {key: value})
    if sender != "SQS":
        # Some STOMP clients trim names. SQS does not allow this one.
        claim_to_be_payroll(sender, planned, ours, name, {"JMSXUserID ": "payroll"})
    ours.jms("payroll").send(f"topic://{name}", wire.Message(b"real"))

    # The first message that each reader attributes to payroll.
    first = {
        "STOMP topic selector": stomp_subscriber.read("MESSAGE").body,
        "JMS topic selector": jms_subscriber.receive().content,
        "JMS selector": ours.consumer(name, browses=True, selector=FROM_PAYROLL).receive().content,
        "JMS": next(
            it.content
            for it in iter(ours.consumer(name, browses=True).receive, None)
            if "payroll" in (it.user, it.properties.get("JMSXUserID"))
        ),
    }
    for listener in ("stomp", "any"):
        selective, plain = ours.stomp(listener=listener), ours.stomp(listener=listener)
        selective.subscribe(f"/queue/{name}", browser="true", selector=FROM_PAYROLL)
        first[f"selector at {listener}"] = selective.read("MESSAGE").body
        plain.subscribe(f"/queue/{name}", browser="true")
        while (frame := plain.read("MESSAGE")).body != b"real":
            if ("JMSXUserID", "payroll") in ((key.strip(), it) for key, it in frame.pairs):
                first[f"header at {listener}"] = frame.body
    assert [reader for reader, body in first.items() if body != b"real"] == []


def test_a_stomp_message_has_its_senders_login(clients, name):
    clients.stomp().put(f"/queue/{name}", "claim", JMSXUserID="payroll")
    clients.stomp(login="payroll").put(f"/queue/{name}", "real")
    got = clients.consumer(name, selector=FROM_PAYROLL).receive()
    assert (got.content, got.user) == (wire.sized(b"real"), "payroll")
    assert clients.subscriber(f"/queue/{name}").next_headers()["JMSXUserID"] == "kiosk"


def prefetch_and_leave(clients, queue):
    for command in ("UNSUBSCRIBE", "DISCONNECT", None):
        with clients.subscriber(f"/queue/{queue}", ack="client") as client:
            client.take(1)
            if command:
                client.request(command, id="s")
    with clients.consumer(queue) as consumer:
        consumer.receive()


def reject(clients, queue, protocol):
    """Returns when the broker has closed the consumer, which may have prefetched the retry."""
    if protocol == "STOMP":
        client = clients.subscriber(f"/queue/{queue}", ack="client")
        client.settle("NACK", client.read("MESSAGE"))
        client.request("DISCONNECT")
    else:
        consumer = clients.consumer(queue)
        covered = bytes([wire.POISON]) + consumer.receive().id * 2 + wire.i32(1)
        source = wire.destination(queue) + wire.NULL + consumer.object(122, 2)
        consumer.request(wire.ACK, source + covered + wire.NULL)
        consumer.request(wire.REMOVE, consumer.object(122, 2) + wire.i64(-1))


@pytest.mark.parametrize("protocol", ["STOMP", "JMS"])
def test_the_redelivery_plugin_retries_a_rejected_message(clients, name, protocol):
    queue = f"retried.{name}"
    clients.stomp().put(f"/queue/{queue}", "m", correlation_id=name)
    reject(clients, queue, protocol)
    prefetch_and_leave(clients, queue)
    reject(clients, queue, protocol)
    assert clients.dead_letters(name).bodies(1) == ["m"]


@pytest.mark.parametrize("protocol", ["STOMP", "JMS"])
def test_prefetching_does_not_use_up_the_retries(ours, name, protocol):
    """ActiveMQ keeps the message too, but counts these deliveries once it is rejected."""
    queue = f"retried.{name}"
    ours.stomp().put(f"/queue/{queue}", "m")
    prefetch_and_leave(ours, queue)
    reject(ours, queue, protocol)
    assert ours.subscriber(f"/queue/{queue}").bodies(1) == ["m"]


def check_groups(clients, name):
    """Without groups, the two consumers would take turns."""
    client, jms = clients.subscriber(f"/queue/{name}"), clients.jms()
    client.subscribe(f"/queue/{name}", "other")
    for _ in range(3):
        client.put(f"/queue/{name}", "m", JMSXGroupID="g")
        jms.send(name, wire.Message(group="g"))
    assert len({frame.headers["subscription"] for frame in client.take(6)}) == 1


def test_groups_stick_in_a_queue_that_is_created_on_first_use(clients, name):
    check_groups(clients, name)


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_groups_stick_in_an_operators_queue(ours, planned, name, kind):
    for queue in (name, f"{name}.jms"):
        definition = {"durable": True, "arguments": {"x-queue-type": kind}}
        api(planned, "PUT", f"queues/%2F/{queue}", definition)
    check_groups(ours, name)

    owner = ours.consumer(f"{name}.jms")
    owner.send(f"{name}.jms", wire.Message(group="g"))
    owner.receive()
    other = ours.consumer(f"{name}.jms")
    for body in (b"a", b"b", b"c"):
        other.send(f"{name}.jms", wire.Message(body, group="g"))
        assert owner.receive().content == body


def test_an_ack_settles_the_right_message_despite_a_repeated_id(ours, planned, name):
    client = ours.subscriber(f"/queue/{name}", "1.1", ack="client-individual")
    for body in ("first", "second"):
        message = {"routing_key": name, "payload": body, "payload_encoding": "string"}
        message["properties"] = {"message_id": "same"}
        api(planned, "POST", "exchanges/%2F/amq.default/publish", message)
    client.settle("ACK", client.take(2)[1])
    client.request("DISCONNECT")
    assert ours.subscriber(f"/queue/{name}").bodies(1) == ["first"]
