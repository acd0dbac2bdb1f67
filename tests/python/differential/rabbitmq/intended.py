"""Removes the differences that intended.toml lists. The rules run in the order of this file."""

from collections.abc import Callable
from typing import Any

from differential.rabbitmq.generate import SHORT_MS, TIMER_MS
from differential.rabbitmq.history import Moment, Observations, moments

INTENDED: dict[str, Callable] = {}
CLASSIC, QUORUM, STREAM = (("queue-type", name) for name in ("classic", "quorum", "stream"))
ACCEPTED = ("ok", "Basic.Ack", "Tx.CommitOk", "accepted", "reason 000")
Message = dict[str, Any]


def register(rule: Callable, remove: Callable) -> None:
    INTENDED[rule.__name__.replace("_", "-")] = remove


def fields(rule: Callable[[Moment, str, Message, Message], list[str]]) -> None:
    """The rule names the fields of a delivery that may differ."""

    def remove(scenario: dict[str, Any], theirs: Observations, ours: Observations) -> None:
        for moment in moments(scenario, theirs, ours):
            for client, *both in moment.deliveries():
                for name in (
                    rule(moment, client, *both) if both[0]["body"] == both[1]["body"] else []
                ):
                    for message in both:
                        annotations = message.get("annotations", {})
                        for part in (
                            message,
                            message["headers"],
                            annotations,
                            *annotations.get("x-opt-deaths", []),
                        ):
                            part.pop(name, None)

    register(rule, remove)


def result(rule: Callable[[Moment, Any, Any], Any]) -> None:
    """The rule tells whether a step may have these two results. Its effects are still compared."""

    def remove(scenario: dict[str, Any], theirs: Observations, ours: Observations) -> None:
        for moment in moments(scenario, theirs, ours):
            if (pair := moment.results()) and rule(moment, *pair):
                moment.ours["result"] = moment.theirs["result"]

    register(rule, remove)


def divergence(rule: Callable[[Moment], Any]) -> None:
    """The rule explains the first step that leaves the brokers in different states. The comparison ends there."""

    def remove(scenario: dict[str, Any], theirs: Observations, ours: Observations) -> None:
        differing = (
            each
            for each in moments(scenario, theirs, ours)
            if each.results() or not each.has_same_messages()
        )
        if (first := next(differing, None)) and rule(first):
            for label in list(theirs)[first.number :]:
                del theirs[label], ours[label]

    register(rule, remove)


@fields
def converted_properties(at: Moment, client: str, theirs: Message, ours: Message) -> list[str]:
    sent, receiver = at.publisher(ours), client.split()[1]
    if sent["protocol"] == receiver:
        return []
    names = [name for name in ours["headers"] if name.startswith("isthmus-")]
    if "amqp10" in (sent["protocol"], receiver):
        names += [
            "type",
            "subject",
            "x-basic-type",
            "x-cc",
            "app_id",
            "app-id",
            "group_id",
            "JMSXGroupID",
        ]
    if "mqtt" in (sent["protocol"], receiver):
        names += [
            "reply_to",
            "reply-to",
            "ResponseTopic",
            "x-opt-reply-to-topic",
        ]
        names += ["x-reply-to-topic"] * (receiver == "amqp10")
        names += [
            name
            for name in ("MessageExpiryInterval", "PayloadFormatIndicator")
            if name not in theirs
        ]
    if sent["protocol"] == "mqtt" and "ttl" in sent["properties"]:
        names += ["timestamp", "creation_time", "ttl"]
        names += ["expiration"] * (at.source(client) in at.queues(STREAM))
    if sent["properties"].get("ttl") in {"amqp10": [0], "mqtt": [0, SHORT_MS]}.get(
        sent["protocol"], []
    ):
        names += ["expiration"]
    names += ["user_id"] * ("isthmus-user-id" in names) + ["ttl"] * ("isthmus-expiry" in names)
    return names + ["timestamp"] * (receiver == "stomp")


@fields
def dropped_headers(at: Moment, _client: str, theirs: Message, ours: Message) -> list[str]:
    typed = [
        name
        for name, value in at.publisher(ours)["headers"].items()
        if isinstance(value, bool | list | dict)
    ]
    return [name for name in typed if name not in theirs["headers"] and name != "BCC"] + [
        "x-isthmus-headers"
    ]


