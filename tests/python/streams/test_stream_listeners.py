"""The stream protocol's listeners and limits: TLS, standbys, alarms and hostile frames."""

import asyncio
import gzip
import socket
import ssl
import struct
from pathlib import Path

import pytest
import rstream
from rstream.recovery import BackOffRecoveryStrategy

from broker import Broker, DidNotStart
from cluster import Cluster
from helpers import eventually
from rawstream import Code, Key, RawStream, sized, string, sub_entry
from test_stream_clients import Inbox, read, send

pytestmark = pytest.mark.isthmus_only

ANY_PORT = {"listeners.stream": "127.0.0.1:0"}
GUEST = {"username": "guest", "password": "guest"}
BATCH = [b"a" * 300, b"b" * 300]
# BATCH, as the programs lz4 and zstd compress it.
LZ4 = bytes.fromhex("04224d18604082190000005f0000012c610100ff190030011f620100ff1450626262626200000000")
ZSTD = bytes.fromhex("28b52ffd0458a50000500000012c610000012c6202002840d5282ad00229dc1798")


@pytest.fixture
def client(stream_peer, name):
    with RawStream(stream_peer.ports["stream"]).login() as client:
        assert client.create(name) == client.declare_publisher(name) == Code.OK
        yield client


def test_batches_of_other_compressors_are_unpacked(client, name):
    client.send_entries({1: sub_entry(3, 2, 608, LZ4), 2: sub_entry(4, 2, 608, ZSTD)})
    assert client.outcomes(2) == {1: Code.OK, 2: Code.OK}
    assert client.subscribe(name) == Code.OK
    assert client.messages(4) == 2 * BATCH


def test_hostile_frames_get_an_error_in_bounded_memory(tmp_path):
    plain = sized(bytes((8 << 20) - 4))
    packed = gzip.compress(plain)
    hostile = [
        (struct.pack(">IHH", 0xFFFF_FFFF, Key.PUBLISH, 1), Code.FRAME_TOO_LARGE),
        (struct.pack(">IHHII", 12, Key.METADATA, 1, 1, 0x7FFF_FFFF), Code.FRAME_TOO_LARGE),
        (struct.pack(">IHHBIQI", 21, Key.PUBLISH, 1, 0, 1, 1, 0x7FFF_FFFF), Code.UNKNOWN_FRAME),
        (bytes(4), Code.UNKNOWN_FRAME),
    ]
    with Broker(tmp_path, ANY_PORT) as broker:
        for data, code in hostile:
            with RawStream(broker.ports["stream"]).login() as client:
                client.socket.sendall(data)
                assert client.closing_code() == code
        with RawStream(broker.ports["stream"]).login() as client:
            assert client.create("s") == client.declare_publisher("s") == Code.OK
            client.send_entries({1: sub_entry(1, 1, 1 << 30, packed)})
            assert client.outcomes(1) == {1: Code.FRAME_TOO_LARGE}
            client.send_entries(dict.fromkeys(range(100), sub_entry(1, 1, 100, packed)))
            assert client.closing_code() == Code.UNKNOWN_FRAME
        with RawStream(broker.ports["stream"]).login() as client:
            # Duplicates are not stored, so only their decompression takes memory: 256 MiB in all.
            assert client.declare_publisher("s", "named") == Code.OK
            client.publish([b"first"], first_id=100)
            client.send_entries(dict.fromkeys(range(32), sub_entry(1, 1, len(plain), packed)))
            assert client.outcomes(32) == dict.fromkeys(range(32), Code.OK)
        status = Path(f"/proc/{broker.pid}/status").read_text()
        assert int(status.split("VmHWM:")[1].split()[0]) < 200 << 10
        assert "a sub-entry batch is not valid gzip" in broker.log()


def test_the_listener_any_detects_it(stream_peer):
    with RawStream(stream_peer.ports["any"]).login() as client:
        assert client.advertised["advertised_port"] == str(stream_peer.ports["any"])


