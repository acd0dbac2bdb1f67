"""What the rules for intended differences need to know about a run."""

import re
from collections.abc import Iterator
from typing import Any

from differential.rabbitmq.run import LAST_STEPS

Observations = dict[str, dict[str, Any]]


def bodies(seen: dict[str, Any]) -> dict[str, list[str]]:
    received = seen["received"].items()
    return {
        name: [each["body"] if isinstance(each, dict) else each for each in got]
        for name, got in received
    }


class Moment:
    """One step, with the steps before it and what each side observed."""

    def __init__(
        self, scenario: dict[str, Any], number: int, theirs: list[dict], ours: list[dict]
    ) -> None:
        self.scenario, self.number = scenario, number
        self.steps = (scenario["steps"] + LAST_STEPS)[: number + 1]
        self.step, self.theirs, self.ours = self.steps[-1], theirs[number], ours[number]
        self.past = list(zip(self.steps, theirs, strict=False))

    def does(self, **fields: Any) -> bool:
        return fields.items() <= self.step.items()

    def did(self, **fields: Any) -> list[dict[str, Any]]:
        return [step for step in self.steps if fields.items() <= step.items()]

    def results(self) -> tuple[Any, Any] | None:
        """The first two results that differ: RabbitMQ's and Isthmus's."""
        both = [
            side["result"] if self.does(do="publish") else [side["result"]]
            for side in (self.theirs, self.ours)
        ]
        return next((pair for pair in zip(*both, strict=True) if pair[0] != pair[1]), None)

    def has_same_messages(self) -> bool:
        return self.theirs["queues"] == self.ours["queues"] and bodies(self.theirs) == bodies(
            self.ours
        )

    def settings(self, queue: str) -> set[tuple[str, Any]]:
        """The queue's arguments without `x-`, and the keys of each policy that has matched its name."""
        arguments, keys = {}, set()
        for step, seen in self.past:
            if seen["result"] == "ok" and step["do"] == "queue" and step["queue"] == queue:
                default = self.scenario["default_queue_type"] if step["durable"] else "classic"
                arguments = {"x-queue-type": default} | step["arguments"]
            elif step["do"] == "policy" and re.search(step["pattern"], queue):
                keys |= step["definition"].items()
        return keys | {(name[2:], value) for name, value in arguments.items()}

    def queues(self, *wanted: str | tuple[str, Any]) -> list[str]:
        """The queues with all these settings, each a key or a key and its value."""
        found = {name: self.settings(name) for name in self.theirs["queues"]}
        return [
            name
            for name, settings in found.items()
            if set(wanted) <= settings | dict(settings).keys()
        ]

    def surplus(self, queue: str) -> int:
        """How many more messages Isthmus has ready in the queue, or has just delivered from it."""

        def count(seen: dict[str, Any]) -> int:
            counts = seen["queues"].get(queue)
            delivered = sum(
                len(got) for name, got in seen["received"].items() if self.source(name) == queue
            )
            return delivered + (counts["ready"] if isinstance(counts, dict) else 0)

        return count(self.ours) - count(self.theirs)

    def source(self, client: str) -> str | None:
        """The queue that a client receives from."""
        if client.startswith("app") or self.does(do="drain"):
            return self.step.get("queue")
        return [{}, *self.did(do="subscribe", consumer=client.split()[0])][-1].get("queue")

    def publisher(self, message: dict[str, Any]) -> dict[str, Any]:
        return self.steps[int(message["body"].split()[1])]

    def deliveries(self) -> Iterator[tuple[str, dict[str, Any], dict[str, Any]]]:
        """Each client, with RabbitMQ's and Isthmus's message at the same position."""
        for client, got in self.theirs["received"].items():
            for theirs, ours in zip(got, self.ours["received"].get(client, []), strict=False):
                if isinstance(theirs, dict) and isinstance(ours, dict):
                    yield client, theirs, ours

    def swapped(self) -> list[dict[str, Any]]:
        """The first two messages that differ, if the sides agree on all counts."""
        if any(map(self.surplus, self.queues())):
            return []
        return next(
            (
                [theirs, ours]
                for _, theirs, ours in self.deliveries()
                if theirs["body"] != ours["body"]
            ),
            [],
        )


def moments(scenario: dict[str, Any], theirs: Observations, ours: Observations) -> Iterator[Moment]:
    sides = list(theirs.values()), list(ours.values())
    return (Moment(scenario, number, *sides) for number in range(len(theirs)))
