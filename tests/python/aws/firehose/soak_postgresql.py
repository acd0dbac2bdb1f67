"""For `make soak`: a real PostgreSQL, with TLS and SCRAM."""

import contextlib
import json
import select
import signal
import socket
import socketserver
import subprocess
import threading

import pytest

from broker import Broker, binary
from helpers import eventually
from kinesis.objects import Stream
from ports import Ports
from sns.servers import Server

from .destinations import errors
from .objects import PATIENCE_S, ROLE, settings
from .programs import installed, unprivileged
from .streams import DESTINATION_ID, DeliveryStream, client, from_kinesis

pytestmark = pytest.mark.timeout(900)

KILLS = 20


class PostgreSql:
    def __init__(self, programs, directory, port):
        self.programs, self.directory, self.port = programs, directory, port

    def run(self, statement):
        command = [self.programs / "psql", "-XAt", "-h", "127.0.0.1", "-p", str(self.port), "-U", "admin",
                   "-c", statement, "postgres"]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout

    def rows(self, query):
        rows = json.loads(self.run(f"SELECT coalesce(json_agg(q), '[]') FROM ({query}) q"))
        return [tuple(row.values()) for row in rows]

    def is_ready(self):
        with contextlib.suppress(subprocess.CalledProcessError):
            return self.rows("SELECT 1")
        return False


@pytest.fixture(scope="module")
def database(tmp_path_factory):
    programs, directory = installed("postgresql", "ISTHMUS_TEST_POSTGRESQL") / "bin", tmp_path_factory.mktemp("postgresql")
    data, certificates = directory / "data", directory / "certificates"
    subprocess.run([binary(), "certs", "dev", "--out", certificates], check=True, capture_output=True)
    subprocess.run([*unprivileged(), programs / "initdb", "--no-sync", "-E", "UTF8", "--no-locale", "-U", "admin", data], check=True)
    (data / "pg_hba.conf").write_text("host all admin 127.0.0.1/32 trust\nhost all loader 127.0.0.1/32 scram-sha-256\n")
    with Ports() as ports:
        [port] = ports.take(1)
        options = {"listen_addresses": "127.0.0.1", "port": port, "unix_socket_directories": "", "ssl": "on",
                   "ssl_cert_file": certificates / "server.pem", "ssl_key_file": certificates / "server.key"}
        command = [*unprivileged(), programs / "postgres", "-D", data, *(f"--{key}={value}" for key, value in options.items())]
        with subprocess.Popen(command) as process:
            try:
                server = PostgreSql(programs, directory, port)
                eventually(server.is_ready, PATIENCE_S)
                server.run("CREATE USER loader PASSWORD 's3cret'; CREATE SCHEMA app AUTHORIZATION loader")
                yield server
            finally:
                process.send_signal(signal.SIGQUIT)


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


def to_table(bucket, address, table, options, columns="", password="s3cret"):
    return {"RedshiftDestinationConfiguration": {
        "ClusterJDBCURL": f"jdbc:postgresql://127.0.0.1:{address}", "Username": "loader", "Password": password,
        "CopyCommand": {"DataTableName": table, "DataTableColumns": columns, "CopyOptions": options},
        "RoleARN": ROLE, "S3Configuration": bucket.destination()}}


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
