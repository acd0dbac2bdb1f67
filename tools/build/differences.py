"""Prints a page of the manual with its tables of differences generated from intended.toml.

A table follows a line `<!-- differences: PEER/TABLE -->` and an empty line.
"""

import re
import sys
import tomllib
from pathlib import Path

LIST = Path(__file__).parents[2] / "tests/python/differential/intended.toml"
PEERS = {"rabbitmq": "RabbitMQ", "activemq": "ActiveMQ", "mosquitto": "Mosquitto"}
TABLE = re.compile(r"<!-- differences: (\w+)/([\w-]+) -->\n\n?(?:\|.*\n)*")


def table(peer: str, entries: list[dict[str, str]]) -> str:
    titles = {"subject": "Subject", "peer": PEERS[peer], "isthmus": "Isthmus", "reason": "Reason"}
    columns = [key for key in titles if any(key in entry for entry in entries)]
    rows = [[row.get(key, "") for key in columns] for row in (titles, dict.fromkeys(titles, "-"), *entries)]
    return "".join("| " + " | ".join(cell.replace("|", r"\|") for cell in row) + " |\n" for row in rows)


def main() -> None:
    listed = tomllib.loads(LIST.read_text())

    def generated(marker: re.Match[str]) -> str:
        peer, name = marker.groups()
        return f"<!-- differences: {peer}/{name} -->\n\n{table(peer, listed[peer][name])}"

    print(TABLE.sub(generated, Path(sys.argv[1]).read_text()), end="")


if __name__ == "__main__":
    main()
