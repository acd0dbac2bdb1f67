"""Devices write to streams over MQTT, and replay them by subscribing to `$replay/START/STREAM`."""

import pika
import pytest

from broker import Broker
from cluster import Cluster
from helpers import Consumer, eventually, message_count
from mqttclient import V3, V5, Client
from rawmqtt import DISCONNECT, Mqtt
from test_mqtt import api, permit

only_isthmus = pytest.mark.isthmus_only
versions = pytest.mark.parametrize("version", [V3, V5], ids=["3.1.1", "5.0"])


def declare(channel, name):
    """Declares a stream that collects the topics `NAME/#`."""
    channel.queue_declare(name, durable=True, arguments={"x-queue-type": "stream"})
    channel.queue_bind(name, "amq.topic", name + ".#")
    return name


@pytest.fixture
def port(stream_peer):
    return stream_peer.ports["mqtt"]


@pytest.fixture
def channel(stream_peer):
    with stream_peer.connect() as connection:
        opened = connection.channel()
        opened.confirm_delivery()
        yield opened


@pytest.fixture
def stream(channel, name):
    return declare(channel, name.replace(".", "-"))


def publish(port, topic, numbers):
    with Mqtt(port) as writer:
        assert {writer.publish(topic, b"%d" % number) for number in numbers} == {0}


def take(client, count):
    """Receives and acknowledges messages, and waits until the broker has read the PUBACKs."""
    numbers = []
    for _ in range(count):
        delivery = client.receive()
        client.settle(delivery)
        numbers.append(int(delivery.payload))
    assert client.ping()
    return numbers


@pytest.mark.parametrize("qos", [0, 1, pytest.param(2, marks=only_isthmus)])
def test_a_device_writes_to_a_stream(port, channel, stream, qos):
    channel.basic_qos(prefetch_count=10)
    consumer = Consumer(channel, stream, arguments={"x-stream-filter": "eu"})
    with Client(port) as device:
        device.publish(f"{stream}/a", b"0", UserProperty=[("x-stream-filter-value", "us")])
        device.publish(f"{stream}/b", b"1", qos, UserProperty=[("x-stream-filter-value", "eu")])
        method, properties, body = consumer.wait_for(1)[0]
    assert (method.routing_key, body) == (f"{stream}.b", b"1")
    assert properties.headers["x-stream-offset"] == 1


@only_isthmus
@versions
@pytest.mark.parametrize("qos", [0, 1, 2])
def test_a_replay_is_in_order_and_continues_with_new_messages(port, stream, version, qos):
    with Client(port, version) as client:
        for number in range(300):
            client.send(f"{stream}/a", b"%d" % number, number % 2)
        client.publish(f"{stream}/a", b"300")
        assert client.subscribe(f"$replay/first/{stream}", qos) == min(qos, 1)
        client.publish(f"{stream}/a", b"301")
        messages = [client.receive() for _ in range(302)]
    if version == V5:
        offsets = [dict(each.properties.UserProperty)["x-stream-offset"] for each in messages]
        assert offsets == [str(number) for number in range(302)]
    # MQTT orders messages of one QoS only.
    for parity in (0, 1):
        numbers = [int(each.payload) for each in messages if int(each.payload) % 2 == parity]
        assert numbers == list(range(parity, 302, 2))
    assert {(each.topic, each.qos) for each in messages} == {(f"$replay/first/{stream}", min(qos, 1))}


@only_isthmus
@only_isthmus
@pytest.mark.parametrize(("start", "first"), [
    ("last", 2), ("next", 3), ("1", 1), ("1h", 0), ("2001-01-01T00:00:00%2B01:00", 0),
])
def test_a_replay_begins_at_its_start(port, stream, start, first):
    publish(port, stream, range(3))
    with Mqtt(port) as client:
        assert client.subscribe(f"$replay/{start}/{stream}") == 1
        publish(port, stream, [3])
        assert take(client, 4 - first) == list(range(first, 4))


@only_isthmus
def test_further_levels_show_and_select_the_original_topics(port, channel, name):
    stream, prefix = f"{name}/#+", f"$replay/first/{name}%2F%23%2B"
    channel.queue_declare(stream, durable=True, arguments={"x-queue-type": "stream"})
    channel.exchange_declare(name, "fanout", auto_delete=True)
    channel.queue_bind(stream, name)
    for key in ("a.temp", "", "a.*", "b.door", "b.temp"):
        channel.basic_publish(name, key, b"")
    for levels, topics in (("#", ["/a/temp", "", "", "/b/door"]), ("+/temp", ["/a/temp", "/b/temp"])):
        with Mqtt(port, 4) as client:
            assert client.subscribe(f"{prefix}/{levels}", 0) == 0
            assert [client.receive().topic for _ in topics] == [prefix + each for each in topics]


