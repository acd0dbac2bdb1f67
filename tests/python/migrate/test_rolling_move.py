"""Celery and Spring JMS services move to the production topology by rolling deployments.

tests/README.md describes the method and the variables.
"""

import os
import random
import time
import warnings
from contextlib import closing
from pathlib import Path

import pytest

from cluster import Cluster, Node
from production import PATIENT_TIMING, production_settings
from shop import HOLD_S, PATIENCE_S, Shop
from shop_move import Move, create_plan, use_plan
from shop_peers import Peer, celery, spring

pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(3600)]

RATE = float(os.environ.get("ISTHMUS_MOVE_RATE", "300"))
SEED = int(os.environ.get("ISTHMUS_SEED") or random.randrange(10**6))
# With one instance, a deployment can leave a queue without consumers.
REPLICAS = {"web": 2, "orders": 2, "payments": 2, "receipts": 1}
KILLS = ("leader", "standby", "old broker")


class PlannedCluster(Cluster):
    def __init__(self, directory: Path, config: Path) -> None:
        super().__init__(directory, production_settings() | PATIENT_TIMING)
        self.config = config

    def lay_out(self) -> None:
        super().lay_out()
        for node in self.nodes.values():
            # Connection strings must stay valid after a kill.
            node.settings["listeners.any"] = f"127.0.0.1:{self.ports.take(1)[0]}"
            use_plan(node, self.config)

    def save_log(self, node: Node) -> None:
        with (self.directory / f"node-{node.number}.log").open("a") as log:
            log.write(node.log())

    def close(self) -> None:
        for node in self.nodes.values():
            self.save_log(node)
        super().close()


def kill(victim: str, move: Move, cluster: PlannedCluster) -> None:
    move.report(f"killing the {victim}")
    if victim == "old broker":
        move.peer.broker.kill()
        move.peer.broker.start()
        return
    leader = cluster.leader(PATIENCE_S)
    node = leader if victim == "leader" else next(n for n in move.nodes if n is not leader)
    cluster.kill(node.number)
    cluster.save_log(node)
    cluster.leader(PATIENCE_S)
    cluster.heal()


def run(peer: Peer, directory: Path, has_kills: bool) -> None:
    print(f"ISTHMUS_SEED={SEED}, logs in {directory}")
    choices = random.Random(SEED)
    # Each deployment changes brokers, so one consumer moves, rolls back and moves again.
    steps = [*REPLICAS, *[choices.choice(list(REPLICAS)[1:])] * 2]
    choices.shuffle(steps)
    victims = dict(zip(choices.sample(range(len(steps)), len(KILLS)), KILLS, strict=True))
    with closing(Shop(peer, REPLICAS, RATE, directory)) as shop:
        shop.open(peer.url([peer.port]))
        shop.flow(5)
        with PlannedCluster(directory, create_plan(peer, directory / "plan")) as cluster:
            standbys_first = sorted(cluster.nodes.values(), key=cluster.leads)
            move = Move(shop, peer, standbys_first if has_kills else standbys_first[:1])
            with move.running(f"--hold={HOLD_S}s"):
                began, before = time.monotonic(), shop.count("processed")
                for step, service in enumerate(steps):
                    if step == len(steps) - 1:
                        move.report(move.migrate("finish", status=1))
                    move.redeploy(service, starts_first=choices.random() < 0.5)
                    if has_kills and step in victims:
                        # Before, during or after the queue's change of direction.
                        time.sleep(choices.uniform(0, 2 * HOLD_S))
                        kill(victims[step], move, cluster)
                    shop.flow(10)
                rate = (shop.count("processed") - before) / (time.monotonic() - began)
    duplicated = shop.duplicated()
    print(f"{shop.count('processed')} messages at {rate:.0f}/s, {len(duplicated)} duplicates")
    if rate < 0.9 * RATE and not has_kills:
        warnings.warn(f"this machine reached {rate:.0f} of {RATE:.0f} messages/s", stacklevel=1)
    assert not shop.changed()
    if not has_kills:
        assert not duplicated


@pytest.mark.rabbitmq4_only
@pytest.mark.parametrize(
    "options", ["", "quorum", "confirms", "confirms quorum"], ids=lambda text: text or "defaults"
)
def test_celery(tmp_path: Path, options: str) -> None:
    """Brokers are killed only with confirms, because Celery would otherwise lose tasks itself."""
    with celery(tmp_path / "old", *options.split()) as peer:
        run(peer, tmp_path, has_kills="confirms" in options)


@pytest.mark.parametrize("has_kills", [False, True], ids=["no kills", "kills"])
def test_spring(tmp_path: Path, has_kills: bool) -> None:
    with spring(tmp_path / "old") as peer:
        run(peer, tmp_path, has_kills)
