"""Runs the README's example, a restart and a SQL query with the programs of a package.

    smoke.py TARBALL

The broker uses the default ports, so run this in a network namespace.
"""

import os
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
# Pages for support/manual.py.
START = "<!-- test: until ready -->\n```sh\nisthmus serve\n```\n"
RESTART = f"""
```sh
isthmus queues create kept
isthmus publish kept 'still here'
```
<!-- test: stop -->
{START}
```sh
isthmus get kept | grep 'still here'
```
"""
QUERY = """
```sh
isthmus queues create results
isthmus queries create doubled - <<'SQL'
CREATE TABLE numbers (n INT) WITH ('connector' = 'topic', 'topic' = 'numbers');
CREATE TABLE results (doubled INT) WITH ('connector' = 'queue', 'queue' = 'results');
INSERT INTO results SELECT n * 2 FROM numbers;
SQL
mosquitto_pub -u guest -P guest -q 1 -t numbers -m '{"n": 21}'
isthmus queues receive results --wait 20s | grep '{"doubled":42}'
```
"""


def smoke_test(programs: Path, readme: Path, scratch: Path) -> None:
    example = readme.read_text().split("```sh\n")[2].split("```")[0].strip()
    page = f"{START}```sh\n{example} | grep '<Body>too warm</Body>'\n```\n{RESTART}"
    environment = {key: value for key, value in os.environ.items() if not key.startswith("ISTHMUS")}
    if (programs / "isthmus-sql").exists():
        page += QUERY
    else:
        print("SQL is not tested: the package has no isthmus-sql")
    environment["PATH"] = f"{programs}:{os.environ['PATH']}"
    (scratch / "smoke.md").write_text(page + "<!-- test: stop -->\n")
    command = [sys.executable, ROOT / "tests/python/support/manual.py", "smoke.md"]
    subprocess.run(command, cwd=scratch, env=environment, check=True)


def unpack_tarball(tarball: Path, directory: Path) -> Path:
    with tarfile.open(tarball) as archive:
        archive.extractall(directory, filter="data")
    return directory / tarball.name.removesuffix(".tar.gz")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        top = unpack_tarball(Path(sys.argv[1]), Path(temporary))
        smoke_test(top / "bin", top / "README.md", Path(temporary))
    print("the smoke test passed")
