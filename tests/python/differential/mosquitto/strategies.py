"""Scenarios, from mosquitto.conf(5) and the MQTT specifications. Any step can follow any other."""

from typing import Any

from hypothesis import strategies as st

# In seconds. The runner waits for a SHORT interval to pass; a LONG one outlasts the scenario.
SHORT, LONG = 1, 5000
USERS = ["u", "v", "u.b", "u/b", "é*"]
IDS = ["a", "b", "a.b", "a/b", "u", "*", "+", "#", "$x", "é ü", "i" * 300, ""]
TOPICS = ["t/a", "t/b", "t/a/b", "t/u", "t/u/b", "t", "s/a"]
ODD_TOPICS = ["$x/a", "t/a.b", "t/u.b", "t/*", "t/", "/t", "t//b", "/", "t.a", "T/a", "t/é ü"]
ODD_TOPICS += ["t/$a", "t/%c", "t/é*", "$SYS/a", "$SYSTEM/a", "t/" + "l" * 300]
FILTERS = ["t/#", "#", "t/+", "+/a", "+/+/b", "t/a/#", "+/#", "+", "$x/#"]


def one(*values: Any) -> st.SearchStrategy:
    return st.sampled_from(values)


def weighted(*choices: tuple[int, st.SearchStrategy]) -> st.SearchStrategy:
    strategies = [strategy for weight, strategy in choices for _ in range(weight)]
    return st.sampled_from(range(len(strategies))).flatmap(strategies.__getitem__)


def rarely(strategy: st.SearchStrategy, once_in: int = 4) -> st.SearchStrategy:
    return weighted((once_in - 1, st.none()), (1, strategy))


def record(**fields: st.SearchStrategy) -> st.SearchStrategy:
    """Leaves out the fields that are None."""
    return st.tuples(*fields.values()).map(
        lambda values: {key: value for key, value in zip(fields, values) if value is not None}
    )


YES, QOS = one(True), one(1, 0, 2)
INTERVAL = weighted((7, one(LONG)), (1, one(SHORT)))
PROPERTIES = record(
    message_expiry=rarely(INTERVAL, 2),
    payload_format=rarely(one(1, 0)),
    content_type=rarely(one("text/plain", "")),
    response_topic=rarely(one("r/a.b", "$r")),
    correlation_data=rarely(one("c", "\x00\xff", "")),
    user_property=rarely(
        st.lists(st.tuples(one("k", "", "x-k", "CC"), one("t.a", "")), min_size=1, max_size=3)
    ),
)
SETTINGS = record(
    max_inflight_messages=rarely(one(1, 3, 0)),
    max_queued_messages=rarely(one(3, 1000, 0), 6),
    max_packet_size=rarely(one(2000), 6),
    message_size_limit=rarely(one(1500, 0), 6),
    max_keepalive=rarely(one(900), 6),
    max_topic_alias=rarely(one(1, 0, 20), 6),
    queue_qos0_messages=rarely(one("true", "false"), 6),
    persistent_client_expiration=rarely(one("1h", "2d"), 6),
    allow_zero_length_clientid=rarely(one("true"), 8),
    allow_duplicate_messages=rarely(one("true", "false"), 8),
    check_retain_source=rarely(one("true", "false"), 8),
)


def acls(filters: st.SearchStrategy, names: list[str]) -> st.SearchStrategy:
    access = one("readwrite", "read", "write", "deny")
    pattern = one("t/%c/#", "t/%u/#", "t/%c", "+/%u", "%c/#", "t/%u/%c")
    line = weighted(
        (2, st.builds("pattern {} {}".format, access, pattern)),
        (1, st.builds("pattern {} {}".format, access, filters)),
        (3, st.builds("topic {} {}".format, access, filters)),
        (2 if names else 0, st.builds("user {}".format, one(*names or USERS))),
    )
    # Without a broad rule, few messages would be delivered.
    broad = one("write #", "readwrite t/#", "read #", "readwrite #").flatmap(
        lambda rule: one(
            [f"pattern {rule}"],
            [f"topic {rule}", *(f"user {name}\ntopic {rule}" for name in names)],
        )
    )
    return st.builds(list.__add__, broad, st.lists(line, min_size=1))


