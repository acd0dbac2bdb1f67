"""A real PostgreSQL that loses commits, and replays into it."""

import subprocess
import time

import pytest

from anywhere import SHARED_SECRET, wait_for_sqs
from broker import Broker
from cluster import Cluster
from helpers import eventually
from kinesis.objects import Stream

from .destinations import processing, processor
from .objects import PATIENCE_S, settings
from .streams import client, from_kinesis
from .suite_error_queue import settled
from .suite_operators import Operator
from .tables import Table, encoded, update

pytestmark = [pytest.mark.postgresql, pytest.mark.timeout(300)]


@pytest.fixture(scope="module")
def server(postgresql):
    return postgresql


@pytest.fixture
def table(server):
    return Table(server, "n int CONSTRAINT positive CHECK (n >= 0)")


def numbered(numbers):
    return encoded(*({"n": n} for n in numbers))


def put_keyed(source, numbers):
    records = [{"Data": data, "PartitionKey": data.decode()} for data in numbered(numbers)]
    assert source.put_records(Records=records)["FailedRecordCount"] == 0


def wait_for_rows(table, numbers):
    eventually(lambda: len(table.rows()) >= len(numbers), 2 * PATIENCE_S)
    assert table.rows() == [(n,) for n in numbers]


def finding(broker, stream):
    def find():
        return Operator(broker).findings("delivery_stream", stream.name).get(kind)

    kind = "delivery_stream_rollback"
    eventually(find, PATIENCE_S)
    return find()


@pytest.mark.parametrize("is_idle", [False, True])
def test_lost_commits_are_reloaded(broker, table, is_idle):
    stream, kept = table.stream(broker), 10
    stream.put(*numbered(range(kept)))
    settled(broker, stream, 0, delivered=kept)
    table.back_up()
    stream.put(*numbered([-1, *range(kept, 20)]))
    settled(broker, stream, 1, delivered=20)
    table.restore()
    if not is_idle:
        stream.put(*numbered([20]))
    count = 20 if is_idle else 21
    settled(broker, stream, 1, reloaded=21 - kept, delivered=count + 20 - kept, lost=0, skipped=0)
    wait_for_rows(table, range(count))
    assert finding(broker, stream)["severity"] == "warning"
    labels = f'{{vhost="/",delivery_stream="{stream.name}"}}'
    metrics = Operator(broker).metrics("firehose_metrics")
    assert f"reloaded_records_total{labels} {21 - kept}" in metrics


def load(broker, stream, numbers):
    delivered = stream.status(broker)["delivered"]
    stream.put(*numbered(numbers))
    settled(broker, stream, 0, delivered=delivered + len(numbers))


def replay(broker, stream, since, count):
    delivered = stream.status(broker)["delivered"]
    Operator(broker).cli("delivery-streams", "replay", stream.name, "--from", since)
    settled(broker, stream, 0, delivered=delivered + count)


def next_second():
    time.sleep(1)
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


@pytest.mark.parametrize("is_idle", [False, True])
@pytest.mark.parametrize("statement", ["DROP TABLE", "DELETE FROM"])
def test_missing_positions_reload_nothing(broker, table, statement, is_idle):
    stream = table.stream(broker)
    load(broker, stream, range(5))
    table.back_up()
    load(broker, stream, range(5, 10))
    table.run(f"{statement} isthmus_firehose_offsets")
    count = 10 if is_idle else 11
    if not is_idle:
        load(broker, stream, [10])
    assert f"replay {stream.name} --from TIME" in finding(broker, stream)["reason"]
    settled(broker, stream, 0, delivered=count, reloaded=0)
    wait_for_rows(table, range(count))

    table.restore()
    stream.put(*numbered([count]))
    wait_for_rows(table, range(count + 1))


def test_a_backup_without_positions_is_reported(broker, table):
    stream = table.stream(broker)
    table.back_up()
    load(broker, stream, range(5))
    table.restore()
    assert "cannot tell" in finding(broker, stream)["title"]
    replay(broker, stream, "first", 5)
    wait_for_rows(table, range(5))
    assert stream.status(broker)["database"]["positions_missing_at"] is None


