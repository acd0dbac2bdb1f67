"""The kinds of state that every release stores."""

import datetime
import decimal
import struct

import pika
import pytest

import backlog
import mqttclient
import rawmqtt
from rawstomp import Stomp
from state import HOUR_MS, State, seen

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


class UsersAndPermissions(State):
    def store(self):
        self.site.api(
            "PUT",
            f"vhosts/{self.name}",
            {"description": "d", "tags": "a,b", "default_queue_type": "quorum"},
        )
        self.site.api("PUT", f"users/{self.name}", {"password": self.name, "tags": "management"})
        self.site.api(
            "PUT",
            f"permissions/{self.name}/{self.name}",
            {"configure": "^own", "write": ".*", "read": "^own"},
        )
        self.site.api(
            "PUT",
            f"topic-permissions/{self.name}/{self.name}",
            {"exchange": "amq.topic", "write": "^own", "read": ""},
        )
        self.site.api("PUT", f"user-limits/{self.name}/max-channels", {"value": 9})
        self.site.api("PUT", f"vhost-limits/{self.name}/max-queues", {"value": 1})
        self.site.api(
            "PUT",
            f"users/{self.name}-deleted",
            {"password": f"{self.name}-deleted", "tags": "administrator"},
        )
        self.site.api("DELETE", f"users/{self.name}-deleted")

    def read(self):
        assert self.site.ask("GET", "users", user=self.name)[0] in (401, 403)
        assert self.site.ask("GET", "whoami", user=f"{self.name}-deleted")[0] == 401
        with pytest.raises(pika.exceptions.AMQPConnectionError):
            self.site.connect(self.name, "/")
        with self.site.connect(self.name, self.name) as connection:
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
        return self.site.ask("GET", "whoami", user=self.name)


class Policies(State):
    def store(self):
        definition = {
            "max-length": 5,
            "dead-letter-exchange": "",
            "dead-letter-routing-key": f"{self.name}-dead",
        }
        self.site.api(
            "PUT",
            f"policies/%2F/{self.name}",
            {"pattern": f"^{self.name}$", "definition": definition, "priority": 2},
        )
        self.site.api(
            "PUT",
            f"operator-policies/%2F/{self.name}",
            {"pattern": f"^{self.name}$", "definition": {"max-length": 2}},
        )
        self.site.declare(f"{self.name}-dead")
        self.site.fill(self.name, [b"1", b"2", b"3"])

    def read(self):
        self.site.publish(self.name, [b"4"])
        first, second = self.site.take(f"{self.name}-dead", 2)
        assert (first.body, second.body, self.site.bodies(self.name, 2)) == (
            b"1",
            b"2",
            [b"3", b"4"],
        )
        return seen([first])


class ExchangesAndBindings(State):
    BINDINGS = (
        ("direct", "a.b", {}),
        ("fanout", "", {}),
        ("topic", "a.*", {}),
        ("headers", "", {"x-match": "any", "h": 1}),
        ("x-consistent-hash", "2", {}),
    )

    def store(self):
        name = self.name
        with self.site.channel() as channel:
            channel.exchange_declare(name, "fanout", durable=True)
            for kind, key, arguments in self.BINDINGS:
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

    def read(self):
        self.site.publish("a.b", [b"all"], f"{self.name}-front", headers={"h": 1})
        self.site.publish("removed", [b"some"], f"{self.name}-front")
        for kind, _, _ in self.BINDINGS:
            expected = [b"all", b"some"] if kind in ("fanout", "x-consistent-hash") else [b"all"]
            assert self.site.bodies(f"{self.name}-{kind}", len(expected)) == expected


class MessagesAndPriorities(State):
    BODIES = (b"", bytes(range(256)) * 4)

    def store(self):
        self.site.declare(
            self.name,
            x_max_priority=5,
            x_message_ttl=HOUR_MS,
            x_expires=HOUR_MS,
            x_max_length_bytes=1 << 30,
        )
        self.site.publish(self.name, [b"low"], priority=0)
        self.site.publish(self.name, self.BODIES, **PROPERTIES)

    def read(self):
        got = self.site.take(self.name, 3)
        assert [each.body for each in got] == [*self.BODIES, b"low"]
        assert vars(got[0].properties).items() >= PROPERTIES.items()
        return seen(got)