@only_isthmus
def test_properties_are_kept_but_nothing_expires(port, channel, stream):
    own = [("x-stream-offset", "9"), ("unit", "C")]
    with Client(port) as client:
        client.publish(f"{stream}/a.b", b"0", retain=True, MessageExpiryInterval=1, UserProperty=own)
        client.publish(f"{stream}/a.b", b"", retain=True)
        properties = pika.BasicProperties(headers={"x-stream-offset": 9}, expiration="0")
        channel.basic_publish("amq.topic", f"{stream}.c", b"2", properties)
        client.subscribe(f"$replay/first/{stream}")
        first, _, third = (client.receive() for _ in range(3))
        client.subscribe(f"$replay/0/{stream}", options={"retainAsPublished": True})
        assert (first.retain, client.receive().retain) == (False, True)
    assert first.properties.UserProperty == [
        ("unit", "C"), ("x-stream-offset", "0"), ("x-stream-topic", f"{stream}/a.b")]
    assert third.properties.UserProperty == [("x-stream-offset", "2"), ("x-stream-topic", f"{stream}/c")]
    assert not any(hasattr(each.properties, "MessageExpiryInterval") for each in (first, third))


@only_isthmus
@versions
def test_what_cannot_be_replayed_is_refused(port, channel, stream, name, version):
    channel.queue_declare(name, durable=True)
    channel.basic_publish("", name, b"stays")
    with Client(port, version) as client:
        for filter, reason in {
            "$replay/#": 0x8F, f"$replay/yesterday/{stream}": 0x8F, "$replay/first/+": 0x8F,
            f"$share/g/$replay/first/{stream}": 0x9E, "$replay/first/missing": 0x83,
            f"$replay/first/{name}": 0x83,
        }.items():
            assert client.subscribe(filter) == (reason if version == V5 else 0x80), filter
        if version == V5:
            assert client.subscribe(f"$replay/first/{stream}", options={"noLocal": True}) == 0x83
    assert message_count(channel, name) == 1


@only_isthmus
def test_a_replay_needs_read_permission_on_the_stream(stream_peer, port, stream, name):
    publish(port, stream, [0])
    filter, login = f"$replay/first/{stream}", {"user": name, "password": "secret", "lasts_s": 60}
    permit(stream_peer, name, read=r"^amq\.topic$")
    with Mqtt(port, 5, name, **login) as client:
        assert client.subscribe(filter) == 0x87
    permit(stream_peer, name, read=f"^{stream}$")
    with Mqtt(port, 5, name, **login) as client:
        assert client.subscribe(filter) == 1
        assert take(client, 1) == [0]
        permit(stream_peer, name, read="^$")
        assert client.read(DISCONNECT).body[0] == 0x87
    publish(port, stream, [1])
    with Mqtt(port, 5, name, **login) as client:
        assert client.subscribe(filter) == 0x87
        assert client.receives_nothing(0.1)
    permit(stream_peer, name)
    with Mqtt(port, 5, name, **login) as client:
        assert take(client, 1) == [1]
        permit(stream_peer, name, read="^$")
        client.read(DISCONNECT)
    with Mqtt(port, 5, name, **login) as client:
        assert (client.unsubscribe(filter), client.ping()) == (0, True)


@only_isthmus
@pytest.mark.parametrize("version", [4, 5])
def test_a_persistent_session_resumes_until_it_unsubscribes(port, stream, name, version):
    filter = f"$replay/first/{stream}"
    publish(port, stream, range(5))
    with Mqtt(port, version, name, lasts_s=60) as client:
        client.subscribe(filter)
        assert take(client, 2) == [0, 1]
    with Mqtt(port, version, name, lasts_s=60) as client:
        # Most applications subscribe again after every connect.
        assert client.subscribe(filter) == 1
        assert take(client, 3) == [2, 3, 4]
        assert client.unsubscribe(filter) == 0
        publish(port, stream, [5])
        assert client.receives_nothing(0.1)
    with Mqtt(port, version, name, lasts_s=60) as client:
        assert client.receives_nothing(0.1)
        client.subscribe(filter)
        assert take(client, 6) == list(range(6))
    Mqtt(port, version, name).disconnect()
    with Mqtt(port, version, name, lasts_s=60) as client:
        client.subscribe(filter)
        assert take(client, 1) == [0]


