"""The kinds of state that both earlier releases store.

Each function stores one kind under `name`, and returns a function that reads it back. The reader
asserts what must be there, and returns what clients saw. Connections on `site.kept_open` are open
when the broker stops.
"""

import datetime
import decimal
import struct
import time

import pika
import pytest

import mqttclient
import rawmqtt
from rawstomp import Stomp

HOUR_MS = 3_600_000
PROPERTIES = {
    "content_type": "text/plain",
    "content_encoding": "identity",
    "priority": 3,
    "correlation_id": "c",
    "reply_to": "replies",
    "expiration": str(HOUR_MS),
    "message_id": "m",
    "timestamp": 1_700_000_000,
    "type": "t",
    "user_id": "guest",
    "app_id": "a",
    "headers": {
        "text": "größe",
        "int": -5,
        "long": 1 << 40,
        "bool": True,
        "bytes": b"\0\xff",
        "none": None,
        "decimal": decimal.Decimal("1.50"),
        "list": [1, "two"],
        "table": {"a": 1},
        "time": datetime.datetime(2024, 1, 2, tzinfo=datetime.UTC),
    },
}


def seen(messages):
    return [
        {
            "body": each.body,
            "exchange": each.method.exchange,
            "key": each.method.routing_key,
            "properties": vars(each.properties),
        }
        for each in messages
    ]


def connect(site, user, vhost):
    login = pika.PlainCredentials(user, user)
    return pika.BlockingConnection(pika.ConnectionParameters(*site.amqp, vhost, login))


def users_and_permissions(site, name):
    site.api(
        "PUT", f"vhosts/{name}", {"description": "d", "tags": "a,b", "default_queue_type": "quorum"}
    )
    site.api("PUT", f"users/{name}", {"password": name, "tags": "management"})
    site.api(
        "PUT", f"permissions/{name}/{name}", {"configure": "^own", "write": ".*", "read": "^own"}
    )
    site.api(
        "PUT",
        f"topic-permissions/{name}/{name}",
        {"exchange": "amq.topic", "write": "^own", "read": ""},
    )
    site.api("PUT", f"user-limits/{name}/max-channels", {"value": 9})
    site.api("PUT", f"vhost-limits/{name}/max-queues", {"value": 1})
    site.api(
        "PUT", f"users/{name}-deleted", {"password": f"{name}-deleted", "tags": "administrator"}
    )
    site.api("DELETE", f"users/{name}-deleted")

    def read():
        assert site.ask("GET", "users", user=name)[0] in (401, 403)
        assert site.ask("GET", "whoami", user=f"{name}-deleted")[0] == 401
        with pytest.raises(pika.exceptions.AMQPConnectionError):
            connect(site, name, "/")
        with connect(site, name, name) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="403"):
                connection.channel().queue_declare("other", durable=True)
            channel.queue_declare("own", durable=True)
            channel.basic_publish("amq.topic", "own", b"")
            with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="403"):
                channel.basic_publish("amq.topic", "other", b"")
            with pytest.raises(pika.exceptions.AMQPError, match="limit"):
                connection.channel().queue_declare("own2", durable=True)
        return site.ask("GET", "whoami", user=name)

    return read


def policies(site, name):
    definition = {
        "max-length": 5,
        "dead-letter-exchange": "",
        "dead-letter-routing-key": f"{name}-dead",
    }
    site.api(
        "PUT",
        f"policies/%2F/{name}",
        {"pattern": f"^{name}$", "definition": definition, "priority": 2},
    )
    site.api(
        "PUT",
        f"operator-policies/%2F/{name}",
        {"pattern": f"^{name}$", "definition": {"max-length": 2}},
    )
    site.declare(f"{name}-dead")
    site.fill(name, [b"1", b"2", b"3"])

    def read():
        site.publish(name, [b"4"])
        first, second = site.take(f"{name}-dead", 2)
        assert (first.body, second.body, site.bodies(name, 2)) == (b"1", b"2", [b"3", b"4"])
        return seen([first])

    return read


