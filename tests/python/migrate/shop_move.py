"""Moves the shop with the guide's procedure: `plan`, `serve`, `start`, deployments and `finish`."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from broker import Broker
from from_plan import Plan
from moving import Commands
from shop import PATIENCE_S, Shop
from shop_peers import Peer


def create_plan(peer: Peer, out: Path) -> Path:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("ISTHMUS_SOURCE_PASSWORD", peer.password)
        Plan(peer.configuration, out)
    return out / "isthmus.toml"


def use_plan(broker: Broker, config: Path) -> None:
    """The broker's own settings override the plan's ports and data directory."""
    command = broker.command
    broker.command = lambda: [*command(), "--config", str(config)]


class Move:
    """Applications connect to the first of `nodes` that is running."""

    def __init__(self, shop: Shop, peer: Peer, nodes: list[Broker]) -> None:
        self.shop, self.peer, self.nodes = shop, peer, nodes
        self.moved: set[str] = set()
        self.new_url = peer.url([node.ports[peer.listener] for node in nodes])

    def migrate(self, *words: str, status: int = 0) -> str:
        commands = Commands(self.nodes[0].ports)
        return commands.migrate(*words, status=status, password=self.peer.password)

    def report(self, text: str) -> None:
        print(time.strftime("%X"), f"[{self.shop.orders} orders]", text)

    @contextmanager
    def running(self, *options: str) -> Iterator[None]:
        """Between `start` and `finish`. Afterwards the shop must work without the old broker."""
        peer = self.peer
        self.report(
            self.migrate("start", "--from", peer.source, "--management", peer.management, *options)
        )
        try:
            yield
            self.finish()
            peer.broker.kill()
            self.shop.flow(2)
            self.shop.drain()
        except AssertionError:
            self.report(self.migrate("status"))
            raise

    def redeploy(self, service: str, starts_first: bool) -> None:
        """Changes the service's connection string to the other broker."""
        self.moved ^= {service}
        is_moved = service in self.moved
        self.report(f"deploying {service} with {'Isthmus' if is_moved else 'the old broker'}")
        url = self.new_url if is_moved else self.peer.url([self.peer.port])
        self.shop.deploy(service, url, starts_first)

    def finish(self) -> None:
        """It is refused until the old broker's statistics show that it is unused."""
        deadline = time.monotonic() + PATIENCE_S
        while True:
            try:
                return self.report(self.migrate("finish"))
            except AssertionError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(1)
