"""Direct puts that wait for a long time: their limit, and their time partitions."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from broker import Broker
from faults import Shim
from helpers import eventually
from kinesis.objects import Stream
from sns.objects import Topic
from wire import refused

from .objects import PATIENCE_S, ROLE, settings
from .streams import LONG_BUFFERING, DeliveryStream, Store, client, from_kinesis, to_bucket
from .suite_operators import Operator

DAY_S = 86_400
LIMIT = 1 << 20
BY_DAY = {"Prefix": "!{timestamp:yyyy-MM-dd}/", "ErrorOutputPrefix": "errors/"}
moves_the_clock = pytest.mark.single_node("moves the clock of one process")


@pytest.fixture
def store() -> Iterator[Store]:
    with Store().running() as server:
        yield server


@pytest.fixture
def broker(tmp_path: Path, store: Store) -> Iterator[Broker]:
    own = settings(store.url) | {"aws.firehose.backlog_bytes": LIMIT}
    with Broker(tmp_path / "data", own) as started:
        yield started


def restart_days_later(broker: Broker, days: int) -> str:
    """Restarts at noon, and returns the date."""
    broker.kill()
    noon = (int(time.time()) // DAY_S + days) * DAY_S + DAY_S // 2
    Shim(broker).set_clock(noon - int(time.time()))
    broker.start()
    return time.strftime("%Y-%m-%d", time.gmtime(noon))


def put_text(broker: Broker, stream: DeliveryStream, data: str) -> None:
    """The management API has no signature that a moved clock would invalidate."""
    Operator(broker).api("POST", f"delivery-streams/%2F/{stream.name}/records", {"data": data})


def kept(broker: Broker, stream: DeliveryStream) -> int:
    """The records in its hidden stream."""
    queues = Operator(broker).get("queues")
    return next(it["messages"] for it in queues if it["name"].endswith(f"firehose.{stream.name}"))


@pytest.mark.parametrize(("given", "limit"), [(None, 1 << 30), ("auto", 1 << 30), (LIMIT, LIMIT)])
def test_the_limit_defaults_to_1_gib(tmp_path, store, given, limit):
    own = {"aws.firehose.backlog_bytes": given} if given else {}
    with Broker(tmp_path / "data", settings(store.url) | own) as broker:
        stream = DeliveryStream(client(broker), to_bucket("one"))
        assert stream.status(broker)["lag_bytes_max"] == limit


@moves_the_clock
def test_only_delivered_records_expire(broker: Broker, store: Store) -> None:
    stream = DeliveryStream(client(broker), to_bucket("one"))
    stream.put(b"delivered")
    stream.wait_for(broker, delivered=1)
    stream.update(BufferingHints=LONG_BUFFERING)
    stream.put(b"a", b"b")
    store.down.add("one")
    restart_days_later(broker, 2)
    stream.wait_for(broker, state="retrying", lag=2, lost=0)
    eventually(lambda: kept(broker, stream) == 2, PATIENCE_S)
    store.down.clear()
    stream.wait_for(broker, delivered=2, lost=0)
    assert {body for _, body in store.wait("one")} == {b"delivered", b"ab"}
    eventually(lambda: kept(broker, stream) == 0, PATIENCE_S)


@moves_the_clock
def test_a_data_stream_keeps_undelivered_records_beyond_its_default_retention(
    broker: Broker, store: Store
) -> None:
    def in_shards(source: Stream) -> int:
        queues = operator.get("queues")
        return sum(it["messages"] for it in queues if it["name"].startswith(f"{source.name}-"))

    operator, kinesis = Operator(broker), client(broker, "kinesis")
    default, chosen = Stream(kinesis), Stream(kinesis)
    chosen.increase_stream_retention_period(RetentionPeriodHours=25)
    waiting, overtaken = (
        DeliveryStream(client(broker), to_bucket(bucket), **from_kinesis(source.arn))
        for source, bucket in ((default, "one"), (chosen, "two"))
    )
    default.put_record(Data=b"delivered", PartitionKey="k")
    waiting.wait_for(broker, delivered=1, keeps_undelivered=True, retention_seconds=DAY_S)
    store.down |= {"one", "two"}
    for source, stream in (default, waiting), (chosen, overtaken):
        source.put_record(Data=b"a", PartitionKey="k")
        stream.wait_for(broker, state="retrying")
    # These shards are opened while the delivery is being retried.
    default.update_shard_count(TargetShardCount=2, ScalingType="UNIFORM_SCALING")
    default.put_record(Data=b"b", PartitionKey="k")
    for shard in 1, 2:
        path = f"streams/%2F/{default.name}-{shard}/offsets"
        eventually(lambda path=path: waiting.name in str(operator.get(path)), PATIENCE_S)
    assert default.summary()["RetentionPeriodHours"] == 24

    restart_days_later(broker, 2)
    operator = Operator(broker)
    eventually(lambda: (in_shards(default), in_shards(chosen)) == (2, 0), PATIENCE_S)
    waiting.wait_for(broker, state="retrying", lag=2, lost=0)
    assert "delivery_stream_overtaken" not in operator.findings("delivery_stream", waiting.name)
    overtaken.wait_for(broker, keeps_undelivered=False)
    store.down.clear()
    waiting.wait_for(broker, delivered=2, lost=0)
    assert {body for _, body in store.wait("one")} == {b"delivered", b"a", b"b"}
    eventually(lambda: in_shards(default) == 0, PATIENCE_S)


def test_a_full_backlog_throttles_puts_and_sns_waits(broker: Broker, store: Store) -> None:
    store.down.add("one")
    stream, operator = DeliveryStream(client(broker), to_bucket("one")), Operator(broker)

    def finding() -> dict:
        return operator.findings("delivery_stream", stream.name).get("delivery_stream_backlog", {})

    stream.put(bytes(700_000))
    eventually(lambda: finding().get("severity") == "warning", PATIENCE_S)
    stream.put(bytes(400_000))
    stream.wait_for(broker, lag_bytes=1_100_000, lag_bytes_max=LIMIT)
    stream.firehose = client(broker.restart())
    operator = Operator(broker)
    stream.wait_for(broker, lag_bytes=1_100_000)

    code, message = refused(stream.put, b"x", b"y")[:2]
    assert code == "ServiceUnavailableException" and "aws.firehose.backlog_bytes" in message
    path = f"delivery-streams/%2F/{stream.name}/records"
    assert "backlog_bytes" in operator.api("POST", path, {"data": "z"}, status=503)["reason"]
    stream.wait_for(broker, throttled=3, lag=2)
    eventually(lambda: "is throttling puts" in finding().get("title", ""), PATIENCE_S)
    sample = f'throttled_records_total{{vhost="/",delivery_stream="{stream.name}"}} 3'
    eventually(lambda: sample in operator.metrics("firehose_metrics"), PATIENCE_S)

    topic = Topic(client(broker, "sns"))
    topic.subscribe(stream.arn, "firehose", SubscriptionRoleArn=ROLE, RawMessageDelivery=True)
    topic.publish("from SNS")
    stream.wait_until(broker, lambda status: status["throttled"] > 3)
    store.down.clear()
    stream.wait_for(broker, delivered=3, lost=0)
    assert store.wait("one")[-1][1].endswith(b"from SNS")
    eventually(lambda: not finding(), PATIENCE_S)


def test_delivered_records_make_room(broker: Broker) -> None:
    hints = {"SizeInMBs": 64, "IntervalInSeconds": 900}
    stream = DeliveryStream(client(broker), to_bucket("one", BufferingHints=hints))
    # Half of the limit is delivered without waiting for the hints.
    for delivered in 6, 12, 18:
        stream.put(*[bytes(100_000)] * 6)
        stream.wait_for(broker, delivered=delivered, lag_bytes=0, throttled=0)
    eventually(lambda: 8 <= kept(broker, stream) <= 10, PATIENCE_S)


@moves_the_clock
def test_a_backlog_keeps_its_time_partitions_in_a_repeat(broker: Broker, store: Store) -> None:
    store.denied = ("",)
    backup = {"S3BackupMode": "Enabled", "S3BackupConfiguration": to_bucket("backup", **BY_DAY)}
    stream = DeliveryStream(client(broker), to_bucket("one", **BY_DAY, **backup))
    stream.put(b"first")
    stream.wait_for(broker, state="retrying")
    dates = []
    for days, records in (2, "ab"), (4, "cd"):
        dates.append(restart_days_later(broker, days))
        for record in records:
            put_text(broker, stream, record)
    store.denied = (dates[1],)
    # The first day of the backlog is written, and the second fails.
    eventually(lambda: any(body == b"ab" for _, _, body in store.puts), PATIENCE_S)
    broker.kill()
    store.denied = ()
    broker.start()
    stream.wait_for(broker, delivered=4, state="idle")
    for bucket in "one", "backup":
        objects = sorted({(key, body) for key, body in store.wait(bucket) if body != b"first"})
        assert [(key[:10], body) for key, body in objects] == [(dates[0], b"ab"), (dates[1], b"cd")]


def test_expired_records_are_reported_until_they_are_acknowledged(broker: Broker) -> None:
    def reasons() -> list[str]:
        findings = Operator(broker).get("findings")["findings"]
        return [it["reason"] for it in findings if it["kind"] == "delivery_stream_overtaken"]

    source, destination = Stream(client(broker, "kinesis")), to_bucket("one", BufferingHints=LONG_BUFFERING)
    stream = DeliveryStream(client(broker), destination, **from_kinesis(source.arn))
    policy = {"pattern": f"^{source.name}-", "apply-to": "streams", "definition": {"max-length-bytes": 0}}
    Operator(broker).api("PUT", "policies/%2F/empty", policy)
    source.put_records(Records=[{"Data": b"lost\n", "PartitionKey": "k"}] * 3)
    stream.wait_for(broker, lost=3, lag=0)
    eventually(lambda: "records expired before Firehose" in broker.log(), PATIENCE_S)
    broker.restart()
    eventually(lambda: reasons() == ["Retention removed 3 records before delivery."], PATIENCE_S)
    [loss] = Operator(broker).get("losses")
    assert (loss["name"], loss["reason"], loss["messages"]) == (stream.name, "overtaken", 3)
    Operator(broker).api("DELETE", f"delivery-streams/%2F/{stream.name}/losses")
    assert Operator(broker).get("losses") == []
    eventually(lambda: not reasons(), PATIENCE_S)
