"""Revoked permissions end open consumers, and accepted restrictions are enforced."""

import contextlib
import urllib.error

import pika
import pytest

import rawamqp10
import rawopenwire
from helpers import PATIENCE_S, channel_closes, connection_closes, eventually
from rawmqtt import DISCONNECT, PUBACK, PUBLISH, PUBREC, Mqtt, packet, text
from rawstomp import Stomp
from test_mqtt import api, permit, queues
from test_mqtt_shares import findings

REVOKED = "a permission has been revoked"


@pytest.fixture
def user(isthmus, name):
    """A user with all permissions, and a queue of the same name."""
    permit(isthmus, name)
    api(isthmus, "PUT", f"queues/%2F/{name}", {"durable": True})
    yield name
    api(isthmus, "DELETE", f"queues/%2F/{name}")
    api(isthmus, "DELETE", f"users/{name}")


def restrict(broker, user, exchange="amq.topic", write=".*", read=".*"):
    body = {"exchange": exchange, "write": write, "read": read}
    api(broker, "PUT", f"topic-permissions/%2F/{user}", body)


def pika_as(broker, user):
    credentials = pika.PlainCredentials(user, "secret")
    return pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp, credentials=credentials))


def mqtt_as(broker, user, version=5, **options):
    return Mqtt(broker.ports["mqtt"], version, user, user=user, password="secret", **options)


# Each of these opens a consumer, and expects its end once the body has run.

@contextlib.contextmanager
def amqp091(broker, user, kind):
    connection = pika_as(broker, user)
    channel, queue = connection.channel(), user
    if kind == "topic":
        queue = channel.queue_declare("", exclusive=True).method.queue
        channel.queue_bind(queue, "amq.topic", user)
    channel.basic_consume(queue, lambda *_: None)
    yield
    with connection_closes(320):
        connection.sleep(PATIENCE_S)


@contextlib.contextmanager
def amqp10(broker, user, kind):
    with rawamqp10.connect(broker.ports["amqp"], user, "secret") as client:
        link = client.receiver(f"{kind}://{user}")
        yield
        with pytest.raises(rawamqp10.Refused, match=REVOKED):
            client.receive(link)


@contextlib.contextmanager
def openwire(broker, user, kind):
    with rawopenwire.OpenWire(broker.ports["any"]).login(user) as client:
        source = f"{'queue' if kind == 'queue' else 'topic'}://{user}"
        client.consume(source, durable="d" if kind == "durable" else None)
        yield
        with pytest.raises(rawopenwire.Refused, match=REVOKED):
            client.receive()


@contextlib.contextmanager
def stomp(broker, user, kind):
    with Stomp(broker.ports["stomp"], login=user, passcode="secret") as client:
        options = {"durable": "true", "auto_delete": "false"} if kind == "durable" else {}
        client.subscribe(f"/{'queue' if kind == 'queue' else 'topic'}/{user}", **options)
        yield
        assert REVOKED in client.read("ERROR").body.decode()


@contextlib.contextmanager
def mqtt(broker, user, kind):
    with mqtt_as(broker, user) as client:
        assert client.subscribe(f"$share/g/{user}" if kind == "shared" else user) == 1
        yield
        assert client.read(DISCONNECT).body[0] == 0x87


QUEUES = [(consumer, "queue") for consumer in (amqp091, amqp10, openwire, stomp)]
TOPICS = [(consumer, "topic") for consumer in (amqp091, amqp10, openwire, stomp, mqtt)]
TOPICS += [(openwire, "durable"), (stomp, "durable"), (mqtt, "shared")]


@pytest.mark.parametrize(("consumer", "kind"), QUEUES + TOPICS)
def test_deleting_permissions_ends_consumers(isthmus, user, consumer, kind):
    with consumer(isthmus, user, kind):
        api(isthmus, "DELETE", f"permissions/%2F/{user}")


@pytest.mark.parametrize(("consumer", "kind"), TOPICS)
def test_a_topic_permission_ends_subscriptions(isthmus, user, consumer, kind):
    with consumer(isthmus, user, kind):
        restrict(isthmus, user, read="^other$")


def test_a_consumer_stays_while_allowed_and_its_messages_are_requeued(isthmus, user):
    api(isthmus, "POST", f"bindings/%2F/e/amq.topic/q/{user}", {"routing_key": user})
    port = isthmus.ports["stomp"]
    with Stomp(port, login=user, passcode="secret") as client, Stomp(port) as other:
        client.subscribe(f"/amq/queue/{user}", ack="client")
        permit(isthmus, user, configure="", write="", read=f"^{user}$")
        assert client.reads_nothing()
        other.request("SEND", b"held", destination=f"/topic/{user}")
        assert client.read("MESSAGE").body == b"held"
        permit(isthmus, user, read="")
        client.read("ERROR")
        other.subscribe(f"/amq/queue/{user}")
        assert other.read("MESSAGE").body == b"held"


