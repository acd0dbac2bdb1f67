"""How records become rows of a real PostgreSQL."""

import time

import pytest

from broker import Broker
from helpers import eventually
from kinesis.objects import Stream
from releases import release_binary_or_skip

from .destinations import processing
from .objects import PATIENCE_S, settings
from .streams import client, from_kinesis
from .suite_error_queue import settled
from .suite_operators import Operator
from .tables import Table, encoded, import_legacy, set_options, update

pytestmark = [pytest.mark.postgresql, pytest.mark.timeout(300)]

TEN = "2026-01-01 10:00:00"


@pytest.fixture(scope="module")
def server(postgresql):
    return postgresql


def reasons(broker, stream):
    page = Operator(broker).get(f"delivery-streams/%2F/{stream.name}/errors")
    return [record["error_message"] for record in page["records"]]


def test_times_are_utc(broker, server):
    times = [
        (TEN, TEN),
        ("2026-03-29 02:30:00", "2026-03-29 02:30:00"),
        ("2026-01-01T12:00:00+02:00", TEN),
        (1767261600, TEN),
        ("1767261600", TEN),
        (1767261600.25, f"{TEN}.25"),
        ("1.7672616E9", TEN),
        (1767261600123, f"{TEN}.123"),
        (1767261600123456, f"{TEN}.123456"),
        (1767261600123456000, f"{TEN}.123456"),
        (0, "1970-01-01 00:00:00"),
        (-1000000000.5, "1938-04-24 22:13:19.5"),
        ("2026-01-01 11:00:00 +0100", TEN),
        ("2026-01-01 11:00:00.000 +01:00", TEN),
        ("2026-01-01 05:00:00-05", TEN),
        ("01/Jan/2026:11:00:00 +0100", TEN),
        ("Thu, 1 Jan 2026 05:00:00 -0500", TEN),
        ("Thu, 01 Jan 2026 10:00:00 GMT", TEN),
        ("Thu Jan 1 11:00:00 2026 +0100", TEN),
        ("January 1, 2026 10:00 AM", TEN),
        ("2026-01-01T10:00:00Z", TEN),
        ("9999-12-31T23:59:59+00:00", "9999-12-31 23:59:59"),
        (20260101, "2026-01-01 00:00:00"),
    ]
    table = Table(server, "id serial, a timestamptz, b timestamp, c date, d timestamptz[]")
    stream = table.stream(broker)
    records = [{"a": it, "b": it, "c": it, "d": [it]} for it, _ in times]
    stream.put(*encoded(*records, {"a": 1e300}, {"a": "soon"}))
    stream.wait_for(broker, delivered=len(times), error_records=2)
    assert table.rows("a::text, b::text, c::text, d[1]::text", "id") == [
        (f"{utc}+00", utc, utc[:10], f"{utc}+00") for _, utc in times
    ]


def test_uncertain_times_are_error_records(broker, server):
    table = Table(server, "a timestamptz, b timestamp, c date")
    numbers = [20484, 46053.5, 202601, "31012026", "202601311230", 253402300799, 20260131123000]
    numbers.append(int(time.strftime("%Y%m%d%H")))
    # 9999-12-31 in milliseconds and microseconds, and .NET's ticks.
    numbers += [253402300799000, 253402300799000000, 639054144000000000]
    zones = ["CET", "Europe/Berlin", "-5", "+1", "PM -0500"]
    records = [{column: it} for it in numbers for column in "abc"]
    records += [{"b": f"Jan 31 2026 11:30:00 {zone}"} for zone in zones]
    stream = table.stream(broker)
    stream.put(*encoded(*records, {"a": f"{TEN} CET", "b": "-infinity"}))
    stream.wait_for(broker, delivered=1, error_records=len(records))
    assert table.rows("a::text, b::text") == [("2026-01-01 09:00:00+00", "-infinity")]
    assert "TIMEFORMAT" in reasons(broker, stream)[0]


