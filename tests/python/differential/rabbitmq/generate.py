"""Scenarios from RabbitMQ's documentation: a topology, then steps that use and change it."""

from typing import Any

from hypothesis import strategies as st
from hypothesis.strategies import SearchStrategy

QUEUES = ("q1", "q2", "q3")
# A TTL ends at once, before the next step, or never.
SHORT_MS, LONG_MS = 120, 3_600_000
# A timer that outlasts a few steps, and ends during the step `wait`.
TIMER_MS = 2000


def pick(*choices: Any) -> SearchStrategy:
    """One of the values or strategies. Repeat a choice to make it more likely."""
    return st.sampled_from(choices).flatmap(
        lambda each: each if isinstance(each, SearchStrategy) else st.just(each)
    )


def record(**fields: Any) -> SearchStrategy:
    return st.fixed_dictionaries(
        {k: v if isinstance(v, SearchStrategy) else st.just(v) for k, v in fields.items()}
    )


def some(parts: list[dict], least: int = 0, most: int = 3, prefix: str = "") -> SearchStrategy:
    chosen = st.lists(st.sampled_from(parts), min_size=least, max_size=most)
    return chosen.map(
        lambda found: {prefix + key: value for part in found for key, value in part.items()}
    )


def values(key: str, *choices: Any) -> list[dict]:
    return [{key: each} for each in choices]


RARELY = pick(*[False] * 9, True)
USUALLY = pick(*[True] * 9, False)
QUEUE = pick("q1", "q1", "q1", "q1", "q2", "q2", "q3")
EXCHANGE = pick("e1", "e1", "amq.topic", "amq.topic", "e2")
KEY = pick("a", "a", "a", "a.b", "q2")
PATTERN = pick("a", "#", "a", "#", "a.*", "*", "a.#", "#.b")
CONSUMER = pick("c1", "c1", "c2")
PROTOCOL = pick("amqp091", "amqp091", "amqp10", "stomp")
OUTCOME = pick("ack", "reject", "requeue", "reject", "requeue", "fail")

TO_Q2 = {"dead-letter-exchange": "", "dead-letter-routing-key": "q2"}
COMMON = [
    *[TO_Q2] * 5,
    TO_Q2 | {"dead-letter-routing-key": "q1"},
    *values("dead-letter-exchange", "e1", "e1", "amq.topic", "missing"),
    *values("max-length", 1, 2, 2, 0),
    *values("max-length-bytes", 30),
    *values("overflow", "reject-publish", "drop-head", "reject-publish-dlx"),
    {"max-length": 1, "overflow": "reject-publish"},
    *values("message-ttl", 0, LONG_MS, SHORT_MS),
    *values("expires", LONG_MS),
]
AT_LEAST_ONCE = {"dead-letter-strategy": "at-least-once"}
QUORUM = [
    *values("delivery-limit", 1, 1, 0, 2, -1),
    AT_LEAST_ONCE,
    AT_LEAST_ONCE | {"overflow": "reject-publish"},
]
CLASSIC = [{"queue-mode": "lazy"}, {"queue-version": 2}]
STREAM = [{"max-age": "1h"}, {"max-length-bytes": 10**9}]
SINGLE = values("single-active-consumer", True, True)
PRIORITIES = values("max-priority", 5, 5, 10)
ODD = [
    {"max-length": -1},
    {"message-ttl": "1"},
    {"expires": 0},
    {"overflow": "x"},
    {"dead-letter-routing-key": "a"},
]
OPERATOR = [
    *values("max-length", 1, 3),
    *values("message-ttl", 0, LONG_MS),
    *values("delivery-limit", 1, -1),
]


def arguments(kind: str | None, parts: list[dict]) -> SearchStrategy:
    return some(parts, prefix="x-").map(
        lambda found: found | ({"x-queue-type": kind} if kind else {})
    )


