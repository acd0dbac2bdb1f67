"""Removes the differences that intended.toml lists.

Some change the state of the broker. The comparison then ends at the step that shows them.
"""

import math
import re
from collections import Counter
from collections.abc import Callable, Iterator
from fnmatch import fnmatch

from .clients import Json
from .run import NO_TARGET, NOT_CREATED

INTENDED: dict[str, Callable[[Json, Json, Json], None]] = {}


class Outcome:
    """A scenario with the observations on both brokers."""

    def __init__(self, scenario: Json, theirs: Json, ours: Json) -> None:
        self.steps, self.clients = scenario["steps"], scenario["clients"]
        self.xml = "".join(scenario["xml"])
        self.theirs, self.ours = theirs, ours
        self.has_groups = "'JMSXGroupID':" in str(self.steps)

    def lists(self) -> Iterator[tuple[str, list[Json], list[Json]]]:
        for label in self.theirs | self.ours:
            if label.startswith("left") and label in self.theirs | self.ours:
                self.theirs.setdefault(label, [])
                self.ours.setdefault(label, [])
            both = self.theirs.get(label), self.ours.get(label)
            if all(isinstance(each, list) for each in both):
                yield label, *both

    def pairs(self) -> Iterator[tuple[str, Json, Json]]:
        for label, theirs, ours in self.lists():
            yield from ((label, *pair) for pair in zip(theirs, ours, strict=False))

    def mismatches(self) -> Iterator[tuple[str, Json, Json]]:
        """The first place of each list at which the brokers have different messages."""
        for label, theirs, ours in self.lists():
            unequal = [it for it in zip(theirs, ours, strict=False) if len(set(bodies(it))) == 2]
            if unequal and "DLQ" not in label:
                yield label, *unequal[0]

    def accept_order(self, label: str) -> None:
        if not label.startswith(("left", "durable")):
            self.end_at(label)
        for side in (self.theirs, self.ours):
            side.get(label, []).sort(key=lambda message: message["body"])

    def subscriptions(self) -> list[tuple[str, Json]]:
        return [(label, it) for label, it in self.labelled_steps() if it["do"] == "subscribe"]

    def dead_letters(self) -> list[tuple[list[Json], list[Json]]]:
        return [(theirs, ours) for label, theirs, ours in self.lists() if "DLQ" in label]

    def labelled_steps(self) -> Iterator[tuple[str, Json]]:
        steps = zip(list(self.theirs), self.steps, strict=False)
        return ((label, step) for label, step in steps if label in self.theirs)

    def end_at(self, label: str) -> None:
        labels = list(self.theirs | self.ours)
        for later in labels[labels.index(label) :] if label in labels else []:
            forget(later, self.theirs, self.ours)

    def is_prioritized(self, message: Json) -> bool:
        name = re.escape(message["destination"].rpartition("/")[2])
        if exact := re.search(f'policyEntry queue="{name}"[^>]*', self.xml):
            return "prioritizedMessages" in exact[0]
        names = ",".join(re.findall('queue="([^"]*)"[^>]*prioritizedMessages', self.xml))
        patterns = names.replace("&gt;", "*").split(",")
        return any(fnmatch(message["destination"], f"*/{pattern}") for pattern in patterns)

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
def composite_consumer(run: Outcome) -> None:
    # This rule comes first, because the others expect only the labels of steps.
    missing = run.theirs.pop(NOT_CREATED, {})
    forget(NOT_CREATED, run.ours)
    created = set()
    for label, step in run.labelled_steps():
        names = step.get("destination", "").split(",")
        if missing.get(label) in created and not run.ours.get(label):
            run.end_at(label)
        elif step["do"] == "subscribe" and len(names) > 1 and "://" not in names[0]:
            if not run.ours.get(label):
                created.update(names)
            elif not run.theirs[label] and "authorizationPlugin" in run.xml:
                run.end_at(label)