@pytest.mark.parametrize(
    ("options", "record", "utc"),
    [
        ("", b"1767261600", TEN),
        ("CSV", TEN.encode(), TEN),
        ("CSV TIMEFORMAT 'epochmillisecs'", b"1500", "1970-01-01 00:00:01.5"),
        ("CSV TIMEFORMAT 'epochmillisecs'", b"253402300799000", "9999-12-31 23:59:59"),
        ("CSV TIMEFORMAT 'epochsecs'", b"-62135596800", "0001-01-01 00:00:00"),
        ("JSON 'auto' TIMEFORMAT 'epochsecs'", b'{"a": 20260101}', "1970-08-23 11:48:21"),
    ],
)
def test_time_formats(broker, server, options, record, utc):
    table = Table(server, "a timestamptz")
    stream = table.stream(broker, options)
    stream.put(record)
    stream.wait_for(broker, delivered=1)
    assert table.rows("a::text") == [(f"{utc}+00",)]


def test_names_match_unquoted_columns(broker, server):
    table = Table(server, 'id serial, deviceId text, "tempC" int, tempc int')
    stream = table.stream(broker)
    good = [{"deviceId": "a", "tempC": 1}, {"DEVICEID": "x", "deviceid": "b", "TEMPC": 2}]
    stream.put(*encoded(*good, {"other": 1}, {}, b" "))
    stream.wait_for(broker, delivered=2, error_records=3)
    assert table.rows('deviceid, "tempC", tempc') == [("a", 1, None), ("b", None, 2)]
    assert "no field matches a column" in reasons(broker, stream)[0]


def test_defaults_apply_to_missing_fields(broker, server):
    table = Table(
        server,
        "id bigserial PRIMARY KEY, n int, unit varchar(12) DEFAULT 'C', "
        "at timestamptz NOT NULL DEFAULT now(), twice int GENERATED ALWAYS AS (2 * n) STORED",
    )
    stream, text = table.stream(broker), "'); --\\'\t\nü"
    records = [{"n": 1}, {"n": 2, "unit": text}, {"n": 3, "unit": None}, {"n": 4, "twice": 0}]
    stream.put(*encoded(*records, {"unit": "x" * 13}, {"unit": "\0"}))
    stream.wait_for(broker, delivered=4, error_records=2, failed_attempts=0)
    table.run("ALTER TABLE t ADD site text NOT NULL DEFAULT 'north'")
    stream.put(b'{"n": 5}')
    stream.wait_for(broker, delivered=5)
    assert table.rows("n, unit, twice, site", "id") == [
        (n, unit, 2 * n, "north") for n, unit in enumerate(["C", text, None, "C", "C"], 1)
    ]


def test_csv_is_read_as_copy_reads_it(broker, server):
    table = Table(server, "id serial, a text, b text")
    stream = table.stream(broker, "CSV", "a,b")
    stream.put(b'"x,""y""\r\n",\r\n"",a"b"c', b"1", b"1,2,3", b'1,"2', b"\xff,")
    stream.wait_for(broker, delivered=1, error_records=4)
    assert table.rows("a, b", "id") == [('x,"y"\r\n', None), ("", "abc")]


@pytest.mark.parametrize("clause", ["ON CONFLICT DO NOTHING", "on conflict (ID) do nothing"])
def test_duplicates_are_skipped(broker, server, clause):
    table = Table(server, "id int PRIMARY KEY, n int")
    table.run("INSERT INTO t VALUES (0, -1)")
    stream = table.stream(broker, f"JSON 'auto' {clause}")
    stream.put(*encoded(*({"id": n % 3, "n": n} for n in range(6)), {"id": None}))
    stream.wait_for(broker, delivered=2, skipped=4, error_records=1)
    assert table.rows() == [(0, -1), (1, 1), (2, 2)]


