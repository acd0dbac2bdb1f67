"""A real PostgreSQL, with TLS and SCRAM."""

import contextlib
import json
import os
import select
import socket
import socketserver
import threading

import pytest

from broker import Broker
from helpers import eventually
from kinesis.objects import Stream
from sns.servers import Server

from .cost import SHAPES, UNTIL_FLUSHED, assert_linear, put_at_once
from .destinations import errors
from .objects import PATIENCE_S, ROLE, settings
from .streams import DESTINATION_ID, DeliveryStream, client, from_kinesis

pytestmark = [pytest.mark.postgresql, pytest.mark.timeout(900)]

IS_SOAK = bool(os.environ.get("ISTHMUS_SOAK"))
KILLS = 20 if IS_SOAK else 4


@pytest.fixture(scope="module")
def database(postgresql):
    return postgresql


@pytest.fixture(scope="module")
def broker(tmp_path_factory, s3_url, database):
    trust = {"outgoing.ca_file": database.directory / "certificates/ca.pem"}
    with Broker(tmp_path_factory.mktemp("firehose") / "data", settings(s3_url) | trust) as started:
        yield started


@pytest.fixture
def table(database, name):
    """Creates a table with these columns, and returns its name."""

    def create(columns):
        database.run(f'CREATE TABLE app."{name}" ({columns}); GRANT INSERT ON app."{name}" TO loader')
        return f'app."{name}"'

    return create


def to_table(bucket, address, table, options, columns="", password="s3cret", **s3):
    return {"RedshiftDestinationConfiguration": {
        "ClusterJDBCURL": f"jdbc:postgresql://127.0.0.1:{address}", "Username": "loader", "Password": password,
        "CopyCommand": {"DataTableName": table, "DataTableColumns": columns, "CopyOptions": options},
        "RoleARN": ROLE, "S3Configuration": bucket.destination(**s3)}}


def test_json_is_loaded_and_only_bad_records_go_to_s3(broker, database, bucket, table):
    name = table("id int GENERATED ALWAYS AS IDENTITY, n int UNIQUE, text text, price numeric, more jsonb")
    stream = DeliveryStream(client(broker), **to_table(bucket, f"{database.port}/postgres", name, "json 'auto'"))
    text = "tab\t'); DROP TABLE x; --\n\\.\n\\N ü"
    good = [json.dumps({"n": n, "text": text, "more": {"a": [n]}, "other": 1}).encode() for n in range(100)]
    bad = [b'{"n": "x"}', b'{"n": 7}', b"not JSON", b'{"text": "\\u0000"}']
    stream.put(*good[:50], *bad, *good[50:], b'{"n": 100, "price": 12345678901234567890.10}')
    stream.wait_for(broker, delivered=101, error_records=4, failed_attempts=0)
    assert database.rows(f"SELECT n, text, price::text, more FROM {name} ORDER BY id") == [
        *((n, text, None, {"a": [n]}) for n in range(100)), (100, None, "12345678901234567890.10", None)]
    failed = errors(bucket, 4, "postgresql-failed/")
    assert set(failed) == set(bad) and "duplicate key" in failed[bad[1]]["errorMessage"]


@pytest.mark.parametrize(("options", "records"), [
    ("", [b"\\.\r\n", b"a\\n", b"\\N\nb,c\n"]),
    ("format as csv null as 'none'", [b"\\.\r\n", b"a\\n", b'none\n"b,c"\n']),
])
def test_no_record_ends_the_data(broker, database, bucket, table, options, records):
    name = table("id serial, text text")
    database.run("GRANT USAGE ON ALL SEQUENCES IN SCHEMA app TO loader")
    stream = DeliveryStream(client(broker), **to_table(bucket, f"{database.port}/postgres", name, options, "Text"))
    stream.put(*records)
    stream.wait_for(broker, delivered=3)
    assert database.rows(f"SELECT text FROM {name} ORDER BY id") == [("\\.",), ("a\\n",), (None,), ("b,c",)]


