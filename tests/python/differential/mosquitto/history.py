"""What each client had asked for at each step, so that an exclusion can name its condition."""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass

from paho.mqtt.client import topic_matches_sub

from .runner import all_steps


@dataclass
class Subscription:
    session: str
    step: dict
    start: int
    end: float = float("inf")

    @property
    def is_shared(self) -> bool:
        return self.step["filter"].startswith("$share/")

    def matches(self, topic: str) -> bool:
        text = self.step["filter"]
        return topic_matches_sub(text.split("/", 2)[2] if self.is_shared else text, topic)


@dataclass
class View:
    """One client at one step, with its observations on both brokers."""

    number: int
    step: dict
    who: str
    login: dict
    # Of its session, including those that have ended.
    subscriptions: list[Subscription]
    # Whether its session has left deliveries unacknowledged, up to this step.
    is_stalled: bool
    # Whether another user had its client ID last.
    is_foreign_session: bool
    theirs: dict
    ours: dict

    @property
    def session(self) -> str:
        return self.login.get("id") or self.who

    @property
    def sides(self) -> tuple[dict, dict]:
        return self.theirs, self.ours

    def matching(self, message: dict) -> list[Subscription]:
        """The subscriptions that may have caused a delivery."""
        start = published_at(message)
        return [it for it in self.subscriptions if it.end >= start and it.matches(message["topic"])]


def published_at(message: dict) -> int:
    return int(message["payload"].partition(".")[0] or 0)


def views(scenario: dict, theirs: dict, ours: dict) -> Iterator[View]:
    logins = scenario["logins"] | {"Z": {"version": 5}}
    sessions, stalled, owners = defaultdict(list), set(), {}
    for number, (step, label) in enumerate(zip(all_steps(scenario), list(theirs))):
        if label not in theirs:
            return
        if "login" in step:
            logins[step["who"]] = step["login"]
        for who in sorted({*theirs[label], *ours[label], step.get("who", "Z")}):
            sides = [side[label].setdefault(who, {}) for side in (theirs, ours)]
            for side in sides:
                side.setdefault("messages", [])
            login, seen = logins[who], sides[0]
            session, action = login.get("id") or who, who == step.get("who") and step["do"]
            present = seen.get("connack", {}).get("present")
            if present is False and (login["version"] > 3 or login.get("clean")):
                sessions[session] = []
            if action in ("subscribe", "unsubscribe"):
                for each in sessions[session]:
                    if each.step["filter"] == (step | seen).get("filter"):
                        each.end = min(each.end, number)
            if action == "subscribe" and seen.get("reply") in ("0x0", "0x1", "0x2"):
                sessions[session].append(Subscription(session, step, number))
            user = login.get("user")
            state = sessions[session][:], session in stalled, owners.get(session, user) != user
            yield View(number, step, who, login, *state, *sides)
            if label not in theirs:
                return
            if present is not None:
                owners[session] = user
            if action == "stall":
                stalled.add(session)
            elif action == "resume" or present is not None:
                stalled.discard(session)