def test_a_resumed_mqtt_session_gets_only_permitted_topics(own_isthmus):
    broker = own_isthmus

    def publish_and_resume(*topics):
        with Mqtt(broker.ports["mqtt"]) as publisher:
            for topic in topics:
                publisher.publish(topic, b"m")
        with mqtt_as(broker, "device", 4, lasts_s=600) as client:
            delivery = client.receive()
            client.settle(delivery)
            assert client.ping()
            assert client.receives_nothing()
            return delivery.topic

    permit(broker, "device")
    with mqtt_as(broker, "device", 4, lasts_s=600) as client:
        assert [client.subscribe(topic) for topic in ("secret", "open")] == [1, 1]
    restrict(broker, "device", read="^open$")
    broker.restart()
    assert publish_and_resume("secret", "open") == "open"
    assert publish_and_resume("secret", "open") == "open"
    restrict(broker, "device")
    broker.restart()
    with Mqtt(broker.ports["mqtt"]) as publisher:
        publisher.publish("secret", b"later")
    with mqtt_as(broker, "device", 4, lasts_s=600) as client:
        assert [client.receive().payload for _ in range(3)] == [b"m", b"m", b"later"]
    assert not findings(broker, "subscription_suspended")


@pytest.mark.parametrize("resubscribes", [False, True])
@pytest.mark.parametrize(("prefix", "qos"), [("", 0), ("", 1), ("$share/g/", 1)])
def test_a_suspended_mqtt_subscription_resumes_with_its_permission(isthmus, user, prefix, qos, resubscribes):
    with mqtt_as(isthmus, user, lasts_s=60) as client:
        assert client.subscribe(prefix + user, qos) == qos
        restrict(isthmus, user, read="^typo$")
        client.read(DISCONNECT)
    with Mqtt(isthmus.ports["mqtt"]) as publisher:
        publisher.publish(user, b"backlog")
        with mqtt_as(isthmus, user, lasts_s=60) as client:
            assert client.receives_nothing()
            if resubscribes:
                assert client.subscribe(prefix + user, qos) == 0x87
            eventually(lambda: f"Client {user} " in findings(isthmus, "subscription_suspended"))
            restrict(isthmus, user, read="^another typo$")
            assert client.receives_nothing(0.1)
            restrict(isthmus, user)
            eventually(lambda: publisher.publish(user, b"new") == 0 and not client.receives_nothing(0.1))
            assert client.receive().payload == (b"backlog" if qos else b"new")
    mqtt_as(isthmus, user).disconnect()


@pytest.mark.parametrize("prefix", ["", "$share/g/"])
def test_a_refused_mqtt_subscriber_is_reported_and_recovers_with_its_permission(isthmus, user, prefix):
    restrict(isthmus, user, read="^typo$")
    with mqtt_as(isthmus, user) as client, Mqtt(isthmus.ports["mqtt"], user=user, password="secret") as other:
        assert client.subscribe(prefix + user) == other.subscribe(prefix + user) == 0x87
        other.unsubscribe(prefix + user)
        eventually(lambda: f"Client {user} " in findings(isthmus, "subscription_suspended"))
        restrict(isthmus, user, read="^another typo$")
        assert client.receives_nothing(0.2)
        restrict(isthmus, user)
        if prefix:
            assert client.read(DISCONNECT).body[0] == 0x98
        else:
            eventually(lambda: other.publish(user, b"new") == 0 and not client.receives_nothing(0.1))
            assert client.receive().payload == b"new"
        assert other.ping()
        assert other.receives_nothing()
    with mqtt_as(isthmus, user) as client:
        assert client.subscribe(prefix + user) == 1


