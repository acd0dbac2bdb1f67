"""The matrix of bridges and rights: each kind of local end, by an owner who lacks one permission.

A bridge moves messages with exactly the permissions that its ends name. Without any one of them it
moves nothing and loses nothing, whether that was missing from the start or is revoked later.
"""

import re
from typing import NamedTuple

import pytest

from sites import Json, Site

ACTIONS = ("configure", "write", "read")

# An action and a resource, in which `{}` is the name of the test's objects.
Need = tuple[str, str]


class End(NamedTuple):
    keys: Json
    needs: list[Need]


SOURCES = {
    "queue": End({"src_queue": "{}.from"}, [("read", "{}.from")]),
    "exchange": End(
        {"src_exchange": "{}.in", "src_exchange_key": ""},
        [("read", "{}.in"), *((action, "bridge.{}") for action in ACTIONS)],
    ),
}
DESTINATIONS = {
    "queue": End({"dest_queue": "{}.to"}, [("write", "amq.default")]),
    "exchange": End({"dest_exchange": "{}.out"}, [("write", "{}.out")]),
    # Its name is known only when a message comes.
    "template": End({"dest_exchange": "${{header.to}}"}, [("write", "{}.out")]),
}
BRIDGES = {
    f"{source} to {destination}": End(one.keys | other.keys, one.needs + other.needs)
    for source, one in SOURCES.items()
    for destination, other in DESTINATIONS.items()
    if "queue" in (source, destination)
}
CASES = [
    pytest.param(bridge, need, id=f"{kind}, no {need[0]} on {need[1]}")
    for kind, bridge in BRIDGES.items()
    for need in bridge.needs
]


def permit(site: Site, name: str, needs: list[Need], all_but: bool = False) -> None:
    """Gives the user `name` these permissions, or all others."""

    def pattern(action: str) -> str:
        names = "|".join(re.escape(what.format(name)) for how, what in needs if how == action)
        return f"^(?!({names})$)" if all_but else f"^({names})$"

    site.api("PUT", f"permissions/%2F/{name}", {action: pattern(action) for action in ACTIONS})


def prepare(site: Site, name: str) -> None:
    site.api("PUT", f"users/{name}", {"password": name, "tags": "policymaker"})
    for exchange, queue in (("in", "from"), ("out", "to")):
        site.api("PUT", f"exchanges/%2F/{name}.{exchange}", {"type": "fanout", "durable": True})
        site.bind(f"{name}.{queue}", f"{name}.{exchange}", "")


def define(site: Site, name: str, bridge: End) -> int:
    keys = {key: value.format(name) for key, value in bridge.keys.items()}
    return site.try_bridge(name, name, **keys)[0]


def publish(site: Site, name: str) -> None:
    site.publish("", [b"a"], f"{name}.in", headers={"to": f"{name}.out"})


@pytest.mark.parametrize(("bridge", "need"), CASES)
def test_each_permission_is_needed(near: Site, name: str, bridge: End, need: Need) -> None:
    prepare(near, name)
    permit(near, name, [need], all_but=True)
    status = define(near, name, bridge)
    if status != 403:
        assert status == 201
        near.wait(name, "refused", "running", "idle")
        publish(near, name)
        assert need[1].format(name) in near.wait(name, "refused")["reason"]
    assert near.count(f"{name}.to") == 0


@pytest.mark.parametrize("kind", BRIDGES)
def test_these_permissions_suffice(near: Site, name: str, kind: str) -> None:
    prepare(near, name)
    permit(near, name, BRIDGES[kind].needs)
    assert define(near, name, BRIDGES[kind]) == 201
    near.wait_open(name)
    publish(near, name)
    assert near.bodies(f"{name}.to", 1) == [b"a"]


@pytest.mark.parametrize(("bridge", "need"), [c for c in CASES if c.id.startswith("queue")])
def test_a_revoked_permission_holds_messages(
    near: Site, name: str, bridge: End, need: Need
) -> None:
    prepare(near, name)
    permit(near, name, bridge.needs)
    assert define(near, name, bridge) == 201
    near.wait_open(name)
    permit(near, name, [need], all_but=True)
    if need[0] == "read":
        # A source's permission is checked once a second.
        near.wait(name, "refused")
    publish(near, name)
    near.wait(name, "refused")
    assert near.count(f"{name}.to") == 0
    permit(near, name, bridge.needs)
    assert near.bodies(f"{name}.to", 1) == [b"a"]