class UnacknowledgedMessages(State):
    def store(self):
        self.site.declare(self.name, x_queue_type="quorum", x_delivery_limit=10)
        self.site.publish(self.name, [b"acknowledged", b"returned", b"held", b"waiting"])
        connection = self.site.connect()
        self.site.kept_open.append(connection._impl._transport._sock)
        channel = connection.channel()
        tags = [channel.basic_get(self.name)[0].delivery_tag for _ in range(3)]
        channel.tx_select()
        channel.basic_ack(tags[0])
        channel.basic_nack(tags[1])
        channel.tx_commit()
        channel.basic_publish(
            "", self.name, b"not committed", pika.BasicProperties(delivery_mode=2)
        )

    def read(self):
        got = self.site.take(self.name, 3)
        assert [each.body for each in got] == [b"returned", b"held", b"waiting"]
        assert got[0].method.redelivered and got[1].method.redelivered
        return seen(got)


class Deduplication(State):
    def send(self, body, key):
        for exchange in ("", self.name):
            self.site.publish(self.name, [body], exchange, headers={"x-deduplication-header": key})

    def store(self):
        self.site.declare(self.name, x_message_deduplication=True)
        with self.site.channel() as channel:
            channel.exchange_declare(
                self.name, "x-message-deduplication", durable=True, arguments={"x-cache-size": 10}
            )
        self.site.bind(f"{self.name}-bound", self.name, "")
        self.send(b"first", "a")

    def read(self):
        self.send(b"again", "a")
        self.send(b"second", "b")
        for queue in (self.name, f"{self.name}-bound"):
            assert self.site.bodies(queue, 2) == [b"first", b"second"]


class DelayedMessages(State):
    def store(self):
        name = self.name
        with self.site.channel() as channel:
            channel.exchange_declare(
                name, "x-delayed-message", durable=True, arguments={"x-delayed-type": "direct"}
            )
        self.site.bind(name, name, "k")
        for hours in (24, 1):
            delay = hours * HOUR_MS
            self.site.publish("k", [b"exchange %d" % hours], name, headers={"x-delay": delay})
            with Stomp(self.site.ports["stomp"]) as stomp:
                headers = f"destination:/queue/{name}\npersistent:true\nAMQ_SCHEDULED_DELAY:{delay}"
                stomp.write(f"SEND\n{headers}\nreceipt:r\n\nstomp {hours}\0".encode())
                stomp.read("RECEIPT")

    def read(self):
        assert self.site.count(self.name) == 0

    def read_later(self):
        assert sorted(self.site.bodies(self.name, 2)) == [b"exchange 1", b"stomp 1"]


class RetainedMessages(State):
    def store(self):
        with mqttclient.Client(self.site.ports["mqtt"]) as client:
            for topic, payload in (
                ("a", b"replaced"),
                ("a", b"kept"),
                ("b", b"deleted"),
                ("b", b""),
            ):
                client.publish(
                    f"{self.name}/{topic}",
                    payload,
                    retain=True,
                    ContentType="t",
                    UserProperty=("k", "v"),
                )

    def read(self):
        with mqttclient.Client(self.site.ports["mqtt"]) as client:
            client.subscribe(f"{self.name}/#")
            got = client.receive()
            assert (got.topic, got.payload, got.retain) == (f"{self.name}/a", b"kept", True)
            assert client.receives_nothing()
        return got.properties.json()


