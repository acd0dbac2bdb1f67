"""Prints the packages with fenced Rust examples, so that rustdoc can skip the others."""

import json
import re
import subprocess
from pathlib import Path

FENCE = re.compile(r"^\s*//[/!]\s*```+(.*)", re.MULTILINE)
OTHER_LANGUAGES = {"json", "sh", "text", "toml"}


def has_doctests(source: Path) -> bool:
    opening_fences = FENCE.findall(source.read_text(encoding="utf-8"))[::2]
    return any(language not in OTHER_LANGUAGES for language in opening_fences)


def main() -> None:
    metadata = subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"])
    for package in json.loads(metadata)["packages"]:
        for target in package["targets"]:
            sources = Path(target["src_path"]).parent.rglob("*.rs")
            if target["doctest"] and any(map(has_doctests, sources)):
                print(package["name"])


if __name__ == "__main__":
    main()