def test_the_last_record_of_a_key_wins(broker, server):
    table = Table(
        server,
        "site text, id int, a int CHECK (a >= 0), b int DEFAULT 7, PRIMARY KEY (site, id)",
    )
    stream = table.stream(broker, "ON CONFLICT (site, id) DO UPDATE JSON 'auto'")
    records = [{"id": n % 2, "a": n} for n in range(400)]
    records += [{"id": 0, "b": 1}, {"id": 0, "a": -1}, {"id": 0}, {"id": 1, "a": None}]
    # The same key in other spellings.
    records += [{"id": "02", "a": 1}, {"id": 2, "a": 2}, {"id": "002", "a": 3}]
    stream.put(*encoded(*({"site": "s"} | record for record in records)))
    stream.wait_for(broker, delivered=len(records) - 1, error_records=1, failed_attempts=0)
    assert table.rows("id, a, b") == [(0, 398, 1), (1, None, 7), (2, 3, 7)]


def add_trigger(table, event, body, on="t"):
    table.run(
        f"CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN {body} END';"
        f"CREATE TRIGGER f BEFORE {event} ON {on} FOR EACH ROW EXECUTE FUNCTION f()"
    )


@pytest.mark.parametrize("kind", ["table", "partition", "view"])
def test_triggers_see_every_upsert(broker, server, kind):
    columns = "id int PRIMARY KEY, version int, updates int DEFAULT 0"
    table = Table(server, columns)
    if kind == "partition":
        table.run(f"DROP TABLE t; CREATE TABLE t ({columns}) PARTITION BY LIST (id)")
        table.run("CREATE TABLE base PARTITION OF t DEFAULT")
    elif kind == "view":
        table.run("ALTER TABLE t RENAME TO base; CREATE VIEW t AS SELECT * FROM base")
    body = "IF NEW.version < OLD.version THEN RETURN NULL; END IF; "
    body += "NEW.updates = OLD.updates + 1; RETURN NEW;"
    add_trigger(table, "UPDATE", body, "t" if kind == "table" else "base")
    stream = table.stream(broker, "JSON 'auto' ON CONFLICT (id) DO UPDATE")
    stream.put(*encoded(*({"id": n, "version": it} for it in (2, 1, 3, 5, 4) for n in range(3))))
    stream.wait_for(broker, delivered=15, failed_attempts=0)
    assert table.rows() == [(n, 5, 2) for n in range(3)]


def test_rows_that_a_trigger_routes_are_not_skipped(broker, server):
    table = Table(server, "n int")
    table.run("CREATE TABLE child () INHERITS (t)")
    add_trigger(table, "INSERT", "INSERT INTO child VALUES (NEW.*); RETURN NULL;")
    stream = table.stream(broker, "JSON 'auto' ON CONFLICT DO NOTHING")
    stream.put(*encoded({"n": 1}, {"n": 2}))
    stream.wait_for(broker, delivered=2, skipped=0)
    assert table.rows() == [(1,), (2,)]


@pytest.mark.parametrize("clause", ["", "ON CONFLICT DO NOTHING", "ON CONFLICT (n) DO UPDATE"])
def test_identity_columns_keep_given_values(broker, server, clause):
    table = Table(server, "id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n int UNIQUE, a int")
    stream = table.stream(broker, f"JSON 'auto' {clause}")
    stream.put(*encoded({"id": 4711, "n": 1, "a": 1}, {"n": 2}))
    stream.wait_for(broker, delivered=2)
    stream.put(*encoded({"id": 4711, "n": 1, "a": 2}, {"id": 4712, "n": 3}))
    status = stream.wait_for(broker, received=4, lag=0, state="idle")
    assert status["error_records"] == (0 if clause else 1)
    assert table.rows() == [(1, 2, None), (4711, 1, 2 if "UPDATE" in clause else 1), (4712, 3, None)]


def test_an_upsert_waits_for_the_end_of_an_outage(broker, server):
    table = Table(server, "id int PRIMARY KEY, n int CHECK (n >= 0)")
    stream = table.stream(broker, "JSON 'auto' ON CONFLICT (id) DO UPDATE")
    update(stream, RetryOptions={"DurationInSeconds": 0})
    server.run(f"ALTER DATABASE {table.name} ALLOW_CONNECTIONS false")
    stream.put(*encoded({"id": 1, "n": 1}))
    stream.wait_until(broker, lambda now: now["failed_attempts"] >= 2)
    stream.put(*encoded({"id": 1, "n": 2}, {"id": 1, "n": -1}))
    server.run(f"ALTER DATABASE {table.name} ALLOW_CONNECTIONS true")
    stream.wait_for(broker, delivered=2, error_records=1)
    assert table.rows() == [(1, 2)]

    def findings():
        return str(Operator(broker).findings("delivery_stream", stream.name))

    eventually(lambda: "only inserts missing rows" in findings(), PATIENCE_S)


