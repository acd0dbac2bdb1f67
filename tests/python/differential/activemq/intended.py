"""Removes the differences that intended.toml lists.

Some change the state of the broker. The comparison then ends at the step that shows them.
"""

import math
from collections.abc import Callable, Iterator

from .clients import Json

INTENDED: dict[str, Callable[[Json, Json, Json], None]] = {}


class Outcome:
    """A scenario with the observations on both brokers."""

    def __init__(self, scenario: Json, theirs: Json, ours: Json) -> None:
        self.steps, self.clients = scenario["steps"], scenario["clients"]
        self.xml = "".join(scenario["xml"])
        self.theirs, self.ours = theirs, ours

    def lists(self) -> Iterator[tuple[str, list[Json], list[Json]]]:
        for label in self.theirs | self.ours:
            if label.startswith("left"):
                self.theirs.setdefault(label, [])
                self.ours.setdefault(label, [])
            both = self.theirs.get(label), self.ours.get(label)
            if all(isinstance(each, list) for each in both):
                yield label, *both

    def pairs(self) -> Iterator[tuple[str, Json, Json]]:
        for label, theirs, ours in self.lists():
            yield from ((label, *pair) for pair in zip(theirs, ours, strict=False))

    def dead_letters(self) -> list[tuple[list[Json], list[Json]]]:
        return [(theirs, ours) for label, theirs, ours in self.lists() if "DLQ" in label]

    def labelled_steps(self) -> list[tuple[str, Json]]:
        return list(zip(self.theirs, self.steps, strict=False))

    def end_at(self, label: str) -> None:
        labels = list(self.theirs | self.ours)
        for later in labels[labels.index(label) :] if label in labels else []:
            forget(later, self.theirs, self.ours)

    def sent(self, message: Json) -> Json:
        """Its step, with its own fields."""
        step = self.steps[sent_at(message)]
        return step | step["messages"][int(message["body"][3])]

    def has(self, action: str, after: float = -1, before: float = math.inf) -> bool:
        return any(it["do"] == action and after < at < before for at, it in enumerate(self.steps))


def intended(function: Callable[[Outcome], None]) -> None:
    INTENDED[function.__name__.replace("_", "-")] = lambda *run: function(Outcome(*run))


def position(label: str) -> float:
    first = label.split()[0]
    return int(first) if first.isdigit() else math.inf


def sent_at(message: Json) -> int:
    return int(message["body"][1:3])


def bodies(messages: list[Json]) -> list[str]:
    return [message["body"] for message in messages]


def forget(key: str, *tables: Json) -> None:
    for table in tables:
        table.pop(key, None)


def drop_extra(messages: list[Json], others: list[Json], is_listed: Callable[[Json], bool]) -> None:
    messages[:] = [it for it in messages if it["body"] in bodies(others) or not is_listed(it)]


def is_of_topic(dead_letter: Json) -> bool:
    return dead_letter.get("original", "").startswith("topic://")


@intended
def stomp_nack(run: Outcome) -> None:
    holding = set()
    for label, step in run.labelled_steps():
        if "stomp" in label and run.clients[step["client"]]["mode"] != "auto":
            if step["do"] == "receive" and run.theirs.get(label):
                holding.add(step["client"])
            if step["client"] in holding and step.get("then", step["do"]) == "rollback":
                run.end_at(label)


@intended
def stomp_unsubscribe(run: Outcome) -> None:
    subscribed = set()
    for label, step in run.labelled_steps():
        if "stomp" in label and run.clients[step["client"]]["mode"] != "auto":
            if step["do"] == "subscribe":
                subscribed.add(step["client"])
            if step["client"] in subscribed and step["do"] in ("cancel", "remove"):
                run.end_at(label)


@intended
def wildcard_permissions(run: Outcome) -> None:
    for label, step in run.labelled_steps():
        is_wildcard = step["do"] == "subscribe" and {"*", ">"} & set(step["destination"])
        is_restricted = "authorizationPlugin" in run.xml and run.clients[step["client"]].get("user", "admin") != "admin"
        if is_wildcard and is_restricted and run.ours.get(label) and not run.theirs.get(label):
            run.end_at(label)


@intended
def offline_subscriber(run: Outcome) -> None:
    for label, theirs, ours in run.lists():
        for it in ours:
            is_extra = "topic" in it["destination"] and it["body"] not in bodies(theirs)
            if is_extra and not it["persistent"] and run.has("restart", before=sent_at(it)):
                run.end_at(label)


@intended
def order_of_delivery_modes(run: Outcome) -> None:
    for label, theirs, ours in run.lists():
        unequal = (it for it in zip(theirs, ours, strict=False) if len(set(bodies(it))) == 2)
        if len({message["persistent"] for message in next(unequal, [])}) == 2:
            for messages in (theirs, ours):
                messages.sort(key=lambda message: message["persistent"])
            if not label.startswith(("left", "durable")):
                run.end_at(label)


@intended
def dead_letter_copies(run: Outcome) -> None:
    dead = [body for theirs, _ in run.dead_letters() for body in bodies(theirs)]
    for theirs, ours in run.dead_letters():
        expected = [(it["body"], it.get("original")) for it in theirs]
        for it in list(ours):
            if (key := (it["body"], it.get("original"))) in expected:
                expected.remove(key)
            elif it["body"] in dead:
                ours.remove(it)


@intended
def expiry(run: Outcome) -> None:
    def was_deleted_first(message: Json) -> bool:
        actions = ["remove", *["subscribe"] * is_of_topic(message)]
        actions += ["restart"] * ("persistent" in run.sent(message))
        is_deleted = any(run.has(action, after=sent_at(message)) for action in actions)
        return run.sent(message).get("ttl") == "short" and is_deleted

    for theirs, ours in run.dead_letters():
        drop_extra(ours, theirs, was_deleted_first)


@intended
def expiry_for_subscribers(run: Outcome) -> None:
    subscriptions = [step for step in run.steps if step["do"] == "subscribe"]
    if any("topic://" in it["destination"] and "durable" not in it for it in subscriptions):
        for theirs, ours in run.dead_letters():
            drop_extra(theirs, ours, lambda it: is_of_topic(it) and run.sent(it).get("ttl") == "short")


@intended
def original_destination(run: Outcome) -> None:
    for label, their, our in run.pairs():
        is_forwarded = their["destination"].startswith("topic://")
        if "DLQ" not in label and (is_forwarded or "," in run.sent(their)["destination"]):
            forget("original", their, our)


@intended
def redelivered_after_restart(run: Outcome) -> None:
    for label, their, our in run.pairs():
        if run.has("restart", after=sent_at(their), before=position(label)):
            forget("redeliveries", their, our)
            forget("redeliveryDelay", our)


@intended
def stomp_headers(run: Outcome) -> None:
    for label, their, our in run.pairs():
        if "stomp" in label and "receive" in label:
            if not run.clients[run.sent(their)["client"]].get("stomp"):
                forget("expires", their, our)
            if "JMSXGroupID" not in their:
                forget("JMSXGroupID", our)
            if their["destination"].startswith("/queue/"):
                forget("destination", their, our)