def queue(name: Any) -> SearchStrategy:
    def declare(
        kind: str | None, parts: list[dict], durable: Any = True, **flags: Any
    ) -> SearchStrategy:
        return record(
            do="queue", queue=name, durable=durable, arguments=arguments(kind, parts), **flags
        )

    anything = COMMON + QUORUM + CLASSIC + STREAM + SINGLE + PRIORITIES + ODD
    return pick(
        *[declare(None, COMMON + SINGLE)] * 8,
        *[declare("quorum", COMMON + QUORUM + SINGLE)] * 12,
        *[declare("classic", COMMON + CLASSIC + SINGLE + PRIORITIES, USUALLY, auto_delete=RARELY)]
        * 10,
        *[declare("stream", STREAM)] * 2,
        pick(
            *(
                declare(kind, anything, USUALLY, exclusive=RARELY)
                for kind in (None, "quorum", "stream")
            )
        ),
    )


def exchange(name: Any) -> SearchStrategy:
    return record(
        do="exchange",
        exchange=name,
        type=pick("fanout", "direct", "topic", "headers"),
        durable=USUALLY,
        auto_delete=RARELY,
        internal=RARELY,
        arguments=some(values("alternate-exchange", "e2", "amq.topic", "e1"), most=1),
    )


HEADERS = [*values("h", "v", 1, True, ""), {"g": "w"}, {"x-h": "v"}]
MATCH = pick({}, {}, some(HEADERS + values("x-match", "any", "all", "any-with-x", "all-with-x")))
BINDING = {
    "source": EXCHANGE,
    "destination": pick(*[QUEUE] * 5, EXCHANGE),
    "key": PATTERN,
    "arguments": MATCH,
}
BIND = record(do="bind", **BINDING)

QUEUE_POLICY = {
    "pattern": pick("^q1", "^q"),
    "apply_to": pick("queues", "queues", "classic_queues", "quorum_queues"),
    # The number is also the priority: between equal ones, RabbitMQ's choice is unspecified.
    "number": pick(1, 2),
}
POLICY = pick(
    *[
        record(
            do="policy",
            definition=some(COMMON + QUORUM + CLASSIC + STREAM + ODD[-1:], 1),
            **QUEUE_POLICY,
        )
    ]
    * 5,
    record(do="policy", operator=True, definition=some(OPERATOR, 1), **QUEUE_POLICY),
    record(
        do="policy",
        pattern="^(e1|q1)",
        apply_to=pick("exchanges", "all"),
        number=3,
        definition=some([*values("alternate-exchange", "e2", "amq.topic"), {"max-length": 1}], 1),
    ),
)

