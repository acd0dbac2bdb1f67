"""Partition keys, compared with those of the real jq."""

import json
import subprocess
from pathlib import Path
from typing import Any

from broker import Broker

from .destinations import processing, processor
from .objects import ERROR_QUEUE, settings
from .streams import DeliveryStream, Store, client, to_bucket

TEXTS = ["/aws/lambda/checkout", "a-b--ü", "-", "", 7, 0.5, None, False]
PAIRS = [["a", "b"], [None, "b"], [False, 2], [1, 2.5], ["a", None], ["a", 1], [], "text"]
TIMES = [f"2019-08-09T20:20:27{end}" for end in ("Z", "+0200", "-02:30", ".123Z", "")]
TIMES += ["2020-2-9T1:2:3Z", "2019-13-09T20:20:27Z", 5]

# Each pipeline, and the values that it gets.
CASES: dict[str, list[Any]] = {
    'ltrimstr("/aws/") | rtrimstr("ü")': TEXTS,
    'split("/")[-1]': TEXTS,
    'split("-") | .[1:] | join("+")': TEXTS,
    'split("") | join(",")': TEXTS,
    'sub("-+"; "$1")': TEXTS,
    r'sub("^/(?<a>\\w+)/(?<b>[a-z]+)"; "\(.b):" + .a)': TEXTS,
    ".[0] + .[1]": PAIRS,
    '.[0] + "-" + (.[1] | tostring)': PAIRS,
    '.[0] // .[1] // "none"': PAIRS[:-1],
    ".[0] // .[1] + 4 / 2": PAIRS[:-1],
    'strptime("%Y-%m-%dT%H:%M:%SZ") | strftime("%Y/%m/%d/%H %j %a")': TIMES,
    'strptime("%FT%T%z") | tostring': TIMES,
    'strptime("%FT%T%Z") | mktime + 3600 | todate': TIMES,
    r'sub("\\.[0-9]+Z$"; "Z") | strptime("%FT%TZ") | mktime': TIMES,
    'strptime("%Y%m%d") | strftime("%F")': ["20190809", "20190809 rest", "20190809x", "2019"],
    'strptime("%a, %d %b %y %I:%M %p") | todate': [
        "Fri, 09 Aug 19 12:05 AM",
        "monday,9 AUGUST 99 1:05pm",
        "Fri, 09 Aug 19 13:05 PM",
    ],
}


def keys_of_jq(query: str, records: list[bytes]) -> dict[bytes, str]:
    """It leaves out the records without a usable key."""
    program = f'try ({query} | .k | if . == null then "" else tostring end) catch ""'
    lines = (
        subprocess.check_output(["jq", "-r", program], input=b"".join(records))
        .decode()
        .splitlines()
    )
    return {record: key for record, key in zip(records, lines, strict=True) if key}


def test_partition_keys_are_those_of_jq(tmp_path: Path) -> None:
    with Store().running() as store, Broker(tmp_path / "data", settings(store.url)) as broker:
        firehose, started = client(broker), []
        for number, (pipeline, values) in enumerate(CASES.items()):
            query, bucket = f"{{k: (.v | {pipeline})}}", f"b{number}"
            destination = to_bucket(
                bucket,
                Prefix="k=!{partitionKeyFromQuery:k}/",
                DynamicPartitioningConfiguration={"Enabled": True},
                **ERROR_QUEUE,
                **processing(processor("MetadataExtraction", MetadataExtractionQuery=query)),
            )
            stream = DeliveryStream(firehose, destination)
            records = [json.dumps({"v": value}).encode() + b"\n" for value in values]
            stream.put(*records)
            started.append((query, bucket, stream, records))
        for query, bucket, stream, records in started:
            stream.wait_for(broker, state="idle", received=len(records), lag=0)
            keys = {
                record: key.removeprefix("k=").rsplit("/", 1)[0]
                for key, body in store.wait(bucket, 0)
                for record in body.splitlines(keepends=True)
            }
            assert keys and keys == keys_of_jq(query, records), query