@intended
def wildcard_permissions(run: Outcome) -> None:
    for label, step in run.labelled_steps():
        is_wildcard = step["do"] == "subscribe" and {"*", ">"} & set(step["destination"])
        is_restricted = (
            "authorizationPlugin" in run.xml
            and run.clients[step["client"]].get("user", "admin") != "admin"
        )
        if is_wildcard and is_restricted and run.ours.get(label) and not run.theirs.get(label):
            run.end_at(label)
        elif is_wildcard and is_restricted and step["destination"] in ("a.>", "*.x"):
            run.ours[label] = run.theirs[label]
            if (last := f"last {label.split()[1]} receive") in run.ours:
                run.theirs.setdefault(last, [])


@intended
def deleting_needs_permission(run: Outcome) -> None:
    for label, step in run.labelled_steps():
        is_queue = step["do"] == "remove" and "://" not in step["destination"]
        if is_queue and run.ours.get(label) == "JMSSecurityException" != run.theirs.get(label):
            run.end_at(label)


@intended
def forwarding_creates_targets(run: Outcome) -> None:
    for label in list(run.theirs):
        if run.theirs.get(label) == NO_TARGET:
            if run.ours[label]:
                run.theirs[label] = run.ours[label]
            else:
                run.end_at(label)


@intended
def several_routes(run: Outcome) -> None:
    for label, step in run.labelled_steps():
        if step.get("destination") == "a.x,b" and re.search(
            '<compositeQueue.*"b".*</compositeQ', run.xml
        ):
            run.end_at(label)


@intended
def changed_subscription(run: Outcome) -> None:
    first: dict[int, list] = {}
    is_affected = run.has("restart") or "virtual" in f"{run.xml}{run.steps}".lower()
    for label, step in run.subscriptions():
        wanted = [step.get(key) for key in ("destination", "selector", "no_local")]
        if "durable" in step and first.setdefault(step["client"], wanted) != wanted and is_affected:
            run.end_at(label)


@intended
def deleted_in_transaction(run: Outcome) -> None:
    for label, theirs, ours in run.lists():
        for it in ours:
            is_extra = "uncommitted" in run.sent(it) and it["body"] not in bodies(theirs)
            is_extra &= run.clients[run.sent(it)["client"]]["mode"] == "transacted"
            if is_extra and run.has("remove", after=sent_at(it), before=position(label)):
                run.end_at(label)


@intended
def subscribed_before_commit(run: Outcome) -> None:
    def is_older_than_a_subscription(message: Json) -> bool:
        sent, later = run.sent(message), run.steps[sent_at(message) :]
        is_open = "uncommitted" in sent and run.clients[sent["client"]]["mode"] == "transacted"
        return (
            is_open and "topic" in message["destination"] and any("durable" in it for it in later)
        )

    for label, theirs, ours in run.lists():
        if label.startswith("durable"):
            drop_extra(ours, theirs, is_older_than_a_subscription)


@intended
def stomp_prefetch_zero(run: Outcome) -> None:
    for label, step in run.subscriptions():
        is_default = "://" not in step["destination"] and not step.get("prefetchSize")
        if "stomp" in label and is_default and 'queuePrefetch="0"' in run.xml:
            run.end_at(label)


@intended
def stomp_several_queues(run: Outcome) -> None:
    for label, step in run.subscriptions():
        has_backlog = run.has("send", before=position(label))
        if "stomp" in label and "," in step["destination"] and has_backlog:
            run.end_at(label)


@intended
def stomp_browser(run: Outcome) -> None:
    for label, theirs, ours in run.lists():
        if "stomp" in label and "browse" in label:
            drop_extra(theirs, ours, lambda it: run.sent(it).get("ttl") == "short")


@intended
def wide_selector_aware_wildcard(run: Outcome) -> None:
    for label, step in run.subscriptions():
        if step["destination"] == "Consumer.C.t.>" and re.search(
            '"t.x"[^>]*selectorAware', run.xml
        ):
            run.end_at(label)


@intended
def offline_subscriber(run: Outcome) -> None:
    for label, theirs, ours in run.lists():
        for it in ours:
            is_extra = "topic" in it["destination"] and it["body"] not in bodies(theirs)
            if is_extra and not it["persistent"] and run.has("restart", before=sent_at(it)):
                run.end_at(label)


