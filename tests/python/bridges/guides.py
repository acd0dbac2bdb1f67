"""Takes examples from the manual and runs them."""

import os
import re
import subprocess
import sys
import urllib.request
from pathlib import Path

from broker import binary
from sites import REGION, Site

MANUAL = Path(__file__).resolve().parents[3] / "docs" / "guides"
# What the examples give to new users.
PASSWORD = "from-the-manual"
# The tools of the examples, pointed at the test's servers.
TOOLS = """
isthmus() { "$ISTHMUS_PROGRAM" "$@"; }
aws() { "$PYTHON" -m awscli --endpoint-url "$ENDPOINT" "$@"; }
"""


def examples(page: str, heading: str, language: str) -> list[str]:
    """The code blocks in one language, between a heading and the next."""
    sections = re.split(r"^#+ (.*)\n", (MANUAL / page).read_text(), flags=re.MULTILINE)
    text = sections[sections.index(heading) + 1]
    return re.findall(rf"^```{language}\n(.*?)^```", text, re.MULTILINE | re.DOTALL)


def replaced(example: str, old: str, new: str) -> str:
    """Fails if the example has changed, so that no test uses its real address."""
    assert old in example, example
    return example.replace(old, new)


def shell(script: str, directory: Path, **variables: str) -> str:
    known = {"ISTHMUS_PROGRAM": str(binary()), "PYTHON": sys.executable}
    done = subprocess.run(
        ["bash", "-euc", TOOLS + script],
        cwd=directory,
        env=os.environ | known | variables,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


def run_isthmus(script: str, site: Site, directory: Path) -> str:
    url = f"http://127.0.0.1:{site.ports['http']}"
    return shell(script, directory, ISTHMUS_URL=url, ISTHMUS_NEW_PASSWORD=PASSWORD)


def run_aws(script: str, endpoint: str, directory: Path, key: str = "test") -> str:
    keys = {"AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": key}
    return shell(script, directory, ENDPOINT=endpoint, AWS_DEFAULT_REGION=REGION, **keys)


def is_serving(url: str) -> bool:
    try:
        with urllib.request.urlopen(url, timeout=5):
            return True
    except OSError:
        return False


class ConfiguredSite(Site):
    """Also reads a configuration file, if it has one."""

    config: Path | None = None

    def command(self) -> list[str]:
        return super().command() + (["--config", str(self.config)] if self.config else [])
