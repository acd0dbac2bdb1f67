"""The publishers and consumers of other protocols at a shard that is closed."""

from collections.abc import Iterator
from pathlib import Path

import pika
import pytest
from proton import symbol

import mqttclient
import rawamqp10
import rawopenwire
from broker import Broker
from helpers import PATIENCE_S
from rawstomp import Stomp
from rawstream import Code, Key, RawStream, string
from test_mqtt import api

from .objects import Stream, shard_id
from .reading import data, get, put, split
from .suite_restore import client_of

LISTENER = {"listeners.stream": "127.0.0.1:0"}
FROM_FIRST = {"x-stream-offset": "first"}
ENDED = "the shard has ended"
BODIES = [b"a", b"b"]


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Broker]:
    with Broker(tmp_path_factory.mktemp("resharding") / "data", LISTENER) as own:
        yield own


@pytest.fixture
def stream(kinesis: object) -> Stream:
    """A stream whose only shard has BODIES."""
    stream = Stream(kinesis)
    put(stream, *BODIES)
    return stream


def test_publishes_of_every_protocol_reach_a_child(broker: Broker, stream: Stream) -> None:
    parent, port = f"{stream.name}-0", broker.ports["any"]
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_bind(parent, "amq.topic", parent)
        split(stream)
        channel.basic_publish("", parent, b"name", mandatory=True)
        channel.basic_publish(stream.name, shard_id(0), b"key", mandatory=True)
    with rawamqp10.connect(port) as amqp10:
        amqp10.put(f"/queues/{parent}", "amqp10")
    with mqttclient.Client(port) as mqtt:
        mqtt.publish(parent, b"mqtt")
    with Stomp(port) as stomp:
        stomp.request("SEND", b"stomp", destination=f"/amq/queue/{parent}")
    with rawopenwire.OpenWire(port).login() as jms:
        jms.send(f"queue://{parent}", rawopenwire.Message(b"jms"))
    sent = [b"name", b"key", b"amqp10", b"mqtt", b"stomp", b"jms"]
    assert [data(get(stream, shard=n)) for n in range(3)] == [BODIES, sent, []]


def test_deduplication_lasts_through_reshards_and_a_crash(tmp_path: Path) -> None:
    with Broker(tmp_path / "data", LISTENER) as broker:
        stream = Stream(client_of(broker), name="s")
        with RawStream(broker.ports["stream"]).login() as writer:
            assert writer.declare_publisher("s-0", "app") == Code.OK
            writer.publish([b"10"], 10)
            split(stream)
            writer.publish([b"10", b"11"], 10)
        # A super stream producer uses one name for all partitions, and counts for each.
        with RawStream(broker.ports["stream"]).login() as writer:
            assert writer.declare_publisher("s-1", "app") == Code.OK
            writer.publish([b"1"], 1)
        stream.merge_shards(ShardToMerge=shard_id(1), AdjacentShardToMerge=shard_id(2))
        broker.kill()
        broker.start()
        stream.kinesis = client_of(broker)
        with RawStream(broker.ports["stream"]).login() as writer:
            assert writer.declare_publisher("s-0", "app") == Code.OK
            last = writer.request(Key.QUERY_PUBLISHER, string("app") + string("s-0"))
            assert last.unpack("HQ") == (Code.OK, 11)
            writer.publish([b"11", b"12"], 11)
        found = [data(get(stream, shard=n)) for n in range(4)]
        assert found == [[b"10"], [b"11", b"1"], [], [b"12"]]


def test_permissions_are_those_of_the_addressed_shard(broker: Broker, stream: Stream) -> None:
    split(stream)
    stream.merge_shards(ShardToMerge=shard_id(1), AdjacentShardToMerge=shard_id(2))
    api(broker, "PUT", "users/writer", {"password": "long enough", "tags": ""})
    api(broker, "PUT", "permissions/%2F/writer", {"configure": "", "write": "-0$", "read": ""})
    with RawStream(broker.ports["stream"]).login("writer", "long enough") as writer:
        for other in (1, 3):
            assert writer.declare_publisher(f"{stream.name}-{other}") == Code.ACCESS_REFUSED
        assert writer.declare_publisher(f"{stream.name}-0") == Code.OK
        writer.publish([b"allowed"])
    assert data(get(stream, shard=3)) == [b"allowed"]


