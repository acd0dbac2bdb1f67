"""Objects in S3: keys, compression, partitions and backups."""

import datetime
import gzip
import io
import json
import re
import struct
import zipfile
from zoneinfo import ZoneInfo

import pytest

from .destinations import errors, processing, processor
from .objects import Bucket
from .streams import DeliveryStream


def unsnappy(block):
    """Decodes one block of raw Snappy."""
    source, out = io.BytesIO(block), bytearray()

    def number(length):
        return int.from_bytes(source.read(length), "little")

    while number(1) & 0x80:
        pass
    while source.tell() < len(block):
        size, kind = divmod(number(1), 4)
        if kind == 0:
            out += source.read(1 + (size if size < 60 else number(size - 59)))
            continue
        length, distance = (4 + size % 8, size // 8 * 256 + number(1)) if kind == 1 else (1 + size, number(2))
        for _ in range(length):
            out.append(out[-distance])
    return bytes(out)


def snappy_blocks(body, lengths):
    """Each block follows `lengths` numbers: its original length if there are two, and its own."""
    source, out = io.BytesIO(body), b""
    while head := source.read(4 * lengths):
        *original, compressed = struct.unpack(f"!{lengths}I", head)
        block = unsnappy(source.read(compressed))
        assert original in ([], [len(block)])
        out += block
    return out


def snappy_java(body):
    assert body[:16] == b"\x82SNAPPY\0" + struct.pack("!II", 1, 1)
    return snappy_blocks(body[16:], 1)


def unzip(body):
    with zipfile.ZipFile(io.BytesIO(body)) as archive:
        [name] = archive.namelist()
        return archive.read(name)


@pytest.mark.parametrize(("compression", "extension", "encoding", "decode"), [
    ("GZIP", ".gz", "gzip", gzip.decompress),
    ("ZIP", ".zip", "zip", unzip),
    ("Snappy", ".snappy", "snappy-java", snappy_java),
    ("HADOOP_SNAPPY", ".snappy", "hadoop-snappy", lambda body: snappy_blocks(body, 2)),
])
def test_compression(firehose, s3, bucket, compression, extension, encoding, decode):
    records = [b"first", b"".join(b"line %d\n" % n for n in range(8000)), b"last"]
    DeliveryStream(firehose, bucket.destination(CompressionFormat=compression)).put(*records)
    [(key, body)] = bucket.wait().items()
    assert key.endswith(extension) and decode(body) == b"".join(records)
    assert s3.head_object(Bucket=bucket.name, Key=key)["ContentEncoding"] == encoding


def test_expressions_time_zone_extension_and_encryption(firehose, s3, bucket):
    kms_key = "arn:aws:kms:us-east-1:000000000000:key/k"
    stream = DeliveryStream(firehose, bucket.destination(
        Prefix="a b+ü?/!{timestamp:'t='yyyy-MM-dd'T'HH:mm:ssZ}/!{firehose:random-string}/",
        ErrorOutputPrefix="errors/", CustomTimeZone="Asia/Tokyo", FileExtension=".json",
        EncryptionConfiguration={"KMSEncryptionConfig": {"AWSKMSKeyARN": kms_key}}))
    stream.put(b"{}")
    [key] = bucket.wait()
    time, suffix = re.fullmatch(r"a b\+ü\?/t=(.*\+0900)/[0-9a-f-]{11}/(.*)-[0-9a-f-]{36}\.json", key).groups()
    time = datetime.datetime.strptime(time, "%Y-%m-%dT%H:%M:%S%z")
    assert abs(datetime.datetime.now(ZoneInfo("UTC")) - time) < datetime.timedelta(hours=1)
    assert suffix == f"{stream.name}-1-{time:%Y-%m-%d-%H-%M-%S}"
    assert s3.head_object(Bucket=bucket.name, Key=key)["SSEKMSKeyId"] == kms_key


def test_dynamic_partitions_with_a_backup(firehose, s3, bucket):
    backup = Bucket(s3)
    query = '{customer: .customer.id, day: .time | strftime("%Y/%m/%d")}'
    stream = DeliveryStream(firehose, bucket.destination(
        Prefix="data/!{partitionKeyFromQuery:customer}/!{partitionKeyFromQuery:day}/",
        ErrorOutputPrefix="errors/!{firehose:error-output-type}/",
        DynamicPartitioningConfiguration={"Enabled": True},
        S3BackupMode="Enabled", S3BackupConfiguration=backup.destination(),
        **processing(
            processor("MetadataExtraction", MetadataExtractionQuery=query, JsonParsingEngine="JQ-1.6"),
            processor("AppendDelimiterToRecord"),
            processor("RecordDeAggregation", SubRecordType="JSON"))))

    def event(customer, time=1565382027):
        return json.dumps({"customer": {"id": customer}, "time": time}).encode()

    bad = [event("../../other"), event(None), b"not JSON"]
    records = [event("a") + event(7), event("a", 1565382028), *bad]
    stream.put(*records)
    failed = errors(bucket, len(bad), "errors/processing-failed/")
    assert set(failed) == set(bad)
    assert "'customer' is missing" in failed[event(None)]["errorMessage"]
    assert {key.rsplit("/", 1)[0]: body for key, body in bucket.wait(2, "data/").items()} == {
        "data/7/2019/08/09": event(7) + b"\n",
        "data/a/2019/08/09": event("a") + b"\n" + event("a", 1565382028) + b"\n",
    }
    assert list(backup.wait().values()) == [b"".join(records)]
