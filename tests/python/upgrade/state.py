"""A kind of stored state, which one release stores and another reads."""

import functools
import json
import socket
import threading
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import boto3
import pika
from botocore.config import Config

from destinations import Destinations
from sites import REGION, Client, Got

HOUR_MS = 3_600_000
# Sessions are not thread-safe, but their clients are.
_session_lock = threading.Lock()
_session = functools.cache(boto3.Session)


class Connector(Client):
    """Connects to a running broker with any protocol."""

    def __init__(self, ports: dict[str, int], destinations: Destinations) -> None:
        super().__init__(**ports)
        self.destinations = destinations
        # These connections are still open when the broker stops.
        self.kept_open: list[socket.socket] = []

    def connect(self, user: str = "guest", vhost: str = "/") -> pika.BlockingConnection:
        login = pika.PlainCredentials(user, user)
        parameters = pika.ConnectionParameters("127.0.0.1", self.ports["amqp"], vhost, login)
        return pika.BlockingConnection(parameters)

    def aws(self, service: str, key: str = "test", secret: str = "test", token: str = "") -> Any:
        with _session_lock:
            return _session().client(
                service,
                REGION,
                endpoint_url=f"http://127.0.0.1:{self.ports['aws']}",
                aws_access_key_id=key,
                aws_secret_access_key=secret,
                aws_session_token=token or None,
                config=Config(retries={"total_max_attempts": 1}),
            )

    def create_user(self, name: str, tags: str = "") -> None:
        self.api("PUT", f"users/{name}", {"password": name, "tags": tags})
        everything = dict.fromkeys(("configure", "write", "read"), ".*")
        self.api("PUT", f"permissions/%2F/{name}", everything)


class State:
    """An archive names the subclasses that it holds, so they cannot be renamed."""

    def __init__(self, site: Connector, name: str, notes: Any = None) -> None:
        self.site, self.name = site, name
        # What `store` has returned.
        self.notes = notes

    @staticmethod
    def applies(_enabled_flags: set[str]) -> bool:
        """Whether an archive with these behaviour flags holds it."""
        return True

    def store(self) -> Any:
        """Returns the JSON that `read` needs, such as IDs and receipt handles."""
        raise NotImplementedError

    def read(self) -> Any:
        """Asserts what must be there, and returns what clients saw."""
        raise NotImplementedError

    def read_later(self) -> None:
        """Runs after `read` and two hours of downtime."""


def seen(messages: Iterable[Got]) -> list[dict[str, Any]]:
    return [
        {
            "body": each.body,
            "exchange": each.method.exchange,
            "key": each.method.routing_key,
            "properties": vars(each.properties),
        }
        for each in messages
    ]


def for_each(states: list[State], action: Callable[[State], Any]) -> dict[str, Any]:
    """The results as JSON, by name. One failure does not hide the others."""

    def attempt(state: State) -> Any:
        try:
            return json.loads(json.dumps(action(state), default=repr))
        except BaseException as error:
            error.add_note(f"in {state.name}")
            raise

    # Most of the time is spent waiting.
    with ThreadPoolExecutor(12) as pool:
        results = {state.name: pool.submit(attempt, state) for state in states}
    if errors := [each.exception() for each in results.values() if each.exception()]:
        raise BaseExceptionGroup("some kinds of state failed", errors)
    return {name: each.result() for name, each in results.items()}