def test_amqp_0_9_1_is_cancelled_once_its_offset_is_stored(broker: Broker, stream: Stream) -> None:
    split(stream)
    arguments = FROM_FIRST | {"x-stream-consumer-name": "app"}
    with pika.BlockingConnection(pika.ConnectionParameters(*broker.amqp)) as connection:
        for expected in (BODIES, []):
            channel, got = connection.channel(), []
            channel.basic_qos(prefetch_count=10)
            for method, _, body in channel.consume(
                f"{stream.name}-0", arguments=arguments, inactivity_timeout=PATIENCE_S
            ):
                assert method, "the consumer was not cancelled"
                channel.basic_ack(method.delivery_tag)
                got.append(body)
            assert got == expected


def test_amqp_1_0_is_detached(broker: Broker, stream: Stream) -> None:
    start = {symbol("start"): rawamqp10.Described(symbol("rabbitmq:stream-offset-spec"), "first")}
    with rawamqp10.connect(broker.ports["amqp"]) as connection:
        link = connection.receiver(f"/queues/{stream.name}-0", 10, filter=start)
        for _ in BODIES:
            connection.settle(connection.receive(link))
        split(stream)
        with pytest.raises(rawamqp10.Refused, match=f"detach-forced: {ENDED}"):
            connection.receive(link)


def test_openwire_gets_an_exception(broker: Broker, stream: Stream) -> None:
    with rawopenwire.OpenWire(broker.ports["any"]).login() as jms:
        jms.consume(f"queue://{stream.name}-0;offset=first")
        for _ in BODIES:
            jms.ack(jms.receive())
        split(stream)
        with pytest.raises(rawopenwire.Refused, match=ENDED):
            jms.receive()


def test_stomp_gets_an_error(broker: Broker, stream: Stream) -> None:
    split(stream)
    with Stomp(broker.ports["stomp"]) as stomp:
        stomp.subscribe(f"/amq/queue/{stream.name}-0", **FROM_FIRST)
        assert [stomp.read("MESSAGE").body for _ in BODIES] == BODIES
        assert ENDED in stomp.read("ERROR").body.decode()


@pytest.mark.parametrize(("levels", "end"), [("/#", ""), ("/+", "/")])
def test_mqtt_gets_an_end_marker(broker: Broker, stream: Stream, levels: str, end: str) -> None:
    replay = f"$replay/first/{stream.name}-0"
    with mqttclient.Client(broker.ports["mqtt"]) as mqtt:
        mqtt.subscribe(replay + levels)
        split(stream)
        assert [mqtt.receive().payload for _ in BODIES] == BODIES
        marker = mqtt.receive()
        assert (marker.topic, marker.payload) == (replay + end, b"")
        assert marker.properties.UserProperty == [("x-stream-end", "true")]
        mqtt.unsubscribe(replay + levels)


def test_the_stream_protocol_is_notified_once_after_all_chunks(
    broker: Broker, stream: Stream
) -> None:
    parent = f"{stream.name}-0"
    with RawStream(broker.ports["stream"]).login() as reader:
        assert reader.subscribe(parent) == Code.OK
        assert reader.subscribe(parent, credit=0, subscription=1) == Code.OK
        assert len(reader.messages(2)) == 2
        split(stream)
        assert not reader.has_received(Key.METADATA_UPDATE)
        reader.credit(1, subscription=1)
        assert len(reader.messages(2)) == 2
        update = reader.expect(Key.METADATA_UPDATE)
        assert (update.number("H"), update.string()) == (Code.NOT_AVAILABLE, parent)
        assert reader.subscribe(parent) == Code.OK
        assert len(reader.messages(2)) == 2
        assert not reader.has_received(Key.METADATA_UPDATE)