def exchanges_and_bindings(site, name):
    kinds = {
        "direct": ("a.b", {}),
        "fanout": ("", {}),
        "topic": ("a.*", {}),
        "headers": ("", {"x-match": "any", "h": 1}),
        "x-consistent-hash": ("2", {}),
    }
    with site.channel() as channel:
        channel.exchange_declare(name, "fanout", durable=True)
        for kind, (key, arguments) in kinds.items():
            each = f"{name}-{kind}"
            channel.exchange_declare(each, kind, durable=True, internal=True)
            channel.exchange_bind(each, name)
            channel.queue_declare(each, durable=True)
            channel.queue_bind(each, each, key, arguments)
        channel.exchange_declare(
            f"{name}-front", "direct", durable=True, arguments={"alternate-exchange": name}
        )
        channel.queue_bind(f"{name}-direct", f"{name}-direct", "removed")
        channel.queue_unbind(f"{name}-direct", f"{name}-direct", "removed")

    def read():
        site.publish("a.b", [b"all"], f"{name}-front", headers={"h": 1})
        site.publish("removed", [b"some"], f"{name}-front")
        got = {kind: site.bodies(f"{name}-{kind}", 1) for kind in kinds}
        assert got == {
            kind: [b"all", b"some"][: 1 + (kind in ("fanout", "x-consistent-hash"))]
            for kind in kinds
        }
        return got

    return read


def messages_and_priorities(site, name):
    site.declare(
        name, x_max_priority=5, x_message_ttl=HOUR_MS, x_expires=HOUR_MS, x_max_length_bytes=1 << 30
    )
    bodies = [b"", bytes(range(256)) * 2000]
    site.publish(name, [b"low"], priority=0)
    site.publish(name, bodies, **PROPERTIES)

    def read():
        got = site.take(name, 3)
        assert [each.body for each in got] == [*bodies, b"low"]
        assert vars(got[0].properties).items() >= PROPERTIES.items()
        return seen(got)

    return read


def unacknowledged_messages(site, name):
    site.declare(name, x_queue_type="quorum", x_delivery_limit=10)
    site.publish(name, [b"acknowledged", b"returned", b"held", b"waiting"])
    connection = connect(site, "guest", "/")
    site.kept_open.append(connection._impl._transport._sock)
    channel = connection.channel()
    tags = [channel.basic_get(name)[0].delivery_tag for _ in range(3)]
    channel.tx_select()
    channel.basic_ack(tags[0])
    channel.basic_nack(tags[1])
    channel.tx_commit()
    channel.basic_publish("", name, b"not committed", pika.BasicProperties(delivery_mode=2))

    def read():
        got = site.take(name, 3)
        assert [each.body for each in got] == [b"returned", b"held", b"waiting"]
        assert got[0].method.redelivered and got[1].method.redelivered
        return seen(got)

    return read


def deduplication(site, name):
    site.declare(name, x_message_deduplication=True)
    with site.channel() as channel:
        channel.exchange_declare(
            name, "x-message-deduplication", durable=True, arguments={"x-cache-size": 10}
        )
    site.bind(f"{name}-bound", name, "")

    def send(body, key):
        for exchange in ("", name):
            site.publish(name, [body], exchange, headers={"x-deduplication-header": key})

    send(b"first", "a")

    def read():
        send(b"again", "a")
        send(b"second", "b")
        got = [site.bodies(queue, 2) for queue in (name, f"{name}-bound")]
        assert got == [[b"first", b"second"]] * 2
        return got

    return read


def delayed_messages(site, name):
    delay_ms = 15_000
    with site.channel() as channel:
        channel.exchange_declare(
            name, "x-delayed-message", durable=True, arguments={"x-delayed-type": "direct"}
        )
    site.bind(name, name, "k")
    sent_at = time.monotonic()
    for delay in (HOUR_MS, delay_ms):
        site.publish("k", [b"exchange %d" % delay], name, headers={"x-delay": delay})
        with Stomp(site.ports["stomp"]) as stomp:
            headers = f"destination:/queue/{name}\npersistent:true\nAMQ_SCHEDULED_DELAY:{delay}\nreceipt:r"
            stomp.write(f"SEND\n{headers}\n\nstomp {delay}\0".encode())
            stomp.read("RECEIPT")

    def read():
        got = sorted(site.take(name, 2), key=lambda each: each.body)
        assert [each.body for each in got] == [b"exchange %d" % delay_ms, b"stomp %d" % delay_ms]
        assert time.monotonic() - sent_at > delay_ms / 1000 - 1
        return seen(got)

    return read


def retained_messages(site, name):
    with mqttclient.Client(site.ports["mqtt"]) as client:
        for topic, payload in (("a", b"replaced"), ("a", b"kept"), ("b", b"deleted"), ("b", b"")):
            client.publish(
                f"{name}/{topic}", payload, retain=True, ContentType="t", UserProperty=("k", "v")
            )

    def read():
        with mqttclient.Client(site.ports["mqtt"]) as client:
            client.subscribe(f"{name}/#")
            got = client.receive()
            assert (got.topic, got.payload, got.retain) == (f"{name}/a", b"kept", True)
            assert client.receives_nothing()
        return got.properties.json()

    return read