def to_json_table(broker, database, bucket, name, **more):
    return DeliveryStream(client(broker), **to_table(bucket, f"{database.port}/postgres", name, "json 'auto'", **more))


def flush(hints):
    return {"RedshiftDestinationUpdate": {"S3Update": hints}}


def add_trigger(database, name, body):
    database.run(f"CREATE OR REPLACE FUNCTION {name}() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body}; RETURN NEW; END $$;"
                 f"CREATE OR REPLACE TRIGGER t BEFORE INSERT ON {name} FOR EACH ROW EXECUTE FUNCTION {name}()")


@pytest.mark.parametrize(("column", "values", "loaded"), [
    ("n int NOT NULL", [n if n % 25 else None for n in range(5000)], [n for n in range(5000) if n % 25]),
    ("n int PRIMARY KEY", [*range(500), *range(4500)], [*range(4500)]),
    ("n int REFERENCES app.known", [1, 2, 1, 3], [1, 1]),
    ("n ltree", ["a.b", "a & b", "c"], ["a.b", "c"]),
    ("n ltree", ["a & b"], []),
], ids=["null", "repeated", "foreign", "extension", "alone"])
def test_all_good_rows_are_loaded_in_order(broker, database, bucket, table, column, values, loaded):
    database.run("CREATE EXTENSION IF NOT EXISTS ltree; CREATE TABLE IF NOT EXISTS app.known (n int PRIMARY KEY);"
                 "INSERT INTO app.known VALUES (1) ON CONFLICT DO NOTHING")
    name = table(f"id int GENERATED ALWAYS AS IDENTITY, {column}")
    stream = to_json_table(broker, database, bucket, name, **UNTIL_FLUSHED)
    put_at_once(broker, stream, [json.dumps({"n": n}).encode() for n in values], flush)
    stream.wait_for(broker, delivered=len(loaded), error_records=len(values) - len(loaded), failed_attempts=0)
    assert database.rows(f"SELECT n FROM {name} ORDER BY id") == [(n,) for n in loaded]


def test_an_unknown_error_is_blamed_on_a_row_only_if_others_load(broker, database, bucket, table):
    name = table("n int")
    add_trigger(database, name, "PERFORM FROM missing")
    stream = to_json_table(broker, database, bucket, name)
    stream.put(*(b'{"n": %d}' % n for n in range(200)))
    assert "42P01" in stream.wait_for(broker, state="retrying", error_records=0)["last_error"]
    add_trigger(database, name, "IF NEW.n < 100 THEN RAISE SQLSTATE 'U0001'; END IF")
    stream.wait_for(broker, delivered=100, error_records=100)
    assert database.rows(f"SELECT n FROM {name} ORDER BY n") == [(n,) for n in range(100, 200)]


def test_a_missing_permission_is_retried(broker, database, bucket, table):
    name = table("n int")
    database.run(f"REVOKE INSERT ON {name} FROM loader")
    stream = to_json_table(broker, database, bucket, name)
    stream.put(b'{"n": 1}', b'{"n": 2}')
    assert "permission denied" in stream.wait_for(broker, state="retrying")["last_error"]
    database.run(f"GRANT INSERT ON {name} TO loader")
    stream.wait_for(broker, delivered=2, error_records=0)


def test_a_slow_statement_is_reported_and_may_finish(broker, database, bucket, table):
    name = table("n int")
    add_trigger(database, name, "PERFORM pg_sleep(65)")
    stream = to_json_table(broker, database, bucket, name)
    stream.put(b'{"n": 1}')
    eventually(lambda: stream.status(broker)["delivered"], 3 * PATIENCE_S)
    assert "no response" in stream.wait_for(broker, failed_attempts=1)["last_error"]