def test_deliveries_wait_for_a_restore(broker, server, table, tmp_path):
    def run(program, *words):
        address = ["-h", "127.0.0.1", "-p", str(server.port), "-U", "admin", "-d", table.name]
        subprocess.run([server.programs / program, *address, *words], check=True)

    def wait_for_error(text):
        stream.wait_until(broker, lambda now: text in (now["last_error"] or ""))

    stream, dump = table.stream(broker), tmp_path / "dump"
    load(broker, stream, range(5))
    run("pg_dump", "-Fc", "-f", dump)
    load(broker, stream, range(5, 10))
    table.run("DROP TABLE t, isthmus_firehose_offsets")
    stream.put(*numbered([10]))
    wait_for_error("does not exist")
    run("pg_restore", "--section=pre-data", dump)
    wait_for_error("is being restored")
    run("pg_restore", "--section=data", "--section=post-data", dump)
    settled(broker, stream, 0, delivered=16, reloaded=5)
    wait_for_rows(table, range(11))
    assert stream.status(broker)["database"]["table_replaced_at"] is None


@pytest.mark.parametrize("kept", [5, 15])
def test_a_restore_to_before_a_replay(broker, table, kept):
    stream = table.stream(broker)
    for first in (0, 5, 10):
        since = next_second()
        load(broker, stream, range(first, first + 5))
        if first + 5 == kept:
            table.back_up()
    table.run("DELETE FROM t WHERE n >= 10")
    replay(broker, stream, since, 5)
    load(broker, stream, [15])
    table.restore()
    stream.put(*numbered([16]))
    settled(broker, stream, 0, reloaded=16 - kept, delivered=38 - kept, lost=0)
    wait_for_rows(table, range(17))
    _, lost_replay, command = finding(broker, stream)["reason"].partition("--from ")
    assert bool(lost_replay) == (kept == 15)
    if lost_replay:
        table.run("DELETE FROM t WHERE n >= 10")
        replay(broker, stream, command, 7)
        wait_for_rows(table, range(17))


def test_a_replay_after_a_restore_leaves_no_gap(broker, table):
    stream = table.stream(broker)
    load(broker, stream, range(5))
    table.back_up()
    load(broker, stream, range(5, 10))
    since = next_second()
    load(broker, stream, range(10, 15))
    table.restore()
    replay(broker, stream, since, 10)
    wait_for_rows(table, range(15))


def test_a_reload_skips_the_sub_records_that_were_kept(broker, table):
    stream = table.stream(broker)
    update(stream, **processing(processor("RecordDeAggregation", SubRecordType="JSON")))
    stream.put(b"".join(numbered(range(3))))
    settled(broker, stream, 0, delivered=3)
    table.back_up()
    stream.put(b"".join(numbered(range(3, 6))))
    settled(broker, stream, 0, delivered=6)
    table.restore()
    settled(broker, stream, 0, delivered=9, skipped=3)
    wait_for_rows(table, range(6))


@pytest.mark.parametrize("fails_again", [False, True])
@pytest.mark.parametrize("is_fixed", [False, True])
def test_a_replay_leaves_bad_records_to_the_redrive(broker, table, fails_again, is_fixed):
    stream, fix = table.stream(broker), "ALTER TABLE t DROP CONSTRAINT IF EXISTS positive"
    stream.put(*numbered(range(-2, 3)))
    settled(broker, stream, 2, delivered=3)
    if fails_again:
        Operator(broker).cli("delivery-streams", "redrive", stream.name)
        settled(broker, stream, 2, redriven=2)
    table.run(f"TRUNCATE t; {fix * is_fixed}")
    Operator(broker).cli("delivery-streams", "replay", stream.name, "--from", "first")
    settled(broker, stream, 2, delivered=6)
    table.run(fix)
    Operator(broker).cli("delivery-streams", "redrive", stream.name)
    settled(broker, stream, 0, delivered=8)
    wait_for_rows(table, range(-2, 3))


def test_a_lost_redrive_is_reported(broker, table):
    stream = table.stream(broker)
    stream.put(*numbered([-1, -2, 0]))
    settled(broker, stream, 2, delivered=1)
    table.run("ALTER TABLE t DROP CONSTRAINT positive")
    table.back_up()
    Operator(broker).cli("delivery-streams", "redrive", stream.name)
    settled(broker, stream, 0, delivered=3)
    table.restore()
    stream.put(*numbered([1]))
    settled(broker, stream, 0, delivered=4, lost=2, unrecoverable=2, reloaded=0)
    found = finding(broker, stream)
    assert found["severity"] == "urgent"
    table.run("TRUNCATE t")
    replay(broker, stream, found["reason"].partition("--from ")[2], 4)
    wait_for_rows(table, range(-2, 2))
    eventually(lambda: finding(broker, stream)["severity"] == "warning", PATIENCE_S)


