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

from cutovers import Migration, PlannedCluster
from production import production_settings
from shop import PATIENCE_S, Shop
from shop_peers import Peer, celery, spring

pytestmark = [pytest.mark.soak_only, pytest.mark.timeout(3600)]

RATE = float(os.environ.get("ISTHMUS_MOVE_RATE", "300"))
SEED = int(os.environ.get("ISTHMUS_SEED") or random.randrange(10**6))
REPLICAS = {"web": 2, "orders": 2, "payments": 2, "receipts": 1}
KILLS = ("leader", "standby", "old broker")


def report(shop: Shop, text: str) -> None:
    print(time.strftime("%X"), f"[{shop.orders} orders]", text)


def kill(victim: str, peer: Peer, cluster: PlannedCluster) -> None:
    if victim == "old broker":
        peer.broker.kill()
        peer.broker.start()
        return
    leader = cluster.leader(PATIENCE_S)
    node = leader if victim == "leader" else cluster.standby()
    cluster.kill(node.number)
    cluster.save_log(node)
    cluster.leader(PATIENCE_S)
    cluster.heal()


def run(peer: Peer, directory: Path, has_kills: bool) -> None:
    print(f"ISTHMUS_SEED={SEED}, logs in {directory}")
    choices = random.Random(SEED)
    # Each deployment changes the connection string, so one consumer goes back and forth.
    steps = [*REPLICAS, *[choices.choice(list(REPLICAS)[1:])] * 2]
    choices.shuffle(steps)
    victims = dict(zip(choices.sample(range(len(steps)), len(KILLS)), KILLS, strict=True))
    with closing(Shop(peer, REPLICAS, RATE, directory)) as shop:
        shop.open(peer.url([peer.port]))
        shop.flow(5)
        with PlannedCluster(directory, peer.configuration, production_settings()) as cluster:
            nodes = sorted(cluster.nodes.values(), key=cluster.leads)
            migration, relayed = Migration(nodes[0].ports), set()
            report(shop, migration.migrate("start", *peer.source))
            began, before = time.monotonic(), shop.count("processed")
            for step, service in enumerate(steps):
                if step == len(steps) - 1:
                    migration.wait_obstacles("client")
                relayed ^= {service}
                here = [node.ports[peer.listener] for node in nodes]
                url = peer.url(here if service in relayed else [peer.port])
                report(shop, f"deploying {service} with {url}")
                shop.deploy(service, url, starts_first=choices.random() < 0.5)
                if has_kills and step in victims:
                    report(shop, f"killing the {victims[step]}")
                    kill(victims[step], peer, cluster)
                shop.flow(10)
            rate = (shop.count("processed") - before) / (time.monotonic() - began)
            # The cutover drops connections, which causes duplicates too.
            assert has_kills or not shop.duplicated()
            report(shop, f"paused for {migration.cut_over()['pause_ms']} ms")
            shop.flow(10)
            migration.finish()
            peer.broker.kill()
            shop.flow(2)
            shop.drain()
    duplicates = len(shop.duplicated())
    print(f"{shop.count('processed')} messages at {rate:.0f}/s, {duplicates} duplicates")
    if rate < 0.9 * RATE and not has_kills:
        warnings.warn(f"this machine reached {rate:.0f} of {RATE:.0f} messages/s", stacklevel=1)
    assert not shop.changed()


@pytest.mark.rabbitmq4_only
@pytest.mark.parametrize("has_kills", [False, True], ids=["no kills", "kills"])
@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_celery(tmp_path: Path, queue_type: str, has_kills: bool) -> None:
    with celery(tmp_path / "old", queue_type) as peer:
        run(peer, tmp_path, has_kills)


@pytest.mark.parametrize("has_kills", [False, True], ids=["no kills", "kills"])
def test_spring(tmp_path: Path, has_kills: bool) -> None:
    with spring(tmp_path / "old") as peer:
        run(peer, tmp_path, has_kills)
