"""For `make soak`: real MinIO, 20 kills of the broker that delivers, and an outage of MinIO."""

import contextlib
import itertools
import random
import re
import select
import socket
import socketserver
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from anywhere import SHARED_SECRET, wait_for_sqs
from broker import Broker
from cluster import Cluster
from helpers import eventually
from kinesis.objects import Stream
from ports import Ports
from sns.servers import Server
from test_mqtt import api
from wire import connect

from .objects import PATIENCE_S, Bucket, settings
from .programs import KEY, running_minio
from .streams import DeliveryStream, client, from_kinesis, to_bucket

pytestmark = pytest.mark.soak_only

KILLS = 20
HIDDEN = "amq.stream.firehose."


class RelayHandler(socketserver.BaseRequestHandler):
    def handle(self):
        relay = self.server
        with contextlib.suppress(OSError), socket.create_connection(relay.upstream) as minio:
            while True:
                for source in select.select([self.request, minio], [], [])[0]:
                    if not (data := source.recv(1 << 16)):
                        return
                    if source is minio and relay.holds.is_set() and data.startswith(b"HTTP/1.1 200"):
                        relay.received.put(data)
                    else:
                        (self.request if source is minio else minio).sendall(data)


class Relay(Server):
    """Passes connections to MinIO. While it `holds`, the broker does not learn of stored objects."""

    def __init__(self, port):
        super().__init__(RelayHandler)
        self.upstream, self.holds = ("127.0.0.1", port), threading.Event()


@pytest.fixture
def minio(tmp_path):
    with running_minio(tmp_path) as server:
        yield server


class Producer:
    """Never repeats a record, so that each duplicate in a bucket is Firehose's."""

    def __init__(self, put):
        self.put = put
        self.confirmed, self.unknown = set(), set()

    def run(self, stop):
        for round_ in itertools.takewhile(lambda _: not stop.wait(0.05), itertools.count()):
            lines = [b"%d-%d" % (round_, number) for number in range(20)]
            try:
                self.put([line + b"\n" for line in lines])
                self.confirmed.update(lines)
            except (BotoCoreError, ClientError):
                self.unknown.update(lines)

    def duplicates_in(self, bucket):
        counts = Counter(bucket.lines())
        assert self.confirmed <= set(counts) <= self.confirmed | self.unknown
        print(f"{len(self.confirmed)} confirmed, {len(counts)} delivered, {counts.total()} with repeats")
        return counts.total() - len(counts)


def drop_nothing(event):
    return {"records": [record | {"result": "Ok"} for record in event["records"]]}


def disturb(kill, leader, relay, minio, streams, source):
    """Kills the leader and starts it again: every other time between objects and their commits."""
    for stream in streams:
        stream.wait_until(leader, lambda status: status["deliveries"] > 0)
    if kill == 5:
        source.update_shard_count(TargetShardCount=4, ScalingType="UNIFORM_SCALING")
    if is_outage := kill == 11:
        minio.kill()
        streams[0].wait_until(leader, lambda status: status["failed_attempts"] > 1)
    if kill % 2:
        time.sleep(random.random())
    else:
        relay.holds.set()
        for _ in streams:
            relay.next()
        if kill % 4:
            for stream in streams:
                stream.update(Prefix=f"update-{kill}/")
    leader.kill()
    relay.holds.clear()
    relay.received.queue.clear()
    leader.start()
    if is_outage:
        minio.start()


@pytest.mark.parametrize("nodes", [1, 3])
def test_every_record_is_in_the_bucket_once(nodes, minio, functions, tmp_path):
    s3 = connect(minio.url, KEY, KEY, "s3")
    buckets = direct_bucket, source_bucket, lambda_bucket = [Bucket(s3) for _ in range(3)]
    with contextlib.ExitStack() as stack:
        relay, ports = stack.enter_context(Relay(minio.port).running()), stack.enter_context(Ports())
        own = settings(f"http://127.0.0.1:{relay.port}", functions.url)
        if nodes == 1:
            own["listeners.aws"] = f"127.0.0.1:{ports.take(1)[0]}"
            first = stack.enter_context(Broker(tmp_path / "data", own))
            cluster = None
        else:
            fixed = {n: {"listeners.aws": f"127.0.0.1:{p}"} for n, p in enumerate(ports.take(3), 1)}
            cluster = stack.enter_context(Cluster(tmp_path, own | SHARED_SECRET, own_settings=fixed))
            wait_for_sqs(cluster)
            first = cluster.leader()

        def leader():
            return cluster.leader(PATIENCE_S) if cluster else first

        # A node that does not lead passes its clients on.
        firehose, source = client(first), Stream(client(first, "kinesis"), 2)
        processing = {"Enabled": True, "Processors": [functions.add(drop_nothing)]}
        streams = [
            DeliveryStream(firehose, direct_bucket.destination()),
            DeliveryStream(firehose, source_bucket.destination(), **from_kinesis(source.arn)),
            DeliveryStream(firehose, lambda_bucket.destination(ProcessingConfiguration=processing),
                           **from_kinesis(source.arn)),
        ]

        def put_to_source(lines):
            records = [{"Data": line, "PartitionKey": line.decode()} for line in lines]
            if source.put_records(Records=records)["FailedRecordCount"]:
                raise ClientError({}, "PutRecords")

        direct, keyed = Producer(lambda lines: streams[0].put(*lines)), Producer(put_to_source)
        stop = threading.Event()
        with ThreadPoolExecutor() as pool:
            producing = [pool.submit(producer.run, stop) for producer in (direct, keyed)]
            try:
                for kill in range(KILLS):
                    disturb(kill, leader(), relay, minio, streams, source)
                    if cluster:
                        cluster.wait_whole(PATIENCE_S)
            finally:
                stop.set()
            for producer in producing:
                producer.result()
        for bucket, producer in zip(buckets, (direct, keyed, keyed), strict=True):
            bucket.lines(len(producer.confirmed))
        for stream in streams:
            stream.wait_for(leader(), state="idle", lag=0)
    assert direct.duplicates_in(direct_bucket) == keyed.duplicates_in(source_bucket) == 0
    keyed.duplicates_in(lambda_bucket)
    assert all(len(bucket.objects()) >= KILLS // 2 for bucket in buckets)


def test_interrupted_creations_and_deletions_leave_nothing_behind(s3_url, tmp_path):
    def churn(firehose, source_arn):
        with contextlib.suppress(BotoCoreError):
            for source in itertools.cycle([{}, from_kinesis(source_arn)]):
                DeliveryStream(firehose, to_bucket("unused"), **source).delete_delivery_stream()

    def is_tidy():
        queues = [queue["name"] for queue in api(broker, "GET", "queues")[1]]
        hidden = {name.removeprefix(HIDDEN) for name in queues if name.startswith(HIDDEN)}
        offsets = str(api(broker, "GET", f"streams/%2F/{source.name}-0/offsets")[1])
        listed = client(broker).list_delivery_streams(Limit=1000)["DeliveryStreamNames"]
        return hidden | set(re.findall(r"firehose:([\w-]+)", offsets)) == set(listed)

    with Broker(tmp_path / "data", settings(s3_url)) as broker:
        source = Stream(client(broker, "kinesis"))
        for _ in range(KILLS):
            with ThreadPoolExecutor() as pool:
                churning = [pool.submit(churn, client(broker), source.arn) for _ in range(4)]
                time.sleep(0.2 + random.random() / 5)
                broker.kill()
            for one in churning:
                one.result()
            broker.start()
            eventually(is_tidy, PATIENCE_S)
