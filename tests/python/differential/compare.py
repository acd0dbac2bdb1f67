"""The first unintended difference between two sets of observations."""

import importlib
import json
import re
from dataclasses import dataclass

PEERS = ("rabbitmq", "activemq", "mosquitto")
ABSENT = "(absent)"


def driver_of(peer):
    return importlib.import_module(f"differential.{peer}")


@dataclass(frozen=True)
class Difference:
    path: str
    theirs: object
    ours: object

    @property
    def kind(self):
        """What stays the same while a scenario shrinks."""
        return f"{re.sub(r'[0-9]+', '', self.path)}: {shape(self.theirs)} / {shape(self.ours)}"


def shape(value):
    if isinstance(value, str):
        return re.sub(r"\b[0-9]{1,2}\b|(?<=[a-z])[0-9]+", "", value)[:40]
    return repr(value) if isinstance(value, bool) else type(value).__name__


def differences(theirs, ours, path=""):
    if isinstance(theirs, list) and isinstance(ours, list):
        theirs, ours = dict(enumerate(theirs)), dict(enumerate(ours))
    if isinstance(theirs, dict) and isinstance(ours, dict):
        for key in theirs | ours:
            yield from differences(theirs.get(key, ABSENT), ours.get(key, ABSENT), f"{path}/{key}")
    elif theirs != ours or type(theirs) is not type(ours):
        yield Difference(path, theirs, ours)


def first_difference(driver, scenario, theirs, ours):
    # A copy, in the form that a stored case has.
    theirs, ours = json.loads(json.dumps([theirs, ours]))
    for remove in driver.INTENDED.values():
        remove(scenario, theirs, ours)
    return next(differences(theirs, ours), None)