@pytest.mark.parametrize("columns", ["", "d,c,b,a"])
def test_arrays_and_json_keep_their_values(broker, database, bucket, table, columns):
    database.run("DROP DOMAIN IF EXISTS documents CASCADE; CREATE DOMAIN documents AS jsonb[]")
    name = table("id int GENERATED ALWAYS AS IDENTITY, a text[], b int[], c jsonb, d documents")
    rows = [(['a,"b"', "\\\t\n{}", "NULL", "", None], [[1, 2], [3, 4]], "hello", ["1", {"a": 1}, [2]]),
            ([], None, "123", []), (None, [1], 123, None)]
    stream = to_json_table(broker, database, bucket, name, columns=columns)
    stream.put(*(json.dumps(dict(zip("abcd", row, strict=True))).encode() for row in rows))
    stream.wait_for(broker, delivered=3)
    assert database.rows(f"SELECT a, b, c, d FROM {name} ORDER BY id") == rows


@SHAPES
@pytest.mark.soak
@pytest.mark.skipif(not IS_SOAK, reason="a long form only")
def test_cpu_per_bad_record(broker, database, bucket, table, growth):
    name = table("n int NOT NULL")
    assert_linear(broker, lambda: to_json_table(broker, database, bucket, name, **UNTIL_FLUSHED), flush, b"{}", growth)


def test_an_update_fixes_a_wrong_password(broker, database, bucket, table):
    name = table("n int")
    stream = DeliveryStream(client(broker), **to_table(bucket, f"{database.port}/postgres", name, "", password="mistaken"))
    stream.put(b"1")
    assert "password authentication failed" in stream.wait_for(broker, state="retrying")["last_error"]
    stream.update_destination(CurrentDeliveryStreamVersionId="1", DestinationId=DESTINATION_ID,
                              RedshiftDestinationUpdate={"Password": "s3cret"})
    stream.wait_for(broker, delivered=1)
    assert database.rows(f"SELECT n FROM {name}") == [(1,)]


def test_the_certificate_is_verified(tmp_path, s3_url, database, bucket):
    with Broker(tmp_path / "data", settings(s3_url)) as distrustful:
        stream = DeliveryStream(client(distrustful), **to_table(bucket, f"{database.port}/postgres", "t", ""))
        stream.put(b"1")
        assert "TLS handshake" in stream.wait_for(distrustful, state="retrying")["last_error"]


class RelayHandler(socketserver.BaseRequestHandler):
    def handle(self):
        relay = self.server
        with contextlib.suppress(OSError), socket.create_connection(relay.upstream) as server:
            while True:
                for source in select.select([self.request, server], [], [])[0]:
                    if not (data := source.recv(1 << 16)):
                        return
                    if source is server and relay.holds.is_set() and relay.tag in data:
                        relay.received.put(data)
                    else:
                        (self.request if source is server else server).sendall(data)


class Relay(Server):
    """Passes connections to PostgreSQL. While it `holds`, responses with `tag` get lost."""

    def __init__(self, port):
        super().__init__(RelayHandler)
        self.upstream, self.holds, self.tag = ("127.0.0.1", port), threading.Event(), b""


@pytest.mark.soak
def test_each_record_is_loaded_once_through_kills_before_and_after_the_commit(broker, database, bucket, table):
    name, source = table("n int"), Stream(client(broker, "kinesis"), 3)
    with Relay(database.port).running() as relay:
        destination = to_table(bucket, f"{relay.port}/postgres?sslmode=disable", name, "")
        stream = DeliveryStream(client(broker), **destination, **from_kinesis(source.arn))
        for kill in range(KILLS):
            relay.tag = b"COMMIT\0" if kill % 2 else b"COPY "
            relay.holds.set()
            records = [{"Data": b"%d" % n, "PartitionKey": str(n)} for n in range(kill * 50, kill * 50 + 50)]
            assert client(broker, "kinesis").put_records(StreamName=source.name, Records=records)["FailedRecordCount"] == 0
            relay.next()
            broker.kill()
            relay.holds.clear()
            broker.start()
            stream.wait_until(broker, lambda now: now["delivered"] and now["lag"] == 0)
    assert database.rows(f"SELECT n FROM {name} ORDER BY n") == [(n,) for n in range(KILLS * 50)]
