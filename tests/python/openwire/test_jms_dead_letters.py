"""ActiveMQ's dead letters, delays and delivery counts over AMQP 1.0, STOMP and raw OpenWire.

tests/clients/java/DeadLetters.java has the cases for the Java client.
"""

import time

import pytest
from proton import Message, byte, symbol

import rawopenwire as wire
from cluster import Cluster
from helpers import eventually
from rawamqp10 import connect, make
from rawstomp import Stomp
from test_discards import expect
from test_mqtt import api, permit

DLQ = "ActiveMQ.DLQ"
QPID = {"product": "QpidJMS"}
UNDELIVERABLE = {"failed": True, "undeliverable": True}


def now_ms():
    return int(time.time() * 1000)


def dead_letters(broker):
    with connect(broker.ports["amqp"]) as client:
        return client.bodies(client.receiver(DLQ))


def give_up(client, address, body, outcome, durable=True, **fields):
    client.put(address, Message(body, durable=durable))
    link = client.receiver(address, 1)
    client.settle(client.receive(link), outcome, **fields)
    client.detach(link)


def poison(broker, queue, message, user="guest"):
    with wire.OpenWire(broker.ports["any"]).login() as sender:
        sender.send(queue, message)
    with wire.OpenWire(broker.ports["any"]).login(user) as client:
        client.consume(queue)
        client.ack(client.receive(), wire.POISON)


def test_amqp10_outcomes_follow_the_form_of_the_address(own_isthmus):
    with connect(own_isthmus.ports["amqp"]) as client:
        give_up(client, "queue://q", "rejected", "rejected")
        give_up(client, "q", "undeliverable", "modified", **UNDELIVERABLE)
        give_up(client, "q", "in a transaction", "rejected", txn=(txn := client.declare()))
        client.discharge(txn)
        give_up(client, "q", "transient", "rejected", durable=False)
        give_up(client, "/queues/q", "as in RabbitMQ", "rejected")
    expect(own_isthmus, rejected=2)
    eventually(lambda: DLQ in [queue["name"] for queue in api(own_isthmus, "GET", "queues")[1]])
    own_isthmus.kill()
    assert dead_letters(own_isthmus.start()) == ["rejected", "undeliverable", "in a transaction"]


def test_expiry_follows_the_publisher(own_isthmus):
    api(own_isthmus, "PUT", "queues/%2F/declared", {"durable": True})
    brief = {"durable": True, "ttl": 0.001}
    with Stomp(own_isthmus.ports["stomp"]) as stomp:
        for header in ("expires", "expiration"):
            headers = {"destination": "/queue/q", "persistent": "true", header: 1}
            stomp.request("SEND", header.encode(), **headers)
    with connect(own_isthmus.ports["amqp"], properties=QPID) as client:
        client.put("q", Message("created by use", **brief))
        jms = Message("JMS", annotations={"x-opt-jms-msg-type": byte(5)}, **brief)
        client.put("/queues/declared", jms, Message("as in RabbitMQ", **brief))
        expect(own_isthmus, expired=2)
        dead = [each.message for each in client.drain(client.receiver(DLQ))]
    assert [each.body for each in dead] == ["expires", "created by use", "JMS"]
    for each in dead:
        assert (each.ttl, each.expiry_time) == (0, 0)
        assert each.properties["originalExpiration"] == pytest.approx(now_ms(), abs=60_000)


def test_poison_survives_a_missing_dead_letter_target(own_isthmus):
    for queue, exchange in [("no-queue", ""), ("no-exchange", "missing")]:
        definition = {"dead-letter-exchange": exchange, "dead-letter-routing-key": f"DLQ.{queue}"}
        policy = {"pattern": queue, "definition": definition}
        api(own_isthmus, "PUT", f"policies/%2F/{queue}", policy)
        poison(own_isthmus, queue, wire.Message(queue.encode()))
    assert dead_letters(own_isthmus) == [b"no-queue", b"no-exchange"]


def test_a_consumer_needs_no_permission_for_the_dead_letter_queue(own_isthmus):
    permit(own_isthmus, "reader", configure="^$", write="^$")
    poison(own_isthmus, "q", wire.Message(b"moved"), "reader")
    assert dead_letters(own_isthmus) == [b"moved"]


def test_a_delay_postpones_the_expiry_time(isthmus, name):
    at, delay = now_ms() // 1000 + 600, {"AMQ_SCHEDULED_DELAY": 250}
    with connect(isthmus.ports["amqp"]) as client:
        link = client.receiver(name, 2)
        for ttl, expected in [(600, at + 0.25), (0, at)]:
            client.put(name, Message("m", ttl=ttl, expiry_time=at, properties=delay))
            assert client.receive(link).message.expiry_time == expected
    with Stomp(isthmus.ports["stomp"]) as stomp:
        stomp.subscribe(f"/topic/{name}")
        headers = f"destination:/topic/{name}\nexpires:{at * 1000}\nAMQ_SCHEDULED_DELAY:250"
        stomp.write(f"SEND\n{headers}\n\n\0".encode())
        assert stomp.read("MESSAGE").headers["expires"] == str(at * 1000 + 250)


def test_a_message_that_is_due_during_an_outage_keeps_its_time_to_live(own_isthmus):
    sent, delay = now_ms(), {"AMQ_SCHEDULED_DELAY": 1500}
    with wire.OpenWire(own_isthmus.ports["any"]).login() as client:
        client.send("q", wire.Message(properties=delay, timestamp=sent, expiration=sent + 60_000))
        own_isthmus.kill()
    time.sleep(3)
    with wire.OpenWire(own_isthmus.start().ports["any"]).login() as client:
        client.consume("q")
        assert client.receive().expiration > sent + 62_000


@pytest.mark.parametrize("ending", ["detach", "end", "close", "error", "hang up"])
def test_prefetched_messages_fail_only_with_their_jms_client(isthmus, name, ending):
    with connect(isthmus.ports["amqp"], properties=QPID) as client:
        client.put(name, "failed", "prefetched")
        link = client.receiver(name, 2, default_outcome=make("modified", failed=True))
        first, _ = client.receive(link), client.receive(link)
        client.settle(first, "modified", failed=True)
        client.sync()
        if ending == "detach":
            client.detach(link)
        elif ending == "error":
            client.write("close", error=make("error", condition=symbol("amqp:internal-error")))
            client.read("close")
        elif ending != "hang up":
            client.write(ending)
            client.read(ending)
    with connect(isthmus.ports["amqp"], properties=QPID) as client:
        link = client.receiver(name, 2)
        got = [client.receive(link).message for _ in range(2)]
    counts = {each.body: each.delivery_count for each in got}
    assert counts == {"failed": 1, "prefetched": int(ending in ("error", "hang up"))}


def test_dead_letters_survive_a_failover(tmp_path):
    with Cluster(tmp_path) as cluster:
        for body in ("first", "second"):
            leader = cluster.leader()
            with connect(leader.ports["amqp"]) as client:
                give_up(client, "q", body, "rejected")
            cluster.kill(leader.number)
            cluster.leader()
            cluster.start_nodes()
        assert dead_letters(cluster.leader()) == ["first", "second"]
