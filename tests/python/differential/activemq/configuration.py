"""Generates the content of <broker>, from ActiveMQ's XML reference."""

from typing import Any
from xml.sax.saxutils import quoteattr

from hypothesis import strategies as st

USERS = ["admin", "app", "worker"]
QUEUES = [">", ">", ">", "a.>", "a.*", "a.x", "*.x", "b", "a.x,b", "Consumer.>"]
TOPICS = [">", ">", ">", ">", "t.>", "t.x"]
SELECTORS = [
    "tag = 'red'",
    "tag <> 'red'",
    "tag IS NULL",
    "JMSPriority > 4",
    "JMSDeliveryMode = 'PERSISTENT'",
    "JMSType = 'order' OR tag LIKE 'b%'",
    "JMSXGroupID = 'g' OR JMSCorrelationID IS NOT NULL",
]
FLAG = ["true", "false"]

ENTRY = {
    "prioritizedMessages": ["true"],
    "usePrefetchExtension": FLAG,
    "allConsumersExclusiveByDefault": ["true"],
    "queuePrefetch": [1, 2, 0],
    "topicPrefetch": [1, 2],
    "durableTopicPrefetch": [1, 2],
    "useCache": ["false"],
    "optimizedDispatch": ["true"],
    "reduceMemoryFootprint": ["true"],
}
STRATEGY = {"processExpired": FLAG, "processNonPersistent": FLAG}


def pick(draw: st.DrawFn, *values: Any) -> Any:
    return draw(st.sampled_from(values))


def one_in(draw: st.DrawFn, count: int) -> bool:
    return draw(st.integers(1, count)) == count


def some(draw: st.DrawFn, rarity: int, choices: dict[str, list]) -> dict[str, Any]:
    """Each key is present in one of `rarity` results."""
    return {key: pick(draw, *values) for key, values in choices.items() if one_in(draw, rarity)}


def element(path: str, /, *children: str, **attributes: object) -> str:
    """Nested elements, such as `a/b`. The innermost has the children and the attributes."""
    *outer, name = path.split("/")
    start = name + "".join(f" {key}={quoteattr(str(value))}" for key, value in attributes.items())
    xml = f"<{start}>{''.join(children)}</{name}>" if any(children) else f"<{start}/>"
    return element("/".join(outer), xml) if outer else xml


def dead_letter_strategy(draw: st.DrawFn) -> str:
    kind = pick(draw, "", "shared", "individual")
    if not kind:
        return ""
    options = some(draw, 2, STRATEGY)
    path = f"deadLetterStrategy/{kind}DeadLetterStrategy"
    if kind == "shared":
        queue = pick(draw, "", element("deadLetterQueue/queue", physicalName="DLQ"))
        return element(path, queue, **options)
    names = {"queuePrefix": ["DLQ."], "queueSuffix": [".DLQ"], "topicPrefix": ["DLQ.T."]}
    return element(path, **options, **some(draw, 3, names))


@st.composite
def policy_entries(draw: st.DrawFn, kinds: list[str], common: dict[str, int]) -> str:
    kind = pick(draw, *kinds)
    names = {kind: pick(draw, *(QUEUES if kind == "queue" else TOPICS))}
    children = [dead_letter_strategy(draw)]
    if kind == "topic" and one_in(draw, 3):
        path = "pendingMessageLimitStrategy/constantPendingMessageLimitStrategy"
        children.append(element(path, limit=pick(draw, 1, 3, 0, -1)))
    return element("policyEntry", *children, **names, **common, **some(draw, 4, ENTRY))


@st.composite
def targets(draw: st.DrawFn) -> str:
    kind, name = pick(draw, ("queue", "b"), ("queue", "a.y"), ("topic", "t.y"))
    if one_in(draw, 2):
        return element("filteredDestination", selector=pick(draw, *SELECTORS), **{kind: name})
    return element(kind, physicalName=name)


def virtual_destination(draw: st.DrawFn, family: str, is_configured: bool) -> str:
    selective = some(draw, 3, {"selectorAware": ["true"]})
    if family == "virtual":
        tuning = some(draw, 6, {"concurrentSend": FLAG, "transactedSend": FLAG, "local": FLAG})
        name = pick(draw, "t.>", "t.*", "t.x", ">")
        return element("virtualTopic", name=name, prefix="Consumer.*.", **tuning, **selective)
    if family == "default virtual" and (is_configured or one_in(draw, 3)):
        return element("virtualTopic", name="VirtualTopic.>", **selective)
    if family not in ("compositeQueue", "compositeTopic"):
        return ""
    name = pick(draw, "a.x", "*.x") if family == "compositeQueue" else pick(draw, "t.x", "*.x")
    options = some(draw, 2, {"forwardOnly": ["false"], "sendWhenNotMatched": ["true"]})
    forward = element("forwardTo", *draw(st.lists(targets(), min_size=1, max_size=2, unique=True)))
    return element(family, forward, name=name, **options)


@st.composite
def authorization_entries(draw: st.DrawFn, kinds: list[str]) -> str:
    kind = pick(draw, *kinds)
    names = {kind: pick(draw, *(QUEUES if kind == "queue" else TOPICS))}
    groups = ["app,worker", "app", "worker", "*", "admin"]
    rights = {right: pick(draw, *groups) for right in ("read", "write", "admin")}
    return element("authorizationEntry", **names, **rights)


def security(draw: st.DrawFn, kinds: list[str]) -> str:
    users = (element("authenticationUser", username=it, password=it, groups=it) for it in USERS)
    anonymous = {"anonymousAccessAllowed": pick(draw, *FLAG), "anonymousGroup": "app"}
    entries = [
        element("authorizationEntry", queue=">", read="admin", write="admin", admin="admin"),
        # The plan reports that topics need no permission to create.
        element("authorizationEntry", topic=">", read="admin", write="admin", admin="*"),
        *draw(st.lists(authorization_entries(kinds), min_size=2, max_size=4)),
    ]
    return element("simpleAuthenticationPlugin", element("users", *users), **anonymous) + element(
        "authorizationPlugin/map/authorizationMap/authorizationEntries", *entries
    )


def configuration(draw: st.DrawFn, families: list[str], is_secured: bool) -> list[str]:
    kinds = ["topic" if family in ("topic", "compositeTopic") else "queue" for family in families]
    parts = []
    # A scan can be observed only if every destination has a short period.
    scans = some(draw, 6, {"expireMessagesPeriod": [200]})
    entries = [element("policyEntry", **{it: ">"}, **scans) for it in ("queue", "topic") if scans]
    entries += draw(st.lists(policy_entries(kinds, scans), max_size=3))
    # Of several entries with one name, ActiveMQ uses an arbitrary one.
    if entries := {tuple(entry.split('"')[:2]): entry for entry in entries}.values():
        parts.append(element("destinationPolicy/policyMap/policyEntries", *entries))
    if virtual := "".join(
        virtual_destination(draw, family, len(families) > 1) for family in families
    ):
        path = "destinationInterceptors/virtualDestinationInterceptor/virtualDestinations"
        parts.append(element(path, virtual))
    if one_in(draw, 3):
        names = pick(draw, ["a.x", "b"], ["Consumer.A.t.x", "Consumer.A.VirtualTopic.x"])
        parts.append(element("destinations", *(element("queue", physicalName=it) for it in names)))
    if is_secured:
        parts.append(element("plugins", security(draw, [*kinds, "queue", "topic"])))
    return parts
