"""Finds broken links in Markdown files, stale manual paths in other files, and unlisted pages.

Usage: check_links.py [ROOT]. Links to other sites are not followed.
"""

import os
import re
import sys
from collections import Counter
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from urllib.parse import unquote

SKIPPED_DIRECTORIES = {"data", "dist", "node_modules", "target", "__pycache__"}
SOURCES = {".js", ".json", ".py", ".rs", ".service", ".toml", ".tpl", ".txt", ".yaml", ".yml", ""}

FENCED = re.compile(r"^ *(`{3,}).*?^ *\1 *$", re.MULTILINE | re.DOTALL)
CODE = re.compile(r"`[^`\n]*`")
LINK = re.compile(
    r"""\]\(([^)\s]+)\)|(?:src|srcset|href)="([^"]+)"|^\[[^]]+]: +(\S+)""", re.MULTILINE
)
HEADING = re.compile(r"^#+ +(.+?) *$", re.MULTILINE)
# Not the end of another project's URL.
MENTION = re.compile(r"(?<![\w/.-])(?:\.\./)*(docs/[\w./-]+\.md(?:#[\w-]+)?)")


def files_below(root: Path) -> Iterator[Path]:
    for directory, subdirectories, names in os.walk(root):
        subdirectories[:] = [
            name for name in subdirectories if name not in SKIPPED_DIRECTORIES and name[0] != "."
        ]
        yield from (Path(directory, name) for name in sorted(names))


def blanked(pattern: re.Pattern[str], text: str) -> str:
    """Removes the matches, but keeps the line numbers."""
    return pattern.sub(lambda match: "\n" * match[0].count("\n"), text)


@cache
def prose_of(page: Path) -> str:
    return blanked(FENCED, page.read_text(encoding="utf-8"))


@cache
def anchors_of(page: Path) -> set[str]:
    """The anchors that GitHub gives the headings."""
    seen: Counter[str] = Counter()
    anchors = set()
    for heading in HEADING.findall(prose_of(page)):
        text = re.sub(r"\]\([^)]*\)", "", heading).lower()
        anchor = re.sub(r"[^\w\- ]", "", text).replace(" ", "-")
        anchors.add(f"{anchor}-{seen[anchor]}" if seen[anchor] else anchor)
        seen[anchor] += 1
    return anchors


def links_in(file: Path, root: Path) -> Iterator[tuple[int, str, Path]]:
    """The line, the link as it is written, and the file that it leads to."""
    if file.suffix == ".md":
        text, pattern, base = blanked(CODE, prose_of(file)), LINK, file.parent
    elif file.suffix in SOURCES:
        text, pattern, base = file.read_text(encoding="utf-8", errors="replace"), MENTION, root
    else:
        return
    for match in pattern.finditer(text):
        link = next(group for group in match.groups() if group)
        if not re.match(r"[a-z][a-z0-9+.-]*:", link):
            path = unquote(link.partition("#")[0])
            target = (base / path).resolve() if path else file
            yield text.count("\n", 0, match.start()) + 1, link, target


def problems(root: Path) -> Iterator[str]:
    manual = root / "docs"
    listed = {manual / "README.md"}
    for file in files_below(root):
        for line, link, target in links_in(file, root):
            place, anchor = f"{file.relative_to(root)}:{line}", link.partition("#")[2]
            if not target.exists():
                yield f"{place}: {link}: there is no such file"
            elif anchor and target.suffix == ".md" and anchor not in anchors_of(target):
                yield f"{place}: {link}: {target.name} has no such heading"
            if file.name == "README.md" and file.is_relative_to(manual):
                listed.add(target)
    for page in sorted(set(manual.rglob("*.md")) - listed):
        yield f"{page.relative_to(root)}: no README.md of the manual lists this page"


def main() -> int:
    root = Path(sys.argv[1]) if len(sys.argv) > 1 else Path(__file__).parents[2]
    found = list(problems(root.resolve()))
    for problem in found:
        print(problem, file=sys.stderr)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