@pytest.mark.parametrize("qos", [1, 2])
def test_a_long_backlog_waits_for_its_permission_in_order(isthmus, user, qos):
    """Its messages alternate with permitted ones, in more ranges than other consumers may decline."""
    count = 5000 if qos == 1 else 50
    with mqtt_as(isthmus, user, lasts_s=60) as client:
        assert [client.subscribe(f"{user}/{level}", qos) for level in ("open", "secret")] == [qos] * 2
    restrict(isthmus, user, read="open$")
    with Mqtt(isthmus.ports["mqtt"]) as publisher:
        for first in range(0, count, 50):
            publisher.write(b"".join(
                packet(PUBLISH, qos << 1, text(f"{user}/{level}") + publisher.next_id() + b"\x00%d" % number)
                for number in range(first, first + 50) for level in ("secret", "open")))
            for _ in range(100):
                publisher.read(PUBACK if qos == 1 else PUBREC)

    def receives_all(client, level):
        for number in range(count):
            delivery = client.receive()
            assert delivery[:3] == (f"{user}/{level}", b"%d" % number, qos)
            client.settle(delivery)
        assert client.receives_nothing()

    with mqtt_as(isthmus, user, lasts_s=60) as client:
        receives_all(client, "open")
        # Asking for another QoS in vain does not end the subscription.
        assert client.subscribe(f"{user}/secret", 0) == 0x87
        restrict(isthmus, user)
        receives_all(client, "secret")
        restrict(isthmus, user, read="open$")
        client.read(DISCONNECT)
    mqtt_as(isthmus, user).disconnect()


@pytest.mark.parametrize("protocol", ["openwire", "stomp"])
def test_a_durable_subscription_outlasts_a_missing_permission(isthmus, user, protocol):
    def attach(stack):
        if protocol == "stomp":
            client = stack.enter_context(Stomp(isthmus.ports["stomp"], login=user, passcode="secret"))
            client.request("SUBSCRIBE", destination=f"/topic/{user}", id=user, durable="true",
                           **{"auto-delete": "false", "ack": "client"})
            return lambda: client.read("MESSAGE").body
        client = stack.enter_context(rawopenwire.OpenWire(isthmus.ports["any"]).login(user, user))
        client.consume(f"topic://{user}", durable="d")
        return lambda: client.receive().content

    with contextlib.ExitStack() as stack:
        attach(stack)
    with Mqtt(isthmus.ports["mqtt"]) as publisher:
        publisher.publish(user.replace(".", "/"), b"before")
        restrict(isthmus, user, read="^typo$")
        with contextlib.ExitStack() as stack, pytest.raises((rawopenwire.Refused, AssertionError), match="refused"):
            attach(stack)
        restrict(isthmus, user)
        publisher.publish(user.replace(".", "/"), b"after")
    with contextlib.ExitStack() as stack:
        receive = attach(stack)
        assert receive().endswith(b"before")
        assert receive().endswith(b"after")


def test_the_backlog_of_a_forbidden_mqtt_subscription_stays_withheld_after_unsubscribing(isthmus, user):
    with mqtt_as(isthmus, user, lasts_s=60) as client:
        assert [client.subscribe(f"{user}/{level}") for level in ("open", "secret")] == [1, 1]
    restrict(isthmus, user, read="open$")
    with Mqtt(isthmus.ports["mqtt"]) as publisher:
        for level in "open", "secret", "open":
            publisher.publish(f"{user}/{level}", level.encode())
    with mqtt_as(isthmus, user, lasts_s=60, receive_maximum=1) as client:
        assert client.receive().payload == b"open"
        assert client.unsubscribe(f"{user}/secret") == 0
    with mqtt_as(isthmus, user, lasts_s=60) as client:
        assert [client.receive().payload for _ in range(2)] == [b"open"] * 2
    mqtt_as(isthmus, user).disconnect()


@pytest.mark.parametrize("reconnects", [False, True])
@pytest.mark.parametrize("revoked", ["nothing", "topic", "exchange"])
def test_the_backlog_of_an_ended_mqtt_subscription_needs_its_permission(isthmus, user, revoked, reconnects):
    with contextlib.ExitStack() as stack, Mqtt(isthmus.ports["mqtt"]) as publisher:
        client = stack.enter_context(mqtt_as(isthmus, user, lasts_s=60, receive_maximum=1))
        assert client.subscribe(f"{user}/+") == 1
        for level in "open", "secret", "open", "secret":
            publisher.publish(f"{user}/{level}", level.encode())
        first = client.receive()
        assert client.unsubscribe(f"{user}/+") == 0
        if reconnects:
            client.settle(first)
            client.receive()
            stack.close()
        if revoked == "topic":
            restrict(isthmus, user, read="open$")
        elif revoked == "exchange":
            permit(isthmus, user, read="^mqtt-")
        if reconnects:
            client = stack.enter_context(mqtt_as(isthmus, user, lasts_s=60, receive_maximum=1))
        else:
            client.settle(first)
        expected = {"nothing": [b"secret", b"open", b"secret"], "topic": [b"open"], "exchange": []}
        for payload in expected[revoked]:
            delivery = client.receive()
            assert delivery.payload == payload
            client.settle(delivery)
        assert client.receives_nothing()
    mqtt_as(isthmus, user).disconnect()


