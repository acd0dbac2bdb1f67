"""Prints docs/reference/health.md with the kinds and severities of the broker's registry.

The registry has no descriptions, so each row keeps the condition that is written in the page.
"""

import re
import sys

from .page import ROOT, code, table

PAGE = ROOT / "docs/reference/health.md"
REGISTRY = ROOT / "src/management/admin/src/api/findings/finding.rs"
KIND = re.compile(r'^ +\w+ "(\w+)" (\w+),$', re.MULTILINE)
TABLE = re.compile(r"^\| Kind \|.*(?:\n\|.*)*", re.MULTILINE)
ROW = re.compile(r"^\| `(\w+)` \|[^|]*\| (.+) \|$", re.MULTILINE)


def main() -> None:
    severities = dict(KIND.findall(REGISTRY.read_text()))
    text = PAGE.read_text()
    [written] = TABLE.findall(text)
    conditions = dict(ROW.findall(written))
    if differing := sorted(severities.keys() ^ conditions.keys()):
        sys.exit(f"{PAGE.relative_to(ROOT)}: add or remove the rows of {', '.join(differing)}")
    rows = [(code(kind), level.lower(), conditions[kind]) for kind, level in severities.items()]
    sys.stdout.write(text.replace(written, table(["Kind", "Severity", "Condition"], rows)))


if __name__ == "__main__":
    main()