def steps(topics: st.SearchStrategy, filters: st.SearchStrategy, login: st.SearchStrategy) -> Any:
    def step(action: str, who: st.SearchStrategy | None = None, **fields: Any) -> st.SearchStrategy:
        return record(do=one(action), who=one("A", "B", "C") if who is None else who, **fields)

    filters = weighted((6, filters), (1, st.builds("$share/{}/{}".format, one("g", "h"), filters)))
    subscribe = step(
        "subscribe",
        filter=weighted((60, filters), (1, one("t/#/a", "t+", ""))),
        qos=QOS,
        no_local=rarely(YES, 7),
        retain_as_published=rarely(YES),
        retain_handling=rarely(one(1, 2)),
        subscription_id=rarely(one(1, 268_435_455)),
    )
    publish = step(
        "publish",
        one("P", "P", "P", "A", "B"),
        topic=weighted((80, topics), (1, one("t/+", ""))),
        qos=QOS,
        retain=rarely(YES, 3),
        size=rarely(one(0, 0, 1500, 1501, 3000), 6),
        count=rarely(one(2, 5, 25), 8),
        alias=rarely(one(1, 1, 1, 2, 21), 10),
        repeated=rarely(YES, 6),
        properties=rarely(PROPERTIES, 3),
    )
    disconnect = step(
        "disconnect",
        how=one("drop", "normal", "with will"),
        session_expiry=rarely(one(0, LONG), 8),
    )
    other = weighted(
        (14, publish),
        (3, subscribe),
        (4, disconnect),
        (3, step("connect", one("A", "B", "C", "P"), login=rarely(login, 3))),
        (2, step("unsubscribe", nth=one(0, 1, 2))),
        (1, step("stall", at=one("PUBLISH", "PUBREL"))),
        (1, weighted((1, step("resume")), (1, record(do=one("restart"))))),
    )
    # Hypothesis's lists are short, and each scenario pays for starting two brokers.
    parts = [st.lists(subscribe, min_size=1, max_size=4), st.lists(publish, min_size=1, max_size=3)]
    parts += [st.lists(other, max_size=12)] * 6
    return st.tuples(*parts).map(lambda lists: [each for part in lists for each in part])


@st.composite
def scenarios(draw: st.DrawFn) -> dict[str, Any]:
    # Few names, so that the steps interact.
    topics = one(*draw(st.tuples(one(*TOPICS), one(*TOPICS), one(*ODD_TOPICS))))
    filters = weighted((2, one(*FILTERS[:3])), (1, one(*FILTERS)), (2, topics))
    names = draw(st.lists(one(*USERS), max_size=2, unique=True))
    is_open = not names or draw(st.booleans())
    users = one(*[None] * is_open, *names)
    will = record(
        topic=topics,
        qos=QOS,
        retain=rarely(YES, 3),
        will_delay=rarely(INTERVAL),
        properties=rarely(PROPERTIES),
    )
    acl = draw(rarely(acls(filters, names), 2))
    login = record(
        # Before 5.0, the first forbidden publish ends the comparison.
        version=one(*[5] * (12 if acl else 3), 4, 4, 3),
        id=rarely(weighted((1, one("a.b", "a")), (1, one(*IDS))), 3),
        user=weighted((40, users), (1, one(None, "stranger"))),
        password=rarely(one("wrong", ""), 40),
        clean=rarely(YES),
        session_expiry=weighted((3, INTERVAL), (1, one(0, 2**32 - 1))),
        keep_alive=rarely(one(0, 1000), 8),
        receive_maximum=rarely(one(1, 2)),
        maximum_packet_size=rarely(one(1000), 8),
        topic_alias_maximum=rarely(one(1, 5)),
        will=rarely(will, 2),
    )
    return draw(
        record(
            settings=SETTINGS.map(lambda it: {"allow_anonymous": str(is_open).lower(), **it}),
            users=st.just(names),
            acl=st.just(acl),
            logins=record(A=login, B=login, C=login, P=login),
            steps=steps(topics, filters, login),
        )
    )