def test_a_redrive_overwrites_no_row(broker, server):
    table = Table(server, "device text PRIMARY KEY, status varchar(8)")
    stream, operator = table.stream(broker, "JSON 'auto' ON CONFLICT (device) DO UPDATE"), Operator(broker)

    def put(*states):
        stream.put(*encoded(*({"device": device, "status": status} for device, status in states)))

    put(("fan", "ok"), ("pump", "overheating"), ("valve", "overheating"), ("valve", "cooling down"))
    settled(broker, stream, 3, delivered=1)
    put(("pump", "ok"), ("fan", "out of order"))
    settled(broker, stream, 4, delivered=2)
    table.run("ALTER TABLE t ALTER status TYPE text")
    operator.cli("delivery-streams", "redrive", stream.name)
    settled(broker, stream, 3, redriven=4, delivered=3, skipped=0)
    assert table.rows() == [("fan", "ok"), ("pump", "ok"), ("valve", "cooling down")]
    assert all("its key exists" in reason for reason in reasons(broker, stream))

    # The reason names the way to the fan's last state.
    operator.cli("delivery-streams", "replay", stream.name, "--from", "first")
    settled(broker, stream, 3, delivered=9)
    latest = [("fan", "out of order"), ("pump", "ok"), ("valve", "cooling down")]
    assert table.rows() == latest
    operator.cli("delivery-streams", "redrive", stream.name)
    settled(broker, stream, 3, redriven=7, delivered=9)
    assert table.rows() == latest


def test_an_upsert_waits_for_a_throttled_function(broker, server, functions):
    def transform(event):
        return {"records": [record | {"result": "Ok"} for record in event["records"]]}

    table, function = Table(server, "id int PRIMARY KEY, n int"), functions.add(transform)
    name = function["Parameters"][0]["ParameterValue"].rpartition(":")[2]
    function["Parameters"].append({"ParameterName": "NumberOfRetries", "ParameterValue": "0"})
    stream = table.stream(broker, "JSON 'auto' ON CONFLICT (id) DO UPDATE")
    update(stream, **processing(function))
    functions.throttled.add(name)
    stream.put(*encoded({"id": 1, "n": 1}))
    stream.wait_until(broker, lambda now: now["failed_attempts"] >= 2 or now["error_records"])
    functions.throttled.remove(name)
    stream.put(*encoded({"id": 1, "n": 2}))
    stream.wait_until(broker, lambda now: now["delivered"] + now["error_records"] == 2)
    Operator(broker).cli("delivery-streams", "redrive", stream.name)
    stream.wait_for(broker, delivered=2)
    assert table.rows() == [(1, 2)]

    # A record that makes the function fail does not hold up the others.
    functions.by_name[name] = lambda event: transform(event) if "YmFk" not in str(event) else 0
    stream.put(b"bad", *encoded({"id": 1, "n": 3}))
    stream.wait_for(broker, delivered=3, error_records=1)


def test_lines_are_upserted_into_an_identity_key(broker, server):
    table = Table(server, "id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, n text")
    stream = table.stream(broker, "ON CONFLICT (id) DO UPDATE")
    stream.put(b"5|a\n6|b", b"5|\\N")
    stream.wait_for(broker, delivered=2)
    assert table.rows() == [(5, None), (6, "b")]


@pytest.mark.parametrize(("key", "error"), [("id", "42P10"), ("missing", "does not exist")])
def test_a_wrong_key_blames_no_record(broker, server, key, error):
    table = Table(server, "id int")
    stream = table.stream(broker, f"JSON 'auto' ON CONFLICT ({key}) DO UPDATE")
    stream.put(b'{"id": 1}', b'{"id": 2}')
    assert error in stream.wait_for(broker, state="retrying", error_records=0)["last_error"]