def test_a_replay_clears_a_loss_only_when_its_rows_are_back(tmp_path, table):
    def request_replay():
        Operator(broker).cli("delivery-streams", "replay", stream.name, "--from", "first")

    def lost():
        return [(it["reason"], it["messages"]) for it in Operator(broker).get("losses")]

    with Broker(tmp_path / "data", settings("")) as broker:
        stream = table.stream(broker)
        stream.put(*numbered([-1, 0]))
        settled(broker, stream, 1, delivered=1)
        table.back_up()
        table.run("ALTER TABLE t DROP CONSTRAINT positive")
        Operator(broker).cli("delivery-streams", "redrive", stream.name)
        settled(broker, stream, 0, delivered=2)
        table.restore()
        stream.put(*numbered([1]))
        settled(broker, stream, 0, delivered=3, lost=1)

        # The constraint is back, and rejects the lost record.
        table.run("TRUNCATE t")
        request_replay()
        settled(broker, stream, 1, delivered=5)
        assert lost() == [("redrive_rollback", 1)]

        Operator(broker).api("DELETE", f"delivery-streams/%2F/{stream.name}/errors?permanent=true")
        table.run("TRUNCATE t; ALTER TABLE t DROP CONSTRAINT positive; ALTER TABLE t RENAME TO away")
        request_replay()
        stream.wait_for(broker, state="retrying")
        broker.kill()
        broker.start()
        stream.wait_for(broker, state="retrying")
        assert lost() == [("redrive_rollback", 1)]
        table.run("ALTER TABLE away RENAME TO t")
        wait_for_rows(table, range(-1, 2))
        eventually(lambda: lost() == [], PATIENCE_S)


@pytest.mark.parametrize("cause", ["constraint", "outage"])
def test_a_redrive_that_a_reload_covers_is_not_lost(broker, table, cause):
    stream = table.stream(broker)
    update(stream, RetryOptions={"DurationInSeconds": 0})
    load(broker, stream, [0])
    table.back_up()
    table.run({"constraint": "ALTER TABLE t ADD CONSTRAINT small CHECK (n < 1)",
               "outage": "ALTER TABLE t RENAME TO away"}[cause])
    stream.put(*numbered([1, 2]))
    settled(broker, stream, 2, delivered=1)
    table.run("ALTER TABLE IF EXISTS away RENAME TO t; ALTER TABLE t DROP CONSTRAINT IF EXISTS small")
    Operator(broker).cli("delivery-streams", "redrive", stream.name)
    settled(broker, stream, 0, delivered=3)
    table.restore()
    stream.put(*numbered([3]))
    settled(broker, stream, 0, delivered=6, reloaded=2, lost=0)
    wait_for_rows(table, range(4))
    assert finding(broker, stream)["severity"] == "warning"


@pytest.mark.parametrize("is_idle", [False, True])
def test_a_replaced_table_is_reported(broker, table, is_idle):
    def replaced_at():
        return stream.status(broker)["database"]["table_replaced_at"]

    stream, replace = table.stream(broker), "DROP TABLE t; CREATE TABLE t (n int)"
    load(broker, stream, [0])
    table.run("ALTER TABLE t ALTER n TYPE bigint")
    load(broker, stream, [1])
    assert replaced_at() is None
    table.run(replace)
    if not is_idle:
        load(broker, stream, [2])
    assert "table was replaced" in finding(broker, stream)["reason"]
    table.run(replace)
    count = 2 if is_idle else 3
    replay(broker, stream, "first", count)
    wait_for_rows(table, range(count))
    assert replaced_at() is None


