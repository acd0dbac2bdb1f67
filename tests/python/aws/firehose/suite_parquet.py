"""Format conversion, with DuckDB as the reader."""

import datetime
import json
from decimal import Decimal

import duckdb
import pytest

from test_mqtt import api

from .destinations import errors
from .objects import ROLE
from .streams import DeliveryStream


@pytest.fixture
def convert(broker, firehose, bucket, name, tmp_path):
    """Delivers records, and returns a function that runs queries on the file."""

    def run(types, deserializer, serializer, *records):
        columns = [{"Name": column, "Type": of} for column, of in types.items()]
        api(broker, "PUT", f"table-schemas/%2F/db.{name}", {"Columns": columns})
        conversion = {
            "SchemaConfiguration": {"DatabaseName": "db", "TableName": name, "RoleARN": ROLE},
            "InputFormatConfiguration": {"Deserializer": deserializer},
            "OutputFormatConfiguration": {"Serializer": {"ParquetSerDe": serializer}},
        }
        s3 = bucket.destination(Prefix="data/", ErrorOutputPrefix="errors/",
                                DataFormatConversionConfiguration=conversion)
        DeliveryStream(firehose, s3).put(*records)
        [(key, body)] = bucket.wait(prefix="data/").items()
        assert key.endswith(".parquet")
        (path := tmp_path / "file.parquet").write_bytes(body)
        database = duckdb.connect(config={"threads": 1, "autoinstall_known_extensions": False})
        return lambda query: database.execute(query, [str(path)]).fetchall()

    return run


def test_every_type_arrives(convert, bucket):
    # The type, the value in JSON, and what DuckDB reads.
    columns = {
        "flag": ("boolean", True, True),
        "tiny": ("tinyint", -128, -128),
        "small": ("smallint", "300", 300),
        "big": ("bigint", 2**63 - 1, 2**63 - 1),
        "single": ("float", 0.5, 0.5),
        "ratio": ("double", 0.1, 0.1),
        "price": ("decimal(38,2)", -(10**35) - 1, Decimal(-(10**35) - 1)),
        "text": ("varchar(3)", "größer", "grö"),
        "raw": ("binary", "AP8=", b"\x00\xff"),
        "day": ("date", "1969-12-31", datetime.date(1969, 12, 31)),
        "time": ("timestamp", "2017-02-07T16:13:01.39256+01:00",
                 datetime.datetime.fromisoformat("2017-02-07T15:13:01.39256")),
        "stops": ("array<struct<city:string,loads:array<int>>>",
                  [{"City": "Köln", "loads": [1, None]}, None, {"loads": []}],
                  [{"city": "Köln", "loads": [1, None]}, None, {"city": None, "loads": []}]),
        "tags": ("map<string,int>", {"A": 1, "b": None}, {"A": 1, "b": None}),
    }
    types, given, expected = (dict(zip(columns, part, strict=True)) for part in zip(*columns.values(), strict=True))
    bad = b'{"flag": false, "tiny": 128}'
    query = convert(types, {"OpenXJsonSerDe": {}}, {}, json.dumps(given).encode(), bad, b"{}")
    assert query("SELECT * FROM read_parquet(?)") == [tuple(expected.values()), (None,) * len(columns)]
    assert query("SELECT DISTINCT compression FROM parquet_metadata(?)") == [("SNAPPY",)]
    assert errors(bucket, 1, "errors/format-conversion-failed/")[bad]["errorMessage"].startswith("tiny: ")


def test_dates_are_not_mistaken_for_unix_times(convert, bucket):
    good = {"20260131": "2026-01-31", 1769817600: "2026-01-31", "9999-12-31": "9999-12-31"}
    good |= {-315619200000: "1960-01-01", -315619200: "1960-01-01", -62135596800: "0001-01-01"}
    good |= {32503680000: "3000-01-01", 253402214400000: "9999-12-31"}
    records = [json.dumps({"day": it, "time": it}).encode() for it in good]
    bad = [b'{"day": 20484}', b'{"day": "202601311230"}', b'{"time": 20260131123000}']
    # 1968, 1972 and 1975 in milliseconds, and 1975 in microseconds.
    bad += [b'{"time": %d}' % it for it in (-63158400000, 63072000000, 157766400000, 157766400000000)]
    query = convert({"day": "date", "time": "timestamp"}, {"OpenXJsonSerDe": {}}, {}, *records, *bad)
    rows = query("SELECT day::text, time::text FROM read_parquet(?)")
    assert rows == [(day, f"{day} 00:00:00") for day in good.values()]
    assert set(errors(bucket, len(bad), "errors/format-conversion-failed/")) == set(bad)


def test_the_options_of_hive_and_of_the_writer(convert):
    serializer = {"Compression": "GZIP", "WriterVersion": "V2", "EnableDictionaryCompression": True}
    deserializer = {"HiveJsonSerDe": {"TimestampFormats": ["dd.MM.yyyy HH:mm", "millis"]}}
    query = convert({"time": "timestamp"}, deserializer, serializer,
                    b'{"time": "07.02.2017 15:13"}', b'{"time": 1000}')
    assert query("SELECT time::text FROM read_parquet(?)") == [("2017-02-07 15:13:00",), ("1970-01-01 00:00:01",)]
    [(compression, encodings)] = query("SELECT compression, encodings FROM parquet_metadata(?)")
    assert compression == "GZIP" and "DICTIONARY" in encodings
