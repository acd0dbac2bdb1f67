"""Generates scenarios: a configuration, four clients, and what they do."""

from typing import Any

from hypothesis import strategies as st

from .configuration import SELECTORS, USERS, configuration, one_in, pick, some

# Destinations that interact: where to send, and where to consume. Repeats are weights.
FAMILIES = {
    "queue": ("a.x", "a.x"),
    "queues": ("a.x a.x a.y b a.x,b", "a.x a.x a.y b a.> *.x a.x,a.y"),
    "topic": ("topic://t.x topic://t.x topic://t.y", "topic://t.x topic://t.> topic://*.x"),
    "virtual": (
        "topic://t.x topic://t.x topic://t.y",
        "Consumer.A.t.x Consumer.A.t.x Consumer.B.t.x Consumer.C.t.> topic://t.x",
    ),
    "default virtual": (
        "topic://VirtualTopic.x topic://VirtualTopic.x Consumer.A.VirtualTopic.x",
        "Consumer.A.VirtualTopic.x Consumer.B.VirtualTopic.* topic://VirtualTopic.x",
    ),
    "compositeQueue": ("a.x", "a.x a.y b topic://t.y"),
    "compositeTopic": ("topic://t.x", "topic://t.x a.y b topic://t.y"),
}
ACTIONS = {
    "send": 9,
    "receive": 8,
    "subscribe": 4,
    "acknowledge": 2,
    "rollback": 2,
    "cancel": 1,
    "close": 1,
    "crash": 1,
    "browse": 1,
    "remove": 1,
    "restart": 1,
    "frame": 1,
}
PROPERTIES = {
    "JMSXGroupID": ["g", "h"],
    "JMSType": ["order"],
    "JMSCorrelationID": ["c"],
    "amount": [7, 2.5, 2**40, True, "", "a:b é"],
}
# The rest applies only to STOMP clients.
SEND_HEADERS = {
    "content-length": [4],
    "content-type": ["text/plain", "application/octet-stream"],
    "amq-msg-type": ["text", "bytes"],
    "reply-to": ["/queue/r", "/topic/r", "r"],
    "timestamp": [0, 1234],
    "message-id": ["m"],
    "redelivered": ["true"],
    "expiration": [1],
    "transformation": ["jms-byte", "unknown"],
    "note": [" padded ", r"a\cb\\c", r"C:\temp"],
    "JMSCorrelationID": ["d"],
    "JMSPriority": [8],
    "JMSType": ["order"],
    "JMSXGroupSeq": [1],
    "JMSXUserID": ["admin"],
}
SUBSCRIBE_HEADERS = {
    "activemq.dispatchAsync": ["false"],
    "activemq.maximumPendingMessageLimit": [100],
    "activemq.unknown": [1],
    "transformation": ["jms-json", "jms-map-xml"],
}
INVALID_FRAMES = [
    ("ACK", {"id": "x", "subscription": "s", "message-id": "ID:x:1:1:1"}),
    ("NACK", {}),
    ("SEND", {}),
    ("SUBSCRIBE", {"id": "x"}),
    ("UNSUBSCRIBE", {"id": "x"}),
    ("BEGIN", {}),
    ("COMMIT", {"transaction": "x"}),
    ("ABORT", {"transaction": "x"}),
]


def client(draw: st.DrawFn, is_secured: bool, stomp_rarity: int) -> dict[str, Any]:
    login = {"user": pick(draw, *USERS, *USERS, None)} if is_secured else {}
    login |= some(draw, 20, {"user": ["stranger"]})
    mode = pick(draw, "auto", "client", "transacted", "individual")
    if one_in(draw, stomp_rarity):
        return {"stomp": True, "version": pick(draw, "1.2", "1.1", "1.0"), "mode": mode, **login}
    return {"mode": mode, "redeliveries": pick(draw, 6, 0, 1), **login}


@st.composite
def messages(draw: st.DrawFn, modes: list[bool]) -> dict[str, Any]:
    properties = some(draw, 2, {"tag": ["red", "red", "blue"]}) | some(draw, 8, PROPERTIES)
    rare = some(draw, 12, {"ttl": ["short", "short", "long"]})
    if one_in(draw, 2):
        rare["headers"] = some(draw, 5, SEND_HEADERS)
    mode = {} if pick(draw, *modes) else {"persistent": False}
    return mode | some(draw, 4, {"priority": [0, 7, 9]}) | rare | properties


def subscription(draw: st.DrawFn, destination: str) -> dict[str, Any]:
    options = some(draw, 4, {"selector": SELECTORS, "prefetchSize": [1, 2, 0]})
    if destination.startswith("topic://"):
        options |= some(draw, 2, {"durable": [True]}) | some(draw, 8, {"no_local": [True]})
    else:
        options |= some(draw, 8, {"exclusive": ["true"], "priority": [5]})
    if one_in(draw, 4):
        options["headers"] = some(draw, 2, SUBSCRIBE_HEADERS)
    return {"destination": destination, **options}


@st.composite
def steps(
    draw: st.DrawFn, families: list[str], modes: list[bool], actions: dict[str, int]
) -> dict[str, Any]:
    action = pick(draw, *(action for action, weight in actions.items() for _ in range(weight)))
    targets, sources = (names.split() for names in FAMILIES[pick(draw, *families)])
    # The last client only sends.
    step = {
        "do": action,
        "client": pick(draw, 3, 3, 3, 0) if action == "send" else pick(draw, 0, 1, 0, 1, 2),
    }
    if action == "send":
        batch = draw(st.lists(messages(modes), min_size=1, max_size=3))
        step |= {"destination": pick(draw, *targets), "messages": batch}
        step |= some(draw, 6, {"uncommitted": [True]})
    elif action == "subscribe":
        step |= subscription(draw, pick(draw, *sources))
    elif action == "receive":
        step |= {"count": pick(draw, 1, 2, 9)} | some(
            draw, 2, {"then": ["rollback", "acknowledge"]}
        )
    elif action in ("browse", "remove"):
        step |= {"destination": sources[0]} | some(draw, 3, {"selector": SELECTORS})
    elif action == "frame":
        step["command"], step["headers"] = pick(draw, *INVALID_FRAMES)
    return step


@st.composite
def scenarios(draw: st.DrawFn) -> dict[str, Any]:
    families = sorted({pick(draw, *FAMILIES, "queue", "topic") for _ in range(pick(draw, 1, 1, 2))})
    is_secured = one_in(draw, 5)
    stomp_rarity = pick(draw, 8, 2, 1)
    # JMS orders only messages of one delivery mode, so most scenarios have one.
    modes = pick(draw, [True], [True], [True], [True], [False], [True, False])
    return {
        "xml": configuration(draw, families, is_secured),
        "clients": [client(draw, is_secured, stomp_rarity) for _ in range(4)],
        "steps": [
            step
            for actions in ({"subscribe": 3, "send": 1}, {"send": 1}, ACTIONS, ACTIONS, ACTIONS)
            for step in draw(
                st.lists(steps(families, modes, actions), min_size=1, max_size=len(actions) + 2)
            )
        ],
    }