@intended
def competing_consumers(run: Outcome) -> None:
    clients = {it["client"] for _, it in run.subscriptions() if "://" not in it["destination"]}
    missing = {body for _, theirs, _ in run.lists() for body in bodies(theirs)}
    missing -= {body for _, _, ours in run.lists() for body in bodies(ours)}
    # A STOMP client with automatic acknowledgement loses what it does not read.
    if missing and not any(run.clients[at].get("stomp") for at in clients):
        return
    for label, theirs, ours in run.lists():
        is_different = "DLQ" not in label and bodies(theirs) != bodies(ours)
        latest = {
            it["client"]: it for at, it in run.subscriptions() if position(at) < position(label)
        }
        options = {key for step in latest.values() for key in step}
        rejoins = "prefetchSize" in options and not options & {"exclusive", "priority"}
        rejoins &= "receive" in label and len(latest) > 1 and "Exclusive" not in run.xml
        if (run.has_groups or rejoins) and len(clients) > 1 and is_different:
            run.end_at(label)


@intended
def order_of_delivery_modes(run: Outcome) -> None:
    for label, their, our in run.mismatches():
        if their["persistent"] != our["persistent"]:
            run.accept_order(label)


@intended
def order_of_topics(run: Outcome) -> None:
    is_durable = any("durable" in step for step in run.steps)
    for label, their, our in run.mismatches():
        if (
            is_durable
            and "topic" in our["destination"]
            and their["destination"] != our["destination"]
        ):
            run.accept_order(label)


@intended
def order_after_requeue(run: Outcome) -> None:
    has_priorities = "prioritizedMessages" in run.xml
    reorders = run.has_groups or has_priorities or any("selector" in it for it in run.steps)
    for label, their, our in run.mismatches():
        consumers = sum(position(at) < position(label) for at, _ in run.subscriptions())
        is_in_order = our["body"] < their["body"]
        if run.is_prioritized(their) and our["priority"] != their["priority"]:
            is_in_order = our["priority"] > their["priority"]
        is_later = consumers + label.startswith("left") > 1
        if reorders and is_later and is_in_order and "queue" in their["destination"]:
            run.accept_order(label)


@intended
def priorities_in_transaction(run: Outcome) -> None:
    for label, their, our in run.mismatches():
        is_transacted = run.clients[run.sent(our)["client"]]["mode"] == "transacted"
        if is_transacted and "prioritized" in run.xml and our["priority"] > their["priority"]:
            run.accept_order(label)


@intended
def priorities_for_subscribers(run: Outcome) -> None:
    has_wildcard = any("durable" in it and {"*", ">"} & set(it["destination"]) for it in run.steps)
    for label, their, our in run.mismatches():
        is_ordered = "topic" in our["destination"] and our["priority"] > their["priority"]
        is_ignored = "durable" not in label or has_wildcard and not our["persistent"]
        if is_ordered and is_ignored and re.search("topic=[^>]*prioritized", run.xml):
            run.accept_order(label)


@intended
def failed_send(run: Outcome) -> None:
    failed = set()
    for label, result in list(run.ours.items()):
        client = label.split()[1]
        has_rolled_back = result == "TransactionRolledBackException"
        if "stomp" in client and run.clients[int(client[-1])]["mode"] == "transacted":
            has_rolled_back = result == "ERROR" != run.theirs.get(label)
        if client in failed and has_rolled_back:
            run.end_at(label)
        if label.endswith("send") and result:
            failed.add(client)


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
            drop_extra(
                theirs, ours, lambda it: is_of_topic(it) and run.sent(it).get("ttl") == "short"
            )


@intended
def expiry_without_subscribers(run: Outcome) -> None:
    def is_unwanted(message: Json) -> bool:
        if not is_of_topic(message) or run.sent(message).get("ttl") != "short":
            return False
        send = run.steps[sent_at(message)]
        return bool(send.get("uncommitted")) and not any("durable" in step for step in run.steps)

    for theirs, ours in run.dead_letters():
        drop_extra(theirs, ours, is_unwanted)