@fields
def transient_marker(_at: Moment, _client: str, theirs: Message, ours: Message) -> list[str]:
    modes = {
        str(each.get("delivery_mode") or each["headers"].get("persistent", 1))
        for each in (theirs, ours)
    }
    return ["delivery_mode", "persistent"] * (modes == {"1"})


@fields
def confirmed_qos(at: Moment, _client: str, theirs: Message, ours: Message) -> list[str]:
    is_raised = (theirs.get("qos"), ours.get("qos")) == (0, 1)
    return ["qos"] * (is_raised and at.publisher(ours)["protocol"] in ("amqp091", "stomp"))


@fields
def bare_reply_to(at: Moment, _client: str, theirs: Message, ours: Message) -> list[str]:
    their, our = (each["headers"].get("reply-to") for each in (theirs, ours))
    is_from_stomp = at.publisher(ours)["protocol"] == "stomp"
    return ["reply-to"] * (is_from_stomp and their == f"/reply-queue/{our}")


@fields
def frame_headers(at: Moment, client: str, _theirs: Message, ours: Message) -> list[str]:
    names = ["receipt"] if client.endswith("stomp") else ["receipt", "content-length"]
    return names * (at.publisher(ours)["protocol"] == "stomp")


@fields
def classic_delivery_count(at: Moment, client: str, _theirs: Message, _ours: Message) -> list[str]:
    return ["x-delivery-count", "delivery_count"] * (at.source(client) not in at.queues(QUORUM))


@fields
def released_count(at: Moment, client: str, _theirs: Message, _ours: Message) -> list[str]:
    consumers = at.did(do="subscribe", protocol="amqp10", queue=at.source(client))
    return ["x-delivery-count", "delivery_count"] * bool(consumers)


def deaths(message: Message) -> bool:
    return "x-first-death-queue" in message["headers"] | message.get("annotations", {})


@fields
def dead_letter_count(at: Moment, client: str, theirs: Message, _ours: Message) -> list[str]:
    applies = deaths(theirs) and at.source(client) in at.queues(QUORUM)
    return ["x-delivery-count", "delivery_count", "redelivered"] * applies


@fields
def dead_letter_ttl(_at: Moment, _client: str, theirs: Message, _ours: Message) -> list[str]:
    # The field of this name in `x-opt-deaths` is still compared.
    if deaths(theirs):
        theirs.pop("ttl", None)
        theirs.pop("expiration", None)
        theirs["headers"].pop("expiration", None)
    return []


@fields
def death_reason(_at: Moment, _client: str, theirs: Message, ours: Message) -> list[str]:
    names = ["x-first-death-reason", "x-last-death-reason"]
    their, our = (each["headers"] | each.get("annotations", {}) for each in (theirs, ours))
    applies = any((their.get(name), our.get(name)) == ("maxlen", "expired") for name in names)
    return [*names, "x-death", "x-opt-deaths"] * applies


@fields
def repeated_death(_at: Moment, client: str, _theirs: Message, ours: Message) -> list[str]:
    history = ours["headers"].get("x-death") or ours.get("annotations", {}).get("x-opt-deaths", [])
    # STOMP does not show the count.
    is_repeated = any(death["count"] > 1 for death in history)
    is_repeated |= client.endswith("stomp") and "x-last-death-exchange" in ours["headers"]
    return ["x-last-death-exchange", "last-time"] * is_repeated


@fields
def redelivered_after_restart(
    at: Moment, _client: str, _theirs: Message, ours: Message
) -> list[str]:
    was_stored = {"do": "restart"} in at.steps[int(ours["body"].split()[1]) :]
    return ["redelivered", "first_acquirer"] * was_stored


def consumer_count(scenario: dict[str, Any], theirs: Observations, ours: Observations) -> None:
    for at in moments(scenario, theirs, ours):
        for name in at.queues(QUORUM):
            their, our = at.theirs["queues"][name], at.ours["queues"].get(name)
            if isinstance(their, dict) and isinstance(our, dict):
                if at.did(do="cancel"):
                    their["consumers"] = min(their["consumers"], our["consumers"])
                if their["consumers"] == 1 and name in at.queues("single-active-consumer"):
                    our["consumers"] = min(our["consumers"], 1)


register(consumer_count, consumer_count)


