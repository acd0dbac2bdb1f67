"""Runs a scenario in a virtual host of its own.

Each step yields its result, what each client received, and the counts of each queue.
A message's body names the protocol and the step that published it.
"""

import http.client
import json
import re
import time
import uuid
from base64 import b64encode
from collections.abc import Callable
from contextlib import closing
from typing import Any, Protocol

from pika import spec

import rawamqp10
from differential.rabbitmq.clients import CLIENTS, Amqp091, Amqp10, Client, Refused, Step, Stomp
from differential.rabbitmq.generate import QUEUES, SHORT_MS, TIMER_MS

EVERYTHING = dict.fromkeys(("configure", "write", "read"), ".*")
TIMES = ("time", "first-time", "last-time", "x-opt-rabbitmq-received-time")
# What is left in the queues is compared too.
LAST_STEPS = [
    {"do": "permissions", **EVERYTHING},
    *({"do": "drain", "queue": name} for name in QUEUES),
]


class Side(Protocol):
    ports: dict[str, int]

    def barrier(self) -> None:
        """Returns when the broker has finished the work that it has begun."""

    def restart(self) -> None: ...


def api(side: Side, method: str, path: str, body: Any = None) -> str:
    headers = {
        "authorization": f"Basic {b64encode(b'guest:guest').decode()}",
        "content-type": "application/json",
    }
    with closing(
        http.client.HTTPConnection("127.0.0.1", side.ports["http"], timeout=60)
    ) as connection:
        connection.request(method, f"/api/{path}", body and json.dumps(body), headers)
        status = connection.getresponse().status
    return "ok" if status < 300 else f"status {status}"


def plain(value: Any) -> Any:
    match value:
        case dict():
            return {
                str(key): "a time" if key in TIMES else plain(each) for key, each in value.items()
            }
        case list():
            return [plain(each) for each in value]
        case bytes():
            return value.decode("latin-1")
    return value if isinstance(value, int | str | None) else str(value)


