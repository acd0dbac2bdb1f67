"""Runs the steps of a scenario. After each, it records what every client has observed:

    {"3 publish": {"P": {"connack": …, "reply": …}, "A": {"messages": […], "closed": …}}}

A client connects when a step needs it. The payload of a message begins with its step's number.
"""

import time
from collections import defaultdict
from collections.abc import Callable
from functools import partial

from .connection import CLOSED, Connection
from .strategies import SHORT


def all_steps(scenario: dict) -> list[dict]:
    """With the last steps, which collect what is still queued or retained."""
    clients = sorted({step["who"] for step in scenario["steps"] if "who" in step})
    resumes = [{"do": "resume", "who": who} for who in clients]
    reads = [{"do": "subscribe", "who": "Z", "filter": each, "qos": 2} for each in ("#", "$x/#")]
    return scenario["steps"] + resumes + reads


class Runner:
    def __init__(self, scenario: dict, port: int, restart: Callable, patience: float) -> None:
        self.scenario, self.port, self.patience = scenario, port, patience
        self.restart_broker = restart
        reader = {"version": 5} | ({"user": scenario["users"][0]} if scenario["users"] else {})
        self.logins = scenario["logins"] | {"Z": reader}
        self.online: dict[str, Connection] = {}
        self.filters = defaultdict(list)
        self.number = self.last_id = 0
        self.seen = defaultdict(dict)
        self.has_timer = False

    def run(self) -> dict:
        observations = {}
        try:
            for number, step in enumerate(all_steps(self.scenario)):
                self.number = number
                self.seen = observations[f"{self.number} {step['do']}"] = defaultdict(dict)
                getattr(self, step["do"])(step)
                self.settle(step.get("who"))
        finally:
            for connection in self.online.values():
                connection.raw.socket.close()
        return observations

    def settle(self, first: str | None) -> None:
        """Waits until acknowledgements, wills and timers cause nothing more."""
        is_busy = True
        while is_busy:
            # Mosquitto's timers count whole seconds, and are checked once per second.
            time.sleep(SHORT + 2.2 if self.has_timer else 0.005 * (self.patience - 1))
            is_busy = self.has_timer = False
            for at, who in enumerate(sorted(self.online, key=lambda who: who != first)):
                connection = self.online[who]
                before = connection.unrequested
                connection.barrier(through_log=at == 0 or self.patience > 1)
                is_busy |= connection.unrequested > before or not connection.is_open
                if not connection.is_open:
                    self.ended(who, self.online.pop(who))

    def ended(self, who: str, connection: Connection) -> None:
        self.seen[who]["closed"] = connection.disconnect_reason or CLOSED
        will = connection.login.get("will", {})
        intervals = [connection.login.get("session_expiry"), will.get("will_delay")]
        intervals.append(will.get("properties", {}).get("message_expiry"))
        self.has_timer |= connection.is_v5 and SHORT in intervals

    def delivered(self, who: str, message: dict) -> None:
        self.seen[who].setdefault("messages", []).append(message)

    def connection(self, step: dict) -> Connection:
        return self.online.get(step["who"]) or self.connect(step)

    def connect(self, step: dict) -> Connection:
        """Takes the session over if the client is connected."""
        who = step["who"]
        login = self.logins[who] = {"id": who} | step.get("login", self.logins[who])
        if who in self.online and self.online[who].login["id"] != (login["id"] or None):
            self.online[who].drop()
            self.settle(who)
        deliver = partial(self.delivered, who)
        is_delayed = login["version"] == 5 and "will_delay" in login.get("will", {})
        will_payload = f"{self.number}.{'delayed ' * is_delayed}will"
        connection = Connection(self.port, login, will_payload, deliver)
        self.seen[who]["connack"] = connection.connect()
        for other in self.online.values():
            will = other.login.get("will")
            is_disputed = not login.get("clean") or "delayed" in other.will_payload
            if will and other.login["id"] == login["id"] != "" and is_disputed:
                self.seen[who]["overtaken_will"] = will | {"payload": other.will_payload}
        if earlier := self.online.pop(who, None):
            earlier.read(None) if connection.is_open else earlier.drop()
            self.ended(who, earlier)
        if connection.is_open:
            self.online[who] = connection
        self.settle(who)
        return connection

    def disconnect(self, step: dict) -> None:
        self.connection(step).disconnect(step)

    def subscribe(self, step: dict) -> None:
        self.filters[step["who"]].append(step["filter"])
        self.seen[step["who"]]["reply"] = self.connection(step).subscribe(step)

    def unsubscribe(self, step: dict) -> None:
        filters = self.filters[step["who"]] or ["t"]
        chosen = filters[step["nth"] % len(filters)]
        reply = self.connection(step).unsubscribe(chosen)
        self.seen[step["who"]] |= {"filter": chosen, "reply": reply}

    def publish(self, step: dict) -> None:
        connection, replies = self.connection(step), []
        for nth in range(step.get("count", 1)):
            self.last_id += 1
            packet_id, size = self.last_id.to_bytes(2), step.get("size")
            payload = f"{self.number}.{nth}".ljust(size or 0)[:size]
            replies.append(connection.publish(step, payload, packet_id))
            if step["qos"] == 2 and replies[-1] in ("0x0", "0x10"):
                if step.get("repeated"):
                    replies.append(connection.publish(step, payload, packet_id, dup=True))
                replies.append(connection.release(packet_id))
        self.seen[step["who"]]["reply"] = " ".join(dict.fromkeys(replies))
        if connection.is_v5 and step.get("properties", {}).get("message_expiry") == SHORT:
            self.settle(step["who"])
            self.has_timer = True

    def stall(self, step: dict) -> None:
        connection = self.connection(step)
        connection.stalled_at = connection.stalled_at or step["at"]

    def resume(self, step: dict) -> None:
        self.connection(step).resume()

    def restart(self, _step: dict) -> None:
        # One by one, so that it is defined who gets whose will.
        for who in sorted(self.online):
            self.online[who].drop()
            self.settle(who)
        self.restart_broker()