@result
def mqtt_reason_codes(at: Moment, theirs: Any, ours: Any) -> bool:
    pairs = [
        ("reason 016", "reason 000"),
        ("reason 131", "reason 151"),
        ("closed", "reason 135"),
        ("closed", "ok"),
    ]
    return at.does(do="publish", protocol="mqtt") and (theirs, ours) in pairs


@result
def error_precedence(at: Moment, theirs: Any, ours: Any) -> bool:
    errors = (
        "channel 403",
        "channel 404",
        "channel 405",
        "channel 406",
        "amqp:not-found",
        "amqp:unauthorized-access",
    )
    is_forbidden = {str(theirs), str(ours)} & {errors[0], errors[-1]} or at.step.get(
        "properties", {}
    ).get("user_id")
    return theirs in errors and ours in errors and bool(is_forbidden)


@result
def rolled_back_error(at: Moment, theirs: Any, ours: Any) -> bool:
    is_internal = bool(at.did(do="exchange", exchange=at.step.get("exchange"), internal=True))
    is_of_routing = theirs == "channel 404" or theirs == "channel 403" and is_internal
    return is_of_routing and ours == "Tx.RollbackOk"


@result
def forbidden_transfer(_at: Moment, theirs: Any, ours: Any) -> bool:
    return (theirs, ours) == ("amqp:unauthorized-access", "rejected")


@result
def send_to_missing_queue(at: Moment, _theirs: Any, ours: Any) -> bool:
    is_refused = at.does(protocol="stomp", exchange="") and ours == "error"
    return is_refused and at.theirs["queues"].get(at.step["key"], "channel 404") == "channel 404"


@divergence
def stomp_user_id(at: Moment) -> bool:
    return (
        at.does(do="publish", protocol="stomp") and at.step["properties"].get("user_id") == "guest"
    )


@divergence
def arguments_of_other_types(at: Moment) -> bool:
    names = {
        "x-max-priority",
        "x-queue-mode",
        "x-queue-version",
        "x-delivery-limit",
        "x-dead-letter-strategy",
    }
    return (
        at.does(do="queue")
        and at.results() == ("channel 406", "ok")
        and bool(names & at.step["arguments"].keys())
    )


@divergence
def classic_limit_policy(at: Moment) -> bool:
    policies = at.did(do="policy", apply_to="classic_queues")
    return any("delivery-limit" in policy["definition"] for policy in policies) and bool(
        at.queues(CLASSIC, "delivery-limit")
    )


@divergence
def if_empty_with_deliveries(at: Moment) -> bool:
    is_refused = at.does(do="delete_queue", if_empty=True) and at.results() == ("ok", "channel 406")
    return is_refused and any(seen["received"] for _, seen in at.past)


@divergence
def quorum_restrictions(at: Moment) -> bool:
    if at.does(do="delete_queue"):
        return at.theirs["result"] == "connection 540"
    return at.step["do"] in ("get", "drain") and at.step["queue"] in at.queues(
        QUORUM, "single-active-consumer"
    )


@divergence
def forwarding_permissions(at: Moment) -> bool:
    forwards = at.step["do"] in ("queue", "exchange") or not at.step.get(
        "destination", "q"
    ).startswith("q")
    return (
        forwards and at.results() == ("ok", "channel 403") and bool(at.did(do="topic_permissions"))
    )


@divergence
def topic_permissions(at: Moment) -> bool:
    name = at.step.get("source") or at.step.get("exchange")
    types = {step["type"] for step in at.did(do="exchange", exchange=name)}
    is_refused = at.results() and at.results()[1] in (
        "channel 403",
        "amqp:unauthorized-access",
        "rejected",
        "error",
    )
    return (
        name != "amq.topic"
        and types != {"topic"}
        and is_refused
        and at.did(do="topic_permissions", exchange=name)
    )


@divergence
def stream_auto_ack(at: Moment) -> bool:
    return at.does(protocol="stomp", auto_ack=True) and at.step.get("queue") in at.queues(STREAM)


def rejecting(at: Moment) -> set[str]:
    names = at.queues(("overflow", "reject-publish")) + at.queues(
        ("overflow", "reject-publish-dlx")
    )
    return set(names) & {*at.queues("max-length"), *at.queues("max-length-bytes")}