class Run:
    def __init__(self, side: Side, scenario: dict[str, Any], patience: float) -> None:
        self.side, self.scenario, self.patience = side, scenario, patience
        self.vhost = uuid.uuid4().hex
        self.clients: dict[str, Client] = {}
        self.received: dict[str, list] = {}
        self.queues: dict[str, Any] = {}
        self.streams: set[str] = set()
        self.has_published = False
        self.pause_s = 0.0

    def observe(self) -> dict[str, Any]:
        settings = {"default_queue_type": self.scenario["default_queue_type"]}
        assert api(self.side, "PUT", f"vhosts/{self.vhost}", settings) == "ok"
        seen = {}
        try:
            for user in ("guest", "app"):
                assert api(self.side, "PUT", f"permissions/{self.vhost}/{user}", EVERYTHING) == "ok"
            for number, step in enumerate(self.scenario["steps"] + LAST_STEPS):
                self.number, self.received = number, {}
                self.allow_for_timers(step)
                operation = step["do"]
                result = getattr(self, operation)(
                    Step(**{k: v for k, v in step.items() if k != "do"})
                )
                if operation != "publish":
                    self.wait_until_idle()
                seen[f"{number} {operation}"] = {
                    "result": result,
                    "received": self.received,
                    "queues": {**self.queues},
                }
        finally:
            self.close(*self.clients)
            api(self.side, "DELETE", f"vhosts/{self.vhost}")
        return plain(seen)

    def allow_for_timers(self, step: dict[str, Any]) -> None:
        """No barrier covers expiry, or the readers of streams."""
        for pattern, ms in (('ttl": 0|"stream"', 15), (f'ttl": {SHORT_MS}', SHORT_MS * 2.5)):
            if re.search(pattern, json.dumps(step)):
                self.pause_s = max(self.pause_s, ms / 1000)

    def use(self, name: str, action: Callable[[Any], Any], protocol: str = "amqp091") -> Any:
        """The action's result or the broker's error. Connects the client if necessary."""
        if name not in self.clients:
            self.clients[name] = CLIENTS[protocol](
                self.side.ports, self.vhost, "guest" if name == "monitor" else "app"
            )
        client = self.clients[name]
        try:
            return action(client) or "ok"
        except Refused as refusal:
            error = str(refusal)
        except rawamqp10.Refused as refusal:
            error = str(refusal.error.condition)
        except ConnectionError:
            error = "closed"
        finally:
            if client.received:
                self.received.setdefault(f"{name} {type(client).__name__.lower()}", []).extend(
                    client.received
                )
                client.received.clear()
        if name in self.consumers() or not error.startswith("channel"):
            self.close(name)
        return error

    def consumers(self) -> list[str]:
        return [name for name in ("c1", "c2") if name in self.clients]

    def close(self, *names: str) -> None:
        for name in names:
            if client := self.clients.pop(name, None):
                client.close()

    def close_applications(self) -> None:
        # One at a time, because the other consumer may get what is requeued.
        for name in self.consumers():
            self.close(name)
            self.wait_until_idle()
        self.close(*self.clients.keys() - {"monitor"})

    def wait_until_idle(self) -> None:
        if self.has_published:
            time.sleep(self.pause_s * self.patience**0.5 + 0.005 * (self.patience - 1))
        for _ in range(2 if self.consumers() else 1):
            self.side.barrier()
            for name in self.consumers():
                if (result := self.use(name, lambda client: client.round_trip())) != "ok":
                    self.received[name] = [result]
        for name in self.queues:
            found = self.use(
                "monitor", lambda client, name=name: client.call(spec.Queue.Declare(0, name, True))
            )
            if not isinstance(found, str):
                counts = {"ready": found.message_count, "consumers": found.consumer_count}
                # RabbitMQ's counts for streams lag by seconds.
                found = "stream" if name in self.streams else counts
            self.queues[name] = found

    def call(self, method: Any) -> Any:
        reply = self.use("app", lambda client: client.call(method))
        return reply if isinstance(reply, str) else "ok"

    def queue(self, step: Step) -> str:
        if (result := self.call(spec.Queue.Declare(**vars(step)))) == "ok":
            self.queues[step.queue] = None
            self.streams.discard(step.queue)
            if step.arguments.get("x-queue-type") == "stream":
                self.streams.add(step.queue)
        return result

    def exchange(self, step: Step) -> str:
        return self.call(spec.Exchange.Declare(**vars(step)))

    def bind(self, step: Step) -> str:
        kind = spec.Queue if step.destination in QUEUES else spec.Exchange
        return self.call(
            kind.Bind(0, step.destination, step.source, step.key, arguments=step.arguments)
        )

    def unbind(self, step: Step) -> str:
        kind = spec.Queue if step.destination in QUEUES else spec.Exchange
        return self.call(
            kind.Unbind(0, step.destination, step.source, step.key, arguments=step.arguments)
        )

    def purge(self, step: Step) -> str:
        return self.use("app", lambda client: vars(client.call(spec.Queue.Purge(**vars(step)))))

    def delete_queue(self, step: Step) -> str:
        return self.call(spec.Queue.Delete(**vars(step)))

    def delete_exchange(self, step: Step) -> str:
        return self.call(spec.Exchange.Delete(**vars(step)))

    def policy(self, step: Step) -> str:
        kind = "operator-policies" if hasattr(step, "operator") else "policies"
        body = {"pattern": step.pattern, "apply-to": step.apply_to, "priority": step.number}
        return api(
            self.side,
            "PUT",
            f"{kind}/{self.vhost}/p{step.number}",
            body | {"definition": step.definition},
        )

    def delete_policy(self, step: Step) -> str:
        return api(self.side, "DELETE", f"policies/{self.vhost}/p{step.number}")

    def permissions(self, step: Step, kind: str = "permissions") -> str:
        # RabbitMQ guarantees new permissions only to new connections.
        self.close_applications()
        return api(self.side, "PUT", f"{kind}/{self.vhost}/app", vars(step))

    def topic_permissions(self, step: Step) -> str:
        return self.permissions(step, "topic-permissions")

    def publish(self, step: Step) -> list[str]:
        self.has_published = True
        name = "transaction" if getattr(step, "transaction", None) else f"{step.protocol}-publisher"
        results = []
        for copy in range(step.count):
            body = f"{step.protocol} {self.number} {copy}".ljust(12).encode()
            results.append(
                self.use(name, lambda client, body=body: client.publish(step, body), step.protocol)
            )
            self.wait_until_idle()
        return results

    def subscribe(self, step: Step) -> str:
        if step.consumer in self.clients:
            self.disconnect(step)
            self.wait_until_idle()
        # Between consumers of equal priority, the broker may choose.
        options = {"x-priority": int(step.consumer[1])}
        if getattr(step, "queue", None) in self.streams:
            options = {"x-stream-offset": "first"}

        def start(client: Client) -> None:
            client.auto_ack = step.auto_ack
            client.subscribe(step, options)

        return self.use(step.consumer, start, step.protocol)

    def settle(self, step: Step) -> str | None:
        held = [(name, tag) for name in self.consumers() for tag in self.clients[name].unsettled]
        if not held:
            return None
        name, tag = held[step.index % len(held)]
        client = self.clients[name]
        end = client.unsettled.index(tag) + 1
        chosen = slice(0 if step.multiple and not isinstance(client, Stomp) else end - 1, end)
        tags = client.unsettled[chosen]
        del client.unsettled[chosen]
        result = self.use(name, lambda _: client.settle(tags, step.outcome) or client.round_trip())
        if isinstance(client, Amqp10):
            self.wait_until_idle()
            if name in self.clients:
                self.use(name, Amqp10.grant_credit)
        return result

    def get(self, step: Step) -> str:
        def get_and_settle(client: Amqp091) -> str:
            if isinstance(reply := client.call(spec.Basic.Get(queue=step.queue)), spec.Basic.GetOk):
                client.settle([reply.delivery_tag], step.outcome)
                client.round_trip()
            return reply.NAME

        return self.use("app", get_and_settle)

    def drain(self, step: Step) -> None:
        if step.queue in self.streams:
            self.subscribe(
                Step(
                    consumer="c1",
                    protocol="amqp091",
                    queue=step.queue,
                    prefetch=100,
                    auto_ack=False,
                )
            )
        elif step.queue in self.queues:
            while self.get(Step(queue=step.queue, outcome="ack")) == "Basic.GetOk":
                pass

    def cancel(self, step: Step) -> str | None:
        return (
            self.use(step.consumer, lambda client: client.cancel())
            if step.consumer in self.clients
            else None
        )

    def recover(self, step: Step) -> str | None:
        if not isinstance(client := self.clients.get(step.consumer), Amqp091):
            return None
        client.unsettled.clear()
        return self.use(step.consumer, lambda _: client.call(spec.Basic.Recover(requeue=True)).NAME)

    def disconnect(self, step: Step) -> None:
        self.close(step.consumer)

    def wait(self, _step: Step) -> None:
        time.sleep(TIMER_MS / 1000 + self.patience**0.5)

    def restart(self, _step: Step) -> None:
        self.close_applications()
        self.close("monitor")
        self.side.restart()