def test_only_a_configured_port_must_be_free(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as taken, pytest.raises(DidNotStart):
        Broker(tmp_path, {"listeners.stream": f"127.0.0.1:{taken.getsockname()[1]}"}).start()
    # At most one of them gets the default port.
    with Broker(tmp_path / "first") as first, Broker(tmp_path / "second") as second:
        without = second if "stream" in first.ports else first
        (line,) = (line for line in without.output if "listeners.stream " in line)
        assert "INFO" in line


def test_an_alarm_blocks_publishers_only_and_the_address_can_be_configured(tmp_path):
    with Broker(tmp_path, ANY_PORT) as broker:
        with RawStream(broker.ports["stream"]).login() as client:
            assert client.create("s") == client.declare_publisher("s") == Code.OK
            client.publish([b"stored"])
        broker.settings |= {"stream.advertised_host": "mq.example", "stream.advertised_port": 443}
        broker.settings["alarms.disk_free"] = "1000000 GiB"
        port = broker.restart().ports["stream"]
        eventually(lambda: broker.get_json("/health/ready").get("alarms"))
        with RawStream(port).login() as publisher, RawStream(port).login() as reader:
            assert reader.advertised == {"advertised_host": "mq.example", "advertised_port": "443"}
            assert publisher.declare_publisher("s") == Code.OK
            publisher.send_entries({1: sized(b"blocked")})
            assert reader.subscribe("s") == Code.OK
            assert reader.messages(1) == [b"stored"]
            assert reader.code(Key.QUERY_OFFSET, string("none") + string("s")) == Code.NO_OFFSET
            assert not reader.has_received(Key.DELIVER)


def test_tls_with_a_client_certificate(tmp_path, certificates):
    settings = {"listeners.streams": "127.0.0.1:0", "listeners.amqps": "off"}
    settings |= {"listeners.https": "off", "tls.client_auth": "required"}
    settings |= {"tls.directory": certificates, "tls.client_ca": certificates / "ca.pem"}
    context = ssl.create_default_context(cafile=certificates / "ca.pem")
    context.load_cert_chain(certificates / "client.pem", certificates / "client.key")

    async def run(port):
        address = {"host": "localhost", "port": port, "username": "", "password": ""}
        address |= {"sasl_configuration_mechanism": rstream.SlasMechanism.MechanismExternal}
        address |= {"ssl_context": context}
        async with rstream.Consumer(**address) as consumer:
            await consumer.create_stream("s")
            leader, _ = await (await consumer.default_client).query_leader_and_replicas("s")
            # The name in the certificate, not the socket's address.
            assert (leader.host, leader.port) == ("localhost", port)
        await send(address, "s", [b"secret"])
        return await read(address, "s", 1)

    with Broker(tmp_path, ANY_PORT | settings) as broker:
        assert asyncio.run(run(broker.ports["streams"]))[0][0] == b"secret"


@pytest.mark.heavy
def test_a_consumer_at_a_standby_resumes_after_the_leader_is_killed(tmp_path):
    def numbered(numbers):
        return [rstream.RawMessage(b"%d" % number, publishing_id=number) for number in numbers]

    async def run(cluster):
        leader, inbox = cluster.leader(), Inbox()
        address = GUEST | {"host": "127.0.0.1", "port": cluster.standby().ports["stream"]}
        recovery = BackOffRecoveryStrategy(jitter=1)
        async with rstream.Consumer(**address, recovery_strategy=recovery) as consumer:
            await consumer.create_stream("s")
            await consumer.subscribe("s", inbox.add)
            await send(address, "s", numbered(range(1, 101)), "publisher")
            received = await inbox.take(100)
            await consumer.store_offset("s", "reader", 99)
            assert await consumer.query_offset("s", "reader") == 99
            cluster.kill(leader.number)
            await asyncio.to_thread(cluster.leader)
            await send(address, "s", numbered(range(51, 201)), "publisher")
            received += await inbox.take(100)
            assert await consumer.query_offset("s", "reader") == 99
        return [(context.offset, message) for message, context in received]

    with Cluster(tmp_path, ANY_PORT) as cluster:
        assert asyncio.run(run(cluster)) == [(n, b"%d" % (n + 1)) for n in range(200)]
