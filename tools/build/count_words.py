"""Prints the number of words on each written page of the manual, and their total.

Usage: count_words.py [ROOT]. A word is anything between spaces, as for `wc -w`. Code, comments,
generated references and the pages for contributors are left out; tables in written pages are not.
"""

import re
import sys
from pathlib import Path

GENERATED = {"api-routes", "api-types", "commands", "health", "metrics", "settings"}
FOR_CONTRIBUTORS = {"ARCHITECTURE.md", "internals"}

FENCED = re.compile(r"^ *(`{3,}).*?^ *\1 *$", re.MULTILINE | re.DOTALL)
COMMENT = re.compile(r"<!--.*?-->", re.DOTALL)
CODE = re.compile(r"`[^`\n]*`")


def words_in(page: Path) -> int:
    text = page.read_text(encoding="utf-8")
    for pattern in (FENCED, COMMENT, CODE):
        text = pattern.sub("", text)
    return len(text.split())


def is_written(page: Path) -> bool:
    generated = page.parts[0] == "reference" and page.stem in GENERATED
    return not generated and page.parts[0] not in FOR_CONTRIBUTORS


def main() -> None:
    manual = (Path(sys.argv[1]) if len(sys.argv) > 1 else Path(__file__).parents[2]) / "docs"
    pages = (page.relative_to(manual) for page in manual.rglob("*.md"))
    counts = {page: words_in(manual / page) for page in pages if is_written(page)}
    for page, count in sorted(counts.items(), key=lambda item: (item[1], item[0])):
        print(f"{count:6} {page}")
    print(f"{sum(counts.values()):6} total")


if __name__ == "__main__":
    main()