@intended
def original_destination(run: Outcome) -> None:
    for label, their, our in run.pairs():
        is_forwarded = their["destination"].startswith(("topic://", "/topic/"))
        if "DLQ" not in label and (is_forwarded or "," in run.sent(their)["destination"]):
            forget("original", their, our)


@intended
def redelivered_after_restart(run: Outcome) -> None:
    dead = {body for _, ours in run.dead_letters() for body in bodies(ours)}
    seen_at: dict[str, float] = {}
    for label, theirs, ours in run.lists():
        for body in dead & seen_at.keys() & set(bodies(theirs)) - set(bodies(ours)):
            if run.has("restart", after=seen_at[body], before=position(label)):
                run.end_at(label)
        seen_at = dict.fromkeys(bodies(ours), position(label)) | seen_at
    for label, their, our in run.pairs():
        if run.has("restart", after=sent_at(their), before=position(label)):
            forget("redeliveries", their, our)
            forget("redeliveryDelay", our)


@intended
def redelivery_count(run: Outcome) -> None:
    dead = {body for _, ours in run.dead_letters() for body in bodies(ours)}
    deliveries: Counter[str] = Counter()
    for label, theirs, ours in run.lists():
        if client := re.search(r"jms(\d) receive", label):
            limit = run.clients[int(client[1])]["redeliveries"]
            rejected = dead & set(bodies(theirs)) - set(bodies(ours))
            if any(0 <= limit < deliveries[body] for body in rejected):
                run.end_at(label)
        if "receive" in label:
            deliveries.update(bodies(ours))
    seen = set()
    for label, their, our in run.pairs():
        is_unsure = run.has("crash", sent_at(our), position(label))
        if "stomp" in label and our["destination"].startswith("/topic/"):
            earlier = [(at, it) for at, it in run.subscriptions() if position(at) < position(label)]
            is_unsure |= any(label.split()[1] in at and "durable" in it for at, it in earlier)
        if (is_unsure or our["body"] in seen) and our.get("redeliveries", 0) > their.get(
            "redeliveries", 0
        ):
            forget("redeliveries", their, our)
        if "receive" in label:
            seen.add(our["body"])


@intended
def non_persistent_dead_letters(run: Outcome) -> None:
    for _, their, our in run.pairs():
        if their.pop("originalDeliveryMode", None):
            forget("persistent", their, our)


@intended
def stomp_escapes(run: Outcome) -> None:
    for _, their, our in run.pairs():
        sent = run.sent(their)
        is_escaped = "\\c" in sent.get("headers", {}).get("note", "")
        if is_escaped and run.clients[sent["client"]].get("version") == "1.0":
            forget("note", their, our)


@intended
def stomp_content_length(run: Outcome) -> None:
    for _, their, _ in run.pairs():
        kind = run.sent(their).get("headers", {}).get("amq-msg-type")
        if kind == "text" or kind and "message-id" not in their:
            forget("content-length", their)


@intended
def stomp_transformation(run: Outcome) -> None:
    asked = [it.get("headers", {}).get("transformation") for _, it in run.subscriptions()]
    for label, their, our in run.pairs():
        is_jms_or_browser = "stomp" not in label or "browse" in label
        own = [
            it.get("headers", {})
            for at, it in run.subscriptions()
            if at.split()[1] in label and position(at) < position(label)
        ]
        has_asked = not is_jms_or_browser and own and "transformation" in own[-1]
        if their.get("transformation", "") in asked and not has_asked:
            forget("transformation", their, our)


@intended
def stomp_failure_cause(run: Outcome) -> None:
    has_stomp_consumer = any("stomp" in label for label, _ in run.subscriptions())
    for label, their, our in run.pairs():
        if has_stomp_consumer and "DLQ" in label and "dlqDeliveryFailureCause" not in their:
            forget("dlqDeliveryFailureCause", our)