@divergence
def atomic_commit(at: Moment) -> bool:
    return at.does(transaction="commit") and not at.results() and "channel 406" in at.ours["result"]


@divergence
def dead_letters_beyond_limit(at: Moment) -> bool:
    return (
        not at.results()
        and at.queues("dead-letter-exchange")
        and any(at.surplus(q) > 0 for q in rejecting(at))
    )


@divergence
def raised_ttl(at: Moment) -> bool:
    changes = [step for step in at.steps if step["do"] in ("policy", "delete_policy")]
    return (
        len(changes) > 1
        # A longer TTL ends with its policy.
        and changes[-1].get("definition") != {"message-ttl": TIMER_MS}
        and not at.does(do="publish")
        and any(at.surplus(q) > 0 for q in at.queues("message-ttl"))
    )


@divergence
def quorum_overflow(at: Moment) -> bool:
    limited = rejecting(at) & set(at.queues(QUORUM))
    if pair := at.results():
        return bool(limited) and at.does(do="publish") and pair[0] in ACCEPTED
    return at.does(protocol="mqtt", durable=False) and any(map(at.surplus, limited))


@divergence
def message_size(at: Moment) -> bool:
    is_converted = at.did(do="publish", protocol="amqp10")
    return bool(is_converted) and any(
        at.surplus(name) > 0 for name in at.queues("max-length-bytes")
    )


@divergence
def amqp10_zero_ttl(at: Moment) -> bool:
    has_zero = any(
        step["properties"].get("ttl") == 0 for step in at.did(do="publish", protocol="amqp10")
    )
    return has_zero and any(at.surplus(name) > 0 for name in at.queues())


@divergence
def zero_ttl_behind_backlog(at: Moment) -> bool:
    return not at.results() and any(
        at.surplus(name) > 0 and at.theirs["queues"][name]["ready"] > 0
        for name in at.queues(CLASSIC, ("message-ttl", 0))
        if at.does(do="publish") and isinstance(at.theirs["queues"][name], dict)
    )


@divergence
def released_limit(at: Moment) -> bool:
    limited = at.queues(QUORUM, "delivery-limit")
    return any(
        at.surplus(name) > 0 and at.did(do="subscribe", protocol="amqp10", queue=name)
        for name in limited
    )


@divergence
def requeue_into_full_queue(at: Moment) -> bool:
    limited = at.queues("max-length") + at.queues("max-length-bytes")
    return (
        not at.does(do="publish")
        and bool(at.ours["received"])
        and any(at.surplus(name) > 0 for name in limited)
    )


@divergence
def quorum_priorities(at: Moment) -> bool:
    return bool(at.queues(QUORUM)) and any(
        at.publisher(m)["properties"].get("priority", 0) > 4 for m in at.swapped()
    )


@divergence
def default_priority(at: Moment) -> bool:
    sent = map(at.publisher, at.swapped() if at.queues("max-priority") else [])
    return any(
        step["protocol"] == "amqp10" and "priority" not in step["properties"] for step in sent
    )


@divergence
def quorum_requeue_order(at: Moment) -> bool:
    earlier = repr([seen["received"] for _, seen in at.past[:-1]])
    return bool(at.queues(QUORUM)) and any(message["body"] in earlier for message in at.swapped())


@divergence
def expired_behind_head(at: Moment) -> bool:
    sent = [step["properties"] for step in at.did(do="publish")]
    is_reordered = not at.does(do="publish") or any(each.get("priority", 0) > 4 for each in sent)
    queues = at.queues("max-priority") + at.queues(QUORUM) * is_reordered
    can_expire = any(each.get("ttl") in (0, SHORT_MS) for each in sent)
    can_expire |= bool(at.queues("message-ttl")) and any("priority" in each for each in sent)
    is_ordinary = at.step["do"] not in ("restart", "policy")
    return can_expire and is_ordinary and any(at.surplus(name) < 0 for name in queues)


@divergence
def offline_qos0_subscription(at: Moment) -> bool:
    subscribed = at.did(do="subscribe", protocol="mqtt", durable=True, auto_ack=True)
    is_affected = (
        at.does(do="subscribe", protocol="mqtt") or at.does(do="publish") and at.step["exchange"]
    )
    return bool(subscribed and is_affected) and not any(map(at.surplus, at.queues()))