class MqttQos2InFlight(State):
    """No library stops halfway through these handshakes, so this uses the raw client."""

    def session(self, role):
        return rawmqtt.Mqtt(self.site.ports["mqtt"], client_id=f"{self.name}-{role}", lasts_s=3600)

    def publish(self, client, is_duplicate):
        body = rawmqtt.text(self.name) + b"\0\7\0unreleased"
        client.write(rawmqtt.packet(rawmqtt.PUBLISH, 0b100 | is_duplicate << 3, body))
        client.answer(rawmqtt.PUBREC)

    def store(self):
        subscriber, publisher = self.session("subscriber"), self.session("publisher")
        self.site.kept_open += [subscriber.socket, publisher.socket]
        assert subscriber.subscribe(self.name, 2) == 2
        for payload in (b"released", b"unacknowledged"):
            publisher.publish(self.name, payload, 2)
        released, unacknowledged = subscriber.receive(), subscriber.receive()
        subscriber.write(rawmqtt.packet(rawmqtt.PUBREC, 0, struct.pack(">H", released.id)))
        subscriber.answer(rawmqtt.PUBREL)
        self.publish(publisher, is_duplicate=False)
        return {"released": released.id, "unacknowledged": unacknowledged.id}

    def read(self):
        with self.session("subscriber") as subscriber, self.session("publisher") as publisher:
            assert subscriber.connack[0] == publisher.connack[0] == 1
            self.publish(publisher, is_duplicate=True)
            publisher.write(rawmqtt.packet(rawmqtt.PUBREL, 2, b"\0\7"))
            assert publisher.answer(rawmqtt.PUBCOMP).body.rstrip(b"\0") == b"\0\7"
            publisher.publish(self.name, b"new", 2)
            assert subscriber.answer(rawmqtt.PUBREL).id == self.notes["released"]
            got = [subscriber.receive() for _ in range(3)]
            assert (got[0].id, got[0].dup) == (self.notes["unacknowledged"], True)
            assert [each.payload for each in got] == [b"unacknowledged", b"unreleased", b"new"]
            assert subscriber.receives_nothing()
        return [(each.topic, each.qos) for each in got]


class MqttOfflineSessions(State):
    SESSIONS = (
        ("v3", mqttclient.V3, "{}/#"),
        ("v5", mqttclient.V5, "{}/+"),
        ("shared", mqttclient.V5, "$share/g/{}/t"),
    )

    def session(self, role, version):
        port = self.site.ports["mqtt"]
        return mqttclient.Client(port, version, client_id=self.name + role, lasts_s=3600)

    def publish(self, payload):
        with mqttclient.Client(self.site.ports["mqtt"]) as client:
            client.publish(f"{self.name}/t", payload, CorrelationData=b"\0c", ResponseTopic="r/t")

    def store(self):
        for role, version, topic in self.SESSIONS:
            with self.session(role, version) as client:
                client.subscribe(topic.format(self.name))
        self.publish(b"before")

    def read(self):
        self.publish(b"after")
        view = {}
        for role, version, _ in self.SESSIONS:
            with self.session(role, version) as client:
                assert client.session_present
                got = [client.receive(), client.receive()]
            assert [each.payload for each in got] == [b"before", b"after"]
            view[role] = [
                (each.topic, each.qos, each.properties and each.properties.json()) for each in got
            ]
        return view


class StompDurableSubscription(State):
    def subscribe(self):
        stomp = Stomp(self.site.ports["stomp"], client_id=self.name)
        options = {"activemq__subscriptionName": "s", "selector": "wanted = 'yes'"}
        stomp.subscribe(f"/topic/{self.name}", **options)
        return stomp

    def send(self, body):
        topic = f"/topic/{self.name}"
        with Stomp(self.site.ports["stomp"]) as stomp:
            for wanted in ("no", "yes"):
                stomp.request("SEND", body, destination=topic, persistent="true", wanted=wanted)

    def store(self):
        with self.subscribe() as stomp:
            stomp.request("DISCONNECT")
        self.send(b"before")

    def read(self):
        self.send(b"after")
        with self.subscribe() as stomp:
            got = [stomp.read("MESSAGE"), stomp.read("MESSAGE")]
            assert stomp.reads_nothing()
        assert [each.body for each in got] == [b"before", b"after"]
        # The id belongs to the connection.
        return got[0].headers | {"message-id": None}


class Backlog(State):
    """Partly consumed. A checkpoint moves it to page files."""

    CONSUMED = 100

    @staticmethod
    def bodies(count):
        return [b"%d " % n * (n % 200) for n in range(count)]

    def store(self, count=2000):
        self.site.fill(self.name, self.bodies(count))
        assert backlog.take(self.site, self.CONSUMED, self.name) == self.bodies(self.CONSUMED)
        return count

    def read(self):
        left = self.bodies(self.notes)[self.CONSUMED :]
        assert self.site.bodies(self.name, len(left)) == left


KINDS = [
    UsersAndPermissions,
    Policies,
    ExchangesAndBindings,
    MessagesAndPriorities,
    UnacknowledgedMessages,
    Deduplication,
    RetainedMessages,
    MqttQos2InFlight,
    MqttOfflineSessions,
    StompDurableSubscription,
    DelayedMessages,
]
