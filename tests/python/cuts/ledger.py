"""What an application did during one run, and the rules that it is checked against.

A message is a number. A transaction sends "NUMBER.ATTEMPT", which shows whether it took effect.
"""

from collections import Counter
from collections.abc import Iterator
from enum import Enum, auto


class Rule(Enum):
    EXACTLY_ONCE = auto()
    # A consumer may get a marked duplicate, unless its acknowledgement reached the broker.
    REDELIVERY = auto()
    # A producer may cause one duplicate for each attempt that was in doubt.
    RETRY = auto()
    # A message may be lost, unless it reached the broker.
    AT_MOST_ONCE = auto()


class Ledger:
    """The events:

    expected                      the message must be processed
    result, redelivered           it was processed, or found in the destination; it was marked
    committed, aborted, in-doubt  what the application was told about an attempt
    left                          it was still in the source after the consumer had finished
    suppressed, dead              it was dead-lettered as a duplicate, or for another reason
    error                         something that the application does not expect
    """

    def __init__(self) -> None:
        self.events: list[tuple[str, str]] = []

    def record(self, event: str, value: object) -> None:
        self.events.append((event, str(value)))

    def get(self, *events: str) -> list[str]:
        return [value for event, value in self.events if event in events]

    def count(self, *events: str) -> Counter[int]:
        return Counter(int(value.partition(".")[0]) for value in self.get(*events))

    def faults(self, rule: Rule, safe: float) -> Iterator[str]:
        """Messages up to the number `safe` must arrive exactly once under every rule."""
        yield from self.get("error")
        yield from (f"dead letter: {each}" for each in self.get("dead"))
        stored = set(self.get("result"))
        yield from (f"lost commit: {each}" for each in set(self.get("committed")) - stored)
        yield from (f"aborted but stored: {each}" for each in set(self.get("aborted")) & stored)
        results, rest = self.count("result"), self.count("left", "suppressed")
        for number in self.count("expected"):
            applies = Rule.EXACTLY_ONCE if number <= safe else rule
            allowed = {
                Rule.REDELIVERY: min(1, self.count("redelivered", "suppressed")[number]),
                Rule.RETRY: self.count("in-doubt")[number],
            }.get(applies, 0)
            if not results[number] and applies != Rule.AT_MOST_ONCE:
                yield f"{'never processed' if rest[number] else 'lost'}: {number}"
            elif results[number] + rest[number] > 1 + allowed:
                yield f"duplicate: {number}"

    def __str__(self) -> str:
        return ", ".join(map(" ".join, self.events))