@only_isthmus
@pytest.mark.parametrize("end", ["unsubscribe", "clean start", "deletion"])
def test_the_stored_offset_ends_with_its_subscription(stream_peer, port, stream, name, end):
    def stored():
        return api(stream_peer, "GET", f"streams/%2F/{stream}/offsets")[1]

    with Mqtt(port, 5, name, lasts_s=60) as client, Mqtt(port) as transient:
        for each in (transient, client):
            assert each.subscribe(f"$replay/next/{stream}") == 1
        eventually(lambda: len(stored()) == 1)
        if end == "unsubscribe":
            client.unsubscribe(f"$replay/next/{stream}")
        elif end == "clean start":
            Mqtt(port, 5, name).disconnect()
        else:
            api(stream_peer, "DELETE", f"sessions/%2F/{name}")
        eventually(lambda: stored() == [])


@only_isthmus
def test_a_replay_from_segments_keeps_topics_and_order(stream_peer, port, stream):
    with Mqtt(port) as client:
        for number in range(120):
            client.publish(f"{stream}/{number % 2}", b"%-50000d" % number)
        eventually(lambda: api(stream_peer, "GET", f"queues/%2F/{stream}")[1]["segments"] > 0)
    with Mqtt(port, 4) as client:
        client.subscribe(f"$replay/first/{stream}/+/1")
        assert take(client, 60) == list(range(1, 120, 2))


@only_isthmus
def test_a_replay_leaves_room_for_other_subscriptions(port, stream, name):
    publish(port, stream, range(10))
    with Mqtt(port, receive_maximum=4) as client:
        client.subscribe(f"$replay/first/{stream}")
        assert [client.receive().payload for _ in range(2)] == [b"0", b"1"]
        client.subscribe(name)
        publish(port, name, [99])
        assert client.receive().payload == b"99"


@only_isthmus
def test_deleting_the_stream_disconnects_its_readers(port, channel, stream, name):
    filter = f"$replay/first/{stream}"
    with Mqtt(port, 5, name, lasts_s=60) as client:
        client.subscribe(filter)
        channel.queue_delete(stream)
        assert client.read(DISCONNECT).body[0] == 0x98
    with Mqtt(port, 5, name, lasts_s=60) as client:
        assert client.subscribe(filter) == 0x83
    publish(port, declare(channel, stream), [0])
    with Mqtt(port, 5, name, lasts_s=60) as client:
        assert take(client, 1) == [0]


@only_isthmus
def test_topic_permissions_apply_if_deliveries_are_checked(tmp_path):
    with Broker(tmp_path / "data", {"mqtt.authorize_deliveries": "true"}) as broker:
        with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
            declare(connection.channel(), "s")
        permit(broker, "reader")
        body = {"exchange": "amq.topic", "write": ".*", "read": r"^s\.open$"}
        api(broker, "PUT", "topic-permissions/%2F/reader", body)
        port = broker.ports["mqtt"]
        publish(port, "s/secret", range(5))
        publish(port, "s/open", [5])
        with Mqtt(port, 5, "c", user="reader", password="secret", lasts_s=60) as client:
            assert client.subscribe("$replay/first/s/#") == 1
            assert take(client, 1) == [5]


@only_isthmus
@pytest.mark.heavy
def test_a_replay_resumes_after_a_failover(tmp_path):
    with Cluster(tmp_path) as cluster:
        leader = cluster.leader()
        with leader.connect() as connection:
            declare(connection.channel(), "s")
        port = leader.ports["mqtt"]
        with Mqtt(port, 5, "reader", lasts_s=60) as reader, Mqtt(port, 5, "idle", lasts_s=60) as idle:
            idle.subscribe("$replay/next/s")
            reader.subscribe("$replay/next/s")
            publish(port, "s", range(4))
            assert take(reader, 2) == [0, 1]
            # Its PUBACK follows the earlier acknowledgements into the log.
            reader.publish("s", b"4")
            cluster.kill(leader.number)
        port = cluster.leader().ports["mqtt"]
        for client_id, first in (("reader", 2), ("idle", 0)):
            with Mqtt(port, 5, client_id, lasts_s=60) as client:
                assert take(client, 5 - first) == list(range(first, 5))


@only_isthmus
def test_a_suspended_replay_resumes_with_its_permission(stream_peer, port, stream, name):
    login = {"client_id": name, "user": name, "password": "secret", "lasts_s": 60}
    permit(stream_peer, name)
    with Mqtt(port, **login) as client:
        assert client.subscribe(f"$replay/first/{stream}") == 1
    permit(stream_peer, name, read="^$")
    publish(port, f"{stream}/t", [7])
    with Mqtt(port, **login) as client:
        assert client.receives_nothing()
        permit(stream_peer, name)
        assert take(client, 1) == [7]
