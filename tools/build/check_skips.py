"""Fails if a test was skipped for a reason that CI does not expect, such as a missing tool.

check_skips.py DIRECTORY_OF_JUNIT_FILES
"""

import sys
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path
from xml.etree import ElementTree

# Patterns for the JUnit file's name and the reason.
EXPECTED = [
    # `make soak` runs these.
    ("heavy.xml", "a long form only"),
    ("heavy.xml", "needs ISTHMUS_OLD_BIN*"),
    ("bridges.xml", "waits for 30 s"),
    ("peers-postgresql.xml", "a long form only"),
    ("peers-postgresql.xml", "needs ISTHMUS_OLD_BIN*"),
    # The run against RabbitMQ leaves out what it does differently.
    ("peers.xml", "RabbitMQ *"),
    ("peers.xml", "no exchanges of this type"),
    ("peers.xml", "the name is Isthmus's own"),
]


def unexpected_skips(report: Path) -> Iterator[str]:
    expected = [reason for name, reason in EXPECTED if name == report.name]
    cases = list(ElementTree.parse(report).iter("testcase"))
    if all(case.find("skipped") is not None for case in cases):
        yield f"{report.name}: no test ran"
    for case in cases:
        for skipped in case.iter("skipped"):
            reason = skipped.get("message", "")
            if not any(fnmatchcase(reason, pattern) for pattern in expected):
                yield f"{report.name}: {case.get('classname')} {case.get('name')}: {reason}"


def main(directory: str) -> int:
    reports = sorted(Path(directory).glob("*.xml"))
    if not reports:
        print(f"{directory} has no JUnit files")
        return 1
    skips = [skip for report in reports for skip in unexpected_skips(report)]
    for skip in skips:
        print(f"unexpected skip: {skip}")
    if skips:
        print("Install what these tests need, or add the reason to tools/build/check_skips.py.")
    return 1 if skips else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