def test_local_times_are_read_in_their_zone(broker, server):
    table = Table(server, "id serial, a timestamptz, b timestamp, c date")
    stream = table.stream(broker, "JSON 'auto' TIMEZONE 'Asia/Tokyo'")
    local = "2026-01-02 05:00:00"
    times = [local, "2026-01-01T20:00:00Z", "2026-01-01 21:00:00+01:00", 1767297600]
    stream.put(*encoded(*({"a": it, "b": it} for it in times), {"c": 1767297600}))
    stream.wait_for(broker, delivered=5, error_records=0)
    assert table.rows("a::text, b::text, c::text", "id") == [
        *[("2026-01-01 20:00:00+00", local, None)] * 4,
        (None, None, "2026-01-02"),
    ]


LEGACY_COLUMNS = "at timestamptz, deviceId text, n int DEFAULT 7"
RECORD = {"at": TEN, "deviceId": "a"}


def resume_in_berlin(broker, table, stream):
    """Puts one record while it is paused, and waits until that is loaded."""

    def findings():
        return str(Operator(broker).findings("delivery_stream", stream.name))

    before = table.rows()
    stream.put(*encoded(RECORD))
    stream.wait_for(broker, state="paused", lag=1)
    eventually(lambda: "legacy mapping" in findings(), PATIENCE_S)
    set_options(stream, "JSON 'auto' TIMEZONE 'Europe/Berlin'")
    time.sleep(2)
    assert table.rows() == before
    Operator(broker).cli("delivery-streams", "resume", stream.name)
    stream.wait_for(broker, delivered=1, lag=0)
    eventually(lambda: findings() == "{}", PATIENCE_S)


def test_an_old_export_waits_until_it_is_resumed(broker, server):
    table = Table(server, LEGACY_COLUMNS)
    stream = table.stream(broker)
    import_legacy(broker, stream)
    resume_in_berlin(broker, table, stream)
    assert table.rows("at::text, deviceid, n") == [("2026-01-01 09:00:00+00", "a", 7)]


def test_a_source_keeps_the_records_of_a_paused_delivery_stream(broker, server):
    operator, table = Operator(broker), Table(server, "n int")
    source = Stream(client(broker, "kinesis"))
    stream = table.stream(broker, **from_kinesis(source.arn))
    import_legacy(broker, stream)
    stream.wait_for(broker, state="paused", retention_seconds=None)
    policy = {"pattern": f"^{source.name}-", "apply-to": "streams", "definition": {"max-length-bytes": 0}}
    operator.api("PUT", f"policies/%2F/{source.name}", policy)
    records = encoded(*({"n": n} for n in range(3)))
    source.put_records(Records=[{"Data": it, "PartitionKey": "k"} for it in records])
    # Longer than a record stays without a hold, and than a delivery stream may be behind.
    time.sleep(12)
    stream.wait_for(broker, lag=3, lost=0)
    operator.cli("delivery-streams", "resume", stream.name)
    stream.wait_for(broker, delivered=3, lost=0, retention_seconds=86_400)
    assert table.rows() == [(0,), (1,), (2,)]


def test_an_upgrade_keeps_the_position(tmp_path, server):
    table = Table(server, LEGACY_COLUMNS)
    broker = Broker(tmp_path / "data", settings(""))
    broker.program = release_binary_or_skip()
    with broker:
        stream = table.stream(broker, "JSON 'auto' MAPPING 'legacy'")
        stream.put(*encoded(RECORD))
        stream.wait_for(broker, delivered=1, lag=0)
        broker.stop()
        broker.program = None
        broker.start()
        stream.firehose = client(broker)
        resume_in_berlin(broker, table, stream)
    assert table.rows("at::text, deviceid, n", "n") == [
        ("2026-01-01 09:00:00+00", "a", 7),
        ("2026-01-01 09:00:00+00", None, None),
    ]