def test_a_reload_does_not_repeat_records_that_were_redriven_after_an_outage(broker, table):
    stream = table.stream(broker)
    update(stream, RetryOptions={"DurationInSeconds": 0})
    stream.put(*numbered([0]))
    settled(broker, stream, 0, delivered=1)
    table.run("ALTER TABLE t RENAME TO away")
    stream.put(*numbered([1, 2]))
    settled(broker, stream, 2, delivered=1)
    table.run("ALTER TABLE away RENAME TO t")
    Operator(broker).cli("delivery-streams", "redrive", stream.name)
    settled(broker, stream, 0, delivered=3)
    table.back_up()
    stream.put(*numbered([3]))
    settled(broker, stream, 0, delivered=4)
    table.restore()
    settled(broker, stream, 0, delivered=5, reloaded=1, lost=0)
    wait_for_rows(table, range(4))


def test_records_that_the_source_no_longer_has_are_reported(broker, table):
    source = Stream(client(broker, "kinesis"))
    stream = table.stream(broker, **from_kinesis(source.arn))
    put_keyed(source, [0])
    settled(broker, stream, 0, delivered=1)
    table.back_up()
    put_keyed(source, range(1, 5))
    settled(broker, stream, 0, delivered=5)
    source.delete_stream()
    client(broker, "kinesis").create_stream(StreamName=source.name, ShardCount=1)
    table.restore()
    put_keyed(source, [5])
    settled(broker, stream, 0, delivered=6, lost=4, unrecoverable=4)


def test_another_database_is_no_rollback(broker, server, table):
    stream, other = table.stream(broker), Table(server, "n int")
    stream.put(*numbered(range(5)))
    settled(broker, stream, 0, delivered=5)
    update(stream, ClusterJDBCURL=other.url, Password="s3cret")
    stream.put(*numbered([5]))
    settled(broker, stream, 0, delivered=6, reloaded=0, lost=0)
    assert other.rows() == [(5,)]


def point_at(stream, name):
    update(stream, CopyCommand={"DataTableName": name, "CopyOptions": "JSON 'auto'"})


@pytest.mark.parametrize("is_idle", [False, True])
@pytest.mark.parametrize("change", ["table", "move", "copied_positions", "search_path", "database"])
def test_a_reverted_change_is_no_rollback(broker, server, table, change, is_idle):
    def go_to(schema, before):
        if change == "database":
            url = other.url if schema == "b" else table.url
            return update(stream, ClusterJDBCURL=url, Password="s3cret")
        if change != "table":
            table.run(f"ALTER TABLE {before}.t SET SCHEMA {schema}")
        if change == "search_path":
            return table.run(f"ALTER DATABASE {table.name} SET search_path = {schema}")
        return point_at(stream, f"{schema}.t")

    stream, other = table.stream(broker), Table(server, "n int")
    load(broker, stream, range(5))
    table.run("CREATE SCHEMA b")
    if change == "table":
        table.run("CREATE TABLE b.t (n int)")
    if change == "copied_positions":
        offsets = "isthmus_firehose_offsets"
        table.run(f"CREATE TABLE b.{offsets} (LIKE {offsets} INCLUDING ALL)")
        table.run(f"INSERT INTO b.{offsets} TABLE {offsets}")
    go_to("b", "public")
    load(broker, stream, range(5, 10))
    go_to("public", "b")
    table.back_up()
    if is_idle:
        stream.wait_until(broker, lambda now: now["database"]["positions_outdated_at"])
    stream.put(*numbered([10]))
    rows = [*range(5), 10] if change in ("table", "database") else range(11)
    wait_for_rows(table, rows)
    settled(broker, stream, 0, delivered=11, reloaded=0)
    eventually(lambda: "older positions" in finding(broker, stream)["reason"], PATIENCE_S)

    table.restore()
    stream.put(*numbered([11]))
    wait_for_rows(table, [*rows, 11])


def test_a_standby_at_another_address_is_reloaded(broker, table):
    stream = table.stream(broker)
    load(broker, stream, range(5))
    table.back_up()
    load(broker, stream, range(5, 10))
    table.url, table.name = table.url.replace(table.name, f"{table.name}_copy"), f"{table.name}_copy"
    update(stream, ClusterJDBCURL=table.url, Password="s3cret")
    stream.put(*numbered([10]))
    wait_for_rows(table, range(11))


