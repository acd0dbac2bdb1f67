"""The behaviour flags of earlier releases, and comparisons with what those answered."""

import pytest


def enabled_flags(site):
    """Releases before format 4 have no behaviour flags."""
    status, flags = site.ask("GET", "behaviours")
    return set() if status == 404 else {flag["name"] for flag in flags if flag["enabled"]}


def disable_flags(site):
    """As in data that an even earlier release has created."""
    for flag in enabled_flags(site):
        site.api("PUT", f"behaviours/{flag}", {"enabled": False})


def differences(old, new, path=""):
    """Where `new` has lost or changed something. It may have more keys."""
    if isinstance(old, dict) and isinstance(new, dict):
        return [
            found
            for key, value in old.items()
            for found in (
                differences(value, new[key], f"{path}/{key}")
                if key in new
                else [f"{path}/{key} is missing"]
            )
        ]
    if isinstance(old, list | tuple) and isinstance(new, list | tuple) and len(old) == len(new):
        return [
            found
            for n, pair in enumerate(zip(old, new, strict=True))
            for found in differences(*pair, f"{path}/{n}")
        ]
    return [] if old == new else [f"{path} was {old!r:.300} and is {new!r:.300}"]


def assert_kept(old, new):
    found = differences(old, new)
    if found:
        pytest.fail("\n".join(found), pytrace=False)


def shape(value, path=""):
    """The JSON types of a value's fields by their paths, as keys for `differences`."""
    if isinstance(value, dict | list):
        members = value.items() if isinstance(value, dict) else (("[]", each) for each in value)
        found = {f"{path}: {type(value).__name__}": True, path: True}
        for key, member in members:
            found |= shape(member, f"{path}.{key}")
        return found
    kind = "number" if type(value) in (int, float) else type(value).__name__
    # A field that was null may have a value now.
    return {path: True} | ({} if value is None else {f"{path}: {kind}": True})