def test_a_suspended_mqtt_group_member_can_unsubscribe(isthmus, user):
    with mqtt_as(isthmus, user, lasts_s=60) as client:
        client.subscribe(f"$share/g/{user}")
    restrict(isthmus, user, read="^other$")
    with mqtt_as(isthmus, user, lasts_s=60) as client:
        assert client.receives_nothing()
        assert f"mqtt-shared-g/{user}" in queues(isthmus)
        assert client.unsubscribe(f"$share/g/{user}") == 0
        restrict(isthmus, user)
        assert client.receives_nothing()
        eventually(lambda: f"mqtt-shared-g/{user}" not in queues(isthmus))
    mqtt_as(isthmus, user).disconnect()


@pytest.mark.parametrize("write", ["^other$", ".*"])
def test_a_will_is_published_only_if_still_permitted(isthmus, user, write):
    with (Mqtt(isthmus.ports["mqtt"]) as watcher,
          mqtt_as(isthmus, user, will=(user, b"gone", False)) as client):
        assert (watcher.subscribe(user), client.subscribe(user)) == (1, 1)
        restrict(isthmus, user, write=write, read="^other$")
        client.read(DISCONNECT)
        assert watcher.receive().payload == b"gone" if write == ".*" else watcher.receives_nothing()


@pytest.mark.parametrize("exchange", ["amq.default", ""])
def test_a_topic_permission_on_the_default_exchange_restricts_queues(isthmus, user, exchange):
    restrict(isthmus, user, exchange, write="^own$")
    with pika_as(isthmus, user) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.basic_publish("", "own", b"m")
        with channel_closes(403, "amq.default"):
            channel.basic_publish("", user, b"m")
        with channel_closes(403, "amq.default"):
            connection.channel().queue_declare("", arguments={
                "x-dead-letter-exchange": "", "x-dead-letter-routing-key": user})
    with Stomp(isthmus.ports["stomp"], login=user, passcode="secret") as client:
        assert "amq.default" in client.refused("SEND", destination=f"/queue/{user}")
    with (rawopenwire.OpenWire(isthmus.ports["any"]).login(user) as client,
          pytest.raises(rawopenwire.Refused, match="SecurityException")):
        client.send(f"queue://{user}")
    with (contextlib.closing(rawamqp10.connect(isthmus.ports["amqp"], user, "secret")) as client,
          pytest.raises(rawamqp10.Refused, match="unauthorized")):
        client.sender(f"/queues/{user}")
    for name in ("amq.default", ""):
        path = f"users/{user}/may?vhost=%2F&what=publish&name={name}&key={user}"
        assert not api(isthmus, "GET", path)[1]["allowed"]


def test_an_imported_topic_permission_with_a_mistake_fails_closed(isthmus, user):
    entry = {"user": user, "vhost": "/", "exchange": "amq.topic", "write": "^(own", "read": ".*"}
    assert api(isthmus, "POST", "definitions", {"topic_permissions": [entry]})[1]["left_out"]
    with mqtt_as(isthmus, user) as client:
        assert client.publish("other", b"m") == 0x87


def test_limits_in_the_body_of_a_user_are_enforced(isthmus, user):
    with pytest.raises(urllib.error.HTTPError, match="400"):
        api(isthmus, "PUT", f"users/{user}", {"password": "secret", "limits": {"max-typo": 0}})
    api(isthmus, "PUT", f"users/{user}", {"password": "secret", "limits": {"max-connections": 0}})
    for version, reason in [(4, 3), (5, 0x97)]:
        with mqtt_as(isthmus, user, version) as client:
            assert client.reason == reason


def test_a_durable_subscription_is_private(own_isthmus):
    broker, queue = own_isthmus, "jms-subscription-app:news"
    permit(broker, "owner")
    permit(broker, "other", read="^jms-sub")
    with rawopenwire.OpenWire(broker.ports["any"]).login("owner", "app") as client:
        client.consume("topic://news", durable="news")
    broker.restart()
    with pika_as(broker, "other") as connection:
        for method in ("basic_get", "queue_purge", "queue_delete"):
            with channel_closes(403, "belongs to another user"):
                getattr(connection.channel(), method)(queue)
        assert api(broker, "DELETE", f"queues/%2F/{queue}/contents")[0] == 204
