"""The clients' own record: one file to which every process appends `CLIENT EVENT ID` lines.

An ID is `NUMBER.ATTEMPT`, because an application sends a message again after an error.

| Event | Meaning |
|---|---|
| confirmed | the publisher got a confirm, or its commit returned |
| delivered, redelivered | the client library read the message, without or with the mark |
| processed | the application handled it; for JMS, its result was committed |
| failed, in-doubt | the commit that sent this ID threw an exception |
| dead-lettered | it was found in ActiveMQ.DLQ |
| will | this device's will arrived |
"""

import os
from collections import defaultdict
from pathlib import Path

VARIABLE = "RESTARTS_LEDGER"
CLIENTS = ("Celery", "JMS", "pika", "paho", "boto3")


def record(client: str, event: str, message: str) -> None:
    with open(os.environ[VARIABLE], "ab", buffering=0) as file:
        file.write(f"{client} {event} {message}\n".encode())


def record_delivery(client: str, message: str, is_marked: bool) -> None:
    record(client, "redelivered" if is_marked else "delivered", message)


def numbers(messages: list[str]) -> set[str]:
    return {message.partition(".")[0] for message in messages}


class Ledger:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.offset = 0
        self.events: dict[tuple[str, str], list[str]] = defaultdict(list)
        self.seen: set[tuple[str, str]] = set()
        path.touch()

    def get(self, client: str, event: str) -> list[str]:
        self._read()
        return self.events[client, event]

    def _read(self) -> None:
        with self.path.open() as file:
            file.seek(self.offset)
            while (line := file.readline()).endswith("\n"):
                self.offset += len(line)
                client, event, message = line.split()
                self.events[client, event].append(message)
                if event == "redelivered" and (client, message) not in self.seen:
                    self.events[client, "unseen"].append(message)
                if event in ("delivered", "redelivered"):
                    self.seen.add((client, message))

    def lost(self, client: str) -> set[str]:
        return numbers(self.get(client, "confirmed")) - numbers(self.get(client, "processed"))

    def violations(self) -> dict[str, list[str]]:
        found = {"paho: false wills": list(self.get("paho", "will"))}
        for client in CLIENTS:
            found[f"{client}: lost"] = sorted(self.lost(client))
            found[f"{client}: unseen but marked"] = self.get(client, "unseen")
        return found

    def figures(self) -> dict[str, int]:
        in_doubt = self.get("JMS", "in-doubt")
        failed = self.get("JMS", "failed") + in_doubt
        figures = {name: len(messages) for name, messages in self.violations().items()} | {
            "JMS: failed commits": len(failed),
            'JMS: failed commits that say "in doubt"': len(in_doubt),
            "JMS: failed commits that took effect": sum(("JMS", m) in self.seen for m in failed),
            "JMS: dead letters": len(self.get("JMS", "dead-lettered")),
        }
        for client in CLIENTS:
            processed = self.get(client, "processed")
            figures[f"{client}: confirmed"] = len(self.get(client, "confirmed"))
            figures[f"{client}: duplicates"] = len(processed) - len(numbers(processed))
        return dict(sorted(figures.items()))