def mqtt_qos_2_in_flight(site, name):
    """No library stops halfway through these handshakes, so this uses the raw client."""

    def session(role):
        return rawmqtt.Mqtt(site.ports["mqtt"], client_id=f"{name}-{role}", lasts_s=3600)

    def publish(client, is_duplicate):
        body = rawmqtt.text(name) + b"\0\7\0unreleased"
        client.write(rawmqtt.packet(rawmqtt.PUBLISH, 0b100 | is_duplicate << 3, body))
        client.answer(rawmqtt.PUBREC)

    subscriber, publisher = session("subscriber"), session("publisher")
    site.kept_open += [subscriber.socket, publisher.socket]
    assert subscriber.subscribe(name, 2) == 2
    for payload in (b"released", b"unacknowledged"):
        publisher.publish(name, payload, 2)
    released, unacknowledged = subscriber.receive(), subscriber.receive()
    subscriber.write(rawmqtt.packet(rawmqtt.PUBREC, 0, struct.pack(">H", released.id)))
    subscriber.answer(rawmqtt.PUBREL)
    publish(publisher, is_duplicate=False)

    def read():
        with session("subscriber") as subscriber, session("publisher") as publisher:
            assert subscriber.connack[0] == publisher.connack[0] == 1
            publish(publisher, is_duplicate=True)
            publisher.write(rawmqtt.packet(rawmqtt.PUBREL, 2, b"\0\7"))
            assert publisher.answer(rawmqtt.PUBCOMP).body.rstrip(b"\0") == b"\0\7"
            publisher.publish(name, b"new", 2)
            assert subscriber.answer(rawmqtt.PUBREL).id == released.id
            got = [subscriber.receive() for _ in range(3)]
            assert got[0] == unacknowledged._replace(dup=True)
            assert [each.payload for each in got[1:]] == [b"unreleased", b"new"]
            assert subscriber.receives_nothing()
        return [(each.topic, each.qos) for each in got]

    return read


def mqtt_offline_sessions(site, name):
    sessions = {
        "v3": (mqttclient.V3, f"{name}/#"),
        "v5": (mqttclient.V5, f"{name}/+"),
        "shared": (mqttclient.V5, f"$share/g/{name}/t"),
    }

    def session(role):
        return mqttclient.Client(
            site.ports["mqtt"], sessions[role][0], client_id=name + role, lasts_s=3600
        )

    def publish(payload):
        with mqttclient.Client(site.ports["mqtt"]) as client:
            client.publish(f"{name}/t", payload, CorrelationData=b"\0c", ResponseTopic="r/t")

    for role, (_, topic) in sessions.items():
        with session(role) as client:
            client.subscribe(topic)
    publish(b"before")

    def read():
        publish(b"after")
        view = {}
        for role in sessions:
            with session(role) as client:
                got = [client.receive(), client.receive()]
                assert client.session_present and [each.payload for each in got] == [
                    b"before",
                    b"after",
                ]
                view[role] = [
                    (each.topic, each.qos, each.properties and each.properties.json())
                    for each in got
                ]
        return view

    return read


def stomp_durable_subscription(site, name):
    def subscribe():
        stomp = Stomp(site.ports["stomp"], client_id=name)
        stomp.subscribe(f"/topic/{name}", activemq__subscriptionName="s", selector="wanted = 'yes'")
        return stomp

    def send(body):
        with Stomp(site.ports["stomp"]) as stomp:
            for wanted in ("no", "yes"):
                stomp.request(
                    "SEND", body, destination=f"/topic/{name}", persistent="true", wanted=wanted
                )

    with subscribe() as stomp:
        stomp.request("DISCONNECT")
    send(b"before")

    def read():
        send(b"after")
        with subscribe() as stomp:
            got = [stomp.read("MESSAGE"), stomp.read("MESSAGE")]
            assert stomp.reads_nothing()
        assert [(each.body, each.headers["wanted"]) for each in got] == [
            (b"before", "yes"),
            (b"after", "yes"),
        ]
        # The id belongs to the connection.
        return got[0].headers | {"message-id": None}

    return read


KINDS = [
    users_and_permissions,
    policies,
    exchanges_and_bindings,
    messages_and_priorities,
    unacknowledged_messages,
    deduplication,
    retained_messages,
    mqtt_qos_2_in_flight,
    mqtt_offline_sessions,
    stomp_durable_subscription,
    delayed_messages,
]
