"""A transaction that does not fit into memory fails as a whole, and raises no alarm."""

import pika
import pytest

import rawamqp10
import rawopenwire as wire
from broker import Broker
from helpers import get_all
from rawstomp import Stomp

BODY = b"x" * 500_000
# More than the memory limit.
COUNT = 500
REASON = "commit more often"

pytestmark = [pytest.mark.heavy, pytest.mark.timeout(120)]


def connect(broker):
    return pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp))


def amqp091(broker):
    with connect(broker) as connection, pytest.raises(pika.exceptions.AMQPError, match=REASON):
        channel = connection.channel()
        channel.tx_select()
        for _ in range(COUNT):
            channel.basic_publish("", "q", BODY)
            channel.queue_declare("q", passive=True)


def amqp10(broker):
    with rawamqp10.connect(broker.ports["amqp"]) as client:
        sender, txn = client.sender("/queues/q"), client.declare()
        with pytest.raises(rawamqp10.Refused, match=REASON):
            for _ in range(COUNT):
                client.send(sender, BODY.decode(), txn=txn)
        with pytest.raises(rawamqp10.Refused, match="rollback"):
            client.discharge(txn)


def stomp(broker):
    with Stomp(broker.ports["stomp"]) as client:
        client.request("BEGIN", transaction="t")
        with pytest.raises(AssertionError, match=REASON):
            for _ in range(COUNT):
                client.request("SEND", BODY, destination="/amq/queue/q", transaction="t")


def openwire(broker, xid=None):
    with wire.OpenWire(broker.ports["any"]).login() as client:
        transaction = xid or client.local()
        client.transact(transaction, wire.BEGIN)
        with pytest.raises(wire.Refused, match=REASON):
            for _ in range(COUNT):
                client.send("q", wire.Message(BODY), transaction)
        with pytest.raises(wire.Refused):
            for step in (wire.END, wire.PREPARE) if xid else (wire.COMMIT,):
                client.transact(transaction, step)


def xa(broker):
    openwire(broker, wire.xid("large"))


@pytest.mark.parametrize("overflow", [amqp091, amqp10, stomp, openwire, xa])
def test_only_the_large_transaction_fails(tmp_path, overflow):
    with Broker(tmp_path, {"alarms.memory": "200 MiB"}) as broker, connect(broker) as other:
        channel = other.channel()
        channel.queue_declare("q", durable=True)
        channel.tx_select()
        channel.basic_publish("", "q", b"before")
        overflow(broker)
        assert not broker.get_json("/health/ready").get("alarms")
        channel.basic_publish("", "q", b"after")
        channel.tx_commit()
        assert get_all(other.channel(), "q") == [b"before", b"after"]