PROPERTIES = [
    *values("priority", 1, 4, 9, 200),
    *values("ttl", LONG_MS, LONG_MS, 0, SHORT_MS),
    *values("user_id", "app", "guest"),
    {"message_id": "id", "correlation_id": "request"},
    {"content_type": "text/plain", "content_encoding": "identity"},
    {"reply_to": "q3"},
    {"timestamp": 1_700_000_000},
    {"type": "order", "app_id": "shop"},
]
MESSAGE = {
    "do": "publish",
    "count": pick(1, 2, 3),
    "durable": st.booleans(),
    "properties": some(PROPERTIES, most=2),
    "headers": some(HEADERS, most=2),
}
TO_QUEUE = record(protocol=PROTOCOL, exchange="", key=QUEUE, **MESSAGE)
PUBLISH = pick(
    *[TO_QUEUE] * 5,
    *[record(protocol=PROTOCOL, exchange=EXCHANGE, key=KEY, **MESSAGE)] * 3,
    record(protocol="mqtt", exchange="amq.topic", key=KEY, **MESSAGE),
    record(
        protocol="amqp091",
        exchange=pick("", EXCHANGE),
        key=pick("q1", KEY),
        transaction=pick(None, "commit", "commit", "rollback"),
        **MESSAGE
        | {"headers": some([{"CC": ["q2", "a"]}, {"BCC": ["q1", "a.b"]}, {"h": {"n": [1, "v"]}}])},
    ),
)
SUBSCRIPTION = {
    "do": "subscribe",
    "consumer": CONSUMER,
    "prefetch": pick(10, 1, 2),
    "auto_ack": RARELY,
}
SUBSCRIBE = pick(
    *[record(protocol=PROTOCOL, queue=QUEUE, **SUBSCRIPTION)] * 4,
    record(protocol="amqp091", queue=QUEUE, exclusive=st.booleans(), **SUBSCRIPTION),
    record(
        protocol=pick("mqtt", "stomp"),
        topic=pick("#", "a", "a.*"),
        durable=st.booleans(),
        **SUBSCRIPTION,
    ),
)
ALLOWED = pick(".*", ".*", ".*", "^(q1|e1)$", "^(q|amq)", "^(e|amq|mqtt|stomp)", "^$")
CHANGE = pick(
    POLICY,
    POLICY,
    BIND,
    queue(QUEUE),
    exchange(EXCHANGE),
    record(do="unbind", **BINDING),
    record(do="purge", queue=QUEUE),
    record(do="delete_queue", queue=QUEUE, if_empty=RARELY, if_unused=RARELY),
    record(do="delete_exchange", exchange=EXCHANGE, if_unused=st.booleans()),
    record(do="delete_policy", number=pick(1, 2)),
    record(do="permissions", configure=ALLOWED, write=ALLOWED, read=ALLOWED),
    record(
        do="topic_permissions",
        exchange=EXCHANGE,
        write=pick(".*", "^a$", "^$"),
        read=pick(".*", "^a", "^$"),
    ),
)
STEP = pick(
    *[PUBLISH] * 4,
    *[record(do="get", queue=QUEUE, outcome=OUTCOME)] * 2,
    *[SUBSCRIBE] * 2,
    *[record(do="settle", index=pick(0, 0, 1, 2), outcome=OUTCOME, multiple=RARELY)] * 4,
    record(do=pick("disconnect", "cancel", "recover"), consumer=CONSUMER),
    *[CHANGE] * 3,
)


def timed_steps() -> SearchStrategy:
    """Policies and consumers change while a timer is running."""

    def around(key: str) -> SearchStrategy:
        policy = record(
            do="policy",
            pattern="^q",
            apply_to="queues",
            number=1,
            definition=pick(*values(key, TIMER_MS, TIMER_MS, LONG_MS)),
        )
        consumer = {"consumer": "c1", "protocol": "amqp091", "prefetch": 1, "auto_ack": False}
        subscribe = record(do="subscribe", queue="q1", **consumer)
        publish = record(protocol="amqp091", exchange="", key="q1", **MESSAGE | {"properties": {}})
        change = pick(policy, policy, record(do="delete_policy", number=1))
        if key == "expires":
            change = pick(policy, record(do=pick("cancel", "disconnect"), consumer="c1"))
        kind = pick(*values("x-queue-type", "quorum", "classic"))
        return st.tuples(
            st.tuples(record(do="queue", queue="q1", durable=True, arguments=kind), policy),
            st.tuples(publish) if key == "message-ttl" else st.tuples(subscribe, publish),
            st.lists(change, min_size=1, max_size=3),
            st.just([{"do": "wait"}]),
        )

    return pick(*map(around, ("message-ttl", "consumer-timeout", "expires")))


def scenarios() -> SearchStrategy:
    def usually(step: SearchStrategy) -> SearchStrategy:
        """Shrinking can remove the step."""
        return pick([], *[st.tuples(step)] * 19)

    parts = st.tuples(
        st.tuples(queue("q1")),
        *map(usually, (queue("q2"), exchange("e1"), exchange("e2"), BIND, BIND)),
        st.lists(pick(BIND, POLICY, SUBSCRIBE), max_size=3),
        usually(TO_QUEUE),
        st.lists(STEP, max_size=12),
        st.lists(STEP, max_size=12),
        # A restart costs as much as five scenarios.
        pick(*[[]] * 9, [{"do": "restart"}]),
        st.lists(STEP, max_size=6),
    )
    steps = pick(*[parts] * 29, timed_steps()).map(lambda found: [step for part in found for step in part])
    return record(default_queue_type=pick(*["classic"] * 7, "quorum"), steps=steps)
