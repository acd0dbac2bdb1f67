"""The guide to continuous SQL works as it is written."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import manual
import namespace
from broker import binary
from querying import sql_binary

GUIDE = Path(__file__).resolve().parents[3] / "docs/guides/queries.md"

# What the guide expects its reader to have.
STORAGE = """<!-- test: until Running on -->
```sh
moto_server -H 127.0.0.1 -p 9000
```
```sh
curl --fail --silent --noproxy '*' -X PUT http://127.0.0.1:9000/telemetry
export AWS_ACCESS_KEY_ID=storage AWS_SECRET_ACCESS_KEY=storage AWS_EC2_METADATA_DISABLED=true
```
"""


@pytest.mark.mosquitto
def test_the_guide(tmp_path):
    if not namespace.has_namespaces():
        pytest.skip("the guide uses the default ports, and there are no network namespaces")
    tools = tmp_path / ".bin"
    tools.mkdir()
    (tools / "isthmus").symlink_to(binary())
    (tools / "isthmus-sql").symlink_to(sql_binary())
    inherited = namespace.environment()
    environment = {key: value for key, value in inherited.items() if not key.startswith("ISTHMUS")}
    environment["PATH"] = f"{tools}:{Path(sys.executable).parent}:{os.environ['PATH']}"
    (tmp_path / "page.md").write_text(STORAGE + GUIDE.read_text())
    command = [*namespace.ALONE, sys.executable, manual.__file__, "page.md"]
    with subprocess.Popen(command, cwd=tmp_path, env=environment) as reader:
        try:
            assert reader.wait() == 0
        finally:
            # It then ends what it has started.
            reader.terminate()
