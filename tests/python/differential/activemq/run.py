"""Runs the steps of a scenario, and then collects every message that is left."""

import re
import time
from typing import TYPE_CHECKING, Any

from .clients import JmsClient, Json, Refused, StompClient, comparable

if TYPE_CHECKING:
    from .brokers import ActiveMq, Isthmus

ALL = 100
SHORT_TTL_S = 0.7
# The client that collects what is left.
ADMIN = 4
NO_TARGET = "may not create a queue of a composite destination"
# For each step that was refused for this reason, the queue.
NOT_CREATED = "may not create"


def reads_several_queues(destination: str) -> bool:
    return not destination.startswith("topic://") and bool(re.search("[*>,]", destination))


def unordered(messages: list[Json]) -> list[Json]:
    return sorted(
        messages, key=lambda it: (it["body"], it.get("destination"), it.get("original", ""))
    )


class Run:
    def __init__(self, side: "ActiveMq | Isthmus", scenario: Json, patience: int) -> None:
        self.side, self.steps, self.patience = side, scenario["steps"], patience
        self.xml = "".join(scenario["xml"])
        login = {"user": "admin"} if "Authentication" in self.xml else {}
        self.settings = [*scenario["clients"], {"mode": "auto", "redeliveries": -1, **login}]
        self.clients: dict[int, JmsClient | StompClient] = {}
        self.consuming: dict[int, str] = {}
        self.durable: dict[int, Json] = {}
        self.scans = "expireMessagesPeriod" in self.xml
        self.virtual: set[str] = set()
        self.seen: Json = {}
        self.not_created: dict[str, str] = {}
        self.position = 0

    def observe(self) -> Json:
        try:
            for position, step in enumerate(self.steps):
                self.position = position
                self.step(str(position), **step)
            self.collect()
        finally:
            self.close_all()
        return self.seen | {NOT_CREATED: self.not_created}

    def step(self, label: str, do: str, client: int, **arguments: Any) -> None:
        protocol = "stomp" if self.settings[client].get("stomp") else "jms"
        label = f"{label} {protocol}{client} {do}"
        try:
            result = getattr(self, do)(client, **arguments)
        except Refused as error:
            result = error.args[0]
            created = re.search(r"not authorized to create: queue://([\w.]+)", error.args[1])
            if created:
                self.not_created[label] = created[1]
            if created and re.search(f'<composite.*"{created[1]}".*</composite', self.xml):
                result = NO_TARGET
            if result == "closed":
                self.close(client)
        self.seen[label] = result
        if do in ("send", "subscribe") and any(map(reads_several_queues, self.consuming.values())):
            # Isthmus looks for new queues once per second.
            time.sleep(1 + 0.2 * self.patience)
        self.settle()

    def settle(self) -> None:
        self.side.settle(self.patience)

    def client(self, at: int) -> JmsClient | StompClient:
        if at not in self.clients:
            side, settings = self.side, self.settings[at]
            self.clients[at] = (
                StompClient(side.stomp_port, f"client{at}", settings)
                if settings.get("stomp")
                else JmsClient(side.jvm, side.port, f"client{at}", settings)
            )
        return self.clients[at]

    def send(
        self, at: int, destination: str, messages: list[Json], uncommitted: bool = False
    ) -> None:
        lifetimes = {None: 0, "short": SHORT_TTL_S * self.patience, "long": 3600}
        is_transacted = self.settings[at]["mode"] == "transacted"
        for number, message in enumerate(messages):
            properties = dict(message)
            self.client(at).send(
                destination=destination,
                body=f"m{self.position:02}{number}",
                persistent=properties.pop("persistent", True),
                priority=properties.pop("priority", 4),
                ttl=int(lifetimes[properties.pop("ttl", None)] * 1000),
                headers=properties.pop("headers", {}),
                properties=properties,
            )
            if self.consuming and not is_transacted:
                self.settle()
        if is_transacted and not uncommitted:
            self.acknowledge(at)
        if any(message.get("ttl") == "short" for message in messages):
            time.sleep(lifetimes["short"] + 0.1)

    def subscribe(self, at: int, destination: str, **options: Any) -> None:
        self.cancel(at)
        if reads_several_queues(destination):
            # The order among queues is unspecified, so this consumer always takes everything.
            options["prefetchSize"] = ALL
        self.client(at).subscribe(destination, **options)
        self.consuming[at] = destination
        if destination.startswith("Consumer."):
            self.virtual.add(destination)
        if options.get("durable"):
            self.durable[at] = {"destination": destination, **options}

    def receive(
        self, at: int, count: int, then: str = "", acknowledges: bool = False
    ) -> list[Json]:
        if at not in self.consuming:
            return []
        is_merged = reads_several_queues(self.consuming[at])
        client, messages = self.clients[at], []
        while len(messages) < (ALL if is_merged else count):
            # A call can discard expired and poison messages, which makes room for others.
            for _ in range(1 if at == ADMIN else 3):
                if message := client.receive():
                    break
                self.settle()
            if not (message := message or client.receive()):
                break
            messages.append(message)
            if acknowledges or is_merged and self.settings[at]["mode"] == "individual":
                client.do("acknowledge")
            if len(self.consuming) > 1:
                self.settle()
        if then:
            self.settle()
            client.do(then)
        return unordered(messages) if is_merged else messages

    def acknowledge(self, at: int) -> None:
        self.client(at).do("acknowledge")

    def rollback(self, at: int) -> None:
        self.client(at).do("rollback")

    def frame(self, at: int, command: str, headers: Json) -> None:
        if self.settings[at].get("stomp"):
            self.client(at).request(command, **headers)

    def cancel(self, at: int) -> None:
        if self.consuming.pop(at, None):
            self.clients[at].do("cancel")
            self.settle()

    def close(self, at: int) -> None:
        if client := self.clients.pop(at, None):
            client.close()
        if self.consuming.pop(at, None):
            self.settle()

    def close_all(self) -> None:
        for at in sorted(self.clients):
            self.close(at)

    def crash(self, at: int) -> None:
        self.client(at).do("crash")
        self.close(at)

    def jms(self, at: int) -> JmsClient:
        return self.client(ADMIN if self.settings[at].get("stomp") else at)

    def browse(self, at: int, destination: str, selector: str | None = None) -> list[Json]:
        if destination.startswith("topic://"):
            return []
        if self.settings[at].get("version", "1.0") != "1.0":
            return unordered(self.client(at).browse(destination, selector))
        # In a transacted session, a browser takes part in the transaction.
        at = ADMIN if self.settings[at]["mode"] == "transacted" else at
        messages = self.jms(at).do("browse", destination=destination, selector=selector)
        return unordered([comparable(message) for message in messages])

    def remove(self, at: int, destination: str, **_: Any) -> None:
        """Deletes the client's durable subscription, or a queue."""
        self.cancel(at)
        call = "unsubscribe" if destination.startswith("topic://") else "delete"
        # With STOMP 1.0, ActiveMQ takes the subscription's name for the client ID.
        if call == "unsubscribe" and self.settings[at].get("version", "1.0") != "1.0":
            self.frame(at, "UNSUBSCRIBE", {"id": "s", "activemq.subscriptionName": "durable"})
        else:
            self.jms(at).do(call, destination=destination)

    def restart(self, _: int) -> None:
        self.close_all()
        self.side.stop()
        self.side.start()

    def drain(self, destination: str, **options: Any) -> list[Json]:
        self.subscribe(ADMIN, destination, prefetchSize=ALL, **options)
        self.settle()
        return self.receive(ADMIN, ALL)

    def queues(self) -> list[str]:
        names = {it["body"] for it in self.drain("topic://ActiveMQ.Advisory.Queue")}
        # ActiveMQ has no advisory for the wildcard queue of a virtual topic.
        names |= self.virtual
        # A wildcard also reads the queues that it matches, so those come first.
        return sorted(names, key=lambda name: (reads_several_queues(name), name))

    def collect(self) -> None:
        for at in sorted(self.consuming):
            self.step("last", "receive", at, count=ALL, acknowledges=True)
        self.close_all()
        if self.scans:
            time.sleep(0.5 * self.patience)
            self.step("DLQ after scans", "browse", ADMIN, destination="ActiveMQ.DLQ")
        for at, subscription in sorted(self.durable.items()):
            self.step("durable", "subscribe", at, **subscription)
            self.step("durable", "receive", at, count=ALL, acknowledges=True)
            self.close(at)
        left = {name: self.drain(name) for name in self.queues() if "DLQ" not in name}
        for name in self.queues():
            if "DLQ" in name:
                expired = self.browse(ADMIN, name, "dlqDeliveryFailureCause LIKE '%xpired%'")
                left[f"{name}, expired"] = expired
                # Their order depends on when the broker notices an expiry.
                left[name] = unordered(self.drain(name))
        self.seen |= {f"left in {name}": messages for name, messages in left.items() if messages}