@pytest.mark.parametrize("loss", ["positions", "table", "redrive"])
def test_a_loss_is_reported_until_it_is_acknowledged(tmp_path, table, loss):
    def restart():
        broker.kill()
        broker.start()
        stream.firehose = client(broker)

    with Broker(tmp_path / "data", settings("")) as broker:
        stream = table.stream(broker)
        stream.put(*numbered([-1, 0]))
        settled(broker, stream, 1, delivered=1)
        table.run("ALTER TABLE t DROP CONSTRAINT positive")
        table.back_up()
        Operator(broker).cli("delivery-streams", "redrive", stream.name)
        settled(broker, stream, 0, delivered=2)
        if loss == "redrive":
            table.restore()
        elif loss == "table":
            table.run("DROP TABLE t; CREATE TABLE t (n int)")
        else:
            table.run("DROP TABLE isthmus_firehose_offsets")
        since = next_second()
        load(broker, stream, [1])
        before = finding(broker, stream)
        restart()
        load(broker, stream, [2])
        if loss == "redrive":
            # This replay does not cover the lost record.
            replay(broker, stream, since, 2)
        after, operator = finding(broker, stream), Operator(broker)
        assert (after["severity"], after["reason"]) == (before["severity"], before["reason"])

        path = f"api/delivery-streams/%2F/{stream.name}/losses"
        assert operator.request("DELETE", path, user=operator.user(".*"))[0] in (401, 403)
        operator.cli("delivery-streams", "acknowledge-losses", stream.name)
        eventually(lambda: not operator.findings("delivery_stream", stream.name), PATIENCE_S)
        assert "delivery_stream_losses" in str(operator.get("activity"))
        restart()
        database = stream.status(broker)["database"]
        assert not any(database.values()), database


@pytest.mark.parametrize("deletes_positions", [False, True])
def test_a_reset_offset_counts_only_what_is_loaded(broker, table, deletes_positions):
    source = Stream(client(broker, "kinesis"))
    stream = table.stream(broker, **from_kinesis(source.arn))
    put_keyed(source, range(10))
    settled(broker, stream, 0, delivered=10)
    table.run("TRUNCATE t" + ", isthmus_firehose_offsets" * deletes_positions)
    path = f"streams/%2F/{source.name}-0/offsets/firehose:{stream.name}"
    Operator(broker).api("PUT", path, {"to": 6})
    put_keyed(source, [10])
    loaded = range(6 if deletes_positions else 10, 11)
    settled(broker, stream, 0, delivered=10 + len(loaded), skipped=5 - len(loaded), reloaded=0)
    wait_for_rows(table, loaded)


def test_a_replay_replaces_a_failing_delivery(broker, table):
    stream = table.stream(broker)
    stream.put(*numbered(range(5)))
    settled(broker, stream, 0, delivered=5)
    table.run("DROP TABLE t")
    stream.put(*numbered([5]))
    stream.wait_for(broker, state="retrying")
    Operator(broker).cli("delivery-streams", "replay", stream.name, "--from", "first")
    stream.wait_for(broker, lag=6)
    table.run("CREATE TABLE t (n int)")
    settled(broker, stream, 0, delivered=11)
    wait_for_rows(table, range(6))


def test_reloads_and_replays_survive_failovers(tmp_path, table):
    own = settings("") | SHARED_SECRET | {"cluster.election_timeout": "3s"}
    with Cluster(tmp_path, own) as cluster:

        def fail_over(meanwhile=lambda: None) -> Broker:
            leader = cluster.leader()
            leader.kill()
            meanwhile()
            leader.start()
            wait_for_sqs(cluster)
            return cluster.leader()

        source = Stream(client(cluster.leader(), "kinesis"), 3)
        stream = table.stream(cluster.leader(), **from_kinesis(source.arn))
        put_keyed(source, range(50))
        stream.wait_for(cluster.leader(), delivered=50)
        table.back_up()
        since = next_second()
        put_keyed(source, range(50, 100))
        stream.wait_for(cluster.leader(), delivered=100)

        stream.wait_for(fail_over(table.restore), reloaded=50, delivered=50)
        wait_for_rows(table, range(100))
        assert "covers 50 records" in finding(fail_over(), stream)["reason"]

        table.run("DELETE FROM t WHERE n >= 50")
        words = ["delivery-streams", "replay", stream.name, "--from", since]
        assert "50 records" in Operator(cluster.standby()).cli(*words)
        leader = fail_over()
        wait_for_rows(table, range(100))
        stream.wait_until(leader, lambda now: now["retention_seconds"] and now["lag"] == 0)
        wait_for_rows(table, range(100))
