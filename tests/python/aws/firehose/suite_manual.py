"""The example of the manual."""

import re
import runpy
import tomllib
from pathlib import Path

from broker import Broker

from .streams import Store

PAGE = Path(__file__).resolve().parents[4] / "docs/reference/firehose.md"


def test_the_example_delivers_an_object(tmp_path):
    blocks = dict(re.findall(r"^```(\w+)\n(.*?)^```$", PAGE.read_text(), re.MULTILINE | re.DOTALL))
    with Store().running() as store:
        section = tomllib.loads(blocks["toml"])["aws"]["firehose"] | {"s3_endpoint": store.url}
        section["buckets"] = ",".join(section["buckets"])
        settings = {f"aws.firehose.{key}": value for key, value in section.items()}
        with Broker(tmp_path / "data", settings) as broker:
            example = tmp_path / "example.py"
            example.write_text(blocks["python"].replace(":4566", f":{broker.ports['aws']}"))
            runpy.run_path(str(example))
            [(key, body)] = store.wait("events")
    assert re.fullmatch(r"clicks/\d{4}(/\d\d){3}/clicks-1-[0-9a-f-]+", key)
    assert body == b'{"page": "/"}\n'
